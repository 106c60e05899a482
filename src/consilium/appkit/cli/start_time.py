"""Record when the command's process started, because other commands may run while it is still loading."""

from __future__ import annotations

import time  # Not `runtime.clock`, whose imports would delay every help page and the start time itself.
from contextvars import ContextVar
from typing import Final

_BEGAN: Final[ContextVar[float | None]] = ContextVar("began", default=None)


def begin() -> None:
    """Record the start time. The process calls this first."""
    _BEGAN.set(time.time())


def began_s() -> float:
    """Return the process's start time in Unix seconds, comparable with file times, or the current time if none was
    recorded.
    """
    return _BEGAN.get() or time.time()
