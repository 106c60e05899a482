"""Parse EPCIS timestamps, with millisecond precision, and time zone offsets."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats import dates

_OFFSET: Final = re.compile(r"[+-](?:0[0-9]|1[0-3]):[0-5][0-9]|[+-]14:00")


def ms_of(text: str) -> int | None:
    """Return milliseconds since 1970, rounding half up, or None unless it has a date, time and offset."""
    try:
        parsed_time = dates.parse(text.strip())
    except ValueError:
        return None
    return (
        dates.to_ms(parsed_time.start) + (parsed_time.fraction[3:4] >= "5")
        if parsed_time.is_instant
        else None
    )


def loose_ms_of(text: str) -> int | None:
    """Parse a timestamp leniently into milliseconds since 1970, or return None if it is invalid.

    The time may lack seconds. If it lacks an offset, it is read as UTC. Use this only where no rule depends on the
    time.
    """
    try:
        return dates.to_ms(dates.parse_datetime(text.strip()))
    except ValueError:
        return None


def is_offset(text: str) -> bool:
    """Return whether a text is a UTC offset such as `+01:00`."""
    return _OFFSET.fullmatch(text) is not None


def utc(text: str) -> str:
    """Normalise a timestamp to UTC with millisecond precision. Invalid input is returned unchanged."""
    ms = ms_of(text)
    try:
        return text if ms is None else dates.format_instant(ms)
    except OverflowError:
        return text
