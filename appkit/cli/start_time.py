"""When this command was typed, as far as its process knows: others may have acted while it was loaded."""

from __future__ import annotations

import time  # Not `runtime.clock`, whose imports would delay every help page and the start time itself.
from contextvars import ContextVar
from typing import Final

_BEGAN: Final[ContextVar[float | None]] = ContextVar("began", default=None)


def begin() -> None:
    """It begins here: the first thing that its process does."""
    _BEGAN.set(time.time())


def began_s() -> float:
    """In seconds since 1970, as files say when they were written. Where no process began for it, it is typed now."""
    return _BEGAN.get() or time.time()
