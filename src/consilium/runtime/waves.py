"""Start concurrent requests in waves, so that they reach each batched step together.

A request that passes through several `Batcher`s pays for a thread switch or a commit at each of them. If requests
start one by one, they spread over the steps, and every batch is small although the process is overloaded.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

BUSY_REQUESTS: Final = 4
"""A request starts immediately if fewer than this many are running."""
WAIT_MAX_S: Final = 0.025
"""The longest time that a request waits for the next wave, so that slow requests do not hold up the others."""


class Waves:
    """Delays new requests while many are running, and then starts them together. Use it from one event loop."""

    def __init__(self) -> None:
        self._running_count = 0
        self._next_wave: tuple[asyncio.Event, asyncio.TimerHandle] | None = None
        """The signal and the timer that start the waiting requests."""

    @asynccontextmanager
    async def joined(self) -> AsyncIterator[None]:
        """If many requests are running, wait until the delayed ones start together. Then count this request as running
        for the duration of the `with` block.
        """
        if self._running_count >= BUSY_REQUESTS:
            if self._next_wave is None:
                self._next_wave = (
                    asyncio.Event(),
                    asyncio.get_running_loop().call_later(WAIT_MAX_S, self._start),
                )
            await self._next_wave[0].wait()
        self._running_count += 1
        try:
            yield
        finally:
            self._running_count -= 1
            if self._running_count < BUSY_REQUESTS:
                self._start()

    def _start(self) -> None:
        if self._next_wave is not None:
            (start_event, timer), self._next_wave = self._next_wave, None
            timer.cancel()
            start_event.set()
