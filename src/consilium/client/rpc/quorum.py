"""Know whether the node is cut off from the network, so that work for a waiting person does not wait for a block.

    async with quorum.without_waiting():
        await session.submit(operations)  # Raises Refused `rpc.no_quorum` during an outage, and signs nothing.

Outside that context, every call keeps its usual timeout.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any, Final

from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

NO_QUORUM: Final = "rpc.no_quorum"
FRESH_S: Final = 1.0
STATUS_TIMEOUT_S: Final = 0.5
SILENT_NODE_S: Final = 10.0
"""How long a node that has not answered is left alone, so that it delays few requests."""
OUTDATED_S: Final = 60.0
"""A task that outlives its request stops relying on an outage that nothing has confirmed for this long."""

_current: ContextVar[Quorum | None] = ContextVar("quorum", default=None)


class Quorum:
    """What a node's status has last said about its quorum. Only a caller of `check` causes a request."""

    def __init__(self, status: Callable[[], Awaitable[Mapping[str, Any]]]) -> None:
        self._status = status
        self._since_ms: int | None = None
        self._confirmed_s = self._next_check_s = -math.inf
        self._lock = asyncio.Lock()
        self._timeouts: set[asyncio.Timeout] = set()

    @property
    def outage_since_ms(self) -> int | None:
        """The time of the last block before the outage that `check` has found, or None."""
        return self._since_ms if monotonic_s() < self._confirmed_s + OUTDATED_S else None

    async def check(self) -> int | None:
        """Return `outage_since_ms`, and ask the node first unless its last answer is fresh."""
        async with self._lock:
            if monotonic_s() >= self._next_check_s:
                try:
                    async with asyncio.timeout(STATUS_TIMEOUT_S):
                        self._since_ms = (await self._status()).get("outage_since_ms")
                    self._confirmed_s = monotonic_s()
                    self._next_check_s = self._confirmed_s + FRESH_S
                except Refused, TimeoutError:
                    self._next_check_s = monotonic_s() + (
                        SILENT_NODE_S if self._since_ms is None else FRESH_S
                    )
        while self._timeouts and self.outage_since_ms is not None:
            self._timeouts.pop().reschedule(0)
        return self.outage_since_ms

    @asynccontextmanager
    async def without_waiting(self) -> AsyncIterator[None]:
        """During an outage, refuse transactions and read the newest committed state, in this task and its children."""
        await self.check()
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    @asynccontextmanager
    async def repeatable_work(self) -> AsyncIterator[None]:
        """Act as `without_waiting`, but raise TimeoutError when an outage begins, because the work may wait for it."""
        async with self.without_waiting(), asyncio.timeout(None) as timeout:
            if self.outage_since_ms is None:
                self._timeouts.add(timeout)
            try:
                yield
            finally:
                self._timeouts.discard(timeout)


def outage_since_ms() -> int | None:
    """Return when the present outage began, or None without one or outside `Quorum.without_waiting`."""
    quorum = _current.get()
    return None if quorum is None else quorum.outage_since_ms


async def check_for_outage() -> None:
    """Update `outage_since_ms` in a request that may have waited since it began."""
    if (quorum := _current.get()) is not None:
        await quorum.check()


def require_quorum() -> None:
    """Raise Refused `rpc.no_quorum` if `outage_since_ms` knows of an outage."""
    if outage_since_ms() is not None:
        raise Refused(NO_QUORUM)
