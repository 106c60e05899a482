"""Verify receipts: self-contained proofs of one fact that need only the genesis file.

This module cannot build receipts. Hashes link the fact to a header. That header, or a later one whose history root
contains it, is signed by a quorum of its validator set. The set is the genesis set, or derives from it through
changes that each set signed. A verifier that already trusts a header can pass its hash, and the receipt must then
depend on that header.

docs/reference/receipt-format.md gives the format. Every byte is signed, hashed or compared, so any modification fails
verification.
"""

from __future__ import annotations

import dataclasses
import itertools
from dataclasses import dataclass

from consilium.ledger import codec
from consilium.ledger.batch import batch_digest
from consilium.ledger.block import BLOCK_VERSION, CommitCertificate, Header, Seal, check_certified
from consilium.ledger.crypto import SIGNATURE_BYTES, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import LEAF_BYTES_MAX, ReceiptLeaf
from consilium.ledger.genesis import Genesis
from consilium.ledger.merkle import leaf_hash, node_hash
from consilium.ledger.receipt_format import (
    Extension,
    MerklePath,
    Receipt,
    Sealing,
    SetChange,
    SignedStateStatement,
    Statement,
    StateStatement,
    TransactionStatement,
    VerdictStatement,
    decode_receipt,
    entry_digest,
)
from consilium.ledger.transaction import Transaction, verify_transaction
from consilium.ledger.trie_proof import verify_state
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet

__all__ = ["Proved", "decode_receipt", "verify_receipt"]


@dataclass(frozen=True, slots=True)
class Proved:
    """The fact that a verified receipt proves, and what the proof depends on.

    `height` is the block that the fact concerns. `certified_height` and `time_ms` belong to the header that commits
    to it. For verdicts and state, that is the next block, so state is proved as of that time, before that block's
    transactions. `transaction` is None for state. `leaf` is set for verdicts, and `key` and `value` for state (a
    None value means that the key is absent). `top_height` is the newest header's height, and `set_changes` counts
    validator set changes. `trusted_height` is the trusted header's height, or None if only genesis was trusted.
    """

    kind: str
    chain_id: bytes
    height: int
    certified_height: int
    time_ms: int
    transaction: Transaction | None = None
    transaction_id: bytes | None = None
    leaf: ReceiptLeaf | None = None
    key: bytes | None = None
    value: bytes | None = None
    top_height: int = 0
    set_changes: int = 0
    trusted_height: int | None = None


class InvalidPart(Refused):
    """The error `receipt.invalid`, with the part of the receipt that failed: "data", "path" or "header"."""

    def __init__(self, part: str, reason: str) -> None:
        super().__init__("receipt.invalid", f"the {part} is wrong: {reason}")
        self.part = part
        self.reason = reason


def verify_receipt(raw: bytes, genesis: Genesis, trusted: bytes | None = None) -> Proved:
    """Verify a receipt offline, using only the genesis document.

    `trusted` is the 32-byte hash of a header that the verifier knows to be on the chain. The receipt must then
    depend on that header, and not only on earlier signatures.

    Raises Refused `codec.*`, `receipt.wrong_version`, `receipt.wrong_chain`, `receipt.untrusted`,
    `receipt.invalid`.
    """
    receipt = decode_receipt(raw)
    chain_id = genesis.chain_id
    for header in _headers(receipt):
        if header.chain_id != chain_id:
            raise Refused(
                "receipt.wrong_chain", f"the receipt belongs to chain {header.chain_id.hex()[:16]}…"
            )
        if header.version != BLOCK_VERSION:
            raise Refused("receipt.invalid", f"a header has version {header.version}; known: {BLOCK_VERSION}")
    trusted_height = _check_trust(receipt, trusted)
    if trusted_height is not None and trusted_height > receipt.header.height:
        require_merkle_proof(receipt)
    part = "header"
    try:
        if receipt.sealing is not None:
            _check_sealed(receipt.top, receipt.sealing, _validators_of_top(receipt, genesis))
        part = "path"
        if receipt.extension is not None:
            _check_extension(receipt.header, receipt.extension)
        part = "data"
        proved = check_statement(receipt)
    except Refused as refusal:
        raise InvalidPart(part, refusal.detail or refusal.entry.cause) from None
    return dataclasses.replace(
        proved,
        top_height=receipt.top.height,
        set_changes=len(receipt.changes),
        trusted_height=trusted_height,
    )


def check_statement(receipt: Receipt) -> Proved:
    """Check a receipt's statement against its header. The caller must authenticate that header.

    Raises Refused `receipt.invalid`, `codec.*` or `transaction.*`.
    """
    return _check_statement(receipt.statement, receipt.header, receipt.header.chain_id)


