"""Let practitioners read their institution's own records without the ledger, and let patients audit those reads.

The institution's node logs each read before it releases a key, and commits the log to the ledger within an hour.
Patients fetch their entries from that node and verify them against the commitment.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import standing_of
from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import Context, parse_anchored
from consilium.client.crypto.records import open_parsed
from consilium.client.custody.record_keys import RecordKey
from consilium.client.operations.charts.access import Fetched, Opened, Withheld, withheld_refusal
from consilium.client.operations.network.history import in_parts, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.request_keys import request_key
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
from consilium.ledger.errors import Refused, refused_by_others
from consilium.ledger.merkle import InclusionProof, leaf_hash, verify_inclusion

KEYS_BYTES_MAX: Final = 4_096
PER_RECORD_ERRORS: Final = rpc.PER_RECORD_ERRORS
DENIED: Final = rpc.DENIED
_EXPECTED_GAPS: Final = (rpc.HIDDEN_OVERRIDE, rpc.ERASED_PART)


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
    large_keys: list[RecordKey] | None = None,
) -> Fetched:
    """Read the records that a practitioner's institution wrote about a patient, even if the ledger is unavailable.

    Args:
        session: The practitioner's session, with the node's token.
        purpose: The purpose of use code.
        patient: The patient's id.
        record_ids: The records to read. The default is all.
        older: Whether to include superseded versions of corrected records.
        partial: Whether to list unreadable records as withheld instead of raising.
        large_keys: If given, a record of over 4 MiB is left out of the result, and its key is appended here.

    Returns:
        The decrypted records.

    Raises:
        Refused: `erasure.erased`, `readings.denied`, `vault.*` or `sealing.*` for an unreadable record; `readings.*`,
            `identity.*`, `credential.lapsed`, `rpc.*`, `consent.unknown_purpose`.
    """
    employer = (await session.identity_of(session.identity)).sponsor or session.identity
    is_strict = record_ids is not None and not partial
    if record_ids is None:
        lines = await records_of(session.rpc, patient)
        own_lines = [line for line in lines if line.visible and not line.erased and line.author == employer]
        record_ids = [line.record for line in (own_lines if older else newest_lines(lines, own_lines))]
    outcomes = await _Reader(session, purpose, patient, employer, large_keys).read(record_ids)
    fetched_records = Fetched(
        tuple(outcome for outcome in outcomes if isinstance(outcome, Opened)),
        tuple(
            outcome
            for outcome in outcomes
            if isinstance(outcome, Withheld) and (is_strict or outcome.refusal.detail not in _EXPECTED_GAPS)
        ),
    )
    if fetched_records.withheld and not partial:
        raise withheld_refusal(fetched_records)
    return fetched_records


async def data_keys_of(
    session: Session, purpose: str, patient: bytes, record_ids: Sequence[bytes]
) -> dict[bytes, bytes]:
    """Log a read of the institution's own records, and return their keys without their content.

    Args:
        session: The practitioner's session, with the node's token.
        purpose: The purpose of use code.
        patient: The patient's id.
        record_ids: The records to read.

    Returns:
        The data key of each record.

    Raises:
        Refused: as `read_own`.
    """
    employer = (await session.identity_of(session.identity)).sponsor or session.identity
    return await _Reader(session, purpose, patient, employer).data_keys(record_ids)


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
    node, signing_key = node or session.rpc, await request_key(session)
    while True:
        requested_ms = session.clock_ms
        institution = await _institution(node)
        digest = look_digest(
            chain_id=session.chain_id,
            institution=institution,
            patient=session.identity,
            asked_ms=requested_ms,
        )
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


class _Reader:
    """Reads one patient's records page by page. It decrypts each page while the node prepares the next."""

    def __init__(
        self,
        session: Session,
        purpose: str,
        patient: bytes,
        employer: bytes,
        large_keys: list[RecordKey] | None = None,
    ) -> None:
        self._large_keys = large_keys
        self._session = session
        self._purpose = purpose
        self._patient = patient
        self._employer = employer
        self._has_pages = True
        """False once the node has turned out to be of an earlier release, which lacks `readings.page`."""
        self._outcomes: dict[bytes, Opened | Withheld | None] = {}

    async def read(self, record_ids: Sequence[bytes]) -> list[Opened | Withheld | None]:
        batches = deque(
            record_ids[start : start + RECORDS_MAX] for start in range(0, len(record_ids), RECORDS_MAX)
        )
        fetched: list[_EncryptedRecord] = []
        while batches or fetched:
            if not fetched:
                fetched = await self._fetch_next(batches)
                continue
            decrypting = asyncio.ensure_future(asyncio.to_thread(self._decrypt_all, fetched))
            try:
                fetched = await self._fetch_next(batches) if batches else []
                self._outcomes |= await decrypting
            finally:
                decrypting.cancel()
        return [self._outcomes[record_id] for record_id in record_ids]

    async def data_keys(self, record_ids: Sequence[bytes]) -> dict[bytes, bytes]:
        keys: list[bytes] = []
        for start in range(0, len(record_ids), RECORDS_MAX):
            request, ephemeral_key = self._signed_request(record_ids[start : start + RECORDS_MAX])
            encrypted_keys = await rpc.open_readings(self._session.rpc, request)
            keys += _data_keys(encrypted_keys, ephemeral_key, len(request.records))
        return dict(zip(record_ids, keys, strict=True))

    async def _fetch_next(self, batches: deque[Sequence[bytes]]) -> list[_EncryptedRecord]:
        """Fetch the first batch, and put back those of its records that need another request."""
        batch = batches.popleft()
        try:
            fetched = await self._fetch(batch)
        except Refused as refusal:
            if not rpc.concerns_one_record(refusal):
                raise
            if len(batch) == 1:
                self._withhold(batch[0], refusal)
            else:
                batches.extendleft((batch[len(batch) // 2 :], batch[: len(batch) // 2]))
            return []
        settled_ids = {record.record_id for record in fetched}.union(
            filter(self._outcomes.__contains__, batch)
        )
        if not settled_ids.intersection(batch):
            raise Refused("rpc.remote_error", "the node returned none of the requested records")
        if remaining_ids := [record_id for record_id in batch if record_id not in settled_ids]:
            batches.appendleft(remaining_ids)
        return fetched

    async def _fetch(self, record_ids: Sequence[bytes]) -> list[_EncryptedRecord]:
        request, ephemeral_key = self._signed_request(record_ids)
        if self._has_pages:
            try:
                return await self._fetch_page(request, ephemeral_key)
            except Refused as refusal:
                if refusal.code != "rpc.unknown_method":
                    raise
                self._has_pages = False
        keys = _data_keys(await rpc.open_readings(self._session.rpc, request), ephemeral_key, len(record_ids))
        fetched = await in_parts(zip(record_ids, keys, strict=True), lambda pair: self._fetch_record(*pair))
        return [record for record in fetched if record is not None]

    async def _fetch_page(
        self, request: LocalAccessRequest, ephemeral_key: boxes.BoxKey
    ) -> list[_EncryptedRecord]:
        page = await rpc.read_page(self._session.rpc, request)
        for unreadable in page.withheld:
            self._withhold(bytes(unreadable.record), refused_by_others(unreadable.code, unreadable.detail))
        keys = [] if page.keys is None else _data_keys(page.keys, ephemeral_key, len(page.records))
        fetched = []
        for value, data_key in zip(page.records, keys, strict=False):
            record_id = bytes(value.record)
            try:
                entry = records.RECORDS.decode(value.entry)
                written = None if value.written is None else writing.WRITTEN.decode(value.written)
                if value.beginning is not None and self._large_keys is not None:
                    context = Context(
                        self._session.chain_id, record_id, entry.compartment, entry.epoch, entry.author
                    )
                    self._large_keys.append(RecordKey.of(context, entry, data_key, value.beginning))
                    self._outcomes[record_id] = None
                    continue
                envelope = value.envelope or await self._session.rpc.get_envelope(entry.envelope)
            except Refused as refusal:
                self._withhold(record_id, refusal)
            else:
                fetched.append(_EncryptedRecord(record_id, entry, written, envelope, data_key))
        return fetched

    async def _fetch_record(self, record_id: bytes, data_key: bytes) -> _EncryptedRecord | None:
        try:
            entry = await self._session.state(records.RECORDS, record_id)
            if entry is None:
                raise Refused("readings.not_recorded_here", record_id.hex())
            envelope = await self._session.rpc.get_envelope(entry.envelope)
            written = await CertifiedState(self._session.rpc).judge(partial(standing_of, record_id=record_id))
        except Refused as refusal:
            self._withhold(record_id, refusal)
            return None
        return _EncryptedRecord(record_id, entry, written, envelope, data_key)

    def _signed_request(self, record_ids: Sequence[bytes]) -> tuple[LocalAccessRequest, boxes.BoxKey]:
        session, ephemeral_key = self._session, boxes.new_box_key()
        request = LocalAccessRequest(
            patient=self._patient,
            reader=session.identity,
            reader_key=session.wallet.signing.public,
            purpose=self._purpose,
            records=tuple(record_ids),
            read_ms=session.clock_ms,
            ephemeral=ephemeral_key.public,
            signature=b"",
        )
        signature = session.wallet.signing.sign(request.digest(session.chain_id, self._employer))
        return replace(request, signature=signature), ephemeral_key

    def _withhold(self, record_id: bytes, refusal: Refused) -> None:
        self._outcomes[record_id] = Withheld(0, record_id, refusal)

    def _decrypt_all(self, fetched: Sequence[_EncryptedRecord]) -> dict[bytes, Opened | Withheld]:
        return {record.record_id: record.decrypt(self._session.chain_id) for record in fetched}


class _EncryptedRecord(NamedTuple):
    """A record as the node has returned it, with its data key."""

    record_id: bytes
    entry: records.Record
    written: writing.Written | None
    envelope: bytes
    data_key: bytes

    def decrypt(self, chain_id: bytes) -> Opened | Withheld:
        entry = self.entry
        context = Context(chain_id, self.record_id, entry.compartment, entry.epoch, entry.author)
        try:
            record = open_parsed(parse_anchored(self.envelope, context, entry.anchor), context, self.data_key)
        except Refused as refusal:
            return Withheld(0, self.record_id, refusal)
        return Opened(self.record_id, record.payload, record.header, self.written)


def _data_keys(encrypted_keys: bytes, ephemeral_key: boxes.BoxKey, count: int) -> list[bytes]:
    keys = codec.decode(boxes.open_sealed(ephemeral_key, encrypted_keys), list[codec.Bytes32], KEYS_BYTES_MAX)
    if len(keys) != count:
        raise Refused("sealing.wrong_request", "the node returned keys for different records than requested")
    return keys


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
