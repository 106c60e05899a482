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
OF_ONE_RECORD: Final = ("erasure", "sealing", "vault")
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
        """Return whether the ledger commitment was late or is overdue."""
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
        own = [one for one in lines if one.visible and not one.erased and one.author == employer]
        record_ids = [one.record for one in (own if older else newest_lines(lines, own))]
    found: list[Opened | Withheld] = []
    waiting = [
        list(record_ids[start : start + RECORDS_MAX]) for start in range(0, len(record_ids), RECORDS_MAX)
    ]
    while waiting:
        part = waiting.pop(0)
        try:
            found += await _read(session, purpose, patient, employer, part)
        except Refused as refusal:  # raised before the node logged anything
            if refusal.code.partition(".")[0] not in OF_ONE_RECORD and refusal.code != DENIED:
                raise
            if len(part) == 1:
                found.append(Withheld(0, part[0], refusal))
            else:
                waiting[:0] = [part[: len(part) // 2], part[len(part) // 2 :]]
    read = Fetched(
        tuple(one for one in found if isinstance(one, Opened)),
        tuple(one for one in found if isinstance(one, Withheld)),
    )
    if read.withheld and not partial:
        raise withheld_refusal(read)
    return read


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
    found: list[Reading] = []
    node = node or session.rpc
    while True:
        asked_ms = session.clock_ms
        institution = await _institution(node)
        digest = look_digest(
            chain_id=session.chain_id, institution=institution, patient=session.identity, asked_ms=asked_ms
        )
        signing = session.wallet.signing
        _, lines = await rpc.lines_about(
            node, session.identity, signing.public, asked_ms, signing.sign(digest), len(found)
        )
        if not lines:
            return found
        for line in lines:
            found.append(await _verified(session, institution, line, len(found) + 1))


async def _institution(node: RpcClient) -> bytes:
    named = (await node.status()).get("institution")
    if not named:
        raise Refused("readings.not_yours")
    return bytes.fromhex(str(named))


async def _read(
    session: Session, purpose: str, patient: bytes, employer: bytes, part: list[bytes]
) -> list[Opened | Withheld]:
    ephemeral, signing = boxes.new_box_key(), session.wallet.signing
    asked = LocalAccessRequest(
        patient=patient,
        reader=session.identity,
        reader_key=signing.public,
        purpose=purpose,
        records=tuple(part),
        read_ms=session.clock_ms,
        ephemeral=ephemeral.public,
        signature=b"",
    )
    signature = signing.sign(asked.digest(session.chain_id, employer))
    sealed = await rpc.open_readings(session.rpc, replace(asked, signature=signature))
    keys = codec.decode(boxes.open_sealed(ephemeral, sealed), list[codec.Bytes32], KEYS_BYTES_MAX)
    if len(keys) != len(part):
        raise Refused("sealing.wrong_request", "the node returned keys for different records than requested")
    return await in_parts(zip(part, keys, strict=True), lambda one: _open(session, *one))


async def _open(session: Session, identifier: bytes, key: bytes) -> Opened | Withheld:
    try:
        record = await session.state(records.RECORDS, identifier)
        if record is None:
            raise Refused("readings.not_recorded_here", identifier.hex())
        context = Context(session.chain_id, identifier, record.compartment, record.epoch, record.author)
        envelope = await session.rpc.get_envelope(record.envelope)
        verify_anchor(envelope, context, record.anchor)
        opened = await asyncio.to_thread(open_with_key, envelope, context, key)
        why = await session.state(writing.WRITTEN, record.author, record.bundle)
    except Refused as refusal:
        return Withheld(0, identifier, refusal)
    return Opened(identifier, opened.payload, opened.header, why)


async def _verified(session: Session, institution: bytes, line: ProvedReading, number: int) -> Reading:
    logged, entry = line.logged, line.logged.entry
    if (entry.institution, entry.patient, entry.number) != (institution, session.identity, number):
        raise Refused(
            "accounting.broken", f"access log entry {number} is missing or belongs to another patient"
        )
    digest = entry.request.digest(session.chain_id, institution)
    for who, key, signed, signature in (
        (institution, logged.institution_key, entry.hash, logged.signature),
        (entry.reader, entry.reader_key, digest, entry.signature),
    ):
        known = await session.state(identity.KEYS, key)
        if known is None or known.identity != who or not verify(key, signed, signature):
            raise Refused("accounting.broken", f"access log entry {number} is not signed by {who.hex()}")
    committed_ms = await committed_at(session, entry, line.batch, line.proof, f"access log entry {number}")
    return Reading(
        institution=institution,
        number=number,
        reader=entry.reader,
        purpose=entry.purpose,
        records=tuple(entry.records),
        read_ms=entry.read_ms,
        committed_ms=committed_ms,
        proof=line,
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
    at_place = (proof.index, proof.size) == (entry.sequence - batch.first, batch.count)
    leaf = leaf_hash(entry.hash)
    if not at_place or not verify_inclusion(leaf, proof.index, proof.size, proof.path, batch.root):
        raise Refused("accounting.broken", f"{name} does not match the ledger's commitment")
    return batch.committed_ms
