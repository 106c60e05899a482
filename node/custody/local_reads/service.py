"""Let an institution's practitioners read its own records without the network, logging each read first.

The institution's key never leaves the node. The service returns only the data keys of the logged records, encrypted
for the request. Records that this node knows to be erased stay inaccessible, and so do records that the patient has
denied to the reader by name.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import Final, NamedTuple, Protocol

from nacl.utils import random

from consilium.client.continuations import standing_of
from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import Context, EnvelopeHead, open_header_with_key, parse
from consilium.client.crypto.record_streams import PREVIEW_BYTES, split_head
from consilium.client.crypto.records import open_with_key
from consilium.client.crypto.wrapping import author_key_pairs, unwrap_with_key_pairs
from consilium.client.documents.listings import parse_object
from consilium.client.rpc.local_access_log import (
    READING_VERSION,
    LocalAccessRequest,
    OwnReading,
    ProvedReading,
    look_digest,
)
from consilium.client.rpc.readings import (
    ERASED_PART,
    HIDDEN_OVERRIDE,
    OwnPageValue,
    OwnRecordValue,
    UnreadableValue,
    concerns_one_record,
)
from consilium.client.rpc.values import Hex16
from consilium.client.wallet import Wallet
from consilium.contracts.access import readings
from consilium.contracts.access.personal_denials import denied_compartments
from consilium.contracts.kernel.classes import SENSITIVE
from consilium.contracts.kernel.purposes import require_purpose
from consilium.contracts.people import identity, licences
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import standing, writing
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, verify
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import InclusionProof, inclusion_proof
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads import overrides
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.runtime.clock import NodeClock
from consilium.runtime.threads import VAULT_THREADS

CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the reader's computer and the node."""
LINES_PER_ANSWER_MAX: Final = 64
SALT_BYTES: Final = 32
PAGE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The limit for the envelopes of one page. The reader fetches the remaining ones separately."""
SHARED_RECORDS_MIN: Final = 16
"""From this size, two threads unwrap the keys of a page."""

_unwrapping = ThreadPoolExecutor(VAULT_THREADS, "unwrapping")
"""One thread for each of the vault's threads, in which `page` runs, so no call has to wait for another."""


class Envelopes(Protocol):
    """Where the institution's envelopes are kept."""

    def get(self, digest: bytes) -> bytes | None: ...

    def size(self, digest: bytes) -> int | None: ...

    def piece(self, digest: bytes, number: int) -> bytes | None: ...


class _FoundRecord(NamedTuple):
    """A readable record. `envelope` is None if it does not fit into the page.

    `beginning` is set if it would not fit into any page.
    """

    record_id: bytes
    entry: records.Record
    head: EnvelopeHead
    envelope: bytes | None
    beginning: bytes | None = None


class _CachedState:
    """Reads each state key once for a request, whose records share their compartments and tombstones."""

    def __init__(self, state: StateReader) -> None:
        self._get = cache(state.get)

    def get(self, key: bytes) -> bytes | None:
        return self._get(key)


