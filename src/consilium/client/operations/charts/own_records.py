"""Let practitioners read their institution's own records without the ledger, and let patients audit those reads.

The institution's node logs each read before it releases a key, and commits the log to the ledger within an hour.
Patients fetch their entries from that node and verify them against the commitment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import Context, verify_anchor
from consilium.client.crypto.records import open_with_key
from consilium.client.operations.charts.access import Fetched, Opened, Withheld, withheld_refusal
from consilium.client.operations.network.history import in_parts, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.rpc import RpcClient, readings as rpc
from consilium.client.rpc.disclosure_log import DisclosureLeaf
from consilium.client.rpc.local_access_log import (
    COMMITTED_WITHIN_MS,
    RECORDS_MAX,
    LocalAccessRequest,
    OwnReading,
    ProvedReading,
    look_digest,
)
from consilium.client.session import Session
from consilium.contracts.access import readings
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import InclusionProof, leaf_hash, verify_inclusion

KEYS_BYTES_MAX: Final = 4_096
PER_RECORD_ERRORS: Final = ("erasure", "sealing", "vault")
"""The error code prefixes that concern a single record and must not block the others."""
DENIED: Final = "readings.denied"
"""The error for a record that the patient has denied to the reader. It does not block the others either."""


@dataclass(frozen=True, slots=True)
class Reading:
    """An access log entry, signed by the reader, for a read of an institution's own records.

    `committed_ms` is the block time at which the ledger committed to the entry, or None if it has not yet.
    """

    institution: bytes
    number: int
    reader: bytes
    purpose: str
    records: tuple[bytes, ...]
    read_ms: int
    committed_ms: int | None
    proof: ProvedReading

    def is_late(self, now_ms: int) -> bool:
        """Return whether this log entry was not committed to the ledger within COMMITTED_WITHIN_MS of the read."""
        return (self.committed_ms or now_ms) > self.read_ms + COMMITTED_WITHIN_MS


async def read_own(
    session: Session,
    purpose: str,
    patient: bytes,
    record_ids: Sequence[bytes] | None = None,
    *,
    older: bool = False,
    partial: bool = False,
) -> Fetched:
    """Read the records that a practitioner's institution wrote about a patient, even if the ledger is unavailable.

    Args:
        session: The practitioner's session, with the node's token.
        purpose: The purpose of use code.
        patient: The patient's id.
        record_ids: The records to read. The default is all.
        older: Whether to include superseded versions of corrected records.
        partial: Whether to list unreadable records as withheld instead of raising.

    Returns:
        The decrypted records.

    Raises:
        Refused: `erasure.erased`, `readings.denied`, `vault.*` or `sealing.*` for an unreadable record; `readings.*`,
            `identity.*`, `credential.lapsed`, `rpc.*`, `consent.unknown_purpose`.
    """
    employer = (await session.identity_of(session.identity)).sponsor or session.identity
    if record_ids is None:
        lines = await records_of(session.rpc, patient)
        own_lines = [line for line in lines if line.visible and not line.erased and line.author == employer]
        record_ids = [line.record for line in (own_lines if older else newest_lines(lines, own_lines))]
    outcomes: list[Opened | Withheld] = []
    pending_batches = [
        list(record_ids[start : start + RECORDS_MAX]) for start in range(0, len(record_ids), RECORDS_MAX)
    ]
    while pending_batches:
        batch = pending_batches.pop(0)
        try:
            outcomes += await _read(session, purpose, patient, employer, batch)
        except Refused as refusal:  # raised before the node logged anything
            if refusal.code.partition(".")[0] not in PER_RECORD_ERRORS and refusal.code != DENIED:
                raise
            if len(batch) == 1:
                outcomes.append(Withheld(0, batch[0], refusal))
            else:
                pending_batches[:0] = [batch[: len(batch) // 2], batch[len(batch) // 2 :]]
    fetched_records = Fetched(
        tuple(outcome for outcome in outcomes if isinstance(outcome, Opened)),
        tuple(outcome for outcome in outcomes if isinstance(outcome, Withheld)),
    )
    if fetched_records.withheld and not partial:
        raise withheld_refusal(fetched_records)
    return fetched_records


async def readings_of(session: Session, node: RpcClient | None = None) -> list[Reading]:
    """Return the connected institution's log of reads of its own records about the session's patient, oldest first.

    Each entry is verified against its signatures and the ledger's commitment, and the sequence must have no gaps.

    Args:
        node: Another institution's node to ask instead of the session's.

    Returns:
        The verified entries. `committed_ms` is None if the ledger has no commitment to an entry yet.

    Raises:
        Refused: `accounting.broken` for an invalid entry, `readings.not_yours` if the node belongs to no
            institution.
    """
    verified_readings: list[Reading] = []
    node = node or session.rpc
    while True:
        requested_ms = session.clock_ms
        institution = await _institution(node)
        digest = look_digest(
            chain_id=session.chain_id,
            institution=institution,
            patient=session.identity,
            asked_ms=requested_ms,
        )
        signing_key = session.wallet.signing
        _, proved_readings = await rpc.lines_about(
            node,
            session.identity,
            signing_key.public,
            requested_ms,
            signing_key.sign(digest),
            len(verified_readings),
        )
        if not proved_readings:
            return verified_readings
        for proved_reading in proved_readings:
            verified_readings.append(
                await _verify_reading(session, institution, proved_reading, len(verified_readings) + 1)
            )


async def _institution(node: RpcClient) -> bytes:
    institution_hex = (await node.status()).get("institution")
    if not institution_hex:
        raise Refused("readings.not_yours")
    return bytes.fromhex(str(institution_hex))


async def _read(
    session: Session, purpose: str, patient: bytes, employer: bytes, record_ids: list[bytes]
) -> list[Opened | Withheld]:
    ephemeral_key, signing_key = boxes.new_box_key(), session.wallet.signing
    access_request = LocalAccessRequest(
        patient=patient,
        reader=session.identity,
        reader_key=signing_key.public,
        purpose=purpose,
        records=tuple(record_ids),
        read_ms=session.clock_ms,
        ephemeral=ephemeral_key.public,
        signature=b"",
    )
    signature = signing_key.sign(access_request.digest(session.chain_id, employer))
    encrypted_keys = await rpc.open_readings(session.rpc, replace(access_request, signature=signature))
    keys = codec.decode(boxes.open_sealed(ephemeral_key, encrypted_keys), list[codec.Bytes32], KEYS_BYTES_MAX)
    if len(keys) != len(record_ids):
        raise Refused("sealing.wrong_request", "the node returned keys for different records than requested")
    return await in_parts(zip(record_ids, keys, strict=True), lambda id_and_key: _open(session, *id_and_key))


async def _open(session: Session, record_id: bytes, data_key: bytes) -> Opened | Withheld:
    try:
        record = await session.state(records.RECORDS, record_id)
        if record is None:
            raise Refused("readings.not_recorded_here", record_id.hex())
        context = Context(session.chain_id, record_id, record.compartment, record.epoch, record.author)
        envelope = await session.rpc.get_envelope(record.envelope)
        verify_anchor(envelope, context, record.anchor)
        decrypted_record = await asyncio.to_thread(open_with_key, envelope, context, data_key)
        writing_basis = await session.state(writing.WRITTEN, record.author, record.bundle)
    except Refused as refusal:
        return Withheld(0, record_id, refusal)
    return Opened(record_id, decrypted_record.payload, decrypted_record.header, writing_basis)


async def _verify_reading(
    session: Session, institution: bytes, proved_reading: ProvedReading, entry_number: int
) -> Reading:
    signed_entry, entry = proved_reading.logged, proved_reading.logged.entry
    if (entry.institution, entry.patient, entry.number) != (institution, session.identity, entry_number):
        raise Refused(
            "accounting.broken", f"access log entry {entry_number} is missing or belongs to another patient"
        )
    digest = entry.request.digest(session.chain_id, institution)
    for signer_id, key, signed_digest, signature in (
        (institution, signed_entry.institution_key, entry.hash, signed_entry.signature),
        (entry.reader, entry.reader_key, digest, entry.signature),
    ):
        key_entry = await session.state(identity.KEYS, key)
        if key_entry is None or key_entry.identity != signer_id or not verify(key, signed_digest, signature):
            raise Refused(
                "accounting.broken", f"access log entry {entry_number} is not signed by {signer_id.hex()}"
            )
    committed_ms = await committed_at(
        session, entry, proved_reading.batch, proved_reading.proof, f"access log entry {entry_number}"
    )
    return Reading(
        institution=institution,
        number=entry_number,
        reader=entry.reader,
        purpose=entry.purpose,
        records=tuple(entry.records),
        read_ms=entry.read_ms,
        committed_ms=committed_ms,
        proof=proved_reading,
    )


async def committed_at(
    session: Session,
    entry: OwnReading | DisclosureLeaf,
    number: int | None,
    proof: InclusionProof | None,
    name: str,
) -> int | None:
    """Verify a log entry against its commitment on the ledger.

    Args:
        entry: The entry of an institution's log.
        number: The number of the commitment that the institution names, if any.
        proof: The entry's proof in that commitment.
        name: What an error calls the entry.

    Returns:
        The commitment's block time, or None if no header certifies it yet.

    Raises:
        Refused: `accounting.broken`.
    """
    if number is None or proof is None:
        return None
    batch = await session.state(readings.BATCHES, entry.institution, readings.batch_bytes(number))
    if batch is None:
        return None
    is_expected_position = (proof.index, proof.size) == (entry.sequence - batch.first, batch.count)
    leaf = leaf_hash(entry.hash)
    if not is_expected_position or not verify_inclusion(
        leaf, proof.index, proof.size, proof.path, batch.root
    ):
        raise Refused("accounting.broken", f"{name} does not match the ledger's commitment")
    return batch.committed_ms
