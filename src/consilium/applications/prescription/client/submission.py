"""Submit operations on a slip, and then deliver their private data to the nodes. Each operation renames the slip.

Every submission starts with a dry run, because a rejected transaction stays on the chain permanently and reveals
the slip's name.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Final

import msgspec

from consilium.applications.prescription import contract
from consilium.applications.prescription.client.queries import SlipStatus, assume_next_keys_free, look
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


async def act(session: Session, status: SlipStatus, operation_name: str, body: codec.Wire) -> SlipStatus:
    """Dry-run and submit one operation that has no private data. Return the updated slip."""
    operations = [registry.operation(operation_name, body)]
    await dry_run(session, status.known, operations, await session.tip_ms())
    return await submit_operations(session, status, operations)


async def dry_run(
    session: Session, ledger_state: CertifiedState, operations: Sequence[Operation], time_ms: int
) -> None:
    """Dry-run the operations against the given ledger state at a block time. Raises RefusedByLedger."""
    await rehearse(session, _RULES, operations, ledger_state, time_ms)


async def submit_operations(
    session: Session,
    status: SlipStatus,
    operations: Sequence[Operation],
    private_texts: Sealed = NOTHING,
    other_nodes: Sequence[RpcClient] = (),
    keep: Keep | None = None,
) -> SlipStatus:
    """Submit operations, each of which moves the slip to its next state key, and return the slip's new status."""
    move_number = status.number + len(operations)
    new_status = await submit_and_deliver(
        session, status.slip, operations, status.known, move_number, private_texts, other_nodes, keep
    )
    return replace(new_status, text=status.text, note=status.note)


async def _status_after_commit(
    session: Session,
    slip: View,
    operations: Sequence[Operation],
    ledger_state: CertifiedState,
    committed: Committed,
) -> SlipStatus:
    """Compute the slip's state after a committed transaction by running the contract locally."""
    try:
        changes = await rehearse(session, _RULES, operations, ledger_state, committed.time_ms)
    except RefusedByLedger:  # the local state was stale
        return await look(session, slip)
    ledger_state, state_key = ledger_state.after(changes), slip.place(slip.seen)
    state = await ledger_state.judge(lambda reader: contract.SLIPS.get(reader, state_key))
    if state is None or slip.key not in (None, state.key):
        return await look(session, slip)
    return SlipStatus(
        slip, slip.seen, state_key, state, ledger_state.after(assume_next_keys_free(slip, slip.seen))
    )


async def submit_and_deliver(
    session: Session,
    slip: View,
    operations: Sequence[Operation],
    ledger_state: CertifiedState,
    move_number: int,
    private_texts: Sealed,
    other_nodes: Sequence[RpcClient],
    keep: Keep | None,
) -> SlipStatus:
    """Submit operations on a prescription, deliver their encrypted off-chain data to the nodes, and return its new
    status. `move_number` is the prescription's total number of operations afterwards.

    Raises Interrupted if the transaction may have committed. After any other error it has no effect.
    """
    outbox = Outbox[Unfinished](session, keep)
    texts_by_field = tuple((data_kind.digest, ciphertext) for data_kind, ciphertext in private_texts.items())
    try:
        committed = await outbox.submit(
            operations,
            lambda signed_transaction: Unfinished(
                UNFINISHED_VERSION, slip.code, slip.seen, signed_transaction, texts_by_field
            ),
        )
        slip.seen = move_number
        await _deliver(session, slip, private_texts, other_nodes)
        status = await _status_after_commit(session, slip, operations, ledger_state, committed)
        await outbox.complete()
    except Refused as refusal:
        if outbox.pending is None:
            raise
        raise Interrupted(refusal, outbox.pending) from None
    return status


async def redeliver(
    session: Session, slip: View, unfinished: Unfinished, other_nodes: Sequence[RpcClient] = ()
) -> None:
    """Deliver the private data of a resumed outbox entry whose transaction has committed."""
    kinds_by_field = {data_kind.digest: data_kind for data_kind in contract.CONTRACT.letters}
    await look(session, slip)
    await _deliver(
        session,
        slip,
        {
            kinds_by_field[field_name]: ciphertext
            for field_name, ciphertext in unfinished.letters
            if field_name in kinds_by_field
        },
        other_nodes,
    )


async def _deliver(
    session: Session, slip: View, private_texts: Sealed, other_nodes: Sequence[RpcClient]
) -> None:
    """Deliver a prescription's encrypted off-chain data to the nodes. If a later transaction has moved the prescription
    to another state key, use that key.
    """
    state_key = slip.place(slip.seen)
    for data_kind, ciphertext in private_texts.items():
        if not await deliver(session, other_nodes, data_kind, state_key, ciphertext):
            status = await look(session, slip)
            if data_kind.named_by(status.state, 0) == letter_digest(ciphertext):
                await letters.leave(session, other_nodes, data_kind, status.place, ciphertext)


def signed_for[W: (contract.Cancel, contract.Claim, contract.Release, contract.Supply)](
    session: Session, slip: View, operation_name: str, body: W, time_ms: int
) -> W:
    """Sign an operation body with the slip's key, for this session only. Raises Refused `prescription.look_only`."""
    signed_operation = carried.sign(
        slips.require_whole(slip).signing,
        session.chain_id,
        operation_name,
        msgspec.structs.replace(body, act=carried.UNSIGNED),
        not_after_ms=time_ms + VALIDITY_MAX_MS,
        carrier=session.identity,
    )
    return signed_operation.body
