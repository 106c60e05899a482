"""When this command was typed, as far as its process knows: others may have acted while it was loaded."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from consilium.runtime.clock import wall_s

_BEGAN: Final[ContextVar[float | None]] = ContextVar("began", default=None)


def begin() -> None:
    """It begins here: the first thing that its process does."""
    _BEGAN.set(wall_s())


def began_s() -> float:
    """In seconds since 1970, as files say when they were written. Where no process began for it, it is typed now."""
    return _BEGAN.get() or wall_s()
