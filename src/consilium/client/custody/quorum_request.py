"""Send a request to several nodes concurrently and continue as soon as enough have responded.

A frozen or partitioned node may take half a minute to fail, so callers do not wait for it once they have enough
responses.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Hashable
from types import TracebackType
from typing import Any

from consilium.ledger.errors import Refused


class ConcurrentRequests[RequestId: Hashable, T]:
    """A set of concurrent requests. As an async context manager, it cancels the outstanding ones on exit."""

    def __init__(self) -> None:
        self._ids_by_task: dict[asyncio.Task[T], RequestId] = {}

    def start(self, request_id: RequestId, request: Coroutine[Any, Any, T]) -> None:
        """Start a request, identified by `request_id`."""
        self._ids_by_task[asyncio.create_task(request)] = request_id

    @property
    def pending_ids(self) -> tuple[RequestId, ...]:
        """The identifiers of requests whose results `next` has not yet returned."""
        return tuple(self._ids_by_task.values())

    async def next(self, within_s: float | None = None) -> tuple[RequestId, T | Refused] | None:
        """Return the next finished request's identifier and its result or `Refused` error.

        Return None on timeout or if none is pending.
        """
        if not self._ids_by_task:
            return None
        finished_tasks, _ = await asyncio.wait(
            self._ids_by_task, timeout=within_s, return_when=asyncio.FIRST_COMPLETED
        )
        for task in self._ids_by_task:  # in request order
            if task in finished_tasks:
                request_id = self._ids_by_task.pop(task)
                try:
                    return request_id, task.result()
                except Refused as refusal:
                    return request_id, refusal
        return None

    async def __aenter__(self) -> ConcurrentRequests[RequestId, T]:
        return self

    async def __aexit__(
        self,
        _error_type: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        for task in self._ids_by_task:
            task.cancel()
        await asyncio.gather(*self._ids_by_task, return_exceptions=True)
