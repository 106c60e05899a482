"""Times as documents write them, in milliseconds since 1970.

A day, a month or a year is no moment but a span: a reading that has only its day was taken some time within it.
"""

from __future__ import annotations

from datetime import UTC, datetime, tzinfo
from typing import Final

from consilium.formats import YEARS, dates

SECOND_MS: Final = 1_000
QUARTER_MS: Final = 15 * 60 * SECOND_MS
HOUR_MS: Final = 4 * QUARTER_MS
DAY_MS: Final = 24 * HOUR_MS

day_of: Final = dates.day_of


def at(moment: datetime, zone: tzinfo) -> int:
    """A time of the clock, in `zone` where it does not say its own. Raises ValueError for a year that is a slip."""
    if moment.year not in YEARS:
        raise ValueError(f"the year must be from {YEARS[0]} to {YEARS[-1]}")
    return dates.to_ms(moment, zone)


def moment(text: str, zone: tzinfo = UTC) -> int:
    """Parse an ISO 8601 date or time. `zone` applies if it has none. Raises ValueError."""
    return at(dates.parse(text).start, zone)


def shown_by_a_clock(moment: datetime, zone: tzinfo) -> int | None:
    """What a device's clock shows, however wrong that is: a note of it may set it right. None where it shows no time
    that can be counted from 1970. In that year a clock has begun anew, and knows no zone."""
    found = dates.to_ms(moment.replace(tzinfo=UTC) if moment.year <= dates.EPOCH.year else moment, zone)
    return found if found >= 0 else None


def span(text: str, zone: tzinfo) -> tuple[int, int | None]:
    """A time as FHIR writes it: the moment alone; or where a day, a month or a year begins and ends in `zone`. Raises
    ValueError."""
    found = dates.parse(text)
    if found.has_time and found.start.tzinfo is None:
        raise ValueError("no time with a zone: write 2026-03-02T08:00:00Z")
    return at(found.start, zone), None if found.has_time else found.span_ms(zone)[1]


def written(time_ms: int, zone: tzinfo = UTC) -> str:
    """As FHIR writes it."""
    return dates.format_instant(time_ms, zone, "milliseconds" if time_ms % SECOND_MS else "seconds")
