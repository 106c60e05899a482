"""Build receipts from the chain store. `ledger/receipt.py` verifies them.

A state value or a transaction's outcome must be
certified by the next header. `since` is the height of a header that the verifier trusts, or None for
genesis. The receipt starts from that header, and needs no signatures if that header is the later one. Calls block
on disk I/O, so use a thread.
"""

from __future__ import annotations

from consilium.ledger import codec
from consilium.ledger.batch import BATCH_BYTES_MAX, Batch
from consilium.ledger.block import CommitCertificate, Header
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.merkle import InclusionProof, inclusion_proof, leaf_hash, node_hash
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.receipt_format import (
    NO_CHECKSUM,
    RECEIPT_VERSION,
    SET_CHANGES_MAX,
    Extension,
    MerklePath,
    Receipt,
    Sealing,
    SetChange,
    Start,
    Statement,
    StateStatement,
    TransactionStatement,
    VerdictStatement,
    decode_receipt,
    encode_receipt,
)
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX, Transaction, transaction_id
from consilium.ledger.validators import ValidatorSet
from consilium.storage.chain import ChainStore, Place


class ReceiptBuilder:
    """Builds receipts for one chain."""

    def __init__(self, store: ChainStore, genesis: Genesis) -> None:
        self._store = store
        self._genesis = genesis
        self._changes_by_height: dict[int, SetChange] = {}

    def transaction(self, transaction: bytes, since: int | None = None) -> bytes:
        """Build a receipt that a transaction is in a block.

        Raises Refused `transaction.unknown`, `chain.before_snapshot`, and the errors of `state` for `since`.
        """
        position = self._position_of(transaction)
        header = self._store.header(position.height)
        digests = self._store.block(position.height).batches
        batch_index, batch, index = self._find(transaction, position.height)
        raw_transaction = batch.transactions[index]
        statement = TransactionStatement(
            transaction=raw_transaction,
            author=batch.author,
            sequence=batch.sequence,
            in_batch=merkle_path(raw_transaction, inclusion_proof(batch.transactions, index)),
            in_block=merkle_path(digests[batch_index], inclusion_proof(digests, batch_index)),
        )
        return self._receipt(statement, header, None, since)

    def verdict(self, transaction: bytes, since: int | None = None) -> bytes:
        """Build a receipt for a transaction's outcome.

        Raises Refused `transaction.unknown`, `receipt.not_certified`, and the errors of `state` for `since`.
        """
        position = self._position_of(transaction)
        header = self._certifying_header(position.height)
        leaves = self._store.leaves(position.height)
        _, batch, index = self._find(transaction, position.height)
        statement = VerdictStatement(
            transaction=batch.transactions[index],
            leaf=leaves[position.index],
            in_block=merkle_path(leaves[position.index], inclusion_proof(leaves, position.index)),
        )
        return self._receipt(statement, header, None, since)

    def state(self, key: bytes, height: int | None, since: int | None = None) -> bytes:
        """Build a receipt for a key's value or absence after `height` (None for the newest certified).

        Raises Refused `receipt.not_certified`, `chain.height_pruned`, `chain.unknown_height`,
        `receipt.too_many_changes`.
        """
        height = self._store.tip.height - 1 if height is None else height
        header = self._certifying_header(height)
        value, proof = self._store.prove(key, height)
        return self._receipt(StateStatement(key, value, proof), header, None, since)

    def extend(self, raw: bytes, to_height: int | None = None, since: int | None = None) -> bytes:
        """Extend a receipt to the header at `to_height`, by default the trusted header or else the tip.

        The input is untrusted, so the result is verified. Raises Refused `codec.*`, `receipt.wrong_version`,
        `receipt.wrong_chain`, `receipt.invalid`, `receipt.cannot_extend`, `receipt.too_many_changes`,
        `chain.unknown_height`, `chain.height_pruned`.
        """
        receipt = decode_receipt(raw)
        header = receipt.header
        if header.chain_id != self._genesis.chain_id:
            raise Refused(
                "receipt.wrong_chain", f"the receipt belongs to chain {header.chain_id.hex()[:16]}…"
            )
        if header.height > self._store.tip.height or self._store.header(header.height) != header:
            raise Refused("receipt.invalid", f"the header at height {header.height} is not in this chain")
        if to_height is None:
            to_height = self._store.tip.height if since is None else max(since, header.height)
        if to_height < header.height:
            raise Refused(
                "receipt.cannot_extend", f"the receipt is at height {header.height}, above {to_height}"
            )
        extended_receipt = self._receipt(receipt.statement, header, to_height, since)
        trusted_hash = None if since is None else self._store.header(since).hash
        verify_receipt(extended_receipt, self._genesis, trusted_hash)
        return extended_receipt

    def _position_of(self, transaction_id: bytes) -> Place:
        position = self._store.place_of(transaction_id)
        if position is None and self._store.base:
            raise Refused(
                "chain.before_snapshot",
                f"{transaction_id.hex()}; this node has only the transactions after height {self._store.base}",
            )
        if position is None:
            raise Refused("transaction.unknown", transaction_id.hex())
        return position

    def _certifying_header(self, height: int) -> Header:
        if not 0 <= height < self._store.tip.height:
            raise Refused("receipt.not_certified", f"height {height}; the tip is {self._store.tip.height}")
        return self._store.header(height + 1)

    def _find(self, wanted_id: bytes, height: int) -> tuple[int, Batch, int]:
        """Return the index of the batch that holds a transaction, the batch, and the transaction's index in it."""
        for batch_index, raw in enumerate(self._store.batches(height)):
            batch = codec.decode(raw, Batch, BATCH_BYTES_MAX)
            for index, raw_transaction in enumerate(batch.transactions):
                if (
                    transaction_id(codec.decode(raw_transaction, Transaction, TRANSACTION_BYTES_MAX))
                    == wanted_id
                ):
                    return batch_index, batch, index
        raise InvariantBroken(f"transaction {wanted_id.hex()} is indexed at {height}, but is not there")

    def _receipt(
        self, statement: Statement, header: Header, to_height: int | None, trusted_height: int | None
    ) -> bytes:
        """Encode a receipt whose proof extends to the header at `to_height`. The default is the height of `header`, or
        the verifier's trusted height if that is later.
        """
        if to_height is None:
            to_height = header.height if trusted_height is None else max(header.height, trusted_height)
        top_header, extension = header, None
        if to_height != header.height:
            top_header = self._store.header(to_height)
            proof = self._store.history_proof(header.height, to_height)
            extension = Extension(top_header, merkle_path(header.hash, proof))
        if trusted_height is not None and trusted_height > to_height:
            raise Refused(
                "receipt.cannot_extend", f"the trusted header is at {trusted_height}, above {to_height}"
            )
        certificate, start = None, None
        changes: list[SetChange] = []
        if trusted_height != to_height:  # A trusted top header needs no commit signatures.
            certificate = self._sealing(to_height)
            start = None if trusted_height is None else self._start(trusted_height)
            changes = self._set_changes(0 if trusted_height is None else trusted_height, to_height)
        return encode_receipt(
            Receipt(RECEIPT_VERSION, statement, header, extension, certificate, start, changes, NO_CHECKSUM)
        )

    def _start(self, height: int) -> Start:
        header = self._store.header(height)
        return Start(header, list(self._store.validators(header.next_validators_hash).validators))

    def _sealing(self, height: int) -> Sealing:
        return sealing_at(self._store, height)

    def _set_changes(self, after_height: int, before_height: int) -> list[SetChange]:
        """Return the validator set changes strictly between two heights, oldest first."""
        heights = self._store.set_changes(after_height, before_height)
        if len(heights) > SET_CHANGES_MAX:
            raise Refused("receipt.too_many_changes", f"{len(heights)} changes; at most {SET_CHANGES_MAX}")
        for height in heights:
            if height not in self._changes_by_height:
                self._changes_by_height[height] = self._set_change(height)
        return [self._changes_by_height[height] for height in heights]

    def _set_change(self, height: int) -> SetChange:
        return set_change_at(self._store, height)


