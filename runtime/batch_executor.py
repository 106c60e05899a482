"""Calls of many people that go into a thread together: what comes while a round is on its way waits for the next.

To hand a call to a thread and back costs more than most calls do, and a synced write costs the same for one letter as
for a hundred. Nobody waits at an idle node; the busier it is, the more calls share a round.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, Generic, TypeVar

from consilium.ledger.errors import Refused
from consilium.runtime.threads import OWN_WAITING_MAX, Bulkhead

ROUND_MAX: Final = 64
"""Calls of one round: the first of them waits for the last."""

_In = TypeVar("_In")
_Out = TypeVar("_Out")


class Rounds(Generic[_In, _Out]):
    """`work` is given what was asked, and returns an answer to each, in order, or why it is refused. It runs in threads
    of a part (`runtime.threads`), in at most `at_once` rounds. Whoever finds too many waiting is refused with
    `code`."""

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
        """The answer. Raises Refused as the work says, and with the code where there is no room; whatever else the work
        raises, all of its round are told."""
        if len(self._waiting) >= OWN_WAITING_MAX:
            raise Refused(self._code, f"{OWN_WAITING_MAX} requests wait for the {self._part} already")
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
            self._under_way -= 1  # here and not once the task is done: who asks meanwhile would wait for ever

    async def _rounds(self) -> None:
        while self._waiting:
            taken, self._waiting = self._waiting[:ROUND_MAX], self._waiting[ROUND_MAX:]
            asked = [(question, answer) for question, answer in taken if not answer.done()]
            if not asked:  # nobody waits any more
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
    """Work for `Rounds` that is given calls: what each returns, or refuses."""
    answers: list[_Out | Refused] = []
    for question in questions:
        try:
            answers.append(question())
        except Refused as refusal:
            answers.append(refusal)
    return answers
