"""Batches, the unit in which transactions are distributed and ordered.

The node that creates a batch signs it, so that quotas apply per author and a malformed batch is attributable. The
digest covers the author, its sequence number and an RFC 6962 root of the raw transactions. It commits to every byte
and allows short inclusion proofs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import merkle_root
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX, Transaction, Verified, verify_transactions

BATCH_VERSION: Final = 1
BATCH_TRANSACTIONS_MAX: Final = 512
BATCH_BYTES_MAX: Final = 1024 * 1024

_BATCH_TAG: Final = Tag("consilium/batch/1")
_BATCH_SIGNATURE_TAG: Final = Tag("consilium/batch-signature/1")


class Batch(codec.Wire, frozen=True):
    """A signed list of transactions.

    `author` is a node key, and `sequence` distinguishes its batches with equal contents.
    """

    version: codec.Uint
    chain_id: codec.Bytes32
    author: codec.Bytes32
    sequence: codec.Uint
    transactions: Annotated[
        list[Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]],
        msgspec.Meta(min_length=1, max_length=BATCH_TRANSACTIONS_MAX),
    ]
    signature: codec.Bytes64

    def digest(self) -> Digest:
        """Return the 32-byte digest that identifies the batch in a block. It excludes the signature."""
        return batch_digest(self.chain_id, self.author, self.sequence, merkle_root(self.transactions))


def batch_digest(chain_id: bytes, author: bytes, sequence: int, root: bytes) -> Digest:
    """Compute a batch's digest from its fields and the Merkle root of its transactions."""
    return _BATCH_TAG.digest(chain_id, author, sequence.to_bytes(8, "big"), root)


class VerifiedBatch:
    """A batch in which every signature is verified. Only `seal_batch` and `verify_batch` create one."""

    __slots__ = ("author", "digest", "raw", "transactions")

    def __init__(
        self,
        author: bytes,
        digest: Digest,
        raw: bytes,
        transactions: tuple[Verified[Transaction], ...],
        *,
        _proof: object,
    ) -> None:
        if _proof is not _PROOF:
            raise TypeError("a VerifiedBatch is made by verify_batch or seal_batch only")
        self.author = author
        self.digest = digest
        self.raw = raw
        self.transactions = transactions

    def __repr__(self) -> str:
        return f"VerifiedBatch({self.digest.hex()[:12]}, {len(self.transactions)} transactions)"


_PROOF: Final = object()


def seal_batch(
    key: SigningKey, chain_id: bytes, sequence: int, transactions: list[Verified[Transaction]]
) -> VerifiedBatch:
    """Build and sign a batch from verified transactions. Raises Refused `codec.oversized` if it exceeds the limits."""
    unsigned_batch = Batch(
        BATCH_VERSION,
        chain_id,
        key.public,
        sequence,
        [transaction.raw for transaction in transactions],
        bytes(64),
    )
    digest = unsigned_batch.digest()
    batch = msgspec.structs.replace(unsigned_batch, signature=key.sign(_BATCH_SIGNATURE_TAG.digest(digest)))
    raw = codec.encode(batch)
    if len(raw) > BATCH_BYTES_MAX or not 1 <= len(transactions) <= BATCH_TRANSACTIONS_MAX:
        raise Refused("codec.oversized", f"a batch of {len(transactions)} transactions, {len(raw)} bytes")
    return VerifiedBatch(key.public, digest, raw, tuple(transactions), _proof=_PROOF)


def open_batch(raw: bytes, chain_id: bytes) -> tuple[Batch, Digest]:
    """Decode a batch and verify its author's signature, without verifying its transactions. Raises Refused."""
    batch = codec.decode(raw, Batch, BATCH_BYTES_MAX)
    if batch.version != BATCH_VERSION or batch.chain_id != chain_id:
        raise Refused("batch.malformed", "the batch has another version or another chain")
    digest = batch.digest()
    if not verify(batch.author, _BATCH_SIGNATURE_TAG.digest(digest), batch.signature):
        raise Refused("batch.malformed", "the author's signature does not verify")
    return batch, digest


def verify_batch(
    raw: bytes, chain_id: bytes, verified_cache: dict[bytes, Verified[Transaction]] | None = None
) -> VerifiedBatch:
    """Decode a batch, and check its author's signature and every transaction in it.

    `verified_cache` maps raw bytes to the transactions that this node has already verified, so that none is verified
    twice. Raises Refused. One invalid transaction invalidates the batch, because its author signed all of it.
    """
    return verify_opened(*open_batch(raw, chain_id), raw, verified_cache)


def verify_opened(
    batch: Batch, digest: Digest, raw: bytes, verified_cache: dict[bytes, Verified[Transaction]] | None = None
) -> VerifiedBatch:
    """Verify every transaction of a batch that `open_batch` has already decoded from the same bytes, as `verify_batch`
    does.
    """
    cache_hits = [
        verified_cache.get(raw_transaction) if verified_cache else None
        for raw_transaction in batch.transactions
    ]
    unverified_raws = [
        raw_transaction
        for raw_transaction, cached_transaction in zip(batch.transactions, cache_hits, strict=True)
        if cached_transaction is None
    ]
    verification_results = iter(verify_transactions(unverified_raws, batch.chain_id))
    transactions: list[Verified[Transaction]] = []
    for cached_transaction in cache_hits:
        verified_or_error = cached_transaction or next(verification_results)
        if isinstance(verified_or_error, Refused):
            raise verified_or_error
        transactions.append(verified_or_error)
    return batch_of(batch, digest, raw, transactions)


def batch_of(
    batch: Batch, digest: Digest, raw: bytes, transactions: Sequence[Verified[Transaction]]
) -> VerifiedBatch:
    """Build a VerifiedBatch from a batch that `open_batch` decoded and from its separately verified transactions.

    Raises ValueError if they are not that batch's transactions.
    """
    if [transaction.raw for transaction in transactions] != batch.transactions:
        raise ValueError("these are not the transactions of the batch")
    return VerifiedBatch(batch.author, digest, raw, tuple(transactions), _proof=_PROOF)
