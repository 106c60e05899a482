"""Format block times for display."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final

_MOMENT: Final = re.compile(r"\b([12][0-9]{12}) ms\b")
"""A time in milliseconds since 1970, from 2001 to 2065."""


def when(time_ms: int) -> str:
    """Format Unix milliseconds as a UTC date and time."""
    try:
        return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except ValueError, OverflowError, OSError:
        return f"{time_ms} ms"


def format_timestamps(text: str) -> str:
    """Replace the millisecond timestamps in a contract's message with readable dates."""
    return _MOMENT.sub(lambda match: when(int(match[1])), text)
