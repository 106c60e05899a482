"""Combine concurrent calls into batches, so that they share one request, commit or thread switch.

No call waits for a timer. The calls that arrive while one batch runs form the next one, so batches grow with the load.
A call never joins a batch that has started, and therefore sees every effect that was complete when it was made.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from consilium.ledger.errors import Refused
from consilium.runtime import held_locks

WAITING_CALLS_MAX: Final = 4_096


class Batcher[I, O]:
    """Runs one batch at a time, in the order of the calls. Use it from one event loop.

    A batch works under the locks of all its callers (`held_locks`).

    Args:
        work: Returns a result or an exception for each item. If it raises an exception, all of those calls raise it.
        size_max: The maximum number of items in a batch.
        busy_code: The error code for a call that finds WAITING_CALLS_MAX others waiting.
    """

    def __init__(
        self, work: Callable[[list[I]], Awaitable[Sequence[O | Exception]]], size_max: int, busy_code: str
    ) -> None:
        self._work = work
        self._size_max = size_max
        self._busy_code = busy_code
        self._waiting: deque[tuple[I, asyncio.Future[O], tuple[held_locks.Hold, ...]]] = deque()
        self._caller_count = 0
        self._task: asyncio.Task[None] | None = None

    async def call(self, item: I) -> O:
        """Add an item to the next batch, and return its result. If the caller is cancelled, the item may still run."""
        if len(self._waiting) >= WAITING_CALLS_MAX:
            raise Refused(self._busy_code, f"{WAITING_CALLS_MAX} calls are already waiting")
        future: asyncio.Future[O] = asyncio.get_running_loop().create_future()
        self._waiting.append((item, future, held_locks.current()))
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="batcher")
        self._caller_count += 1
        try:
            return await future
        finally:
            self._caller_count -= 1
            if not self._caller_count and self._task is not None:
                self._task.cancel()
                self._task = None
                self._waiting.clear()

    async def _run(self) -> None:
        while self._waiting:
            dequeued_calls = (self._waiting.popleft() for _ in range(min(len(self._waiting), self._size_max)))
            batch = [(item, future, holds) for item, future, holds in dequeued_calls if not future.done()]
            outcomes: Sequence[O | BaseException]
            try:
                with held_locks.on_behalf_of([hold for _, _, holds in batch for hold in holds]):
                    outcomes = await self._work([item for item, _, _ in batch]) if batch else ()
            except asyncio.CancelledError, GeneratorExit:
                for _, future, _ in batch:
                    future.cancel()
                raise
            except BaseException as error:  # noqa: BLE001 (each caller raises it)
                outcomes = [error] * len(batch)
            for (_, future, _), outcome in zip(batch, outcomes, strict=True):
                if future.done():
                    continue
                if isinstance(outcome, BaseException):
                    future.set_exception(outcome)
                else:
                    future.set_result(outcome)


class SharedThread:
    """Runs short blocking functions in a worker thread in batches, so that concurrent calls share one thread hand-off.
    Use it from one event loop.
    """

    def __init__(self, size_max: int, busy_code: str) -> None:
        self._calls: Batcher[Callable[[], Any], Any] = Batcher(
            lambda calls: asyncio.to_thread(lambda: list(map(_outcome, calls))), size_max, busy_code
        )

    async def run[O](self, work: Callable[[], O]) -> O:
        """Return the function's result, or raise its exception."""
        result: O = await self._calls.call(work)
        return result


def _outcome(call: Callable[[], object]) -> object:
    try:
        return call()
    except Exception as error:  # noqa: BLE001 (its caller raises it)
        return error
