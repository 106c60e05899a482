"""Let an institution's practitioners read its own records without the network, logging each read first.

The institution's key never leaves the node. The service returns only the data keys of the logged records, encrypted
for the request. Records that this node knows to be erased stay inaccessible, and so do records that the patient has
denied to the reader by name.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from nacl.utils import random

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import Context, EnvelopeHead, parse
from consilium.client.crypto.records import data_key_as_author
from consilium.client.rpc.local_access_log import (
    READING_VERSION,
    LocalAccessRequest,
    OwnReading,
    ProvedReading,
    look_digest,
)
from consilium.client.wallet import Wallet
from consilium.contracts.access import readings
from consilium.contracts.access.personal_denials import denied_compartments
from consilium.contracts.kernel.purposes import require_purpose
from consilium.contracts.people import identity, licences
from consilium.contracts.records import records, tombstones
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, verify
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import InclusionProof
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.runtime.clock import NodeClock

CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the reader's computer and the node."""
LINES_PER_ANSWER_MAX: Final = 64
SALT_BYTES: Final = 32


class Envelopes(Protocol):
    """Where the institution's envelopes are kept."""

    def get(self, digest: bytes) -> bytes | None: ...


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
    ) -> None:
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

    def open(self, asked: LocalAccessRequest) -> bytes:
        """Log the read, and return the records' data keys in order, encrypted for the request's key.

        Raises Refused `readings.*`, `identity.*`, `credential.lapsed`, `consent.unknown_purpose`, `erasure.erased`,
        `vault.*`, `sealing.*`.
        """
        state = self._state()
        self._require_reader(asked, state)
        denied = denied_compartments(state, asked.reader, asked.patient, asked.purpose, self._clock())
        contexts = [self._context(one, asked.patient, denied, state) for one in asked.records]
        heads = [self._head(digest) for _, digest in contexts]
        entry = OwnReading(
            version=READING_VERSION,
            institution=self.institution,
            sequence=0,
            previous=readings.FIRST,
            patient=asked.patient,
            number=0,
            reader=asked.reader,
            reader_key=asked.reader_key,
            purpose=asked.purpose,
            records=list(asked.records),
            read_ms=asked.read_ms,
            ephemeral=asked.ephemeral,
            signature=asked.signature,
            salt=random(SALT_BYTES),
        )
        self.log.write(entry, self.wallet.signing, readings.log_of(state, self.institution))
        opened = [
            data_key_as_author(head, context, self.wallet.point_secret)
            for head, (context, _) in zip(heads, contexts, strict=True)
        ]
        return boxes.seal_to(asked.ephemeral, codec.encode(opened))

    def lines(
        self, patient: bytes, key: bytes, asked_ms: int, signature: bytes, after: int
    ) -> list[ProvedReading]:
        """Return a patient's read log entries from number `after` + 1.

        The patient must sign `client.rpc.local_access_log.look_digest`.
        """
        digest = look_digest(
            chain_id=self._chain_id, institution=self.institution, patient=patient, asked_ms=asked_ms
        )
        self.require_signed(patient, key, asked_ms, digest, signature)
        found = self.log.about(patient, after, LINES_PER_ANSWER_MAX)
        return [ProvedReading(one, *self.proof_of(one.entry.sequence)) for one in found]

    def require_signed(
        self, signer: bytes, key: bytes, asked_ms: int, digest: Digest, signature: bytes
    ) -> None:
        """Check that a request is recent, and signed with a valid key of `signer`.

        Raises Refused `readings.bad_times`, `readings.bad_signature`, `identity.*`.
        """
        self._require_clock(asked_ms)
        problem = identity.key_standing(self._state(), signer, key, self._clock())
        if problem is not None:
            raise Refused(problem, signer.hex())
        if not verify(key, digest, signature):
            raise Refused("readings.bad_signature", signer.hex())

    def is_batch_end(self, sequence: int) -> bool:
        """Return whether a commitment ends at this entry. A lost log can resume only at such a boundary."""
        state = self._state()
        if not 0 < sequence <= readings.log_of(state, self.institution).lines:
            return False
        batch = self._batch(self._batch_of(sequence, state), state)
        return sequence == batch.first + batch.count - 1

    def proof_of(self, sequence: int) -> tuple[int | None, InclusionProof | None]:
        """Return the number of an entry's commitment and its proof in it. Both are None until it is committed."""
        state = self._state()
        if sequence > readings.log_of(state, self.institution).lines:
            return None, None
        number = self._batch_of(sequence, state)
        return number, self.log.proof(sequence, self._batch(number, state))

    def _batch_of(self, sequence: int, state: StateReader) -> int:
        """Return the number of the last batch that starts at or before this entry."""
        low, high = 1, readings.log_of(state, self.institution).batches
        while low < high:
            middle = (low + high + 1) // 2
            low, high = (middle, high) if self._batch(middle, state).first <= sequence else (low, middle - 1)
        return low

    def _batch(self, number: int, state: StateReader) -> readings.ReadingBatch:
        batch = readings.BATCHES.get(state, self.institution, readings.batch_bytes(number))
        if batch is None:
            raise Refused("readings.bad_log", f"the ledger has no commitment {number}")
        return batch

    def _require_reader(self, asked: LocalAccessRequest, state: StateReader) -> None:
        require_purpose(asked.purpose)
        self._require_clock(asked.read_ms)
        problem = identity.key_standing(state, asked.reader, asked.reader_key, self._clock())
        if problem is not None:
            raise Refused(problem, asked.reader.hex())
        known = identity.require(state, asked.reader)
        if known.kind != identity.PRACTITIONER or known.sponsor != self.institution:
            raise Refused("readings.not_employed", asked.reader.hex())
        digest = asked.digest(self._chain_id, self.institution)
        if not verify(asked.reader_key, digest, asked.signature):
            raise Refused("readings.bad_signature", asked.reader.hex())
        if licences.has_lapsed(state, asked.reader, self._clock()):
            raise Refused("credential.lapsed", asked.reader.hex())

    def _require_clock(self, said_ms: int) -> None:
        now_ms = self._clock()
        if self._clock.apart_ms(said_ms) > CLOCK_MS_MAX:
            raise Refused("readings.bad_times", f"asked at {said_ms} ms; this node's clock says {now_ms}")

    def _context(
        self, identifier: bytes, patient: bytes, denied: frozenset[bytes], state: StateReader
    ) -> tuple[Context, bytes]:
        """Return a record's encryption context and envelope digest from the chain."""
        record = records.RECORDS.get(state, identifier)
        place = None if record is None else records.COMPARTMENTS.get(state, record.compartment)
        if record is None or place is None or (place.patient, record.author) != (patient, self.institution):
            raise Refused("readings.not_recorded_here", identifier.hex())
        if record.envelope == tombstones.BLANK or tombstones.covered(state, patient, record):
            raise Refused("erasure.erased", identifier.hex())
        if not denied.isdisjoint((record.compartment, *record.also)):
            raise Refused("readings.denied", patient.hex())
        context = Context(self._chain_id, identifier, record.compartment, record.epoch, record.author)
        return context, record.envelope

    def _head(self, digest: bytes) -> EnvelopeHead:
        envelope = self._vault.get(digest)
        if envelope is None:
            raise Refused("vault.unknown", digest.hex())
        return parse(envelope).head
