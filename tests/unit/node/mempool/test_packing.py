"""Room: what is taken is gone, and what does not fit takes nothing."""

from __future__ import annotations

import pytest

from consilium.node.mempool.packing import Budget


def test_a_budget_can_be_used_up_exactly_in_bytes_transactions_and_weight() -> None:
    room = Budget(10, 3, 100)
    assert room.take(4, 1, 40)
    assert room.take(6, 2, 60)
    assert room.take(0, 0, 0)


@pytest.mark.parametrize("asked", [(11, 1, 1), (1, 4, 1), (1, 1, 101)])
def test_an_amount_that_exceeds_the_budget_deducts_nothing(asked: tuple[int, int, int]) -> None:
    room = Budget(10, 3, 100)
    assert not room.take(*asked)
    assert room.take(10, 3, 100)
