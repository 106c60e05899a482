"""The mempool, which holds transactions from admission until they are committed.

*Pending* transactions were admitted here and are not batched yet. *Batches*, local or from peers, are fully
verified and keyed by digest. Per-author quotas stop one peer from filling the pool. A *guest* is an over-quota
batch that a proposal names, and is kept only for the current height.

Only the event loop modifies the pool. Nothing here blocks, because signatures are verified beforehand.
"""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import Collection, Container, Iterable, Sequence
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
"""Room for a batch's own fields and the lengths of its transactions' encodings."""
TRANSACTION_PREFIX_BYTES: Final = 5
WANTED_MAX: Final = 1_024
"""The limit of requested batch digests. The oldest request is dropped beyond it."""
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


def is_spent(batch: VerifiedBatch, tip_time_ms: int, seen: Container[bytes]) -> bool:
    """Whether executing the batch after the tip would do nothing: all of it was included before, or has expired."""
    return all(t.value.valid_until <= tip_time_ms or t.id in seen for t in batch.transactions)


@dataclass(slots=True)
class _Held:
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
        self._batches: OrderedDict[bytes, _Held] = OrderedDict()
        """By digest, the oldest first."""
        self._authors: dict[bytes, _Author] = {}
        self._known: dict[bytes, int] = {}
        """The `valid_until` of each held transaction, by id. An object per transaction would slow down admission."""
        self._holders: dict[bytes, int] = {}
        """The reference count of each transaction that is held more than once."""
        self._wanted: OrderedDict[bytes, int] = OrderedDict()
        self._wanted_before: OrderedDict[bytes, None] = OrderedDict()
        self._decided: OrderedDict[bytes, None] = OrderedDict()
        self._pinned: dict[bytes, VerifiedBatch] = {}
        self._pinned_height = 0
        self._led_at: dict[bytes, int] = {}
        """The block time at which each recent author last led an overweight block."""

    # Admission

    def admit(self, transaction: Verified[Transaction], tip_time_ms: int, *, again: bool = False) -> None:
        """Admit a verified transaction. With `again`, admit it even if a batch holds it, because that batch may be
        stalled.

        Raises Refused: expired, too_far_ahead, duplicate, too_heavy, mempool.full.
        """
        check_time(transaction.value, tip_time_ms)
        require_light(weight_of(transaction.value, self._weigh))
        if transaction.id in (self._pending if again else self._known):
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
        chosen: list[Verified[Transaction]] = []
        total = 0
        budget = Budget(BATCH_BYTES_MAX - BATCH_ENVELOPE_BYTES, BATCH_TRANSACTIONS_MAX, BATCH_WEIGHT_MAX)
        for transaction in self._pending.values():
            weight = weight_of(transaction.value, self._weigh)
            if not budget.take(len(transaction.raw) + TRANSACTION_PREFIX_BYTES, 1, weight):
                break
            chosen.append(transaction)
            total += weight
        self._sequence += 1
        batch = seal_batch(self._key, self._chain_id, self._sequence, chosen)
        for transaction in chosen:
            self._drop_pending(transaction.id)
        self._add(batch, height, total)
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
            if batch.digest not in self._wanted:
                raise Refused(
                    "mempool.author_full", f"{self._author(batch.author).batches} batches are waiting"
                )
            is_guest = True
        self._add(batch, height, weight, is_guest=is_guest)
        if first:
            self._batches.move_to_end(batch.digest, last=False)
        return True

    def make_room(self, author: bytes, batch_bytes: int, parts: int = 1) -> None:
        """Drop a peer's newest batches until an older, forwarded one fits."""
        own = [d for d, h in self._batches.items() if h.batch.author == author and d not in self._wanted]
        while own and author != self.key and not self._has_room(author, batch_bytes, parts):
            self._drop_batch(own.pop())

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
        """A batch that is held, or None."""
        held = self._batches.get(digest)
        return held.batch if held is not None else self._pinned.get(digest)

    def weigh_anew(self, tip_time_ms: int) -> None:
        """Recompute weights after a protocol upgrade and drop what is too heavy.

        Dropped local batches become pending again.
        """
        for identifier, transaction in list(self._pending.items()):
            if weight_of(transaction.value, self._weigh) > TRANSACTION_WEIGHT_MAX:
                self._drop_pending(identifier)
        for digest, held in list(self._batches.items()):
            held.weight = batch_weight(held.batch.transactions, self._weigh)
            if held.weight > BATCH_WEIGHT_MAX:
                self._drop_batch(digest)
                if held.batch.author == self.key:
                    self._admit_first(held.batch.transactions, tip_time_ms)

    def weight(self, batch: VerifiedBatch) -> int:
        """Return a batch's static weight, which is cached for batches in the pool."""
        held = self._batches.get(batch.digest)
        return held.weight if held is not None else batch_weight(batch.transactions, self._weigh)

    def holds(self, raw: bytes) -> bool:
        """Return whether a batch with exactly these bytes is held, without hashing them."""
        return any(held.batch.raw == raw for held in self._batches.values())

    def missing(self, digests: Iterable[bytes]) -> list[bytes]:
        """Those of the digests that are not held."""
        return [digest for digest in digests if digest not in self._batches and digest not in self._pinned]

    def want(self, digests: Iterable[bytes]) -> None:
        """Mark batches as needed by a proposal, so that any peer may supply them."""
        for digest in digests:
            self._wanted[digest] = self._wanted.pop(digest, -1) + 1
            if len(self._wanted) > WANTED_MAX:
                self._unwant(next(iter(self._wanted)))

    def unwant(self, digests: Iterable[bytes]) -> None:
        """Unmark the batches of an abandoned proposal."""
        for digest in digests:
            self._unwant(digest)

    def asked(self, digest: bytes) -> int:
        """How often the digest was wanted before."""
        return self._wanted.get(digest, 0)

    def is_wanted(self, digest: bytes) -> bool:
        """Whether a proposal waits for it."""
        return digest in self._wanted

    def was_wanted(self, digest: bytes) -> bool:
        """Return whether a proposal recently needed the batch, so that a late response is not a fault."""
        return digest in self._wanted_before

    def was_decided(self, digest: bytes) -> bool:
        """Whether a block had this batch not long ago."""
        return digest in self._decided

    def overdue(self) -> list[VerifiedBatch]:
        """Return the local batches to resend, after 4, 8, 16, … ticks. Call this once per tick.

        The backoff matters because batches wait a second or two under load, and resending does not speed them up.
        """
        own = [held for held in self._batches.values() if held.batch.author == self._key.public]
        for place, held in enumerate(own):
            held.ticks = held.ticks + 1 if place < OVERDUE_MAX else -1
        return [
            held.batch for held in own if held.ticks >= OVERDUE_TICKS and held.ticks & (held.ticks - 1) == 0
        ]

    def choose(self, transactions_max: int = BLOCK_TRANSACTIONS_MAX) -> list[bytes]:
        """Digests for the next block (`packing.filled_block`)."""
        waiting = ((held.batch, held.weight) for held in self._batches.values())
        return filled_block(waiting, self._led_at, transactions_max)

    def committed(
        self,
        batches: Sequence[bytes],
        transactions: Iterable[bytes],
        height: int,
        tip_time_ms: int,
        seen: Container[bytes],
    ) -> None:
        """Clean up after a commit.

        Drop the block's batches and transactions, guests, outstanding requests, and batches whose transactions are
        all included (`seen`) or expired.
        """
        oldest = self._oldest()
        for digest in batches:
            self._drop_batch(digest)
            self._decided[digest] = None
        while len(self._decided) > DECIDED_MAX:
            self._decided.popitem(last=False)
        for identifier in filter(self._pending.__contains__, transactions):
            self._drop_pending(identifier)
        for digest, held in list(self._batches.items()):
            if held.is_guest or is_spent(held.batch, tip_time_ms, seen):
                self._drop_batch(digest)
        for author, first in oldest.items():
            if first.batch.digest not in self._batches and author in self._authors:
                self._authors[author].served_at = height
        for digest in list(self._wanted):
            self._unwant(digest)
        if height >= self._pinned_height:
            self._pinned = {}

    def take_back(
        self, batches: Sequence[VerifiedBatch], postponed: Collection[bytes], tip_time_ms: int
    ) -> None:
        """Readmit postponed local transactions at the front of the queue, and record which author led their block."""
        if batches and postponed:
            self._led_at.pop(batches[0].author, None)
            self._led_at[batches[0].author] = tip_time_ms
            if len(self._led_at) > LEADERS_MAX:
                del self._led_at[next(iter(self._led_at))]
        for batch in reversed(batches):
            if batch.author == self.key:
                again = [one for one in batch.transactions if one.id in postponed]
                self._admit_first(again, tip_time_ms)

    def forget_expired(self, tip_time_ms: int) -> list[bytes]:
        """Drop pending transactions that can no longer be included. Returns their ids."""
        expired = [i for i, t in self._pending.items() if t.value.valid_until <= tip_time_ms]
        for identifier in expired:
            self._drop_pending(identifier)
        return expired

    def waiting_since(self, height: int, heights: int) -> bytes | None:
        """Return the digest of a batch that primaries are skipping, if any.

        It is its author's oldest, and none of that author's oldest batches has been decided for `heights` heights.
        A long queue is not censorship.
        """
        for author, first in self._oldest().items():
            if height - max(first.came_at, self._authors[author].served_at) >= heights:
                return first.batch.digest
        return None

    # Statistics

    @property
    def key(self) -> bytes:
        """The node key that signs local batches."""
        return self._key.public

    @property
    def has_work(self) -> bool:
        """Whether something waits to be decided."""
        return bool(self._batches)

    @property
    def room(self) -> int:
        """How many more transactions may be admitted."""
        return max(0, self._limits.pending_transactions_max - len(self._pending))

    @property
    def retry_after_ms(self) -> int:
        """The retry delay to suggest if the pool is full."""
        return self._limits.retry_after_ms

    @property
    def pending_count(self) -> int:
        """The number of admitted transactions that are not batched yet."""
        return len(self._pending)

    @property
    def batch_count(self) -> int:
        """Batches held, of all authors."""
        return len(self._batches)

    @property
    def transaction_count(self) -> int:
        """Distinct transactions held."""
        return len(self._known)

    @property
    def bytes_held(self) -> int:
        """Bytes of everything that waits."""
        return self._pending_bytes + sum(author.batch_bytes for author in self._authors.values())

    def knows(self, identifier: bytes) -> bool:
        """Whether a transaction with this id is pending or in a batch."""
        return identifier in self._known

    def valid_until(self, identifier: bytes) -> int | None:
        """The end of validity (block time, ms) of a transaction that is held, or None."""
        return self._known.get(identifier)

    # Internal bookkeeping

    def _admit_first(self, transactions: Sequence[Verified[Transaction]], tip_time_ms: int) -> None:
        """Readmit transactions at the front of the queue, in their original order."""
        for transaction in reversed(transactions):
            with contextlib.suppress(Refused):  # The transaction has expired, or the pool is full.
                self.admit(transaction, tip_time_ms, again=True)
                self._pending.move_to_end(transaction.id, last=False)

    def _oldest(self) -> dict[bytes, _Held]:
        """Return each author's oldest batch."""
        oldest: dict[bytes, _Held] = {}
        for held in self._batches.values():
            oldest.setdefault(held.batch.author, held)
        return oldest

    def _unwant(self, digest: bytes) -> None:
        if self._wanted.pop(digest, None) is None:
            return
        self._wanted_before[digest] = None
        if len(self._wanted_before) > WANTED_BEFORE_MAX:
            self._wanted_before.popitem(last=False)

    def _author(self, author: bytes) -> _Author:
        """Return an author's usage, for reading only."""
        return self._authors.get(author) or _Author()

    def _has_room(self, author: bytes, more_bytes: int, parts: int = 1) -> bool:
        count_max = max(1, self._limits.batches_per_author_max // parts)
        bytes_max = self._limits.batch_bytes_per_author_max // parts
        held = self._author(author)
        return held.batches < count_max and held.batch_bytes + more_bytes <= bytes_max

    def _add(self, batch: VerifiedBatch, height: int, weight: int, *, is_guest: bool = False) -> None:
        self._batches[batch.digest] = _Held(batch, weight, height, is_guest)
        author = self._authors.setdefault(batch.author, _Author())
        author.batches += 1
        author.batch_bytes += len(batch.raw)
        author.transactions += len(batch.transactions)
        expiries: dict[bytes, int] = {one.id: one.value.valid_until for one in batch.transactions}
        if len(expiries) == len(batch.transactions) and self._known.keys().isdisjoint(expiries):
            self._known.update(expiries)
            return
        for transaction in batch.transactions:
            self._hold(transaction)

    def _drop_batch(self, digest: bytes) -> None:
        held = self._batches.pop(digest, None)
        if held is None:
            return
        batch, author = held.batch, self._authors[held.batch.author]
        author.batches -= 1
        author.batch_bytes -= len(batch.raw)
        author.transactions -= len(batch.transactions)
        if not author.batches:
            del self._authors[batch.author]
        release = self._release if self._holders else self._known.pop
        for transaction in batch.transactions:
            release(transaction.id)

    def _drop_pending(self, identifier: bytes) -> None:
        transaction = self._pending.pop(identifier, None)
        if transaction is not None:
            self._pending_bytes -= len(transaction.raw)
            self._release(identifier)

    def _hold(self, transaction: Verified[Transaction]) -> None:
        if transaction.id in self._known:
            self._holders[transaction.id] = self._holders.get(transaction.id, 1) + 1
        else:
            self._known[transaction.id] = transaction.value.valid_until

    def _release(self, identifier: bytes) -> None:
        holders = self._holders.pop(identifier, 1)
        if holders == 1:
            del self._known[identifier]
        elif holders > 2:
            self._holders[identifier] = holders - 1
