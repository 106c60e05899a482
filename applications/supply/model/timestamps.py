"""Times as EPCIS writes them: a moment to the millisecond, and how far the clocks on the spot were from UTC."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

_MOMENT: Final = re.compile(
    r"([0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}:[0-9]{2})(?:\.([0-9]{1,12}))?(Z|z|[+-][0-9]{2}:?[0-9]{2})"
)
_OFFSET: Final = re.compile(r"[+-](?:0[0-9]|1[0-3]):[0-5][0-9]|[+-]14:00")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MS: Final = timedelta(milliseconds=1)


def ms_of(text: str) -> int | None:
    """Milliseconds since 1970, half of one rounded up; None for what is no date with a time and an offset."""
    moment = _MOMENT.fullmatch(text.strip())
    if moment is None:
        return None
    try:
        whole = datetime.fromisoformat(moment[1] + ("+00:00" if moment[3] in "Zz" else moment[3]))
        passed = whole - _EPOCH
    except (ValueError, OverflowError):
        return None
    digits = (moment[2] or "").ljust(4, "0")
    return passed // _MS + int(digits[:3]) + (digits[3] >= "5")


def is_offset(text: str) -> bool:
    """Whether a text is an offset from UTC, as in `+01:00`."""
    return _OFFSET.fullmatch(text) is not None


def utc(text: str) -> str:
    """A moment in UTC, to the millisecond; what is none stays as it is."""
    ms = ms_of(text)
    if ms is None:
        return text
    try:
        moment = _EPOCH + timedelta(milliseconds=ms)
    except OverflowError:
        return text
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{ms % 1000:03}Z"
