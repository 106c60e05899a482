"""Compute results ahead in threads while the caller is busy with earlier ones, such as sending them to a node.

This helps if the work mostly releases the GIL, as libsodium does.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable
from itertools import islice
from typing import Final

AHEAD_MAX: Final = 2
"""The most results that are in progress or buffered, in addition to the caller's current one."""


async def in_threads[T, R](work: Callable[[T], R], items: Iterable[T]) -> AsyncGenerator[tuple[T, R]]:
    """Yield each item with its result, in order. An exception from `work` is raised when its item is reached.

    A caller that may stop early should use `contextlib.aclosing`, so that no further items are started.
    """
    task_source = ((item, asyncio.create_task(asyncio.to_thread(work, item))) for item in items)
    running_tasks = deque(islice(task_source, AHEAD_MAX))
    try:
        while running_tasks:
            item, task = running_tasks.popleft()
            result = await task
            running_tasks.extend(islice(task_source, 1))
            yield item, result
    finally:
        for _, task in running_tasks:
            task.cancel()
        await asyncio.gather(*(task for _, task in running_tasks), return_exceptions=True)