def require_merkle_proof(receipt: Receipt) -> None:
    """Raise Refused `receipt.untrusted` if the fact does not follow from the header alone.

    A thief of old validators' keys could sign an entry for a genuine header, so trust in that header proves nothing.
    """
    if isinstance(receipt.statement, SignedStateStatement):
        raise Refused(
            "receipt.untrusted",
            "the entry rests on validators' signatures, so verify it with the genesis file alone, "
            "or ask a node's operator for a receipt with a Merkle proof",
        )


def validators_of(receipt: Receipt, genesis: Genesis) -> ValidatorSet | None:
    """Return the validator set that signed a verified receipt's newest header, or None if it relies on a trusted
    header.
    """
    return None if receipt.sealing is None else _validators_of_top(receipt, genesis)


def _headers(receipt: Receipt) -> list[Header]:
    """Return every header in the receipt, in arbitrary order."""
    headers = [receipt.header, *(change.header for change in receipt.changes)]
    if receipt.extension is not None:
        headers.append(receipt.extension.header)
    if receipt.start is not None:
        headers.append(receipt.start.header)
    return headers


def _check_trust(receipt: Receipt, trusted_hash: bytes | None) -> int | None:
    """Check that the receipt depends on the trusted header, and return that header's height."""
    if receipt.sealing is None:
        if receipt.start is not None or receipt.changes:
            raise Refused(
                "receipt.invalid", "the receipt has no commit signatures, but includes validator sets"
            )
        required_header = receipt.top
    elif receipt.start is not None:
        required_header = receipt.start.header
    elif trusted_hash is None:
        return None
    else:
        trusted_header = next((header for header in _headers(receipt) if header.hash == trusted_hash), None)
        if trusted_header is None:
            raise Refused("receipt.untrusted", "the receipt does not depend on the trusted header")
        return trusted_header.height
    if trusted_hash is None or required_header.hash != trusted_hash:
        raise Refused(
            "receipt.untrusted",
            f"the receipt depends on the header {required_header.hash.hex()} at height {required_header.height}",
        )
    return required_header.height


def _validators_of_top(receipt: Receipt, genesis: Genesis) -> ValidatorSet:
    """Return the validator set that signs the receipt's newest header.

    The function applies the receipt's validator set changes to the genesis set, or to the set of the trusted start
    header.
    """
    validators, height = genesis.validator_set, 0
    if receipt.start is not None:
        validators, height = _ordered_set(receipt.start.validators), receipt.start.header.height
        if validators.hash != receipt.start.header.next_validators_hash:
            raise Refused(
                "receipt.invalid", "the trusted header does not name the given set as its successor"
            )
        if height >= receipt.top.height:
            raise Refused("receipt.invalid", "the trusted header is not below the signed header")
    for change in receipt.changes:
        if not height < change.header.height < receipt.top.height:
            raise Refused("receipt.invalid", "the validator set changes are out of order")
        _check_sealed(change.header, change.sealing, validators)
        validators, height = set_after(validators, change), change.header.height
    return validators


def _ordered_set(validators: list[Validator]) -> ValidatorSet:
    if any(
        next_validator.key <= previous_validator.key
        for previous_validator, next_validator in itertools.pairwise(validators)
    ):
        raise Refused("receipt.invalid", "a validator set is not in the order of its keys")
    return ValidatorSet(validators)


def set_after(old_set: ValidatorSet, change: SetChange) -> ValidatorSet:
    """Apply a validator set change and return the new set. Raises Refused `receipt.invalid`."""
    removed_indexes, added_validators = change.removed, change.added
    if not removed_indexes and not added_validators:
        raise Refused("receipt.invalid", "a validator set change changes nothing")
    if any(
        next_index <= previous_index for previous_index, next_index in itertools.pairwise(removed_indexes)
    ):
        raise Refused("receipt.invalid", "the removed validators are not in order")
    if removed_indexes and removed_indexes[-1] >= old_set.n:
        raise Refused("receipt.invalid", f"validator {removed_indexes[-1]} of {old_set.n} is removed")
    if any(validator in old_set.validators for validator in added_validators):
        raise Refused("receipt.invalid", "an added validator is already in the set")
    remaining_validators = [
        validator for index, validator in enumerate(old_set.validators) if index not in removed_indexes
    ]
    if added_validators:
        _ordered_set(added_validators)
    if not 1 <= len(remaining_validators) + len(added_validators) <= VALIDATORS_MAX:
        raise Refused(
            "receipt.invalid",
            f"the new set has an invalid size of {len(remaining_validators) + len(added_validators)} validators",
        )
    new_set = _ordered_set(
        sorted([*remaining_validators, *added_validators], key=lambda validator: validator.key)
    )
    if change.header.next_validators_hash != new_set.hash:
        raise Refused(
            "receipt.invalid", f"the header at {change.header.height} does not name the new validator set"
        )
    return new_set


