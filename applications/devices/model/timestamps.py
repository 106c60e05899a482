"""Convert between document timestamps and Unix milliseconds.

A day, month or year is a span: a reading that has only a date was taken at some time within it.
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
    """Convert a datetime to Unix milliseconds, using `zone` if it is naive.

    Raises ValueError for an implausible year.
    """
    if moment.year not in YEARS:
        raise ValueError(f"the year must be from {YEARS[0]} to {YEARS[-1]}")
    return dates.to_ms(moment, zone)


def moment(text: str, zone: tzinfo = UTC) -> int:
    """Parse an ISO 8601 date or time. `zone` applies if it has none. Raises ValueError."""
    return at(dates.parse(text).start, zone)


def device_clock_ms(moment: datetime, zone: tzinfo) -> int | None:
    """Convert a device's clock time without checking plausibility, because a clock comparison may correct it.

    Return None for a time before 1970. A time in 1970 comes from a reset clock and is read as UTC.
    """
    found = dates.to_ms(moment.replace(tzinfo=UTC) if moment.year <= dates.EPOCH.year else moment, zone)
    return found if found >= 0 else None


def span(text: str, zone: tzinfo) -> tuple[int, int | None]:
    """Parse a FHIR time into an instant and None, or into the start and end of a day, month or year in `zone`.

    Raises ValueError if the text is invalid.
    """
    found = dates.parse(text)
    if found.has_time and found.start.tzinfo is None:
        raise ValueError("the time has no zone: write 2026-03-02T08:00:00Z")
    return at(found.start, zone), None if found.has_time else found.span_ms(zone)[1]


def written(time_ms: int, zone: tzinfo = UTC) -> str:
    """Format Unix milliseconds as a FHIR instant."""
    return dates.format_instant(time_ms, zone, "milliseconds" if time_ms % SECOND_MS else "seconds")
