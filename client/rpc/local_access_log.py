"""A line of an institution's log of readings of its own records: what the reader signs, what commits to it.

The commitments are `contracts.access.readings`'; node and patient share this form.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel.purposes import Purpose
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.merkle import InclusionProof

READING_VERSION: Final = 1
RECORDS_MAX: Final = 64
"""That one line names."""
LINE_BYTES_MAX: Final = 2_048
COMMITTED_WITHIN_MS: Final = 60 * 60 * 1000
"""So long the ledger's commitment to a reading may take: then the node warns, and the patient is told."""

_REQUEST: Final = Tag("consilium/own-reading-request/1")
_LINE: Final = Tag("consilium/own-reading/1")
_LOOK: Final = Tag("consilium/own-readings-look/1")

RecordIds = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=RECORDS_MAX)]


@dataclass(frozen=True, slots=True)
class OwnRequest:
    """A practitioner asks to read. `signature` is over `digest`, with `reader_key`."""

    patient: bytes
    reader: bytes
    reader_key: bytes
    purpose: str
    records: tuple[bytes, ...]
    read_ms: int
    ephemeral: bytes
    signature: bytes

    def digest(self, chain_id: bytes, institution: bytes) -> Digest:
        """What the reader signs (32 bytes). The records' keys come back sealed to `ephemeral`."""
        said = (self.patient, self.reader, self.purpose, list(self.records), self.read_ms, self.ephemeral)
        return _REQUEST.digest(codec.encode((chain_id, institution, *said)))


class OwnReading(codec.Wire, frozen=True):
    """A reader opened records of one patient. `number` counts the lines about this patient, `sequence` all, from 1.

    `previous` is the hash of the line before. The reader signs `request` with `reader_key`; `salt` is random, so
    that nobody who does not have the line can guess it from its hash.
    """

    version: codec.Uint
    institution: codec.Bytes16
    sequence: codec.Uint
    previous: codec.Bytes32
    patient: codec.Bytes16
    number: codec.Uint
    reader: codec.Bytes16
    reader_key: codec.Bytes32
    purpose: Purpose
    records: RecordIds
    read_ms: codec.Uint
    ephemeral: codec.Bytes32
    signature: codec.Bytes64
    salt: codec.Bytes32

    @property
    def request(self) -> OwnRequest:
        """What the reader asked."""
        return OwnRequest(
            patient=self.patient,
            reader=self.reader,
            reader_key=self.reader_key,
            purpose=self.purpose,
            records=tuple(self.records),
            read_ms=self.read_ms,
            ephemeral=self.ephemeral,
            signature=self.signature,
        )

    @property
    def hash(self) -> Digest:
        """What the next line is chained to, what the institution signs, and a leaf of the commitment (32 bytes)."""
        return _LINE.digest(codec.encode(self))


class LoggedReading(codec.Wire, frozen=True):
    """A line as the log has it. `signature` is over its hash, by the institution's key."""

    entry: OwnReading
    institution_key: codec.Bytes32
    signature: codec.Bytes64


class ProvedReading(codec.Wire, frozen=True):
    """A line for its patient. `batch` is the commitment that has it and `proof` leads there; None until it follows."""

    logged: LoggedReading
    batch: codec.Uint | None
    proof: InclusionProof | None


def look_digest(*, chain_id: bytes, institution: bytes, patient: bytes, asked_ms: int) -> Digest:
    """What the patient signs to see the lines about themselves (32 bytes)."""
    return _LOOK.digest(codec.encode((chain_id, institution, patient, asked_ms)))
