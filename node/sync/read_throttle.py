"""Throttle store reads on behalf of peers.

Lagging validators are served immediately, because the network needs them. All other peers share one reader that
pauses after each response, so together they use less than half a core and never delay votes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

VALIDATORS_AT_ONCE: Final = 2
REST_SHARE: Final = 2.0
"""The pause after a response, as a multiple of its read time. This limits the reader to a third of a core."""


class ReadThrottle:
    """Runs reads for peers in threads, with priority for validators."""

    def __init__(self, rest_share: float = REST_SHARE) -> None:
        self._rest_share = rest_share
        self._validator_slots = asyncio.Semaphore(VALIDATORS_AT_ONCE)
        self._non_validator_lock = asyncio.Lock()

    async def for_validator[**P, T](self, read: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Read for a validator."""
        async with self._validator_slots:
            return await asyncio.to_thread(read, *args, **kwargs)

    async def for_other[T, **P](
        self,
        send_response: Callable[[T], object],
        read: Callable[P, T],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> None:
        """Read for a non-validator, pass the result to `send_response`, and pause."""
        async with self._non_validator_lock:
            # Use the loop's clock, so that the pause is deterministic under simulated time.
            clock = asyncio.get_running_loop().time
            started_s = clock()
            response = await asyncio.to_thread(read, *args, **kwargs)
            duration_s = clock() - started_s
            send_response(response)
            await asyncio.sleep(duration_s * self._rest_share)
