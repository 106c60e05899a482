"""Submit operations on a slip, and then deliver their private data to the nodes. Each operation renames the slip.

Every submission starts with a dry run, because a rejected transaction stays on the chain permanently and reveals
the slip's name.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Final, TypeVar

import msgspec

from consilium.applications.prescription import contract
from consilium.applications.prescription.client.queries import SlipStatus, free, look
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.slip import View
from consilium.client import (
    CertifiedState,
    Committed,
    Outbox,
    OutboxStore,
    RefusedByLedger,
    RpcClient,
    Session,
    carried,
    deliver,
    letter_digest,
    private_data as letters,
    registry,
    rehearse,
    texts,
)
from consilium.contracts.api import LetterKind
from consilium.ledger.api import TRANSACTION_BYTES_MAX, VALIDITY_MAX_MS, Operation, Refused, codec

UNFINISHED_VERSION: Final = 1

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))
_W = TypeVar("_W", contract.Cancel, contract.Claim, contract.Release, contract.Supply)


class Unfinished(codec.Wire, frozen=True):
    """An outbox entry, which `finish` resumes. It contains the slip's code, so protect it like the slip."""

    version: codec.Uint
    code: Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]
    seen: codec.Uint
    transaction: Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]
    letters: Annotated[
        tuple[tuple[str, Annotated[bytes, msgspec.Meta(max_length=texts.LENGTHS[-1])]], ...],
        msgspec.Meta(max_length=4),
    ]

    def slip(self) -> View:
        """Return the slip as it was before the transaction. Raises Refused `codec.newer_version`."""
        codec.require_known("the outbox entry", self.version, UNFINISHED_VERSION)
        slip = slips.read(self.code)
        slip.seen = self.seen
        return slip


class Interrupted(Refused):
    """The transaction may have committed. Pass `unfinished` to `finish`, and do not repeat the operation."""

    def __init__(self, refusal: Refused, unfinished: Unfinished) -> None:
        super().__init__(refusal.code, refusal.detail, refusal.entry)
        self.unfinished = unfinished


Keep = OutboxStore[Unfinished] | Callable[[Unfinished], Awaitable[None]]
Sealed = Mapping[LetterKind, bytes]
NOTHING: Final[Sealed] = {}


async def act(session: Session, found: SlipStatus, name: str, body: codec.Wire) -> SlipStatus:
    """Dry-run and submit one operation that has no private data. Return the updated slip."""
    operations = [registry.operation(name, body)]
    await rehearsed(session, found.known, operations, await session.tip_ms())
    return await settled(session, found, operations)


async def rehearsed(
    session: Session, known: CertifiedState, operations: Sequence[Operation], time_ms: int
) -> None:
    """Dry-run the operations against the known state at a block time. Raises RefusedByLedger."""
    await rehearse(session, _RULES, operations, known, time_ms)


async def settled(
    session: Session,
    found: SlipStatus,
    operations: Sequence[Operation],
    sealed: Sealed = NOTHING,
    others: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Submit operations that each rename the slip, and return the updated slip."""
    number = found.number + len(operations)
    after = await submitted(session, found.slip, operations, found.known, number, sealed, others, keep)
    return replace(after, text=found.text, note=found.note)


async def _decided(
    session: Session, slip: View, operations: Sequence[Operation], known: CertifiedState, done: Committed
) -> SlipStatus:
    """Compute the slip's state after a committed transaction by running the contract locally."""
    try:
        changes = await rehearse(session, _RULES, operations, known, done.time_ms)
    except RefusedByLedger:  # the local state was stale
        return await look(session, slip)
    known, place = known.after(changes), slip.place(slip.seen)
    state = await known.judge(lambda reader: contract.SLIPS.get(reader, place))
    if state is None or slip.key not in (None, state.key):
        return await look(session, slip)
    return SlipStatus(slip, slip.seen, place, state, known.after(free(slip, slip.seen)))


async def submitted(
    session: Session,
    slip: View,
    operations: Sequence[Operation],
    known: CertifiedState,
    number: int,
    sealed: Sealed,
    others: Sequence[RpcClient],
    keep: Keep | None,
) -> SlipStatus:
    """Submit operations that move the slip to its name `number`, deliver their private data, and return the slip.

    Raises Interrupted if the transaction may have committed. After any other error it has no effect.
    """
    outbox = Outbox[Unfinished](session, keep)
    named = tuple((kind.digest, text) for kind, text in sealed.items())
    try:
        done = await outbox.submit(
            operations, lambda raw: Unfinished(UNFINISHED_VERSION, slip.code, slip.seen, raw, named)
        )
        slip.seen = number
        await _deliver(session, slip, sealed, others)
        found = await _decided(session, slip, operations, known, done)
        await outbox.complete()
    except Refused as refusal:
        if outbox.pending is None:
            raise
        raise Interrupted(refusal, outbox.pending) from None
    return found


async def redeliver(
    session: Session, slip: View, unfinished: Unfinished, others: Sequence[RpcClient] = ()
) -> None:
    """Deliver the private data of a resumed entry that has committed."""
    kinds = {kind.digest: kind for kind in contract.CONTRACT.letters}
    await look(session, slip)
    await _deliver(
        session, slip, {kinds[name]: text for name, text in unfinished.letters if name in kinds}, others
    )


async def _deliver(session: Session, slip: View, sealed: Sealed, others: Sequence[RpcClient]) -> None:
    """Deliver private data under the slip's current name, which a later transaction may have changed."""
    place = slip.place(slip.seen)
    for kind, text in sealed.items():
        if not await deliver(session, others, kind, place, text):
            found = await look(session, slip)
            if kind.named_by(found.state, 0) == letter_digest(text):
                await letters.leave(session, others, kind, found.place, text)


def signed_for(session: Session, slip: View, name: str, bare: _W, time_ms: int) -> _W:
    """Sign an operation body with the slip's key, for this session only. Raises Refused `prescription.look_only`."""
    signed = carried.sign(
        slips.require_whole(slip).signing,
        session.chain_id,
        name,
        msgspec.structs.replace(bare, act=carried.UNSIGNED),
        not_after_ms=time_ms + VALIDITY_MAX_MS,
        carrier=session.identity,
    )
    return signed.body
