"""Acts of several kinds as one transaction: all take effect, or none does.

    filled, sold = await as_one(
        session,
        lambda part: prescription.fill(part, slip, dispenses),
        lambda part: supply.sell(part, goods),
    )

Each act is a function that is written for a session of its own, and knows nothing of the others. What it submits waits
until the others have something to submit too, or are done without; then all of it goes as one transaction, in the order
of the acts: what one relies on stands before it, such as the money for a payment. Where one says no before that,
nothing is sent; where the ledger refuses one, it refuses all, and each is told so. What an act submits after its first
transaction goes by itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.transactions.batching import Keep, Part, keeping, tell
from consilium.ledger.transaction import Operation, Transaction, Verified

Act = Callable[[Session], Awaitable[Any]]


async def as_one(session: Session, *acts: Act) -> tuple[Any, ...]:
    """What each act returned, in their order. Raises what the first one raised that failed, once all have ended."""
    joint = _Joint(session, len(acts))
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


class _Joint:
    """What the acts have in common. `missing` is how many have neither submitted anything nor ended."""

    def __init__(self, session: Session, missing: int) -> None:
        self.session = session
        self.failure: BaseException | None = None
        self._is_taken = False
        self._missing = missing
        self._parts: dict[int, Part] = {}

    async def perform(self, place: int, act: Act) -> Any:
        """Do it with a session of its own. `place` is which of the acts it is."""
        own = _OfOne(self, place)
        try:
            result = await act(own)
        except Exception as error:
            self._fail(error)
            raise
        if not own.has_submitted:
            await self._count()
        return result

    async def submit(self, place: int, part: Part) -> Committed:
        """Wait for the others, and for what becomes of all."""
        if self.failure is not None:
            raise self.failure
        self._parts[place] = part
        await self._count()
        return await part.answer

    async def submit_alone(
        self, operations: Sequence[Operation], certified: bool, keep: Keep | None
    ) -> Committed:
        """What follows. Where all was refused, nothing does."""
        if self.failure is not None and not self._is_taken:
            raise self.failure
        return await self.session.submit(operations, certified=certified, keep=keep)

    def close(self) -> None:
        """Nobody waits any more, unless all have ended."""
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
            self.session.submit(operations, certified=certified, keep=keeping(parts))
        )
        try:
            await asyncio.wait([submitting])
        finally:
            submitting.cancel()  # it is done, unless nobody waits any more
        self.failure = submitting.exception()
        self._is_taken = self.failure is None
        tell(parts, submitting)


class _OfOne(Session):
    """The session of one act."""

    def __init__(self, joint: _Joint, place: int) -> None:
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
        """As of a Session. `keep` is given the transaction of all."""
        if self.has_submitted:
            return await self._joint.submit_alone(operations, certified, keep)
        self.has_submitted = True
        answer = asyncio.get_running_loop().create_future()
        return await self._joint.submit(self._place, Part(operations, certified, keep, answer))

    async def send(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """As of a Session."""
        return await self._joint.session.send(signed, certified=certified)
