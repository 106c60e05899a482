"""Computing ahead in threads, while the caller waits for a node with what is ready.

It pays where most of the work lets go of the interpreter, as libsodium's does.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable
from itertools import islice
from typing import Final, TypeVar

AHEAD_MAX: Final = 2
"""Results that are in the making, or in memory, beside the one that the caller has."""

_T = TypeVar("_T")
_R = TypeVar("_R")


async def in_threads(work: Callable[[_T], _R], items: Iterable[_T]) -> AsyncGenerator[tuple[_T, _R], None]:
    """Each item with its result, in their order. What `work` raises is raised in its item's turn. Who may leave early
    closes it (`contextlib.aclosing`): then no further item is begun."""
    begun = ((item, asyncio.create_task(asyncio.to_thread(work, item))) for item in items)
    running = deque(islice(begun, AHEAD_MAX))
    try:
        while running:
            item, task = running.popleft()
            result = await task
            running.extend(islice(begun, 1))
            yield item, result
    finally:
        for _, task in running:
            task.cancel()
        await asyncio.gather(*(task for _, task in running), return_exceptions=True)
