"""Run concurrent calls in a worker thread in batches. Calls that arrive during a batch wait for the next one.

A thread hand-off costs more than most calls, and one synced write costs the same for one item as for a hundred. An
idle node adds no delay, and batches grow with the load.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, Generic, TypeVar

from consilium.ledger.errors import Refused
from consilium.runtime.threads import OWN_WAITING_MAX, Bulkhead

BATCH_SIZE_MAX: Final = 64
"""The largest batch. The first call in a batch waits for the last."""

_In = TypeVar("_In")
_Out = TypeVar("_Out")


class BatchExecutor(Generic[_In, _Out]):
    """Batches concurrent requests to `work`, which returns one result or `Refused` per request, in order.

    At most `at_once` batches run at a time, in the thread pool named `part` (`runtime.threads`). If too many
    requests are waiting, new ones are rejected with `code`.
    """

    def __init__(
        self,
        part: str,
        code: str,
        work: Callable[[Sequence[_In]], Sequence[_Out | Refused]],
        *,
        at_once: int = 1,
    ) -> None:
        self._threads = Bulkhead(part, code)
        self._part = part
        self._code = code
        self._work = work
        self._at_once = at_once
        self._waiting: list[tuple[_In, asyncio.Future[_Out]]] = []
        self._running: set[asyncio.Task[None]] = set()
        self._under_way = 0

    async def ask(self, question: _In) -> _Out:
        """Submit a request and return its result.

        Raises:
            Refused: The error that `work` returned for it, or the configured code if the queue is full. If `work`
                raises an exception, every request in that batch receives it.
        """
        if len(self._waiting) >= OWN_WAITING_MAX:
            raise Refused(self._code, f"{OWN_WAITING_MAX} requests are already waiting for the {self._part}")
        answer: asyncio.Future[_Out] = asyncio.get_running_loop().create_future()
        self._waiting.append((question, answer))
        if self._under_way < self._at_once:
            self._under_way += 1
            running = asyncio.create_task(self._run())
            self._running.add(running)
            running.add_done_callback(self._running.discard)
        return await answer

    async def _run(self) -> None:
        try:
            await self._rounds()
        finally:
            # not in a done callback: a request that arrived before it ran would wait for ever
            self._under_way -= 1

    async def _rounds(self) -> None:
        while self._waiting:
            taken, self._waiting = self._waiting[:BATCH_SIZE_MAX], self._waiting[BATCH_SIZE_MAX:]
            asked = [(question, answer) for question, answer in taken if not answer.done()]
            if not asked:  # all callers have cancelled
                continue
            try:
                answers = await self._threads.run(self._work, [question for question, _ in asked])
            except Exception as error:  # noqa: BLE001 - whoever asked is told, and decides what it means
                for _, answer in asked:
                    if not answer.done():
                        answer.set_exception(error)
                continue
            for (_, answer), found in zip(asked, answers, strict=True):
                if answer.done():
                    continue
                if isinstance(found, Refused):
                    answer.set_exception(found)
                else:
                    answer.set_result(found)


def each(questions: Sequence[Callable[[], _Out]]) -> list[_Out | Refused]:
    """A `work` function for `BatchExecutor` that runs each callable and returns its result or its `Refused`."""
    answers: list[_Out | Refused] = []
    for question in questions:
        try:
            answers.append(question())
        except Refused as refusal:
            answers.append(refusal)
    return answers
