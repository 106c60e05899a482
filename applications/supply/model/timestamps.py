"""Times as EPCIS writes them: a moment to the millisecond, and how far the clocks on the spot were from UTC."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats import dates

_OFFSET: Final = re.compile(r"[+-](?:0[0-9]|1[0-3]):[0-5][0-9]|[+-]14:00")


def ms_of(text: str) -> int | None:
    """Milliseconds since 1970, half of one rounded up; None for what is no date with a time and an offset."""
    try:
        found = dates.parse(text.strip())
    except ValueError:
        return None
    return dates.to_ms(found.start) + (found.fraction[3:4] >= "5") if found.is_instant else None


def is_offset(text: str) -> bool:
    """Whether a text is an offset from UTC, as in `+01:00`."""
    return _OFFSET.fullmatch(text) is not None


def utc(text: str) -> str:
    """A moment in UTC, to the millisecond; what is none stays as it is."""
    ms = ms_of(text)
    try:
        return text if ms is None else dates.format_instant(ms)
    except OverflowError:
        return text
