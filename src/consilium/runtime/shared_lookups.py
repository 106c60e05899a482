"""Let several callers wait for one lookup."""

from __future__ import annotations

import asyncio


async def wait_shared[T](lookup: asyncio.Future[T]) -> T:
    """Wait for a lookup that continues for the other callers if this one is cancelled.

    If every caller has left, a failure of the lookup is irrelevant, so asyncio does not log it. Do not use this
    for a write whose failure must be logged.
    """
    if not lookup.done():
        try:
            await asyncio.wait([lookup])  # `asyncio.shield` would log the failure.
        except asyncio.CancelledError:
            lookup.add_done_callback(_ignore_failure)
            raise
    return lookup.result()


def _ignore_failure[T](lookup: asyncio.Future[T]) -> None:
    if not lookup.cancelled():
        lookup.exception()
