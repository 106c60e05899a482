"""Hold back the calls of concurrent tasks until all of them are waiting, so that they share requests and blocks.

A request costs far more than one more key in it, and a block far more than one more transaction. Tasks that compute
between their calls drift apart, and would each get requests and blocks of their own.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from consilium.client.rpc.client import RpcClient

HELD_S_MAX: Final = 5.0
READS: Final = frozenset({"events", "state", "states", "status"})


class _Gate:
    """A barrier that holds back the calls of one kind, reads or submissions, until it is opened."""

    def __init__(self) -> None:
        self.held_count = 0
        self._open_event = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    def hold(self) -> asyncio.Event:
        """Register a waiting call, and return the event that releases it. The first call starts the timer that opens
        the gate.
        """
        self.held_count += 1
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(HELD_S_MAX, self.open)
        return self._open_event

    def open(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._open_event.set()
        self.held_count, self._open_event, self._timer = 0, asyncio.Event(), None


class LockstepClient:
    """A wrapper around a batching client that delays the reads and submissions of concurrent tasks, each for at most
    HELD_S_MAX, so that they share requests.

    Once every registered task is waiting, the reads proceed. The submissions proceed only if no read is waiting. The
    tasks must not wait for each other's calls in any other way, because each such call would be delayed for the whole
    time.
    """

    def __init__(self, rpc: RpcClient) -> None:
        self._rpc = rpc
        self._member_count = 0
        self._reads, self._submissions = _Gate(), _Gate()

    def __getattr__(self, name: str) -> Any:
        if name in READS or name == "submit":
            return partial(self._call, self._reads if name in READS else self._submissions, name)
        return getattr(self._rpc, name)

    @contextlib.contextmanager
    def member(self) -> Iterator[None]:
        """Register the calling task for the duration of the `with` block. Delayed calls are released once every
        registered task is waiting.
        """
        self._member_count += 1
        try:
            yield
        finally:
            self._member_count -= 1
            self._open_if_complete()

    async def _call(self, gate: _Gate, method_name: str, *arguments: Any, **options: Any) -> Any:
        if self._member_count > 1:
            open_event = gate.hold()
            if self._is_complete():
                # The gate opens after this task has begun to wait, so that all held calls are made together.
                asyncio.get_running_loop().call_soon(self._open_if_complete)
            await open_event.wait()
        return await getattr(self._rpc, method_name)(*arguments, **options)

    def _is_complete(self) -> bool:
        return self._reads.held_count + self._submissions.held_count >= self._member_count

    def _open_if_complete(self) -> None:
        if self._is_complete():
            (self._reads if self._reads.held_count else self._submissions).open()
