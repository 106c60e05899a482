"""Pack batches into a block within its limits on bytes, transactions and weight."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Final

from consilium.ledger.batch import BATCH_TRANSACTIONS_MAX, VerifiedBatch
from consilium.ledger.block import BLOCK_BATCHES_MAX, BLOCK_PAYLOAD_BYTES_MAX
from consilium.ledger.weight import BLOCK_WEIGHT_MAX

PROPOSED_WEIGHT_MAX: Final = BLOCK_WEIGHT_MAX // 2
"""The weight that an honest primary proposes.

It executes within the first view timeout and leaves room for state charges.
"""


class Budget:
    """The remaining bytes, transactions and weight of a batch or block."""

    __slots__ = ("_bytes", "_transactions", "_weight")

    def __init__(self, bytes_max: int, transactions_max: int, weight_max: int) -> None:
        self._bytes = bytes_max
        self._transactions = transactions_max
        self._weight = weight_max

    def take(self, size: int, transactions: int, weight: int) -> bool:
        """Deduct the amounts. Return False and deduct nothing if any of them does not fit."""
        if size > self._bytes or transactions > self._transactions or weight > self._weight:
            return False
        self._bytes -= size
        self._transactions -= transactions
        self._weight -= weight
        return True


def filled_block(
    batches: Iterable[tuple[VerifiedBatch, int]], led_at: Mapping[bytes, int], transactions_max: int
) -> list[bytes]:
    """Choose batch digests for a block from (batch, weight) pairs, oldest first.

    Authors take turns, and each author's batches stay in order. A single batch may exceed `transactions_max`. A block
    that exceeds the weight limit postpones its last transactions, so the first position rotates: it goes to the author
    that least recently came first in such a block (`led_at`).
    """
    queues_by_author: dict[bytes, deque[tuple[VerifiedBatch, int]]] = {}
    for weighted_batch in batches:
        queues_by_author.setdefault(weighted_batch[0].author, deque()).append(weighted_batch)
    if queues_by_author:
        leader = min(queues_by_author, key=lambda author: led_at.get(author, -1))
        queues_by_author = {leader: queues_by_author.pop(leader), **queues_by_author}
    chosen_digests: list[bytes] = []
    budget = Budget(
        BLOCK_PAYLOAD_BYTES_MAX, max(transactions_max, BATCH_TRANSACTIONS_MAX), PROPOSED_WEIGHT_MAX
    )
    author_queues = deque(queues_by_author.values())
    while author_queues and len(chosen_digests) < BLOCK_BATCHES_MAX:
        queue = author_queues.popleft()
        batch, weight = queue.popleft()
        if not budget.take(len(batch.raw), len(batch.transactions), weight):
            continue  # Skip this author, because its later batches must not overtake this one.
        chosen_digests.append(batch.digest)
        if queue:
            author_queues.append(queue)
    return chosen_digests
