"""Combine several SDK calls into one atomic transaction.

    filled, sold = await as_one(
        session,
        lambda part: prescription.fill(part, slip, dispenses),
        lambda part: supply.sell(part, goods),
    )

Each function gets its own session and is unaware of the others. Its first submission waits until all others have
submitted or finished. The operations then go in one transaction in argument order, so list prerequisites first,
such as the funding of a payment. If a function fails before that, nothing is sent. If the ledger rejects one
operation, every function gets the error. Later submissions are separate transactions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.transactions.batching import BatchPart, Keep, combined_keep, resolve_parts
from consilium.ledger.transaction import Operation, Transaction, Verified

Act = Callable[[Session], Awaitable[Any]]


async def as_one(session: Session, *acts: Act) -> tuple[Any, ...]:
    """Run functions with their first submissions combined in one transaction, and return their results in order.

    If any fails, the first error is raised after all have finished.
    """
    group = _AtomicGroup(session, len(acts))
    tasks = [asyncio.create_task(group.perform(index, function)) for index, function in enumerate(acts)]
    try:
        await asyncio.wait(tasks)
    finally:
        group.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    if group.failure is not None:
        raise group.failure
    return tuple(task.result() for task in tasks)


class _AtomicGroup:
    """The shared state of an atomic group, which counts the functions that have neither submitted nor finished."""

    def __init__(self, session: Session, pending_count: int) -> None:
        self.session = session
        self.failure: BaseException | None = None
        self._is_committed = False
        self._pending_count = pending_count
        self._parts: dict[int, BatchPart] = {}

    async def perform(self, index: int, function: Act) -> Any:
        """Run one function of the atomic group with its own session. `index` is its position in the group."""
        member_session = _MemberSession(self, index)
        try:
            result = await function(member_session)
        except Exception as error:
            self._fail(error)
            raise
        if not member_session.has_submitted:
            await self._submit_if_all_ready()
        return result

    async def submit(self, index: int, part: BatchPart) -> Committed:
        """Add a function's operations to the joint transaction and wait for its outcome."""
        if self.failure is not None:
            raise self.failure
        self._parts[index] = part
        await self._submit_if_all_ready()
        return await part.future

    async def submit_alone(
        self, operations: Sequence[Operation], certified: bool, keep: Keep | None
    ) -> Committed:
        """Submit a function's later operations separately, unless the joint transaction failed."""
        if self.failure is not None and not self._is_committed:
            raise self.failure
        return await self.session.submit(operations, certified=certified, keep=keep)

    def close(self) -> None:
        """Cancel any submissions that are still waiting."""
        for part in self._parts.values():
            part.future.cancel()

    def _fail(self, error: BaseException) -> None:
        if self.failure is None:
            self.failure = error
        for part in self._parts.values():
            if not part.future.done():
                part.future.set_exception(error)

    async def _submit_if_all_ready(self) -> None:
        self._pending_count -= 1
        if self._pending_count or not self._parts:
            return
        parts = [part for _, part in sorted(self._parts.items())]
        operations = [operation for part in parts for operation in part.operations]
        certified = any(part.certified for part in parts)
        submit_task = asyncio.create_task(
            self.session.submit(operations, certified=certified, keep=combined_keep(parts))
        )
        try:
            await asyncio.wait([submit_task])
        finally:
            submit_task.cancel()  # has no effect unless the caller was cancelled
        self.failure = submit_task.exception()
        self._is_committed = self.failure is None
        resolve_parts(parts, submit_task)


class _MemberSession(Session):
    """The session given to one function of an atomic group."""

    def __init__(self, group: _AtomicGroup, index: int) -> None:
        group_session = group.session
        super().__init__(
            group_session.rpc,
            group_session.genesis,
            group_session.wallet,
            clock_ms=lambda: group_session.clock_ms,
            sender=group_session.identity,
        )
        self.has_submitted = False
        self._group = group
        self._index = index

    async def submit(
        self, operations: Sequence[Operation], *, certified: bool = False, keep: Keep | None = None
    ) -> Committed:
        """Submit like `Session.submit`. For the first submission, `keep` receives the joint transaction."""
        if self.has_submitted:
            return await self._group.submit_alone(operations, certified, keep)
        self.has_submitted = True
        future = asyncio.get_running_loop().create_future()
        return await self._group.submit(self._index, BatchPart(operations, certified, keep, future))

    async def send(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Send an already signed transaction through the underlying session."""
        return await self._group.session.send(signed, certified=certified)
