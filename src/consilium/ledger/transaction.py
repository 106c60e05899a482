"""Signed transactions of one or more operations, and a wrapper type that proves their signature was verified.

A transaction is atomic. One signature covers all its operations, because verification is the most expensive
processing step. The transaction includes its public key, so the signature can be checked without state. Whether
that key may sign for the sender is decided at execution.

The id excludes the signature, so a transaction cannot be replayed with a new signature. Batches commit to all
bytes, including the signature.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify, verify_claims
from consilium.ledger.errors import Refused

TRANSACTION_VERSION: Final = 1
OPERATIONS_MAX: Final = 256
OPERATION_NAME_CHARS_MAX: Final = 48
OPERATION_BODY_BYTES_MAX: Final = 16 * 1024
TRANSACTION_BYTES_MAX: Final = 128 * 1024
VALIDITY_MAX_MS: Final = 10 * 60 * 1000
"""How far `valid_until` may be ahead of the including block's time. Nodes remember transaction ids for this long."""

_SIGNING_TAG: Final = Tag("consilium/transaction/1")
_IDENTITY_TAG: Final = Tag("consilium/identity/1")


def identity_of(key: bytes) -> bytes:
    """Derive the 16-byte id of an identity from its first signing key. The id stays the same after key rotation."""
    return _IDENTITY_TAG.digest(key)[:16]


