"""Convert between document timestamps and Unix milliseconds.

A day, month or year is a span: a reading that has only a date was taken at some time within it.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from consilium.formats import YEARS, dates

SECOND_MS: Final = 1_000
QUARTER_MS: Final = 15 * 60 * SECOND_MS
HOUR_MS: Final = 4 * QUARTER_MS
DAY_MS: Final = 24 * HOUR_MS

day_of: Final = dates.day_of


class AssumedZone(tzinfo):
    """The time zone to assume for times that have none. It records whether it was used, so that the output can report
    the assumption.
    """

    def __init__(self, zone: tzinfo) -> None:
        self.zone = zone
        self.was_used = False

    def utcoffset(self, moment: datetime | None, /) -> timedelta | None:
        """Return the zone's offset, and record the use."""
        self.was_used = True
        return self.zone.utcoffset(moment)

    def dst(self, moment: datetime | None, /) -> timedelta | None:
        """Return the zone's daylight saving adjustment."""
        return self.zone.dst(moment)

    def tzname(self, moment: datetime | None, /) -> str | None:
        """Return the zone's abbreviation."""
        return self.zone.tzname(moment)


def to_checked_ms(moment: datetime, zone: tzinfo) -> int:
    """Convert a datetime to Unix milliseconds, using `zone` if it is naive.

    Raises ValueError for an implausible year.
    """
    if moment.year not in YEARS:
        raise ValueError(f"the year must be from {YEARS[0]} to {YEARS[-1]}")
    return dates.to_ms(moment, zone)


def parse_time_ms(text: str, zone: tzinfo = UTC) -> int:
    """Parse an ISO 8601 date or time into Unix milliseconds.

    `zone` applies if the text has no time zone. Raises ValueError if the text is invalid.
    """
    return to_checked_ms(dates.parse(text).start, zone)


def device_clock_ms(moment: datetime, zone: tzinfo) -> int | None:
    """Convert a device's clock time to Unix milliseconds. An implausible year is accepted, because a later comparison
    with the gateway's clock may correct it.

    Return None for a time before 1970. A time in 1970 comes from a reset clock and is read as UTC.
    """
    time_ms = dates.to_ms(moment.replace(tzinfo=UTC) if moment.year <= dates.EPOCH.year else moment, zone)
    return time_ms if time_ms >= 0 else None


def parse_span(text: str, zone: tzinfo) -> tuple[int, int | None]:
    """Parse a FHIR time into its start and end in Unix milliseconds. The end is None unless the text is a whole day,
    month or year.

    `zone` applies if the text has none. Raises ValueError if the text is invalid.
    """
    parsed_date = dates.parse(text)
    return to_checked_ms(parsed_date.start, zone), None if parsed_date.has_time else parsed_date.span_ms(
        zone
    )[1]


def format_instant(time_ms: int, zone: tzinfo = UTC) -> str:
    """Format Unix milliseconds as a FHIR instant."""
    return dates.format_instant(time_ms, zone, "milliseconds" if time_ms % SECOND_MS else "seconds")
