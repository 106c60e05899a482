"""Briefly delay a small proposal after a commit, to collect more transactions.

Clients often submit again as soon as a block confirms their last transaction, and would just miss the next block.
If few transactions are pending, the primary therefore waits for a quarter of its last block's duration, within
limits. It does not wait if many are pending or no block was just committed. Times are event loop seconds.
"""

from __future__ import annotations

from typing import Final

DELAY_FRACTION: Final = 0.25
WAIT_S_MIN: Final = 0.004
WAIT_S_MAX: Final = 0.02
"""The longest delay of a proposal, which is a thirtieth of the view timeout."""
ENOUGH_TRANSACTIONS: Final = 64
"""A proposal with this many transactions is not delayed."""


class ProposalDelay:
    """Computes the proposal delay from the duration of the last block."""

    def __init__(self) -> None:
        self._committed_s: float | None = None
        self._proposed_s: float | None = None
        self._block_duration_s = 0.0

    def record_proposal(self, now_s: float) -> None:
        """Record that this node sent a proposal."""
        self._proposed_s = now_s

    def record_commit(self, now_s: float) -> None:
        """Record that a block was committed."""
        if self._proposed_s is not None:
            self._block_duration_s = now_s - self._proposed_s
        self._proposed_s, self._committed_s = None, now_s

    def wait_s(self, now_s: float, transaction_count: int) -> float:
        """Return how long to delay a proposal with this many pending transactions, or 0."""
        if self._committed_s is None or transaction_count >= ENOUGH_TRANSACTIONS:
            return 0.0
        due_s = self._committed_s + min(WAIT_S_MAX, max(WAIT_S_MIN, self._block_duration_s * DELAY_FRACTION))
        return max(0.0, due_s - now_s)
