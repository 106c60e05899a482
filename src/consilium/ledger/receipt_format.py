"""The wire format of the receipts that `ledger.receipt` verifies. docs/reference/receipt-format.md lists every field.

The format deliberately has no redundancy, so no two fields can disagree, and every byte is hashed, signed or
compared.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import Header
from consilium.ledger.crypto import DIGEST_BYTES, SIGNATURE_BYTES, Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import LEAF_BYTES_MAX
from consilium.ledger.state import STATE_KEY_BYTES_MAX, STATE_VALUE_BYTES_MAX
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX
from consilium.ledger.trie_proof import TrieProof, key_hash, value_hash
from consilium.ledger.validators import VALIDATORS_MAX, Validator

RECEIPT_VERSION: Final = 1
SET_CHANGES_MAX: Final = 1_024
RECEIPT_BYTES_MAX: Final = 16 * 1024 * 1024
PATH_SIBLINGS_MAX: Final = 63
NO_CHECKSUM: Final = bytes(DIGEST_BYTES)

_CHECKSUM_TAG: Final = Tag("consilium/receipt/1")
_ENTRY_TAG: Final = Tag("consilium/state-entry/1")

RawTransaction = Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]


class MerklePath(codec.Wire, frozen=True):
    """A Merkle path from a leaf to a root. Bit i of `left` is set if sibling i (counting from the leaf) is on the
    left.

    It proves membership but not position. An RFC 6962 root does not fix the list's length, so an index and length
    stored with the path could be changed undetected.
    """

    left: codec.Uint
    siblings: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=PATH_SIBLINGS_MAX)]


class TransactionStatement(codec.Wire, frozen=True, tag="transaction"):
    """A statement that a transaction is in a batch of the receipt's block.

    It does not show that the transaction was executed or succeeded. A verdict statement shows that.
    """

    transaction: RawTransaction
    author: codec.Bytes32
    sequence: codec.Uint
    in_batch: MerklePath
    in_block: MerklePath


class VerdictStatement(codec.Wire, frozen=True, tag="verdict"):
    """A statement of a transaction's outcome at the height before the receipt's header.

    `leaf` is an encoded ReceiptLeaf.
    """

    transaction: RawTransaction
    leaf: Annotated[bytes, msgspec.Meta(max_length=LEAF_BYTES_MAX)]
    in_block: MerklePath


class StateStatement(codec.Wire, frozen=True, tag="state"):
    """A statement that the key had this value (None if absent) after the height before the receipt's header."""

    key: Annotated[bytes, msgspec.Meta(min_length=1, max_length=STATE_KEY_BYTES_MAX)]
    value: Annotated[bytes, msgspec.Meta(max_length=STATE_VALUE_BYTES_MAX)] | None
    proof: TrieProof


class SignedStateStatement(codec.Wire, frozen=True, tag="entry"):
    """The fact of a StateStatement, signed by a quorum of the header's next validators. It reveals no other entry.

    Bit i of `signers` is set if validator i signed `entry_digest`. `signatures` concatenates them in that order.
    """

    key: Annotated[bytes, msgspec.Meta(min_length=1, max_length=STATE_KEY_BYTES_MAX)]
    value: Annotated[bytes, msgspec.Meta(max_length=STATE_VALUE_BYTES_MAX)] | None
    validators: Annotated[list[Validator], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]
    signers: codec.Uint
    signatures: Annotated[bytes, msgspec.Meta(max_length=VALIDATORS_MAX * SIGNATURE_BYTES)]


Statement = TransactionStatement | VerdictStatement | StateStatement | SignedStateStatement


class Sealing(codec.Wire, frozen=True):
    """A compact commit certificate that omits the fields already in its header.

    Bit i of `sealers` is set if validator i signed. `signatures` concatenates their signatures in that order.
    """

    view: codec.Uint
    sealers: codec.Uint
    signatures: Annotated[bytes, msgspec.Meta(max_length=VALIDATORS_MAX * SIGNATURE_BYTES)]


class SetChange(codec.Wire, frozen=True):
    """A validator set change, in a header signed by the previous set.

    `removed` holds ascending indexes into that set, and `added` is sorted by key.
    """

    header: Header
    sealing: Sealing
    removed: Annotated[
        list[Annotated[int, msgspec.Meta(ge=0, lt=VALIDATORS_MAX)]], msgspec.Meta(max_length=VALIDATORS_MAX)
    ]
    added: Annotated[list[Validator], msgspec.Meta(max_length=VALIDATORS_MAX)]


class Start(codec.Wire, frozen=True):
    """A header that the verifier must already trust, with its next validator set in key order."""

    header: Header
    validators: Annotated[list[Validator], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]


class Extension(codec.Wire, frozen=True):
    """A later header whose history root contains the receipt's header."""

    header: Header
    in_history: MerklePath


class Receipt(codec.Wire, frozen=True):
    """A receipt. `sealing` certifies the *top* header: the extension's header if there is one, and otherwise `header`.

    `changes` lead, oldest first, from the genesis set (or the set of `start`) to the set that signed the top.
    Without `sealing`, the verifier must trust the top header itself, and there is no start and no changes.

    `checksum` covers all preceding bytes. It is not a security measure. It detects corruption that would produce
    another true statement, since an absence proof for one key may also hold for a neighbouring key.
    """

    version: codec.Uint
    statement: Statement
    header: Header
    extension: Extension | None
    sealing: Sealing | None
    start: Start | None
    changes: Annotated[list[SetChange], msgspec.Meta(max_length=SET_CHANGES_MAX)]
    checksum: codec.Bytes32

    @property
    def top(self) -> Header:
        """The newest header in the receipt."""
        return self.header if self.extension is None else self.extension.header


def entry_digest(header: Header, key: bytes, value: bytes | None) -> Digest:
    """Return what a validator signs to confirm an entry, or its absence, in the state to which a header commits."""
    return _ENTRY_TAG.digest(header.hash, key_hash(key), b"" if value is None else value_hash(value))


def encode_receipt(receipt: Receipt) -> bytes:
    """Encode a receipt and fill in its checksum."""
    return _with_checksum(codec.encode(receipt))


def decode_receipt(raw: bytes) -> Receipt:
    """Decode a receipt file. Raises Refused `codec.*`, `receipt.wrong_version`, `receipt.invalid` (damaged)."""
    if len(raw) > 1 and 0x91 <= raw[0] <= 0x9F and raw[1] < 0x80 and raw[1] != RECEIPT_VERSION:
        # Check the leading version number first, because other versions may have any structure after it.
        raise Refused("receipt.wrong_version", f"version {raw[1]}; known: {RECEIPT_VERSION}")
    receipt = codec.decode(raw, Receipt, RECEIPT_BYTES_MAX)
    if receipt.version != RECEIPT_VERSION:
        raise Refused("receipt.wrong_version", f"version {receipt.version}; known: {RECEIPT_VERSION}")
    if _with_checksum(raw) != raw:
        raise Refused("receipt.invalid", "the checksum is wrong: the file was damaged or changed")
    return receipt


def _with_checksum(raw: bytes) -> bytes:
    """Return the encoded receipt with its checksum filled in.

    The checksum is the last field: a 2-byte MessagePack prefix, followed by 32 bytes.
    """
    return raw[:-DIGEST_BYTES] + _CHECKSUM_TAG.digest(raw[: -DIGEST_BYTES - 2])