def certificate_of(header: Header, sealing: Sealing) -> CommitCertificate:
    """Rebuild a header's commit certificate, without verifying its signatures. Raises Refused `receipt.invalid`."""
    signer_indexes = [
        signer_index
        for signer_index in range(sealing.sealers.bit_length())
        if sealing.sealers >> signer_index & 1
    ]
    if sealing.sealers >> VALIDATORS_MAX or len(sealing.signatures) != len(signer_indexes) * SIGNATURE_BYTES:
        raise Refused("receipt.invalid", "the number of signatures does not match the number of signers")
    seals = [
        Seal(signer_index, sealing.signatures[position * SIGNATURE_BYTES : (position + 1) * SIGNATURE_BYTES])
        for position, signer_index in enumerate(signer_indexes)
    ]
    return CommitCertificate(header.height, sealing.view, header.hash, seals)


def _check_sealed(header: Header, sealing: Sealing, validators: ValidatorSet) -> None:
    check_certified(header, certificate_of(header, sealing), validators)


def _check_extension(header: Header, extension: Extension) -> None:
    if extension.header.height <= header.height:
        raise Refused("receipt.invalid", "the extension's header is not later than the receipt's header")
    if _root_from_path(header.hash, extension.in_history) != extension.header.history_root:
        raise Refused("receipt.invalid", "the later header's history does not contain the receipt's header")


def _root_from_path(leaf: bytes, path: MerklePath) -> bytes:
    """Compute the root from a leaf's data and its Merkle path. Raises Refused if the path is malformed."""
    if path.left >> len(path.siblings):
        raise Refused("receipt.invalid", "a Merkle path has direction bits beyond its length")
    running_hash = leaf_hash(leaf)
    for level, sibling in enumerate(path.siblings):
        is_left = path.left >> level & 1
        if is_left and sibling == running_hash:
            # With two equal halves, either side would verify. Only the right side is canonical.
            raise Refused(
                "receipt.invalid",
                "a Merkle path is not canonical: a left sibling equals the hash computed so far",
            )
        running_hash = node_hash(sibling, running_hash) if is_left else node_hash(running_hash, sibling)
    return running_hash


def _check_statement(statement: Statement, header: Header, chain_id: bytes) -> Proved:
    if isinstance(statement, TransactionStatement):
        return _check_transaction(statement, header, chain_id)
    if header.height == 0:
        raise Refused("receipt.invalid", "the genesis header certifies no execution")
    if isinstance(statement, VerdictStatement):
        return _check_verdict(statement, header, chain_id)
    return _check_state(statement, header, chain_id)


def _check_transaction(statement: TransactionStatement, header: Header, chain_id: bytes) -> Proved:
    transaction = verify_transaction(statement.transaction, chain_id)
    transactions_root = _root_from_path(statement.transaction, statement.in_batch)
    digest_of_batch = batch_digest(chain_id, statement.author, statement.sequence, transactions_root)
    if _root_from_path(digest_of_batch, statement.in_block) != header.batches_root:
        raise Refused("receipt.invalid", "the transaction does not lead to the header's batches root")
    return Proved(
        "transaction",
        chain_id,
        header.height,
        header.height,
        header.time_ms,
        transaction=transaction.value,
        transaction_id=transaction.id,
    )


def _check_verdict(statement: VerdictStatement, header: Header, chain_id: bytes) -> Proved:
    transaction = verify_transaction(statement.transaction, chain_id)
    leaf = codec.decode(statement.leaf, ReceiptLeaf, LEAF_BYTES_MAX)
    if leaf.transaction != transaction.id:
        raise Refused("receipt.invalid", "the verdict is on another transaction")
    if _root_from_path(statement.leaf, statement.in_block) != header.receipts_root:
        raise Refused("receipt.invalid", "the verdict does not lead to the header's receipts root")
    return Proved(
        "verdict",
        chain_id,
        header.height - 1,
        header.height,
        header.time_ms,
        transaction=transaction.value,
        transaction_id=transaction.id,
        leaf=leaf,
    )


def _check_entry_signatures(statement: SignedStateStatement, header: Header) -> None:
    validators = _ordered_set(statement.validators)
    if validators.hash != header.next_validators_hash:
        raise Refused("receipt.invalid", "the header does not name the validators that signed the entry")
    seals = certificate_of(header, Sealing(0, statement.signers, statement.signatures)).seals
    digest = entry_digest(header, statement.key, statement.value)
    if (
        len(seals) != validators.quorum
        or statement.signers >> validators.n
        or not all(verify(validators.keys[seal.validator], digest, seal.signature) for seal in seals)
    ):
        raise Refused("receipt.invalid", "a quorum of validators has not signed the entry")


def _check_state(statement: StateStatement | SignedStateStatement, header: Header, chain_id: bytes) -> Proved:
    if isinstance(statement, SignedStateStatement):
        _check_entry_signatures(statement, header)
    elif not verify_state(header.state_root, statement.key, statement.value, statement.proof):
        raise Refused("receipt.invalid", "the state proof does not lead to the header's state root")
    return Proved(
        "state",
        chain_id,
        header.height - 1,
        header.height,
        header.time_ms,
        key=statement.key,
        value=statement.value,
    )
