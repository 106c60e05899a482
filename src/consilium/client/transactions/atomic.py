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
    joint = _AtomicGroup(session, len(acts))
    tasks = [asyncio.create_task(joint.perform(place, act)) for place, act in enumerate(acts)]
    try:
        await asyncio.wait(tasks)
    finally:
        joint.close()
        for one in tasks:
            one.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    if joint.failure is not None:
        raise joint.failure
    return tuple(one.result() for one in tasks)


class _AtomicGroup:
    """The shared state of an atomic group. `missing` counts the functions that have neither submitted nor finished."""

    def __init__(self, session: Session, missing: int) -> None:
        self.session = session
        self.failure: BaseException | None = None
        self._is_taken = False
        self._missing = missing
        self._parts: dict[int, BatchPart] = {}

    async def perform(self, place: int, act: Act) -> Any:
        """Run the function at index `place` with its own session."""
        own = _MemberSession(self, place)
        try:
            result = await act(own)
        except Exception as error:
            self._fail(error)
            raise
        if not own.has_submitted:
            await self._count()
        return result

    async def submit(self, place: int, part: BatchPart) -> Committed:
        """Add a function's operations to the joint transaction and wait for its outcome."""
        if self.failure is not None:
            raise self.failure
        self._parts[place] = part
        await self._count()
        return await part.answer

    async def submit_alone(
        self, operations: Sequence[Operation], certified: bool, keep: Keep | None
    ) -> Committed:
        """Submit a function's later operations separately, unless the joint transaction failed."""
        if self.failure is not None and not self._is_taken:
            raise self.failure
        return await self.session.submit(operations, certified=certified, keep=keep)

    def close(self) -> None:
        """Cancel any submissions that are still waiting."""
        for part in self._parts.values():
            part.answer.cancel()

    def _fail(self, error: BaseException) -> None:
        if self.failure is None:
            self.failure = error
        for part in self._parts.values():
            if not part.answer.done():
                part.answer.set_exception(error)

    async def _count(self) -> None:
        self._missing -= 1
        if self._missing or not self._parts:
            return
        parts = [part for _, part in sorted(self._parts.items())]
        operations = [operation for part in parts for operation in part.operations]
        certified = any(part.certified for part in parts)
        submitting = asyncio.create_task(
            self.session.submit(operations, certified=certified, keep=combined_keep(parts))
        )
        try:
            await asyncio.wait([submitting])
        finally:
            submitting.cancel()  # has no effect unless the caller was cancelled
        self.failure = submitting.exception()
        self._is_taken = self.failure is None
        resolve_parts(parts, submitting)


class _MemberSession(Session):
    """The session given to one function of an atomic group."""

    def __init__(self, joint: _AtomicGroup, place: int) -> None:
        of_all = joint.session
        super().__init__(
            of_all.rpc,
            of_all.genesis,
            of_all.wallet,
            clock_ms=lambda: of_all.clock_ms,
            sender=of_all.identity,
        )
        self.has_submitted = False
        self._joint = joint
        self._place = place

    async def submit(
        self, operations: Sequence[Operation], *, certified: bool = False, keep: Keep | None = None
    ) -> Committed:
        """Submit like `Session.submit`. For the first submission, `keep` receives the joint transaction."""
        if self.has_submitted:
            return await self._joint.submit_alone(operations, certified, keep)
        self.has_submitted = True
        answer = asyncio.get_running_loop().create_future()
        return await self._joint.submit(self._place, BatchPart(operations, certified, keep, answer))

    async def send(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Send an already signed transaction through the underlying session."""
        return await self._joint.session.send(signed, certified=certified)
