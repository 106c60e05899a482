"""Run concurrent calls in a worker thread in batches. Calls that arrive during a batch wait for the next one.

A thread hand-off costs more than most calls, and one synced write costs the same for one item as for a hundred. An
idle node adds no delay, and batches grow with the load.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from consilium.ledger.errors import Refused
from consilium.runtime.threads import OWN_WAITING_MAX, Bulkhead

BATCH_SIZE_MAX: Final = 64
"""The maximum number of calls in a batch. It bounds latency, because each call waits for its whole batch."""


class BatchExecutor[In, Out]:
    """Batches concurrent requests to `work`, which returns one result or `Refused` per request, in order.

    At most `concurrency` batches run at a time, in the thread pool named `pool_name` (`runtime.threads`). If too many
    requests are waiting, new ones are rejected with `busy_code`.
    """

    def __init__(
        self,
        pool_name: str,
        busy_code: str,
        work: Callable[[Sequence[In]], Sequence[Out | Refused]],
        *,
        concurrency: int = 1,
    ) -> None:
        self._threads = Bulkhead(pool_name, busy_code)
        self._pool_name = pool_name
        self._busy_code = busy_code
        self._work = work
        self._concurrency = concurrency
        self._waiting: list[tuple[In, asyncio.Future[Out]]] = []
        self._running: set[asyncio.Task[None]] = set()
        self._active_count = 0

    async def submit(self, request: In) -> Out:
        """Submit a request and return its result.

        Raises:
            Refused: The error that `work` returned for it, or the configured code if the queue is full. If `work`
                raises an exception, every request in that batch receives it.
        """
        if len(self._waiting) >= OWN_WAITING_MAX:
            raise Refused(
                self._busy_code, f"{OWN_WAITING_MAX} requests are already waiting for the {self._pool_name}"
            )
        future: asyncio.Future[Out] = asyncio.get_running_loop().create_future()
        self._waiting.append((request, future))
        if self._active_count < self._concurrency:
            self._active_count += 1
            task = asyncio.create_task(self._run())
            self._running.add(task)
            task.add_done_callback(self._running.discard)
        return await future

    async def _run(self) -> None:
        try:
            await self._run_batches()
        finally:
            # A done callback would be too late: a request that arrived before the callback would wait forever.
            self._active_count -= 1

    async def _run_batches(self) -> None:
        while self._waiting:
            batch, self._waiting = self._waiting[:BATCH_SIZE_MAX], self._waiting[BATCH_SIZE_MAX:]
            live_requests = [(request, future) for request, future in batch if not future.done()]
            if not live_requests:  # all callers have cancelled
                continue
            try:
                outcomes = await self._threads.run(self._work, [request for request, _ in live_requests])
            except Exception as error:  # noqa: BLE001 - each caller receives the error
                for _, future in live_requests:
                    if not future.done():
                        future.set_exception(error)
                continue
            for (_, future), outcome in zip(live_requests, outcomes, strict=True):
                if future.done():
                    continue
                if isinstance(outcome, Refused):
                    future.set_exception(outcome)
                else:
                    future.set_result(outcome)


def call_each[Out](calls: Sequence[Callable[[], Out]]) -> list[Out | Refused]:
    """A `work` function for `BatchExecutor` that runs each callable and returns its result or its `Refused`."""
    outcomes: list[Out | Refused] = []
    for call in calls:
        try:
            outcomes.append(call())
        except Refused as refusal:
            outcomes.append(refusal)
    return outcomes