class LocalReadService:
    """The local read service. Methods block on disk I/O, so call them in a thread."""

    def __init__(
        self,
        *,
        log: OwnReadingLog,
        wallet: Wallet,
        chain_id: bytes,
        state: Callable[[], StateReader],
        vault: Envelopes,
        clock: NodeClock,
        is_withheld: Callable[[StateReader, bytes, bytes], bool] = lambda state, record_id, reader: False,
    ) -> None:
        """`is_withheld` returns whether a record is the remainder of an erased one, as for a custodian."""
        self._is_withheld = is_withheld
        self.log = log
        self.wallet = wallet
        self._chain_id = chain_id
        self._state = state
        self._vault = vault
        self._clock = clock

    @property
    def institution(self) -> bytes:
        """The 16-byte id of the institution that owns the records."""
        return self.wallet.identity

    def open(self, request: LocalAccessRequest) -> bytes:
        """Log the read, and return the records' data keys in order, encrypted for the request's key.

        Raises Refused `readings.*`, `identity.*`, `credential.lapsed`, `consent.unknown_purpose`, `erasure.erased`,
        `vault.*`, `sealing.*`.
        """
        state = _CachedState(self._state())
        denied_ids = self._admit(request, state)
        entries = [
            self._entry(record_id, request.patient, denied_ids, state) for record_id in request.records
        ]
        heads = [split_head((self._beginning(entry),)).head for entry in entries]
        self._log_read(request, state)
        key_pairs = author_key_pairs(self.wallet.point_secret)
        data_keys = [
            unwrap_with_key_pairs(head, self._context(record_id, entry), key_pairs)
            for record_id, entry, head in zip(request.records, entries, heads, strict=True)
        ]
        for record_id, entry, head, data_key in zip(request.records, entries, heads, data_keys, strict=True):
            self._require_no_hidden_override(
                request, _FoundRecord(record_id, entry, head, None), data_key, state
            )
        return boxes.seal_to(request.ephemeral, codec.encode(data_keys))

    def page(self, request: LocalAccessRequest) -> OwnPageValue:
        """Log the read, and return the records with their data keys, which are encrypted as in `open`.

        A log entry names the records that the reader has signed for. If some of them are erased, denied or lost, the
        node therefore only lists those, and logs nothing. Raises the other errors of `open`.
        """
        state = _CachedState(self._state())
        found_records, withheld = self._find_all(request, self._admit(request, state), state)
        if withheld:
            return OwnPageValue(None, [], withheld)
        unwrap_all = partial(self._unwrap_all, request, state, author_key_pairs(self.wallet.point_secret))
        # The curve arithmetic releases the GIL, so a second core takes half of a large page.
        shared_count = len(found_records) // 2 if len(found_records) >= SHARED_RECORDS_MIN else 0
        first_keys = _unwrapping.submit(unwrap_all, found_records[:shared_count]) if shared_count else None
        self._log_read(request, state)
        last_keys = unwrap_all(found_records[shared_count:])
        outcomes = [*(first_keys.result() if first_keys else ()), *last_keys]
        data_keys, values = [], []
        for (record_id, entry, _, envelope, beginning), outcome in zip(found_records, outcomes, strict=True):
            if isinstance(outcome, Refused):
                withheld.append(UnreadableValue(Hex16(record_id), outcome.code, outcome.detail))
            else:
                data_keys.append(outcome)
                written = _encoded_standing(state, record_id, entry)
                values.append(
                    OwnRecordValue(Hex16(record_id), codec.encode(entry), written, envelope, beginning)
                )
        return OwnPageValue(boxes.seal_to(request.ephemeral, codec.encode(data_keys)), values, withheld)

    def _unwrap_all(
        self,
        request: LocalAccessRequest,
        state: StateReader,
        key_pairs: Sequence[tuple[bytes, bytes]],
        found_records: Sequence[_FoundRecord],
    ) -> list[bytes | Refused]:
        """Return each record's data key, or the reason why the reader does not get it."""
        outcomes: list[bytes | Refused] = []
        known_secrets: dict[bytes, tuple[bytes, bytes]] = {}
        for found in found_records:
            try:
                context = self._context(found.record_id, found.entry)
                data_key = unwrap_with_key_pairs(found.head, context, key_pairs, known_secrets)
                self._require_no_hidden_override(request, found, data_key, state)
                outcomes.append(data_key)
            except Refused as refusal:
                outcomes.append(refusal)
        return outcomes

    def _require_no_hidden_override(
        self, request: LocalAccessRequest, found: _FoundRecord, data_key: bytes, state: StateReader
    ) -> None:
        """Raise Refused `readings.denied` for an override that the reader may not see, which is in every category."""
        if 1 + len(found.entry.also) < len(SENSITIVE) or request.reader == self.institution:
            return
        context = self._context(found.record_id, found.entry)
        if open_header_with_key(found.head, context, data_key).fields.resource_type != "DetectedIssue":
            return
        issue = parse_object(
            open_with_key(found.envelope or self._envelope(found.entry), context, data_key).payload
        )
        if overrides.is_hidden(issue, found.entry, request.reader, request.purpose, state, self._clock()):
            raise Refused("readings.denied", HIDDEN_OVERRIDE)

    def _find_all(
        self, request: LocalAccessRequest, denied_ids: frozenset[bytes], state: StateReader
    ) -> tuple[list[_FoundRecord], list[UnreadableValue]]:
        found_records, withheld, free_bytes = [], [], PAGE_BYTES_MAX
        for record_id in request.records:
            try:
                entry = self._entry(record_id, request.patient, denied_ids, state)
                if (self._vault.size(entry.envelope) or 0) > PAGE_BYTES_MAX:
                    beginning = self._beginning(entry)
                    head = split_head((beginning,)).head
                    found_records.append(_FoundRecord(record_id, entry, head, None, beginning))
                    continue
                envelope = self._envelope(entry)
                head = parse(envelope).head
            except Refused as refusal:
                # During an outage of the vault, each further record would wait for its own timeout.
                if not concerns_one_record(refusal) or refusal.code == "vault.unavailable":
                    raise
                withheld.append(UnreadableValue(Hex16(record_id), refusal.code, refusal.detail))
                continue
            fits = len(envelope) <= free_bytes
            free_bytes -= len(envelope) if fits else 0
            found_records.append(_FoundRecord(record_id, entry, head, envelope if fits else None))
        return found_records, withheld

    def _admit(self, request: LocalAccessRequest, state: StateReader) -> frozenset[bytes]:
        """Check the reader, and return the compartments that the patient has denied to them."""
        self._require_reader(request, state)
        return denied_compartments(state, request.reader, request.patient, request.purpose, self._clock())

    def _log_read(self, request: LocalAccessRequest, state: StateReader) -> None:
        entry = OwnReading(
            version=READING_VERSION,
            institution=self.institution,
            sequence=0,
            previous=readings.FIRST,
            patient=request.patient,
            number=0,
            reader=request.reader,
            reader_key=request.reader_key,
            purpose=request.purpose,
            records=list(request.records),
            read_ms=request.read_ms,
            ephemeral=request.ephemeral,
            signature=request.signature,
            salt=random(SALT_BYTES),
        )
        self.log.write(entry, self.wallet.signing, readings.log_of(state, self.institution))

    def lines(
        self, patient: bytes, key: bytes, request_ms: int, signature: bytes, after: int
    ) -> list[ProvedReading]:
        """Return a patient's read log entries from number `after` + 1.

        The patient must sign `client.rpc.local_access_log.look_digest`.
        """
        digest = look_digest(
            chain_id=self._chain_id, institution=self.institution, patient=patient, asked_ms=request_ms
        )
        self.require_signed(patient, key, request_ms, digest, signature)
        log_records = self.log.entries_about(patient, after, LINES_PER_ANSWER_MAX)
        hashes_by_batch: dict[int, list[bytes]] = {}
        return [
            ProvedReading(log_record, *self.proof_of(log_record.entry.sequence, hashes_by_batch))
            for log_record in log_records
        ]

    def require_signed(
        self, signer: bytes, key: bytes, request_ms: int, digest: Digest, signature: bytes
    ) -> None:
        """Check that a request is recent, and signed with a valid key of `signer`.

        Raises Refused `readings.bad_times`, `readings.bad_signature`, `identity.*`.
        """
        self._require_clock(request_ms)
        error_code = identity.key_standing(self._state(), signer, key, self._clock())
        if error_code is not None:
            raise Refused(error_code, signer.hex())
        if not verify(key, digest, signature):
            raise Refused("readings.bad_signature", signer.hex())

    def is_batch_end(self, sequence: int) -> bool:
        """Return whether a commitment ends at this entry. A lost log can resume only at such a boundary."""
        state = self._state()
        if not 0 < sequence <= readings.log_of(state, self.institution).lines:
            return False
        batch = self._batch(self._batch_of(sequence, state), state)
        return sequence == batch.first + batch.count - 1

    def proof_of(
        self, sequence: int, hashes_by_batch: dict[int, list[bytes]]
    ) -> tuple[int | None, InclusionProof | None]:
        """Return the number of an entry's commitment and its proof in it. Both are None until it is committed.

        Calls that share `hashes_by_batch` read each commitment's entries only once.
        """
        state = self._state()
        if sequence > readings.log_of(state, self.institution).lines:
            return None, None
        batch_number = self._batch_of(sequence, state)
        batch = self._batch(batch_number, state)
        if batch_number not in hashes_by_batch:
            hashes_by_batch[batch_number] = self.log.committed_hashes(batch)
        return batch_number, inclusion_proof(hashes_by_batch[batch_number], sequence - batch.first)

    def _batch_of(self, sequence: int, state: StateReader) -> int:
        """Return the number of the last batch that starts at or before this entry."""
        low, high = 1, readings.log_of(state, self.institution).batches
        while low < high:
            middle = (low + high + 1) // 2
            low, high = (middle, high) if self._batch(middle, state).first <= sequence else (low, middle - 1)
        return low

    def _batch(self, batch_number: int, state: StateReader) -> readings.ReadingBatch:
        batch = readings.BATCHES.get(state, self.institution, readings.batch_bytes(batch_number))
        if batch is None:
            raise Refused("readings.bad_log", f"the ledger has no commitment {batch_number}")
        return batch

    def _require_reader(self, request: LocalAccessRequest, state: StateReader) -> None:
        require_purpose(request.purpose)
        self._require_clock(request.read_ms)
        error_code = identity.key_standing(state, request.reader, request.reader_key, self._clock())
        if error_code is not None:
            raise Refused(error_code, request.reader.hex())
        reader_identity = identity.require(state, request.reader)
        is_staff = (
            reader_identity.kind == identity.PRACTITIONER and reader_identity.sponsor == self.institution
        )
        # The gateway reads for reminders with this node's wallet, which could also decrypt without this log.
        # The institution's other keys cannot, and their reads would avoid roles and blocks.
        # After a renewal, a gateway on another machine still signs with the wallet's previous key.
        own_keys = (self.wallet.signing.public, *(key.public for key in self.wallet.online_keys))
        is_gateway = (request.reader, request.purpose) == (
            self.institution,
            "TREAT",
        ) and request.reader_key in own_keys
        if not is_staff and not is_gateway:
            raise Refused("readings.not_employed", request.reader.hex())
        digest = request.digest(self._chain_id, self.institution)
        if not verify(request.reader_key, digest, request.signature):
            raise Refused("readings.bad_signature", request.reader.hex())
        if licences.has_lapsed(state, request.reader, self._clock()):
            raise Refused("credential.lapsed", request.reader.hex())

    def _require_clock(self, request_ms: int) -> None:
        now_ms = self._clock()
        if self._clock.apart_ms(request_ms) > CLOCK_MS_MAX:
            raise Refused(
                "readings.bad_times", f"requested at {request_ms} ms; this node's clock says {now_ms}"
            )

    def _entry(
        self, record_id: bytes, patient: bytes, denied_ids: frozenset[bytes], state: StateReader
    ) -> records.Record:
        """Return a record's state entry, if the reader may open the record."""
        record = records.RECORDS.get(state, record_id)
        compartment = None if record is None else records.COMPARTMENTS.get(state, record.compartment)
        if (
            record is None
            or compartment is None
            or (compartment.patient, record.author) != (patient, self.institution)
        ):
            raise Refused("readings.not_recorded_here", record_id.hex())
        if record.envelope == tombstones.BLANK or tombstones.covered(state, patient, record):
            raise Refused("erasure.erased", record_id.hex())
        if self._is_withheld(state, record_id, self.institution):
            raise Refused("readings.denied", ERASED_PART)
        if not denied_ids.isdisjoint((record.compartment, *record.also)):
            raise Refused("readings.denied", patient.hex())
        return record

    def _context(self, record_id: bytes, entry: records.Record) -> Context:
        return Context(self._chain_id, record_id, entry.compartment, entry.epoch, entry.author)

    def _beginning(self, entry: records.Record) -> bytes:
        return (self._vault.piece(entry.envelope, 0) or self._envelope(entry))[:PREVIEW_BYTES]

    def _envelope(self, entry: records.Record) -> bytes:
        envelope = self._vault.get(entry.envelope)
        if envelope is None:
            raise Refused("vault.unknown", entry.envelope.hex())
        return envelope


def _encoded_standing(state: StateReader, record_id: bytes, record: records.Record) -> bytes | None:
    """Return a record's encoded basis for writing, which a correction may inherit."""
    encoded_basis = state.get(writing.WRITTEN.key(record.author, record.bundle))
    if encoded_basis is None or not standing.lacks_basis(writing.WRITTEN.decode(encoded_basis)):
        return encoded_basis
    inherited_basis = standing_of(state, record_id)
    return None if inherited_basis is None else writing.WRITTEN.encode(inherited_basis)
