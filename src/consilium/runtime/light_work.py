"""Run small computations on the event loop, because a thread switch would cost more than they do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

LIGHT_BYTES: Final = 4 * 1024
"""The input size below which work runs on the event loop. Parsing that much takes at most about a millisecond."""


async def compute[T](work: Callable[[], T], input_bytes: int) -> T:
    """Run CPU-bound work in a thread, or directly if `input_bytes` is small. The work must do no I/O."""
    return work() if input_bytes < LIGHT_BYTES else await asyncio.to_thread(work)
