"""Run small computations on the event loop, because a thread switch would cost more than they do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

LIGHT_BYTES: Final = 4 * 1024
"""Parsing or converting less than this takes about a millisecond at most."""

_T = TypeVar("_T")


async def computed(work: Callable[[], _T], size: int) -> _T:
    """Run CPU-bound work on `size` bytes, in a thread unless it is light. The work must do no I/O."""
    return work() if size < LIGHT_BYTES else await asyncio.to_thread(work)
