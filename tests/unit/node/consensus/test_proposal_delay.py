"""How long a small block waits: a share of what the last one took, within bounds, and only where it may gain."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.node.consensus.proposal_delay import (
    DELAY_FRACTION,
    ENOUGH_TRANSACTIONS,
    WAIT_S_MAX,
    WAIT_S_MIN,
    ProposalDelay,
)


def test_the_first_block_is_proposed_without_delay() -> None:
    assert ProposalDelay().wait_s(100.0, 0) == 0.0


@given(st.floats(0, 1), st.floats(0, 1), st.integers(0, 2 * ENOUGH_TRANSACTIONS))
def test_the_delay_is_a_fraction_of_the_previous_blocks_duration(
    took_s: float, later_s: float, transactions: int
) -> None:
    company = ProposalDelay()
    company.record_proposal(10.0)
    company.record_commit(10.0 + took_s)
    now_s = 10.0 + took_s + later_s
    wait_s = company.wait_s(now_s, transactions)
    if transactions >= ENOUGH_TRANSACTIONS:
        assert wait_s == 0.0
        return
    whole_s = min(max(took_s * DELAY_FRACTION, WAIT_S_MIN), WAIT_S_MAX)
    assert wait_s == pytest.approx(max(0.0, whole_s - later_s), abs=1e-9)


def test_another_primarys_block_does_not_affect_the_delay() -> None:
    company = ProposalDelay()
    company.record_proposal(0.0)
    company.record_commit(0.06)
    company.record_commit(5.0)
    assert company.wait_s(5.0, 1) == pytest.approx(0.06 * DELAY_FRACTION)
