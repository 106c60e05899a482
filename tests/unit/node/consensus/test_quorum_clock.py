"""The corrected time of a node whose peers' clock readings arrive late."""

import pytest

from consilium.node.consensus.quorum_clock import QuorumClock
from consilium.testkit.memory.chain import START_MS, ChainHarness, HostedNode


@pytest.mark.parametrize("pause_s", [5, 600, 93 * 86_400])
@pytest.mark.parametrize("has_answered_before_pause", [True, False])
def test_a_pause_during_a_request_does_not_change_the_time(pause_s, has_answered_before_pause):
    validators = HostedNode(ChainHarness(4), 0).executor.context.validators
    peers, now_ms = validators.keys[1:], START_MS + pause_s * 1_000
    clock = QuorumClock(lambda: now_ms, lambda: 0, lambda: pause_s)
    for peer in peers:
        clock.record(peer, START_MS if has_answered_before_pause else now_ms, requested_s=0)
    clock.recompute(validators, peers, counts_itself=True)
    assert (clock.now_ms(), clock.skew) == (now_ms, None)
