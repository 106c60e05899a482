"""The mempool, which holds transactions from admission until they are committed.

*Pending* transactions were admitted here and are not batched yet. *Batches*, local or from peers, are fully
verified and keyed by digest. Per-author quotas stop one peer from filling the pool. A *guest* is an over-quota
batch that a proposal names, and is kept only for the current height.

Only the event loop modifies the pool. Nothing here blocks, because signatures are verified beforehand.
"""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.ledger.batch import BATCH_BYTES_MAX, BATCH_TRANSACTIONS_MAX, VerifiedBatch, seal_batch
from consilium.ledger.block import BLOCK_TRANSACTIONS_MAX
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Transaction, Verified, check_time
from consilium.ledger.weight import (
    BATCH_WEIGHT_MAX,
    TRANSACTION_WEIGHT_MAX,
    Weigh,
    batch_weight,
    require_light,
    transaction_weight as weight_of,
)
from consilium.node.mempool.packing import Budget, filled_block

BATCH_ENVELOPE_BYTES: Final = 512
"""The bytes reserved for a batch's own fields and for the length prefixes of its transactions."""
TRANSACTION_PREFIX_BYTES: Final = 5
WANTED_MAX: Final = 1_024
"""The maximum number of outstanding batch requests. Beyond this limit, the pool drops the oldest request."""
WANTED_BEFORE_MAX: Final = 4_096
"""The number of earlier requests that are remembered, so that a late response is not treated as a fault."""
DECIDED_MAX: Final = 4_096
"""The number of decided batch digests that are remembered, which covers a few minutes."""
LEADERS_MAX: Final = 1_024
"""The number of authors for which `led_at` is tracked. It exceeds the size of a validator set."""
OVERDUE_MAX: Final = 16
OVERDUE_TICKS: Final = 4
SEALED_AHEAD_MAX: Final = 2_048
"""The limit of local transactions that are batched but undecided.

Every validator verifies a batch immediately, so without this limit a flood would be verified everywhere before any
of it was decided. The rest stays pending.
"""


@dataclass(frozen=True, slots=True)
class MempoolLimits:
    """The mempool's limits. `retry_after_ms` is the retry hint sent with a rejection."""

    pending_transactions_max: int = 20_000
    pending_bytes_max: int = 32 * 1024 * 1024
    batches_per_author_max: int = 256
    batch_bytes_per_author_max: int = 32 * 1024 * 1024
    retry_after_ms: int = 250


def is_spent(batch: VerifiedBatch, tip_time_ms: int, included_ids: Container[bytes]) -> bool:
    """Return whether every transaction in the batch is already included or has expired."""
    return all(
        transaction.value.valid_until <= tip_time_ms or transaction.id in included_ids
        for transaction in batch.transactions
    )


@dataclass(slots=True)
class _PooledBatch:
    """A batch in the pool."""

    batch: VerifiedBatch
    weight: int
    came_at: int
    """The height at which the batch arrived."""
    is_guest: bool
    ticks: int = -1
    """The number of ticks for which the batch has been among the oldest local ones."""


@dataclass(slots=True)
class _Author:
    """One author's usage of the pool. Authors without batches have no entry."""

    batches: int = 0
    batch_bytes: int = 0
    transactions: int = 0
    served_at: int = 0
    """The height at which the author's oldest batch was last removed."""