class Operation(codec.Wire, frozen=True):
    """One contract call: the operation's name and its canonically encoded body, which only that contract decodes."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=OPERATION_NAME_CHARS_MAX)]
    body: Annotated[bytes, msgspec.Meta(max_length=OPERATION_BODY_BYTES_MAX)]


class Transaction(codec.Wire, frozen=True):
    """A signed transaction. It expires when block time reaches `valid_until` (Unix milliseconds)."""

    version: codec.Uint
    chain_id: codec.Bytes32
    sender: codec.Bytes16
    key: codec.Bytes32
    nonce: codec.Bytes16
    valid_until: codec.Uint
    operations: Annotated[list[Operation], msgspec.Meta(min_length=1, max_length=OPERATIONS_MAX)]
    signature: codec.Bytes64


class Verified[T]:
    """A decoded, size-checked value with a verified signature. Only the `verify_*` functions create one."""

    __slots__ = ("id", "raw", "value")

    def __init__(self, value: T, raw: bytes, identifier: Digest, *, _proof: object) -> None:
        if _proof is not _PROOF:
            raise TypeError("a Verified value is made by a verify function only")
        self.value: T = value
        self.raw: bytes = raw
        self.id: Digest = identifier

    def __repr__(self) -> str:
        return f"Verified({type(self.value).__name__} {self.id.hex()[:12]})"


_PROOF: Final = object()


# The canonical bytes of a transaction and of its signed part differ in the length of the array, and in the signature
# at the end (bin 8: two bytes before its 64). So what was received need not be encoded again to be checked.
_UNSIGNED_HEAD: Final = b"\x97"
_SIGNATURE_FIELD_BYTES: Final = 2 + 64


def _signing_digest(transaction: Transaction) -> Digest:
    content = transaction
    return _SIGNING_TAG.digest(
        codec.encode(
            (
                content.version,
                content.chain_id,
                content.sender,
                content.key,
                content.nonce,
                content.valid_until,
                [(operation.name, operation.body) for operation in content.operations],
            )
        )
    )


def transaction_id(transaction: Transaction) -> Digest:
    """Return the transaction id, which is the signed digest. This does not verify the signature."""
    return _signing_digest(transaction)


def sign_transaction(
    key: SigningKey,
    *,
    chain_id: bytes,
    sender: bytes,
    nonce: bytes,
    valid_until: int,
    operations: list[Operation],
) -> Verified[Transaction]:
    """Sign a transaction. `nonce` must be 16 random bytes.

    Raises Refused (`codec.*`, `transaction.no_operations`) if it exceeds a limit that nodes enforce.
    """
    if not operations:
        raise Refused("transaction.no_operations")
    if len(operations) > OPERATIONS_MAX:
        raise Refused("codec.oversized", f"{len(operations)} operations; the limit is {OPERATIONS_MAX}")
    unsigned_transaction = Transaction(
        TRANSACTION_VERSION, chain_id, sender, key.public, nonce, valid_until, operations, bytes(64)
    )
    digest = _signing_digest(unsigned_transaction)
    signed_transaction = msgspec.structs.replace(unsigned_transaction, signature=key.sign(digest))
    raw = codec.encode(signed_transaction)
    # Decoding checks every bound that peers will check.
    codec.decode(raw, Transaction, TRANSACTION_BYTES_MAX)
    return Verified(signed_transaction, raw, digest, _proof=_PROOF)


class Opened:
    """A decoded, size-checked transaction whose signature has not been verified yet."""

    __slots__ = ("id", "raw", "value")

    def __init__(self, value: Transaction, raw: bytes, identifier: Digest) -> None:
        self.value = value
        self.raw = raw
        self.id = identifier

    @property
    def claim(self) -> bytes:
        """The 128-byte (key, id, signature) entry that `crypto.verify_claims` verifies."""
        return self.value.key + self.id + self.value.signature


def open_transaction(raw: bytes, chain_id: bytes) -> Opened:
    """Decode a transaction, and run every check of `verify_transaction` except the signature check.

    Raises Refused: `codec.*`, `transaction.wrong_version`, `transaction.wrong_chain`.
    """
    transaction = codec.decode(raw, Transaction, TRANSACTION_BYTES_MAX)
    if transaction.version != TRANSACTION_VERSION:
        raise Refused(
            "transaction.wrong_version", f"version {transaction.version}; known: {TRANSACTION_VERSION}"
        )
    if transaction.chain_id != chain_id:
        raise Refused(
            "transaction.wrong_chain",
            f"signed for chain {transaction.chain_id.hex()[:16]}…, this is {chain_id.hex()[:16]}…",
        )
    digest = _SIGNING_TAG.digest_of(_UNSIGNED_HEAD + raw[1:-_SIGNATURE_FIELD_BYTES])
    return Opened(transaction, raw, Digest(digest))


def mark_verified(unverified: Opened, is_valid: bool) -> Verified[Transaction]:
    """Mark a transaction as verified, given the result `is_valid` of `crypto.verify_claims`.

    Raises Refused `transaction.bad_signature` if `is_valid` is false.
    """
    if not is_valid:
        raise Refused("transaction.bad_signature")
    return Verified(unverified.value, unverified.raw, unverified.id, _proof=_PROOF)


def verify_transaction(raw: bytes, chain_id: bytes) -> Verified[Transaction]:
    """Decode and check a transaction as every node does. `verify_transactions` is faster for many.

    Raises Refused: `codec.*`, `transaction.wrong_version`, `transaction.wrong_chain`, `transaction.bad_signature`.
    """
    unverified = open_transaction(raw, chain_id)
    transaction = unverified.value
    return mark_verified(unverified, verify(transaction.key, unverified.id, transaction.signature))


def verify_transactions(
    raw_transactions: Sequence[bytes], chain_id: bytes
) -> list[Verified[Transaction] | Refused]:
    """Return the result or the error of `verify_transaction` for each transaction, with one call to the verifier."""
    decode_results: list[Opened | Refused] = []
    for raw in raw_transactions:
        try:
            decode_results.append(open_transaction(raw, chain_id))
        except Refused as error:
            decode_results.append(error)
    validity_flags = iter(
        verify_claims(
            b"".join(
                [
                    decoded_or_error.claim
                    for decoded_or_error in decode_results
                    if isinstance(decoded_or_error, Opened)
                ]
            )
        )
    )
    results: list[Verified[Transaction] | Refused] = []
    for decoded_or_error in decode_results:
        try:
            results.append(
                mark_verified(decoded_or_error, bool(next(validity_flags)))
                if isinstance(decoded_or_error, Opened)
                else decoded_or_error
            )
        except Refused as error:
            results.append(error)
    return results


def check_time(transaction: Transaction, block_time_ms: int) -> None:
    """Check that a block with this time may include the transaction.

    Raises Refused `transaction.expired` or `transaction.too_far_ahead`.
    """
    if transaction.valid_until <= block_time_ms:
        raise Refused(
            "transaction.expired",
            f"valid until {transaction.valid_until} ms; block time is {block_time_ms} ms",
        )
    if transaction.valid_until > block_time_ms + VALIDITY_MAX_MS:
        raise Refused(
            "transaction.too_far_ahead",
            f"valid until {transaction.valid_until} ms; at most {block_time_ms + VALIDITY_MAX_MS} ms is allowed now",
        )
