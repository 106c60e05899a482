"""Prove to a third party when a reading or device assignment was logged, and that it is unchanged.

The entry is in its batch's Merkle tree, the batch is in the gateway's history tree, and a ledger receipt certifies
that tree's latest root. Verification needs no node and reveals no other entry.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.devices import contract
from consilium.applications.devices.database import minutes
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.errors import NOT_A_PROOF, NOT_KEPT, NOT_PROVED
from consilium.applications.devices.model import entries
from consilium.applications.devices.model.entries import Entry, Shown
from consilium.client import Session
from consilium.formats import as_utf8
from consilium.ledger.api import Genesis, Refused, codec, decode_receipt, merkle, verify_receipt

PROOF_VERSION: Final = 1
PROOF_BYTES_MAX: Final = 20 * 1024 * 1024


class Proof(codec.Wire, frozen=True):
    """The file format of a proof. `receipt` certifies the gateway's state entry."""

    version: codec.Uint
    gateway: codec.Bytes16
    first: codec.Uint
    last: codec.Uint
    root: codec.Bytes32
    shown: Shown
    path: merkle.InclusionProof
    receipt: bytes


class VerifiedEntry(NamedTuple):
    """A verified entry, its gateway and minute range, and the block time by which it was anchored."""

    entry: Entry
    gateway: bytes
    first_minute: int
    last_minute: int
    anchored_ms: int


async def prove(session: Session, database: DeviceDatabase, owner: Owner, entry_number: int) -> bytes:
    """Build a proof for a log entry number. Raises `devices.not_kept` if it is not anchored or was pruned."""
    gateway_id, batch, entry_proof = await database.ask(
        lambda transaction: minutes.prove_entry(transaction, owner.secret, entry_number)
    )
    receipt = await session.rpc.state_receipt(contract.GATEWAYS.key(gateway_id))
    gateway_state = _verify_gateway_state(receipt, session.genesis, gateway_id)[0]
    if batch.position >= gateway_state.count:
        raise NOT_KEPT("the ledger has not certified the entry yet; try again shortly")
    leaves = await database.ask(
        lambda transaction: minutes.history(transaction, gateway_id, gateway_state.count)
    )
    inclusion_proof = merkle.inclusion_proof_of_hashes(leaves, batch.position)
    return codec.encode(
        Proof(
            PROOF_VERSION,
            gateway_id,
            batch.first,
            batch.last,
            batch.root,
            entry_proof,
            inclusion_proof,
            receipt,
        )
    )


def verify(raw: bytes, genesis: Genesis, trusted: bytes | None = None) -> VerifiedEntry:
    """Verify a proof against the genesis document. `trusted` is as for `verify_receipt`.

    Raises:
        Refused: `devices.not_a_proof`, `devices.not_proved`, `codec.newer_version` or `receipt.*`.
    """
    proof = _decode_proof(raw)
    gateway_state, time_ms = _verify_gateway_state(proof.receipt, genesis, proof.gateway, trusted)
    leaf, inclusion_proof = contract.minute_leaf(proof.first, proof.last, proof.root), proof.path
    is_anchored = inclusion_proof.size == gateway_state.count and merkle.verify_inclusion(
        leaf,
        inclusion_proof.index,
        inclusion_proof.size,
        inclusion_proof.path,
        contract.history_of(gateway_state),
    )
    if not is_anchored:
        raise NOT_PROVED("the gateway did not anchor the minutes that the proof contains")
    if not entries.is_included_in(proof.shown, proof.root):
        raise NOT_PROVED("the entry is not included in the anchored minutes")
    entry = entries.read_entry(proof.shown.entry)
    return VerifiedEntry(entry, proof.gateway, proof.first, proof.last, time_ms)


def _decode_proof(raw: bytes) -> Proof:
    try:
        return codec.decode(raw, Proof, PROOF_BYTES_MAX)
    except Refused:
        if not raw.strip():
            raise NOT_A_PROOF("the file is empty") from None
        if _is_text(raw):
            raise NOT_A_PROOF("this is a text file, but proofs are binary") from None
        if _is_receipt(raw):
            raise NOT_A_PROOF("the file is a receipt; check it with `consilium receipt verify`") from None
    if raw[0] & 0xF >= len(
        Proof.__struct_fields__
    ):  # a newer format has at least as many fields after its version
        codec.require_known("the proof", codec.leading_version(raw), PROOF_VERSION)
    raise NOT_A_PROOF("the file is truncated or in another format")


def _is_text(raw: bytes) -> bool:
    try:
        return "\0" not in as_utf8(raw).decode()
    except UnicodeDecodeError:
        return False


def _is_receipt(raw: bytes) -> bool:
    try:
        decode_receipt(raw)
    except Refused:
        return False
    return True


def _verify_gateway_state(
    receipt: bytes, genesis: Genesis, gateway_id: bytes, trusted: bytes | None = None
) -> tuple[contract.Gateway, int]:
    verified_state = verify_receipt(receipt, genesis, trusted)
    if verified_state.key != contract.GATEWAYS.key(gateway_id) or verified_state.value is None:
        raise NOT_PROVED("the receipt does not certify this gateway's state")
    return contract.GATEWAYS.decode(verified_state.value), verified_state.time_ms
