"""Adapt the number of transactions per block to this machine's commit speed.

No block is decided while the previous one is being executed and written. If that takes longer than the view
timeout, faster nodes start a needless view change. A primary therefore proposes what it can commit within
`TARGET_S`, based on recent blocks. Larger blocks gain little, because votes and syncs cost only a few milliseconds
per block.

The target counts transactions, so it limits blocks of light ones; weight limits the heavy ones (`mempool.packing`).
After heavy transactions, blocks are smaller than necessary until the estimate recovers.
"""

from __future__ import annotations

from typing import Final

from consilium.ledger.block import BLOCK_TRANSACTIONS_MAX

TARGET_S: Final = 0.2
"""The target time for executing and writing a block, which is a third of the default view timeout."""
TRANSACTIONS_MIN: Final = 128
SAMPLE_TRANSACTIONS_MIN: Final = 32
"""Blocks with fewer transactions are too noisy for the cost estimate."""
SMOOTHING_BLOCKS: Final = 4
"""The smoothing window of the cost estimate, in blocks."""


class BlockSizeTarget:
    """A moving estimate of how many transactions a block should contain."""

    def __init__(self) -> None:
        self._transaction_cost_s: float | None = None

    def committed(self, transaction_count: int, duration_s: float) -> None:
        """Record the time taken to execute and write a block."""
        if transaction_count < SAMPLE_TRANSACTIONS_MIN:
            return
        measured_cost_s = duration_s / transaction_count
        previous_cost_s = (
            self._transaction_cost_s if self._transaction_cost_s is not None else measured_cost_s
        )
        self._transaction_cost_s = previous_cost_s + (measured_cost_s - previous_cost_s) / SMOOTHING_BLOCKS

    @property
    def transactions_max(self) -> int:
        """How many transactions the next block should have at most."""
        if not self._transaction_cost_s:
            return BLOCK_TRANSACTIONS_MAX
        return max(TRANSACTIONS_MIN, min(BLOCK_TRANSACTIONS_MAX, int(TARGET_S / self._transaction_cost_s)))