class Mempool:
    """Holds pending transactions and verified batches. Times are block times in milliseconds."""

    def __init__(
        self, key: SigningKey, chain_id: bytes, limits: MempoolLimits, first_sequence: int, weigh: Weigh
    ) -> None:
        self._weigh = weigh
        self._key = key
        self._chain_id = chain_id
        self._limits = limits
        self._sequence = first_sequence
        self._pending: OrderedDict[bytes, Verified[Transaction]] = OrderedDict()
        self._pending_bytes = 0
        self._batches: OrderedDict[bytes, _PooledBatch] = OrderedDict()
        """By digest, the oldest first."""
        self._authors: dict[bytes, _Author] = {}
        self._expiry_by_id: dict[bytes, int] = {}
        """The `valid_until` of each held transaction, by id. An object per transaction would slow down admission."""
        self._reference_counts: dict[bytes, int] = {}
        """The reference count of each transaction that is held more than once."""
        self._request_counts: OrderedDict[bytes, int] = OrderedDict()
        self._earlier_requests: OrderedDict[bytes, None] = OrderedDict()
        self._decided: OrderedDict[bytes, None] = OrderedDict()
        self._pinned: dict[bytes, VerifiedBatch] = {}
        self._pinned_height = 0
        self._led_at: dict[bytes, int] = {}
        """For each recent author, the time of the last block that began with its batch and had to postpone
        transactions.
        """

    # Admission

    def admit(
        self, transaction: Verified[Transaction], tip_time_ms: int, *, is_resubmission: bool = False
    ) -> None:
        """Admit a verified transaction. With `is_resubmission`, admit it even if a batch holds it, because that batch
        may be stalled.

        Raises Refused: expired, too_far_ahead, duplicate, too_heavy, mempool.full.
        """
        check_time(transaction.value, tip_time_ms)
        require_light(weight_of(transaction.value, self._weigh))
        if transaction.id in (self._pending if is_resubmission else self._expiry_by_id):
            raise Refused("transaction.duplicate", "the transaction is already in the mempool")
        if (
            len(self._pending) >= self._limits.pending_transactions_max
            or self._pending_bytes + len(transaction.raw) > self._limits.pending_bytes_max
        ):
            raise Refused("mempool.full", f"{len(self._pending)} transactions are waiting")
        self._pending[transaction.id] = transaction
        self._pending_bytes += len(transaction.raw)
        self._hold(transaction)

    def seal(self, height: int) -> VerifiedBatch | None:
        """Create a batch from the oldest pending transactions.

        Return None if there are none or a local limit is reached.
        """
        if not self._pending or not self._has_room(self._key.public, 0):
            return None
        if self._author(self.key).transactions >= SEALED_AHEAD_MAX:
            return None
        chosen_transactions: list[Verified[Transaction]] = []
        total_weight = 0
        budget = Budget(BATCH_BYTES_MAX - BATCH_ENVELOPE_BYTES, BATCH_TRANSACTIONS_MAX, BATCH_WEIGHT_MAX)
        for transaction in self._pending.values():
            weight = weight_of(transaction.value, self._weigh)
            if not budget.take(len(transaction.raw) + TRANSACTION_PREFIX_BYTES, 1, weight):
                break
            chosen_transactions.append(transaction)
            total_weight += weight
        self._sequence += 1
        batch = seal_batch(self._key, self._chain_id, self._sequence, chosen_transactions)
        for transaction in chosen_transactions:
            self._drop_pending(transaction.id)
        self._add(batch, height, total_weight)
        return batch

    # Batches

    def add_batch(self, batch: VerifiedBatch, height: int, *, first: bool = False) -> bool:
        """Add a peer's batch, at the front if `first`. Return False if it is already held.

        A batch that a proposal names is exempt from its author's quota, because proposals are bounded. Raises
        Refused `batch.too_heavy`, `mempool.author_full`.
        """
        if batch.digest in self._batches:
            return False
        if (weight := batch_weight(batch.transactions, self._weigh)) > BATCH_WEIGHT_MAX:
            raise Refused(
                "batch.too_heavy", f"the batch's weight is {weight}; the limit is {BATCH_WEIGHT_MAX}"
            )
        is_guest = False
        if not self._has_room(batch.author, len(batch.raw)):
            if batch.digest not in self._request_counts:
                raise Refused(
                    "mempool.author_full", f"{self._author(batch.author).batches} batches are waiting"
                )
            is_guest = True
        self._add(batch, height, weight, is_guest=is_guest)
        if first:
            self._batches.move_to_end(batch.digest, last=False)
        return True

    def make_room(self, author: bytes, batch_bytes: int, parts: int = 1) -> None:
        """Drop an author's newest batches until its quota has space for an older batch that another peer
        has forwarded.
        """
        author_digests = [
            digest
            for digest, pooled_batch in self._batches.items()
            if pooled_batch.batch.author == author and digest not in self._request_counts
        ]
        while author_digests and author != self.key and not self._has_room(author, batch_bytes, parts):
            self._drop_batch(author_digests.pop())

    def may_add(self, author: bytes, batch_bytes: int, parts: int = 1) -> bool:
        """Return whether a batch would fit its author's quota, divided by `parts`.

        Call this before verifying signatures.
        """
        return self._has_room(author, batch_bytes, parts)

    def pin(self, batches: Iterable[VerifiedBatch], height: int) -> None:
        """Keep the batches of a proposal in the vote log available until `height` is committed.

        Pinned batches are not offered for new blocks, because their proposal will be re-proposed.
        """
        self._pinned = {batch.digest: batch for batch in batches}
        self._pinned_height = height

    def batch(self, digest: bytes) -> VerifiedBatch | None:
        """Return the batch with this digest, or None if the pool does not have it."""
        pooled_batch = self._batches.get(digest)
        return pooled_batch.batch if pooled_batch is not None else self._pinned.get(digest)

    def weigh_anew(self, tip_time_ms: int) -> None:
        """Recompute weights after a protocol upgrade and drop what is too heavy.

        Dropped local batches become pending again.
        """
        for transaction_id, transaction in list(self._pending.items()):
            if weight_of(transaction.value, self._weigh) > TRANSACTION_WEIGHT_MAX:
                self._drop_pending(transaction_id)
        for digest, pooled_batch in list(self._batches.items()):
            pooled_batch.weight = batch_weight(pooled_batch.batch.transactions, self._weigh)
            if pooled_batch.weight > BATCH_WEIGHT_MAX:
                self._drop_batch(digest)
                if pooled_batch.batch.author == self.key:
                    self._admit_first(pooled_batch.batch.transactions, tip_time_ms)

    def weight(self, batch: VerifiedBatch) -> int:
        """Return a batch's static weight, which is cached for batches in the pool."""
        pooled_batch = self._batches.get(batch.digest)
        return (
            pooled_batch.weight if pooled_batch is not None else batch_weight(batch.transactions, self._weigh)
        )

    def holds(self, raw: bytes) -> bool:
        """Return whether a batch with exactly these bytes is held, without hashing them."""
        return any(pooled_batch.batch.raw == raw for pooled_batch in self._batches.values())

    def missing(self, digests: Iterable[bytes]) -> list[bytes]:
        """Return the digests whose batches are not in the pool."""
        return [digest for digest in digests if digest not in self._batches and digest not in self._pinned]

    def want(self, digests: Iterable[bytes]) -> None:
        """Mark batches as needed by a proposal, so that any peer may supply them."""
        for digest in digests:
            self._request_counts[digest] = self._request_counts.pop(digest, -1) + 1
            if len(self._request_counts) > WANTED_MAX:
                self._unwant(next(iter(self._request_counts)))

    def unwant(self, digests: Iterable[bytes]) -> None:
        """Unmark the batches of an abandoned proposal."""
        for digest in digests:
            self._unwant(digest)

    def request_count(self, digest: bytes) -> int:
        """Return how many times the batch was requested before its latest request."""
        return self._request_counts.get(digest, 0)

    def is_wanted(self, digest: bytes) -> bool:
        """Return whether a proposal is waiting for this batch."""
        return digest in self._request_counts

    def was_wanted(self, digest: bytes) -> bool:
        """Return whether a proposal recently needed the batch, so that a late response is not a fault."""
        return digest in self._earlier_requests

    def was_decided(self, digest: bytes) -> bool:
        """Return whether a recent block included this batch."""
        return digest in self._decided

    def overdue(self) -> list[VerifiedBatch]:
        """Return the local batches to resend, after 4, 8, 16, … ticks. Call this once per tick.

        The backoff matters because batches wait a second or two under load, and resending does not speed them up.
        """
        local_batches = [
            pooled_batch
            for pooled_batch in self._batches.values()
            if pooled_batch.batch.author == self._key.public
        ]
        for position, pooled_batch in enumerate(local_batches):
            pooled_batch.ticks = pooled_batch.ticks + 1 if position < OVERDUE_MAX else -1
        return [
            pooled_batch.batch
            for pooled_batch in local_batches
            if pooled_batch.ticks >= OVERDUE_TICKS and pooled_batch.ticks & (pooled_batch.ticks - 1) == 0
        ]

    def choose(self, transactions_max: int = BLOCK_TRANSACTIONS_MAX) -> list[bytes]:
        """Return the batch digests for the next block (`packing.filled_block`)."""
        weighted_batches = (
            (pooled_batch.batch, pooled_batch.weight) for pooled_batch in self._batches.values()
        )
        return filled_block(weighted_batches, self._led_at, transactions_max)

    def committed(
        self,
        batch_digests: Sequence[bytes],
        transaction_ids: Iterable[bytes],
        height: int,
        tip_time_ms: int,
        included_ids: Container[bytes],
    ) -> None:
        """Clean up after a commit.

        Drop the block's batches and transactions, guests, outstanding requests, and batches whose transactions are
        all included (`included_ids`) or expired.
        """
        oldest_by_author = self._oldest()
        for digest in batch_digests:
            self._drop_batch(digest)
            self._decided[digest] = None
        while len(self._decided) > DECIDED_MAX:
            self._decided.popitem(last=False)
        for transaction_id in filter(self._pending.__contains__, transaction_ids):
            self._drop_pending(transaction_id)
        for digest, pooled_batch in list(self._batches.items()):
            if pooled_batch.is_guest or is_spent(pooled_batch.batch, tip_time_ms, included_ids):
                self._drop_batch(digest)
        for author, oldest_batch in oldest_by_author.items():
            if oldest_batch.batch.digest not in self._batches and author in self._authors:
                self._authors[author].served_at = height
        for digest in list(self._request_counts):
            self._unwant(digest)
        if height >= self._pinned_height:
            self._pinned = {}

    def readmit_postponed(
        self, batches: Sequence[VerifiedBatch], postponed_ids: Collection[bytes], tip_time_ms: int
    ) -> None:
        """Readmit the local transactions that a block postponed at the front of the queue, and record whose batch came
        first in that block.
        """
        if batches and postponed_ids:
            self._led_at.pop(batches[0].author, None)
            self._led_at[batches[0].author] = tip_time_ms
            if len(self._led_at) > LEADERS_MAX:
                del self._led_at[next(iter(self._led_at))]
        for batch in reversed(batches):
            if batch.author == self.key:
                postponed_transactions = [
                    transaction for transaction in batch.transactions if transaction.id in postponed_ids
                ]
                self._admit_first(postponed_transactions, tip_time_ms)

    def forget_expired(self, tip_time_ms: int) -> list[bytes]:
        """Drop pending transactions that can no longer be included. Returns their ids."""
        expired_ids = [
            transaction_id
            for transaction_id, transaction in self._pending.items()
            if transaction.value.valid_until <= tip_time_ms
        ]
        for transaction_id in expired_ids:
            self._drop_pending(transaction_id)
        return expired_ids

    def waiting_since(self, height: int, heights: int) -> bytes | None:
        """Return the digest of a batch that primaries are skipping, if any.

        It is its author's oldest, and none of that author's oldest batches has been decided for `heights` heights.
        A long queue is not censorship.
        """
        for author, oldest_batch in self._oldest().items():
            if height - max(oldest_batch.came_at, self._authors[author].served_at) >= heights:
                return oldest_batch.batch.digest
        return None

    # Statistics

    @property
    def key(self) -> bytes:
        """The node key that signs local batches."""
        return self._key.public

    @property
    def has_work(self) -> bool:
        """Whether any batch is waiting to be decided."""
        return bool(self._batches)

    @property
    def room(self) -> int:
        """How many more transactions may be admitted."""
        return max(0, self._limits.pending_transactions_max - len(self._pending))

    @property
    def retry_after_ms(self) -> int:
        """The retry delay to suggest if the pool is full."""
        return self._limits.retry_after_ms

    def transactions(self) -> Iterator[Verified[Transaction]]:
        """Yield the batched transactions, oldest first, and then the others. Two batches may hold the same one."""
        for pooled_batch in self._batches.values():
            yield from pooled_batch.batch.transactions
        yield from self._pending.values()

    @property
    def pending_count(self) -> int:
        """The number of admitted transactions that are not batched yet."""
        return len(self._pending)

    @property
    def batch_count(self) -> int:
        """The number of batches in the pool, from all authors."""
        return len(self._batches)

    @property
    def transaction_count(self) -> int:
        """The number of distinct transactions in the pool."""
        return len(self._expiry_by_id)

    @property
    def bytes_held(self) -> int:
        """The total size of the pending transactions and the batches, in bytes."""
        return self._pending_bytes + sum(author.batch_bytes for author in self._authors.values())

    def knows(self, transaction_id: bytes) -> bool:
        """Return whether a transaction with this id is pending or in a batch."""
        return transaction_id in self._expiry_by_id

    def valid_until(self, transaction_id: bytes) -> int | None:
        """Return a transaction's expiry as a block time in milliseconds, or None if it is not in the pool."""
        return self._expiry_by_id.get(transaction_id)

    # Internal bookkeeping

    def _admit_first(self, transactions: Sequence[Verified[Transaction]], tip_time_ms: int) -> None:
        """Readmit transactions at the front of the queue, in their original order."""
        for transaction in reversed(transactions):
            with contextlib.suppress(Refused):  # The transaction has expired, or the pool is full.
                self.admit(transaction, tip_time_ms, is_resubmission=True)
                self._pending.move_to_end(transaction.id, last=False)

    def _oldest(self) -> dict[bytes, _PooledBatch]:
        """Return each author's oldest batch."""
        oldest_by_author: dict[bytes, _PooledBatch] = {}
        for pooled_batch in self._batches.values():
            oldest_by_author.setdefault(pooled_batch.batch.author, pooled_batch)
        return oldest_by_author

    def _unwant(self, digest: bytes) -> None:
        if self._request_counts.pop(digest, None) is None:
            return
        self._earlier_requests[digest] = None
        if len(self._earlier_requests) > WANTED_BEFORE_MAX:
            self._earlier_requests.popitem(last=False)

    def _author(self, author: bytes) -> _Author:
        """Return an author's usage, for reading only."""
        return self._authors.get(author) or _Author()

    def _has_room(self, author: bytes, extra_bytes: int, parts: int = 1) -> bool:
        count_max = max(1, self._limits.batches_per_author_max // parts)
        bytes_max = self._limits.batch_bytes_per_author_max // parts
        usage = self._author(author)
        return usage.batches < count_max and usage.batch_bytes + extra_bytes <= bytes_max

    def _add(self, batch: VerifiedBatch, height: int, weight: int, *, is_guest: bool = False) -> None:
        self._batches[batch.digest] = _PooledBatch(batch, weight, height, is_guest)
        usage = self._authors.setdefault(batch.author, _Author())
        usage.batches += 1
        usage.batch_bytes += len(batch.raw)
        usage.transactions += len(batch.transactions)
        expiries: dict[bytes, int] = {
            transaction.id: transaction.value.valid_until for transaction in batch.transactions
        }
        if len(expiries) == len(batch.transactions) and self._expiry_by_id.keys().isdisjoint(expiries):
            self._expiry_by_id.update(expiries)
            return
        for transaction in batch.transactions:
            self._hold(transaction)

    def _drop_batch(self, digest: bytes) -> None:
        pooled_batch = self._batches.pop(digest, None)
        if pooled_batch is None:
            return
        batch, usage = pooled_batch.batch, self._authors[pooled_batch.batch.author]
        usage.batches -= 1
        usage.batch_bytes -= len(batch.raw)
        usage.transactions -= len(batch.transactions)
        if not usage.batches:
            del self._authors[batch.author]
        release = self._release if self._reference_counts else self._expiry_by_id.pop
        for transaction in batch.transactions:
            release(transaction.id)

    def _drop_pending(self, transaction_id: bytes) -> None:
        transaction = self._pending.pop(transaction_id, None)
        if transaction is not None:
            self._pending_bytes -= len(transaction.raw)
            self._release(transaction_id)

    def _hold(self, transaction: Verified[Transaction]) -> None:
        if transaction.id in self._expiry_by_id:
            self._reference_counts[transaction.id] = self._reference_counts.get(transaction.id, 1) + 1
        else:
            self._expiry_by_id[transaction.id] = transaction.value.valid_until

    def _release(self, transaction_id: bytes) -> None:
        reference_count = self._reference_counts.pop(transaction_id, 1)
        if reference_count == 1:
            del self._expiry_by_id[transaction_id]
        elif reference_count > 2:
            self._reference_counts[transaction_id] = reference_count - 1
