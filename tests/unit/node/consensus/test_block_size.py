from __future__ import annotations

from consilium.ledger.block import BLOCK_TRANSACTIONS_MAX
from consilium.node.consensus.block_size import SMOOTHING_BLOCKS, TARGET_S, TRANSACTIONS_MIN, BlockSizeTarget


def test_the_block_size_is_the_maximum_before_any_measurement() -> None:
    target = BlockSizeTarget()
    assert target.transactions_max == BLOCK_TRANSACTIONS_MAX
    target.committed(3, 5.0)
    assert target.transactions_max == BLOCK_TRANSACTIONS_MAX


def test_the_block_size_is_what_can_be_committed_within_the_target_time() -> None:
    target = BlockSizeTarget()
    target.committed(1_000, 1_000 * TARGET_S / 600)
    assert target.transactions_max in (599, 600)


def test_the_block_size_stays_within_its_limits_and_recovers() -> None:
    target = BlockSizeTarget()
    target.committed(100, 60.0)
    assert target.transactions_max == TRANSACTIONS_MIN
    for _ in range(20 * SMOOTHING_BLOCKS):
        target.committed(1_000, 0.001)
    assert target.transactions_max == BLOCK_TRANSACTIONS_MAX
