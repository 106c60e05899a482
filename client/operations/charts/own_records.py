"""An institution's own records: read by its practitioners without waiting for the ledger, and who did, for the patient.

The institution's node writes each reading into its log before anything opens, and has the ledger commit to the log
within an hour. The patient gets the lines about themselves from that node, and holds them against the commitment.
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
from consilium.client.rpc import readings as rpc
from consilium.client.rpc.local_access_log import (
    COMMITTED_WITHIN_MS,
    RECORDS_MAX,
    OwnReading,
    OwnRequest,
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
"""Areas of refusals that are about one record, and must not keep back the others."""


@dataclass(frozen=True, slots=True)
class Reading:
    """Who read which of an institution's own records of a patient, why and when; signed by the reader.

    `committed_ms` is when the ledger made the line unchangeable (block time), None while it has not.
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
        """Whether the commitment took too long, or should be there by now."""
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
    """Read what the practitioner's institution recorded about a patient, at its own node, whether the ledger answers or
    not. Without `record_ids` it is all of it: of what was corrected the newest version, and with `older` all.

    `session` is the practitioner's, with the node's token. Raises Refused where a record cannot be opened: it was
    erased (`erasure.erased`), or its envelope is missing or damaged (`vault.*`, `sealing.*`). With `partial`, it is
    withheld by name, with the reason. Also raises `readings.*`, `identity.*`, `rpc.*`, `consent.unknown_purpose`.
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
        except Refused as refusal:  # before anything was logged
            if refusal.code.partition(".")[0] not in OF_ONE_RECORD:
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


async def readings_of(session: Session) -> list[Reading]:
    """Who read the own records of the institution whose node is asked, about this session's patient, oldest first.

    Every line is held against its signatures and the ledger's commitment; none may be missing between others. Raises
    Refused `accounting.broken` where one is wrong, `readings.not_yours` where the node is no institution's.
    """
    found: list[Reading] = []
    while True:
        asked_ms = session.clock_ms
        institution = await _institution(session)
        digest = look_digest(
            chain_id=session.chain_id, institution=institution, patient=session.identity, asked_ms=asked_ms
        )
        signing = session.wallet.signing
        _, lines = await rpc.lines_about(
            session.rpc, session.identity, signing.public, asked_ms, signing.sign(digest), len(found)
        )
        if not lines:
            return found
        for line in lines:
            found.append(await _verified(session, institution, line, len(found) + 1))


async def _institution(session: Session) -> bytes:
    named = (await session.rpc.status()).get("institution")
    if not named:
        raise Refused("readings.not_yours")
    return bytes.fromhex(str(named))


async def _read(
    session: Session, purpose: str, patient: bytes, employer: bytes, part: list[bytes]
) -> list[Opened | Withheld]:
    ephemeral, signing = boxes.new_box_key(), session.wallet.signing
    asked = OwnRequest(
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
        raise Refused("sealing.wrong_request", "the node opened something else than what was asked")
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
        raise Refused("accounting.broken", f"reading {number} is missing, or another's")
    digest = entry.request.digest(session.chain_id, institution)
    for who, key, signed, signature in (
        (institution, logged.institution_key, entry.hash, logged.signature),
        (entry.reader, entry.reader_key, digest, entry.signature),
    ):
        known = await session.state(identity.KEYS, key)
        if known is None or known.identity != who or not verify(key, signed, signature):
            raise Refused("accounting.broken", f"reading {number} is not signed by {who.hex()}")
    committed_ms = None
    if line.batch is not None and line.proof is not None:
        # None where no header has certified it yet.
        batch = await session.state(readings.BATCHES, institution, readings.batch_bytes(line.batch))
        if batch is not None:
            _require_proved(line.proof, entry, batch)
            committed_ms = batch.committed_ms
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


def _require_proved(proof: InclusionProof, entry: OwnReading, batch: readings.ReadingBatch) -> None:
    at_place = (proof.index, proof.size) == (entry.sequence - batch.first, batch.count)
    leaf = leaf_hash(entry.hash)
    if not at_place or not verify_inclusion(leaf, proof.index, proof.size, proof.path, batch.root):
        raise Refused(
            "accounting.broken", f"reading {entry.number} is not what the ledger has a commitment to"
        )
