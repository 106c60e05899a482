"""Failover with hedged requests: try the next node if one is down, busy or unresponsive.

A dead connection looks the same as a slow node, so an unresponsive node is not abandoned. The next one is asked as
well, and the first response wins. A call may therefore run on several nodes concurrently; `client` explains why
that is safe.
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
"""If a node sends nothing for this long, the next node is asked too."""

_T = TypeVar("_T")


class Unanswered(Exception):
    """Signals that a node did not execute the call, so another may. `refusal` is raised to the caller if all fail."""

    def __init__(self, refusal: Refused) -> None:
        self.refusal = refusal
        super().__init__(refusal)


class Failover(Generic[_T]):
    """One call that any of `count` nodes may answer.

    `ask` takes a node's index and a callback to invoke whenever data arrives. It raises Unanswered if the node did
    not execute the call, or Refused if the node rejected it.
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
        """The time at which to ask another node, or to accept a rejection while other requests are pending."""
        self._failure = Refused("rpc.unreachable", "no node was contacted")
        self._refusal: Refused | None = None

    async def answer(self) -> tuple[int, _T]:
        """Return the responding node's index and result. Raises a node's Refused, or `rpc.unreachable` after the last
        attempt.

        A rejection is raised once no earlier request is still expected to succeed.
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
        """Restart the silence timer, because a node is sending data."""
        self._due_s = asyncio.get_running_loop().time() + self._silence_s

    def _left_s(self) -> float:
        return max(0.0, self._due_s - asyncio.get_running_loop().time())

    def _may_ask(self) -> bool:
        """Return whether another node can be tried."""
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
        """Wait for a response, or until it is time to try another node."""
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
        """Schedule the next attempt.

        Backoff starts only after all addresses failed, so one dead node adds little delay.
        """
        now_s = asyncio.get_running_loop().time()
        if self._attempts % self._count:
            self._due_s = now_s
            return
        self._failed_rounds += 1
        self._due_s = now_s + self._backoff.delay_s(self._failed_rounds)
