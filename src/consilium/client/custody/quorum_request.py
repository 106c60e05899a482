"""Send a request to several nodes concurrently and continue as soon as enough have responded.

A frozen or partitioned node may take half a minute to fail, so callers do not wait for it once they have enough
responses.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Hashable
from types import TracebackType
from typing import Any, Generic, TypeVar

from consilium.ledger.errors import Refused

_Whom = TypeVar("_Whom", bound=Hashable)
_T = TypeVar("_T")


class ConcurrentRequests(Generic[_Whom, _T]):
    """A set of concurrent requests. As an async context manager, it cancels the outstanding ones on exit."""

    def __init__(self) -> None:
        self._asked: dict[asyncio.Task[_T], _Whom] = {}

    def ask(self, whom: _Whom, question: Coroutine[Any, Any, _T]) -> None:
        """Start a request, identified by `whom`."""
        self._asked[asyncio.create_task(question)] = whom

    @property
    def waiting(self) -> tuple[_Whom, ...]:
        """The identifiers of requests whose results `next` has not yet returned."""
        return tuple(self._asked.values())

    async def next(self, within_s: float | None = None) -> tuple[_Whom, _T | Refused] | None:
        """Return the next finished request's identifier and its result or `Refused` error.

        Return None on timeout or if none is pending.
        """
        if not self._asked:
            return None
        done, _ = await asyncio.wait(self._asked, timeout=within_s, return_when=asyncio.FIRST_COMPLETED)
        for task in self._asked:  # in request order
            if task in done:
                whom = self._asked.pop(task)
                try:
                    return whom, task.result()
                except Refused as refusal:
                    return whom, refusal
        return None

    async def __aenter__(self) -> ConcurrentRequests[_Whom, _T]:
        return self

    async def __aexit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        for task in self._asked:
            task.cancel()
        await asyncio.gather(*self._asked, return_exceptions=True)
