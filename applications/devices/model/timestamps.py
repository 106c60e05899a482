"""Times as documents write them, in milliseconds since 1970.

A day, a month or a year is no moment but a span: a reading that has only its day was taken some time within it.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final

from consilium.formats.fhir.elements import YEARS

SECOND_MS: Final = 1_000
QUARTER_MS: Final = 15 * 60 * SECOND_MS
HOUR_MS: Final = 4 * QUARTER_MS
DAY_MS: Final = 24 * HOUR_MS

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_MICROSECONDS: Final = re.compile(r"([.,][0-9]{6})[0-9]+")
_DATE: Final = re.compile(r"([0-9]{4})(?:-([0-9]{2})(?:-([0-9]{2}))?)?")
_HAS_ZONE: Final = re.compile(r"[Tt ].*(?:[Zz]|[+-][0-9]{2}:?[0-9]{2})\Z")


def at(moment: datetime, zone: tzinfo) -> int:
    """A time of the clock, in `zone` where it does not say its own. Raises ValueError for a year that is a slip."""
    if moment.year not in YEARS:
        raise ValueError(f"the year must be from {YEARS[0]} to {YEARS[-1]}")
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=zone)
    return (moment - _EPOCH) // _MILLISECOND


def read_moment(text: str) -> datetime:
    """A time with a date, as ISO 8601 and RFC 3339 write them. Raises ValueError for any other text."""
    try:
        return datetime.fromisoformat(text)
    except ValueError:  # Python knows no leap seconds, and of a fraction six digits
        short = _MICROSECONDS.sub(r"\1", text).replace(":60", ":59").upper()
    try:
        return datetime.fromisoformat(short)
    except ValueError:
        raise ValueError("no time: write 2026-03-02T08:00:00Z") from None


def moment(text: str, zone: tzinfo = UTC) -> int:
    """As `read_moment`; in `zone` where it does not say its own."""
    return at(read_moment(text), zone)


def shown_by_a_clock(moment: datetime, zone: tzinfo) -> int | None:
    """What a device's clock shows, however wrong that is: a note of it may set it right. None where it shows no time
    that can be counted from 1970. In that year a clock has begun anew, and knows no zone."""
    if moment.year <= _EPOCH.year:
        moment = moment.replace(tzinfo=UTC)
    elif moment.tzinfo is None:
        moment = moment.replace(tzinfo=zone)
    found = (moment - _EPOCH) // _MILLISECOND
    return found if found >= 0 else None


def span(text: str, zone: tzinfo) -> tuple[int, int | None]:
    """A time as FHIR writes it: the moment alone; or where a day, a month or a year begins and ends in `zone`. Raises
    ValueError."""
    parts = _DATE.fullmatch(text)
    if parts is None:
        if not _HAS_ZONE.search(text):
            raise ValueError("no time with a zone: write 2026-03-02T08:00:00Z")
        return moment(text), None
    first = datetime(int(parts[1]), int(parts[2] or 1), int(parts[3] or 1))
    start_ms = at(first, zone)
    if parts[3]:
        after = first + timedelta(days=1)
    elif parts[2]:
        after = (first + timedelta(days=31)).replace(day=1)
    else:
        after = first.replace(year=first.year + 1)
    return start_ms, at(after, zone)


def day_of(time_ms: int, zone: tzinfo) -> date:
    """The day of the calendar at a place."""
    return (_EPOCH + timedelta(milliseconds=time_ms)).astimezone(zone).date()


def written(time_ms: int, zone: tzinfo = UTC) -> str:
    """As FHIR writes it."""
    found = (_EPOCH + timedelta(milliseconds=time_ms)).astimezone(zone)
    text = found.isoformat(timespec="milliseconds" if time_ms % SECOND_MS else "seconds")
    return text.replace("+00:00", "Z")
