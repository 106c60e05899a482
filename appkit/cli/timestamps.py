"""Block times, as people read them."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final

_MOMENT: Final = re.compile(r"\b([12][0-9]{12}) ms\b")
"""A time in milliseconds since 1970, from 2001 to 2065."""


def when(time_ms: int) -> str:
    """A moment for people, in UTC."""
    try:
        return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except (ValueError, OverflowError, OSError):
        return f"{time_ms} ms"


def dated(text: str) -> str:
    """What a contract said, which knows times as numbers alone: with dates."""
    return _MOMENT.sub(lambda found: when(int(found[1])), text)
