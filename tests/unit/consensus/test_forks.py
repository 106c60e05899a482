"""A rival block stops a node only if the node's current validators have signed it."""

import pytest

from consilium.consensus.forks import RivalBlock, must_stop
from tests.unit.consensus.parts import BLOCK, keys_of, set_of

KEYS = keys_of(5)


def stops(signer_count, set_sizes, generation=0, own_generation=0, settled_ms=0):
    rival = RivalBlock(BLOCK.header, generation, [key.public for key in KEYS[:signer_count]])
    return must_stop(rival, own_generation, [set_of(KEYS[:size]) for size in set_sizes], settled_ms)


@pytest.mark.parametrize(("signer_count", "set_sizes"), [(1, (1, 1)), (3, (4, 4)), (4, (4, 5))])
def test_a_quorum_of_the_current_validators_stops_the_node(signer_count, set_sizes):
    assert stops(signer_count, set_sizes)


@pytest.mark.parametrize(("signer_count", "set_sizes"), [(1, (1, 2)), (1, (4, 4)), (2, (4, 4)), (3, (5, 5))])
def test_superseded_validators_do_not_stop_the_node(signer_count, set_sizes):
    assert not stops(signer_count, set_sizes)


def test_a_block_from_before_a_recovery_stops_nobody_who_knows_the_recovery():
    assert not stops(3, (4, 4), generation=0, own_generation=7)
    assert stops(3, (4, 4), generation=7, own_generation=0)


def test_a_block_from_before_the_operators_choice_does_not_stop_the_node_again():
    assert not stops(3, (4, 4), settled_ms=BLOCK.header.time_ms)
    assert stops(3, (4, 4), settled_ms=BLOCK.header.time_ms - 1)


def test_a_rival_chain_that_is_still_running_stops_the_node_despite_a_recovery_or_the_operators_choice():
    rival = RivalBlock(BLOCK.header, 0, [KEYS[0].public], is_continued=True)
    assert must_stop(rival, 7, [set_of(KEYS)], settled_ms=BLOCK.header.time_ms)
