"""Which of several nodes answers a call: the next one is asked where one is gone, busy or silent.

A node that accepts a connection and says nothing, or a line that swallows everything, looks like a node that is busy
for long. So whoever is silent is not given up: the next one is asked as well, and whoever answers first counts. A call
may thus run at several nodes at a time; `client` says why that does no harm.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Generic, TypeVar

from consilium.ledger.errors import Refused
from consilium.runtime.retry import UPPER_HALF, Retry

ATTEMPTS_MAX: Final = 8
RETRY_MIN_S: Final = 0.05
RETRY_MAX_S: Final = 1.0
SILENCE_S: Final = 2.0
"""Who has said nothing for so long is not waited for alone."""

_T = TypeVar("_T")


class Unanswered(Exception):
    """A node did not run the call: another one may. `refusal` is what the caller hears if nobody does."""

    def __init__(self, refusal: Refused) -> None:
        self.refusal = refusal
        super().__init__(refusal)


class Failover(Generic[_T]):
    """One call, to be answered by any of `count` nodes.

    `ask` asks one of them, by its place, and calls what it is given whenever it hears of it. It raises Unanswered, or
    Refused where the node has decided.
    """

    def __init__(
        self,
        ask: Callable[[int, Callable[[], None]], Awaitable[_T]],
        first: int,
        count: int,
        silence_s: float = SILENCE_S,
    ) -> None:
        self._ask = ask
        self._next = first
        self._count = count
        self._silence_s = silence_s
        self._running: dict[asyncio.Task[_T], int] = {}
        self._attempts = 0
        self._backoff = Retry(first_s=RETRY_MIN_S, max_s=RETRY_MAX_S, jitter=UPPER_HALF)
        self._failed_rounds = 0
        self._due_s = 0.0
        """When another node may be asked, or a refusal counts though others are still asked."""
        self._failure = Refused("rpc.unreachable", "nobody was asked")
        self._refusal: Refused | None = None

    async def answer(self) -> tuple[int, _T]:
        """Who answered, and what. Raises Refused: a node's, or `rpc.unreachable` where all attempts are used up.

        A refusal counts as soon as nobody who was asked before is still expected to know better.
        """
        try:
            while True:
                self._ask_next()
                if self._refusal is not None and (not self._running or self._left_s() == 0):
                    raise self._refusal
                if self._running:
                    if (found := await self._hear()) is not None:
                        return found
                elif self._attempts >= ATTEMPTS_MAX:
                    raise self._failure
                else:
                    await asyncio.sleep(self._left_s())
        finally:
            for task in self._running:
                task.cancel()
            await asyncio.gather(*self._running, return_exceptions=True)

    def _heard(self) -> None:
        """Somebody is answering: a long answer is no silence."""
        self._due_s = asyncio.get_running_loop().time() + self._silence_s

    def _left_s(self) -> float:
        return max(0.0, self._due_s - asyncio.get_running_loop().time())

    def _may_ask(self) -> bool:
        """Whether there is anybody else to ask."""
        return self._refusal is None and self._attempts < ATTEMPTS_MAX and len(self._running) < self._count

    def _ask_next(self) -> None:
        if not self._may_ask() or self._left_s():
            return
        while self._next in self._running.values():
            self._next = (self._next + 1) % self._count
        task = asyncio.ensure_future(self._ask(self._next, self._heard))
        self._running[task] = self._next
        self._next = (self._next + 1) % self._count
        self._attempts += 1
        self._heard()

    async def _hear(self) -> tuple[int, _T] | None:
        """Wait until somebody answers, or until it is time to ask somebody else."""
        is_timed = self._may_ask() or self._refusal is not None
        done, _ = await asyncio.wait(
            self._running, timeout=self._left_s() if is_timed else None, return_when=asyncio.FIRST_COMPLETED
        )
        for task in done:
            place = self._running.pop(task)
            try:
                return place, task.result()
            except Unanswered as lost:
                self._failure = lost.refusal
                self._wait_a_little()
            except Refused as refusal:
                self._refusal = self._refusal or refusal
                self._heard()
        return None

    def _wait_a_little(self) -> None:
        """The first round over all addresses is quick: one dead node costs a caller nothing to speak of."""
        now_s = asyncio.get_running_loop().time()
        if self._attempts % self._count:
            self._due_s = now_s
            return
        self._failed_rounds += 1
        self._due_s = now_s + self._backoff.delay_s(self._failed_rounds)
