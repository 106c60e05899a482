"""Build a batch of salted hashes, and encode and verify the proof of one file. The README describes the format."""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.timestamps.contract import EMPTY, Create
from consilium.applications.timestamps.errors import BAD_DATA, BAD_PATH, BAD_PROOF, NOT_WITNESSED
from consilium.client import Hex32, WitnessPolicy, decode_json, encode_json, verify_witnessed
from consilium.ledger.api import (
    DIGEST_BYTES,
    OK,
    OPERATION_BODY_BYTES_MAX,
    Genesis,
    Proved,
    Refused,
    Tag,
    codec,
    merkle,
    verify_receipt,
)

FORMAT: Final = "consilium-timestamp/1"
PROOF_BYTES_MAX: Final = 24 * 1024 * 1024
RECEIPTS_CACHED: Final = 16

_LEAF: Final = Tag("consilium/timestamp/1")


class Proof(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The proof that a file's hash is leaf `index` of a batch of `size`, whose root is in the receipt's transaction."""

    format: Literal["consilium-timestamp/1"]
    sha256: Hex32
    salt: Hex32
    index: Annotated[int, msgspec.Meta(ge=0)]
    size: Annotated[int, msgspec.Meta(ge=1)]
    path: Annotated[list[Hex32], msgspec.Meta(max_length=64)]
    receipt: bytes
    witness_proof: str | None = None

    def encode(self) -> bytes:
        """Return the contents of the proof's file."""
        return encode_json(self) + b"\n"

    @classmethod
    def decode(cls, raw: bytes) -> Proof:
        """Parse a proof's file. Raises Refused `timestamps.bad_proof`."""
        try:
            return decode_json(raw.removeprefix(b"\xef\xbb\xbf"), cls)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise BAD_PROOF(f"the proof is not valid {FORMAT}: {str(error)[:200]}") from None


class Batch:
    """A Merkle tree over salted file hashes. It needs 64 bytes for each file, and builds each path in O(log n).

    Each file has its own secret salt, so the sibling hashes in one proof do not let its holder guess other files.
    """

    def __init__(self, digests: Sequence[bytes]) -> None:
        """Build the tree over the files' SHA-256 hashes. Raises Refused `timestamps.empty`."""
        if not digests:
            raise EMPTY()
        self._digests = digests
        self._seed = secrets.token_bytes(DIGEST_BYTES)
        row = bytearray()
        for index, digest in enumerate(digests):
            row += _leaf(self._salt(index), digest)
        self._rows = [bytes(row)]
        while len(self._rows[-1]) > DIGEST_BYTES:
            self._rows.append(_row_above(self._rows[-1]))

    @property
    def root(self) -> bytes:
        """The Merkle root of the batch, which is the only value that leaves this machine."""
        return self._rows[-1]

    def proof(self, index: int, receipt: bytes) -> Proof:
        """Return the proof for a file, given the receipt of the transaction with this batch's root."""
        siblings = (_node(row, (index >> level) ^ 1) for level, row in enumerate(self._rows))
        path = [Hex32(sibling) for sibling in siblings if sibling]
        digest, salt = Hex32(self._digests[index]), Hex32(self._salt(index))
        return Proof(FORMAT, digest, salt, index, len(self._digests), path, receipt)

    def _salt(self, index: int) -> bytes:
        return hmac.digest(self._seed, index.to_bytes(8), "sha256")


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A verified timestamp.

    Attributes:
        time_ms: The time of the block after the transaction, as the validators state it.
        witnessed_ms: The time by which a quorum of witnesses had cosigned that block, if a policy was given.
        sender: The identity that sent the transaction.
    """

    time_ms: int
    witnessed_ms: int | None
    height: int
    sender: bytes


class Verifier:
    """Verifies proofs offline against a genesis document, a witness policy or both."""

    def __init__(self, genesis: Genesis | None = None, policy: WitnessPolicy | None = None) -> None:
        self._genesis = genesis
        self._policy = policy
        self._anchor = lru_cache(RECEIPTS_CACHED)(
            self._verify_anchor
        )  # The files of a batch share a receipt.

    def verify(self, digest: bytes, proof: Proof) -> Timestamp:
        """Verify a proof for the file with this SHA-256 hash. Raises Refused `timestamps.*` or `receipt.*`."""
        roots, timestamp = self._anchor(proof.receipt, proof.witness_proof)
        leaf = _leaf(proof.salt, proof.sha256)
        if not any(
            merkle.verify_inclusion(leaf, proof.index, proof.size, proof.path, root) for root in roots
        ):
            raise BAD_PATH("the path is wrong: it does not lead to a root in the receipt's transaction")
        if digest != proof.sha256:
            raise BAD_DATA("the data is wrong: the file differs from the one that was timestamped")
        return timestamp

    def _verify_anchor(self, receipt: bytes, witness_proof: str | None) -> tuple[list[bytes], Timestamp]:
        verified_receipt, witnessed_ms = self._verify_receipt(receipt, witness_proof)
        if (
            verified_receipt.transaction is None
            or verified_receipt.leaf is None
            or verified_receipt.leaf.code != OK
        ):
            raise BAD_PROOF("the receipt does not show a successful transaction")
        roots = [
            codec.decode(operation.body, Create, OPERATION_BODY_BYTES_MAX).root
            for operation in verified_receipt.transaction.operations
            if operation.name == "timestamps.create"
        ]
        return roots, Timestamp(
            verified_receipt.time_ms,
            witnessed_ms,
            verified_receipt.height,
            verified_receipt.transaction.sender,
        )

    def _verify_receipt(self, receipt: bytes, witness_proof: str | None) -> tuple[Proved, int | None]:
        if self._policy is not None:
            if witness_proof is None:
                raise NOT_WITNESSED()
            witnessed_receipt = verify_witnessed(receipt, witness_proof.encode(), self._policy, self._genesis)
            return witnessed_receipt.proved, witnessed_receipt.cosigned.time_ms
        if self._genesis is None:
            raise Refused("cli.bad_value", "verification needs the genesis file, a witness policy or both")
        return verify_receipt(receipt, self._genesis), None


def _leaf(salt: bytes, digest: bytes) -> bytes:
    return merkle.leaf_hash(_LEAF.digest(salt, digest))


def _node(row: bytes, position: int) -> bytes:
    """Return the hash at a position in one level of the Merkle tree, or empty bytes if the position is past its end."""
    return row[position * DIGEST_BYTES : (position + 1) * DIGEST_BYTES]


def _row_above(row: bytes) -> bytes:
    parent_row = bytearray()
    for position in range(0, len(row) // DIGEST_BYTES, 2):
        left, right = _node(row, position), _node(row, position + 1)
        parent_row += merkle.node_hash(left, right) if right else left
    return bytes(parent_row)