def merkle_path(leaf: bytes, proof: InclusionProof) -> MerklePath:
    """Convert an inclusion proof to the receipt format, which has direction bits instead of an index and size."""
    running_hash, index, last_index, left_bits = leaf_hash(leaf), proof.index, proof.size - 1, 0
    for level, sibling in enumerate(proof.path):
        while index == last_index and not index & 1:  # levels where this node rose without a sibling
            index, last_index = index >> 1, last_index >> 1
        if index & 1 and sibling != running_hash:  # With an equal sibling, the right side is canonical.
            left_bits |= 1 << level
        running_hash = node_hash(sibling, running_hash) if index & 1 else node_hash(running_hash, sibling)
        index, last_index = index >> 1, last_index >> 1
    return MerklePath(left_bits, list(proof.path))


def sealing_of(certificate: CommitCertificate) -> Sealing:
    """Convert a commit certificate to the compact form that receipts use."""
    signer_bits = sum(1 << seal.validator for seal in certificate.seals)
    return Sealing(certificate.view, signer_bits, b"".join(seal.signature for seal in certificate.seals))


def sealing_at(store: ChainStore, height: int) -> Sealing:
    """Return the compact commit certificate of a height. Raises Refused `receipt.not_certified`, `chain.*`."""
    certificate = store.certificate(height)
    if certificate is None:
        raise Refused("receipt.not_certified", "the genesis block has no certificate")
    return sealing_of(certificate)


def set_change_at(store: ChainStore, height: int) -> SetChange:
    """Return the validator set change in the header at `height`. Raises Refused `chain.*`."""
    header = store.header(height)
    old_set = store.validators(header.validators_hash)
    new_set = store.validators(header.next_validators_hash)
    return set_change(header, sealing_at(store, height), old_set, new_set)


def set_change(
    header: Header, certificate: Sealing, old_set: ValidatorSet, new_set: ValidatorSet
) -> SetChange:
    """Express a validator set change as removed indexes and added validators."""
    new_validators = frozenset(new_set.validators)
    old_validators = frozenset(old_set.validators)
    return SetChange(
        header,
        certificate,
        [index for index, validator in enumerate(old_set.validators) if validator not in new_validators],
        [validator for validator in new_set.validators if validator not in old_validators],
    )
