"""Failover with hedged requests: try the next node if one is down, busy or unresponsive.

A dead connection looks the same as a slow node, so an unresponsive node is not abandoned. The next one is asked as
well, and the first response wins. A call may therefore run on several nodes concurrently; `client` explains why
that is safe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from consilium.ledger.errors import Refused
from consilium.runtime.retry import UPPER_HALF, Retry

ATTEMPTS_MAX: Final = 8
RETRY_MIN_S: Final = 0.05
RETRY_MAX_S: Final = 1.0
SILENCE_S: Final = 2.0
"""If a node sends nothing for this long, the next node is asked too."""


class Unanswered(Exception):
    """Signals that a node did not execute the call, so another may. `refusal` is raised to the caller if all fail."""

    def __init__(self, refusal: Refused) -> None:
        self.refusal = refusal
        super().__init__(refusal)


class Failover[T]:
    """One call that any of `node_count` nodes may answer.

    `call_node` takes a node's index and a callback to invoke whenever data arrives. It raises Unanswered if the node
    did not execute the call, or Refused if the node rejected it.
    """

    def __init__(
        self,
        call_node: Callable[[int, Callable[[], None]], Awaitable[T]],
        first_index: int,
        node_count: int,
        silence_s: float = SILENCE_S,
    ) -> None:
        self._call_node = call_node
        self._next_index = first_index
        self._node_count = node_count
        self._silence_s = silence_s
        self._node_by_task: dict[asyncio.Task[T], int] = {}
        self._attempts = 0
        self._backoff = Retry(first_s=RETRY_MIN_S, max_s=RETRY_MAX_S, jitter=UPPER_HALF)
        self._failed_rounds = 0
        self._due_s = 0.0
        """The time at which to ask another node, or to accept a rejection while other requests are pending."""
        self._failure = Refused("rpc.unreachable", "no node was contacted")
        self._refusal: Refused | None = None

    async def answer(self) -> tuple[int, T]:
        """Return the responding node's index and result. Raises a node's Refused, or `rpc.unreachable` after the last
        attempt.

        A rejection is raised once no earlier request is still expected to succeed.
        """
        if self._node_count == 1:
            return await self._answer_from_only_node()
        try:
            while True:
                self._ask_next()
                if self._refusal is not None and (not self._node_by_task or self._remaining_s() == 0):
                    raise self._refusal
                if self._node_by_task:
                    if (index_and_result := await self._wait_for_response()) is not None:
                        return index_and_result
                elif self._attempts >= ATTEMPTS_MAX:
                    raise self._failure
                else:
                    await asyncio.sleep(self._remaining_s())
        finally:
            for task in self._node_by_task:
                task.cancel()
            await asyncio.gather(*self._node_by_task, return_exceptions=True)

    async def _answer_from_only_node(self) -> tuple[int, T]:
        """Call the only node. No request can be hedged, so the attempts need no tasks of their own."""
        async for _ in self._backoff._replace(attempts=ATTEMPTS_MAX).schedule():
            try:
                return self._next_index, await self._call_node(self._next_index, lambda: None)
            except Unanswered as error:
                self._failure = error.refusal
        raise self._failure

    def _restart_silence_timer(self) -> None:
        """Restart the silence timer, because a node is sending data."""
        self._due_s = asyncio.get_running_loop().time() + self._silence_s

    def _remaining_s(self) -> float:
        return max(0.0, self._due_s - asyncio.get_running_loop().time())

    def _may_ask(self) -> bool:
        """Return whether another node can be tried."""
        return (
            self._refusal is None
            and self._attempts < ATTEMPTS_MAX
            and len(self._node_by_task) < self._node_count
        )

    def _ask_next(self) -> None:
        if not self._may_ask() or self._remaining_s():
            return
        while self._next_index in self._node_by_task.values():
            self._next_index = (self._next_index + 1) % self._node_count
        task = asyncio.ensure_future(self._call_node(self._next_index, self._restart_silence_timer))
        self._node_by_task[task] = self._next_index
        self._next_index = (self._next_index + 1) % self._node_count
        self._attempts += 1
        self._restart_silence_timer()

    async def _wait_for_response(self) -> tuple[int, T] | None:
        """Wait for a response, or until it is time to try another node."""
        has_timeout = self._may_ask() or self._refusal is not None
        finished_tasks, _ = await asyncio.wait(
            self._node_by_task,
            timeout=self._remaining_s() if has_timeout else None,
            return_when=asyncio.FIRST_COMPLETED,
        )
        for task in finished_tasks:
            node_index = self._node_by_task.pop(task)
            try:
                return node_index, task.result()
            except Unanswered as error:
                self._failure = error.refusal
                self._schedule_retry()
            except Refused as refusal:
                self._refusal = self._refusal or refusal
                self._restart_silence_timer()
        return None

    def _schedule_retry(self) -> None:
        """Schedule the next attempt.

        Backoff starts only after all addresses failed, so one dead node adds little delay.
        """
        now_s = asyncio.get_running_loop().time()
        if self._attempts % self._node_count:
            self._due_s = now_s
            return
        self._failed_rounds += 1
        self._due_s = now_s + self._backoff.delay_s(self._failed_rounds)
