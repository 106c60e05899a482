"""The entry format of an institution's log of reads of its own records, shared by node and patient.

`contracts.access.readings` holds the on-chain commitments to this log.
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
"""The maximum number of records in one log entry."""
LINE_BYTES_MAX: Final = 2_048
COMMITTED_WITHIN_MS: Final = 60 * 60 * 1000
"""The deadline for committing a log entry to the ledger. After it, the node warns and the patient is notified."""

_REQUEST: Final = Tag("consilium/own-reading-request/1")
_LINE: Final = Tag("consilium/own-reading/1")
_LOG_REQUEST: Final = Tag("consilium/own-readings-look/1")

RecordIds = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=RECORDS_MAX)]


@dataclass(frozen=True, slots=True)
class LocalAccessRequest:
    """A practitioner's request to read the institution's own records. `reader_key` signs `digest`."""

    patient: bytes
    reader: bytes
    reader_key: bytes
    purpose: str
    records: tuple[bytes, ...]
    read_ms: int
    ephemeral: bytes
    signature: bytes

    def digest(self, chain_id: bytes, institution: bytes) -> Digest:
        """Return the digest that the reader signs. The node encrypts the records' keys to `ephemeral`."""
        signed_fields = (
            self.patient,
            self.reader,
            self.purpose,
            list(self.records),
            self.read_ms,
            self.ephemeral,
        )
        return _REQUEST.digest(codec.encode((chain_id, institution, *signed_fields)))


class OwnReading(codec.Wire, frozen=True):
    """A log entry for a read of one patient's records. `number` counts this patient's entries and `sequence` all, from
    1.

    `previous` is the preceding entry's hash. The reader signs `request` with `reader_key`. The random `salt`
    prevents guessing the entry from its hash.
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
    def request(self) -> LocalAccessRequest:
        """The reader's signed request."""
        return LocalAccessRequest(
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
        """The entry's hash, which the institution signs, the next entry links to, and the Merkle commitment uses as a
        leaf.
        """
        return _LINE.digest(codec.encode(self))


class LoggedReading(codec.Wire, frozen=True):
    """A log entry with the institution's signature over its hash."""

    entry: OwnReading
    institution_key: codec.Bytes32
    signature: codec.Bytes64


class ProvedReading(codec.Wire, frozen=True):
    """A log entry with its Merkle proof in the on-chain commitment `batch`. Both are None until it is committed."""

    logged: LoggedReading
    batch: codec.Uint | None
    proof: InclusionProof | None


def look_digest(*, chain_id: bytes, institution: bytes, patient: bytes, asked_ms: int) -> Digest:
    """Return the digest that a patient signs to fetch the log entries about them."""
    return _LOG_REQUEST.digest(codec.encode((chain_id, institution, patient, asked_ms)))
