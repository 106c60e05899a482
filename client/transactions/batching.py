"""A session for an institution where much happens at once: what is handed in within moments goes as one transaction.

A pharmacy with a hundred counters, or a clinic that writes its prescriptions at noon, has one signature, one place in a
block and one answer for many acts. Where the ledger refuses one of them it refuses all: then each goes by itself. Who
reads the chain sees that they were done at the same time, by the same institution; where that says too much, take a
`Session`.

    pharmacy = Together(rpc, genesis, wallet)
    await asyncio.gather(*(client.fill(pharmacy, slip, given) for slip, given in at_the_counters))
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.client.rpc import Committed
from consilium.client.session import (
    OPERATION_OVERHEAD_BYTES,
    TRANSACTION_OVERHEAD_BYTES,
    Keep as Keep,
    RefusedByLedger,
    Session,
)
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import (
    OPERATIONS_MAX,
    TRANSACTION_BYTES_MAX,
    Operation,
    Transaction,
    Verified,
)

GATHERED_S: Final = 0.005
"""So long the first act waits for others."""


@dataclass(frozen=True, slots=True, eq=False)
class Part:
    """What one caller hands in, and where it is told what became of it."""

    operations: Sequence[Operation]
    certified: bool
    keep: Keep | None
    answer: asyncio.Future[Committed]

    @property
    def bytes(self) -> int:
        return sum(len(one.name) + len(one.body) + OPERATION_OVERHEAD_BYTES for one in self.operations)


class Together(Session):
    """See the module."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        """As of a Session."""
        super().__init__(*arguments, **options)
        self._parts: list[Part] = []
        self._handing_in: set[asyncio.Task[None]] = set()
        self._asking: asyncio.Task[int] | None = None

    async def tip_ms(self) -> int:
        """As of a Session; who asks at the same time shares the answer."""
        if self._asking is None or self._asking.done():
            self._asking = asyncio.create_task(super().tip_ms())
        return await asyncio.shield(self._asking)

    async def submit(
        self, operations: Sequence[Operation], *, certified: bool = False, keep: Keep | None = None
    ) -> Committed:
        """As of a Session. `keep` may be given a transaction that has the operations of others too, and a second one
        where that was refused."""
        part = Part(operations, certified, keep, asyncio.get_running_loop().create_future())
        self._parts.append(part)
        if len(self._parts) == 1:
            task = asyncio.create_task(self._hand_in())
            self._handing_in.add(task)
            task.add_done_callback(self._handing_in.discard)
        return await part.answer

    async def _hand_in(self) -> None:
        await asyncio.sleep(GATHERED_S)
        parts, self._parts = self._parts, []
        await asyncio.gather(*map(self._as_one, _groups(parts)))

    async def _as_one(self, parts: Sequence[Part]) -> None:
        operations = [operation for part in parts for operation in part.operations]
        certified = any(part.certified for part in parts)
        submitting = asyncio.create_task(super().submit(operations, certified=certified, keep=keeping(parts)))
        await asyncio.wait([submitting])
        error = submitting.exception()
        is_refused = isinstance(error, RefusedByLedger) or (
            isinstance(error, Refused) and error.code == "transaction.too_heavy"
        )
        if is_refused and len(parts) > 1:
            await asyncio.gather(*(self._as_one([part]) for part in parts))
            return
        tell(parts, submitting)


def keeping(parts: Sequence[Part]) -> Keep:
    """Gives what was signed to each part that keeps it."""

    async def keep(signed: Verified[Transaction]) -> None:
        for part in parts:
            if part.keep is not None:
                await part.keep(signed)

    return keep


def tell(parts: Sequence[Part], submitted: asyncio.Task[Committed]) -> None:
    """Tell each part what became of its operations in a transaction that has all of them, in order."""
    error, start = submitted.exception(), 0
    for part in parts:
        end = start + len(part.operations)
        if part.answer.done():  # nobody waits any more
            pass
        elif error is not None:
            part.answer.set_exception(error)
        else:
            part.answer.set_result(_of_part(submitted.result(), start, end))
        start = end


def _groups(parts: Sequence[Part]) -> list[list[Part]]:
    """Parts that fit into one transaction, in order."""
    groups: list[list[Part]] = []
    count = room = 0
    for part in parts:
        count += len(part.operations)
        room -= part.bytes
        if not groups or count > OPERATIONS_MAX or room < 0:
            groups.append([])
            count, room = (
                len(part.operations),
                TRANSACTION_BYTES_MAX - TRANSACTION_OVERHEAD_BYTES - part.bytes,
            )
        groups[-1].append(part)
    return groups


def _of_part(done: Committed, start: int, end: int) -> Committed:
    """What became of some operations of a transaction."""
    leaf = msgspec.structs.replace(done.leaf, results=done.leaf.results[start:end])
    return dataclasses.replace(done, leaf=leaf)
