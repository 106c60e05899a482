"""Parse ISO 8601 and FHIR dates and times, and convert between `datetime` and milliseconds since 1970.

`typed_dates` reads the other forms that people and spreadsheets write.

Source: RFC 3339; FHIR R4 datatypes.html#dateTime.
"""

from __future__ import annotations

import calendar
import re
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final, Literal, NamedTuple

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

_MILLISECOND: Final = timedelta(milliseconds=1)
_MICROSECOND: Final = timedelta(microseconds=1)
_PARTIAL_DATE: Final = re.compile(r"([0-9]{4})(?:-([0-9]{2})(?:-([0-9]{2}))?)?")
_DATETIME: Final = re.compile(
    r"[0-9]{4}-?[0-9]{2}-?[0-9]{2}[Tt ](?:[01][0-9]|2[0-3])"
    r"(?::?(?P<minute>[0-9]{2})(?::?(?P<second>[0-9]{2})(?:[.,](?P<fraction>[0-9]+))?)?)?"
    r"(?: ?(?P<zone>[Zz]|[+-][0-9]{2}(?::?[0-5][0-9])?))?"
)
"""The pattern of a date with a time. `datetime.fromisoformat` alone accepts too much: it reads `08.30` as 08:00:00.3,
and `2026-03-02+01:00` as 01:00.
"""

Precision = Literal["year", "month", "day", "hour", "minute", "second"]


class Timestamp(NamedTuple):
    """A date or time with the precision of its source text. It represents a span: `2024-03` is all of March.

    `start` has a zone only if the text had one. `fraction` holds the digits after the second's decimal sign.
    """

    start: datetime
    precision: Precision
    fraction: str = ""

    @property
    def has_time(self) -> bool:
        """Whether the text had a time of day."""
        return self.precision not in ("year", "month", "day")

    @property
    def is_instant(self) -> bool:
        """Whether the text had seconds and a zone."""
        return self.precision == "second" and self.start.tzinfo is not None

    @property
    def last_day(self) -> date:
        """The last day of the span, in the time zone of the source text."""
        day = self.start.date()
        if self.precision == "year":
            return day.replace(month=12, day=31)
        if self.precision == "month":
            return day.replace(day=calendar.monthrange(day.year, day.month)[1])
        return day

    def span_us(self, zone: tzinfo = UTC) -> tuple[int, int]:
        """Return the start and the exclusive end in microseconds since 1970. `zone` applies if the text had none."""
        start_us = _to_us(self.start, zone)
        if self.has_time:
            seconds = {"hour": 3_600, "minute": 60}.get(self.precision, 1)
            return start_us, start_us + seconds * 10 ** (6 - len(self.fraction[:6]))
        # A day is not always 24 hours long, so its end is the next midnight in the zone.
        last_day_start = datetime.combine(self.last_day, datetime.min.time())
        if last_day_start.date() == date.max:
            return start_us, _to_us(last_day_start, zone) + timedelta(days=1) // _MICROSECOND
        return start_us, _to_us(last_day_start + timedelta(days=1), zone)

    def span_ms(self, zone: tzinfo = UTC) -> tuple[int, int]:
        """Return the start and the exclusive end of this date or time in milliseconds since 1970. The end is rounded
        up, so the span is never empty.
        """
        start_us, end_us = self.span_us(zone)
        return start_us // 1_000, -(-end_us // 1_000)


def parse(text: str) -> Timestamp:
    """Parse a year, a month, a day, or a day with a time. Raises ValueError."""
    if date_match := _PARTIAL_DATE.fullmatch(text):
        year, month, day = date_match.groups()
        start = datetime(int(year), int(month or 1), int(day or 1))
        return Timestamp(start, "day" if day else "month" if month else "year")
    match = _match_datetime(text)
    precision: Precision = "second" if match["second"] else "minute" if match["minute"] else "hour"
    return Timestamp(_to_datetime(match), precision, match["fraction"] or "")


def parse_datetime(text: str) -> datetime:
    """Parse a day with a time, and with or without a zone. Raises ValueError."""
    return _to_datetime(_match_datetime(text))


def parse_day(text: str) -> date:
    """Parse a complete date without a time. Raises ValueError."""
    return date.fromisoformat(text)


def to_ms(moment: datetime, zone: tzinfo = UTC) -> int:
    """Return milliseconds since 1970. `zone` applies if `moment` has none."""
    return _to_us(moment, zone) // 1_000


def from_ms(time_ms: int, zone: tzinfo = UTC) -> datetime:
    """Convert milliseconds since 1970 to local time in a zone."""
    return (EPOCH + time_ms * _MILLISECOND).astimezone(zone)


def day_of(time_ms: int, zone: tzinfo = UTC) -> date:
    """Return the date in a zone at a time in milliseconds since 1970."""
    return from_ms(time_ms, zone).date()


def format_instant(time_ms: int, zone: tzinfo = UTC, timespec: str = "milliseconds") -> str:
    """Format a time as a FHIR instant, with `Z` for UTC. `timespec` is that of `datetime.isoformat`."""
    return from_ms(time_ms, zone).isoformat(timespec=timespec).replace("+00:00", "Z")


def _match_datetime(text: str) -> re.Match[str]:
    match = _DATETIME.fullmatch(text)
    if match is None:
        raise ValueError(f"{text[:40]!r} is not a date with a time: write 2026-03-02T08:00:00Z")
    return match


def _to_datetime(match: re.Match[str]) -> datetime:
    """Convert a match to a `datetime`. A leap second counts as the second before it, because `datetime` has none."""
    text = match.string
    if match["second"] == "60":
        text = f"{text[: match.start('second')]}59{text[match.end('second') :]}"
    text = text[:11] + text[11:].replace(" ", "")  # A space may precede the zone.
    return datetime.fromisoformat(text.upper())


def _to_us(moment: datetime, zone: tzinfo) -> int:
    return ((moment if moment.tzinfo else moment.replace(tzinfo=zone)) - EPOCH) // _MICROSECOND
