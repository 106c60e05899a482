"""A validator names the votes that it misses, and never overstates how many failures the network survives."""

from itertools import combinations
from types import SimpleNamespace

import pytest
from hypothesis import given, strategies as st

from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.membership.fault_tolerance import (
    CAPABILITY,
    GRACE_CHECKS,
    FaultToleranceWatch,
    Unreachable,
    failures_tolerated,
)

NORTH, SOUTH, WEST, EAST = KEYS = [bytes([number]) * 32 for number in range(4)]
NAMES = dict(zip(KEYS, ("north", "south", "west", "east"), strict=True))


class North:
    """The watch of one of four validators, with the parts of its node that it reads."""

    def __init__(self, key=NORTH):
        self.away_s, self.vote_heights, self.sent, self.is_catching_up = {}, {}, [], False
        self.tip, self.peer_tips = SimpleNamespace(height=10), {}
        validators = ValidatorSet([Validator(key, key[:16]) for key in KEYS])
        self.watch = FaultToleranceWatch(
            key,
            lambda: NAMES,
            SimpleNamespace(
                context=SimpleNamespace(validators=validators), store=SimpleNamespace(tip=self.tip)
            ),
            SimpleNamespace(
                connected=lambda: frozenset(KEYS[1:]) - self.away_s.keys(),
                peers=lambda: [SimpleNamespace(key=key, away_s=self.away_s.get(key, 0)) for key in KEYS[1:]],
                about_peer=lambda key: "" if key == SOUTH else CAPABILITY,
            ),
            lambda peer, kind, body: self.sent.append((peer, codec.decode_trusted(body, Unreachable).keys)),
            self.vote_heights,
            lambda key: self.peer_tips.get(key, 0),
            lambda: self.is_catching_up,
            lambda: False,
        )
        self.watch.check()

    def commit(self, count, voters, checks=GRACE_CHECKS, fetchers=()):
        self.tip.height += count
        self.peer_tips.update(dict.fromkeys([*voters, *fetchers], self.tip.height))
        self.vote_heights.update(dict.fromkeys(voters, self.tip.height))
        for _ in range(checks):
            self.watch.check()
        return self.watch.status()


def test_a_connected_validator_that_stops_voting_is_missing_until_it_votes_again():
    north = North()
    assert north.commit(50, [SOUTH, WEST], checks=GRACE_CHECKS - 1)["missing_votes"] == []
    status = north.commit(0, [SOUTH, WEST], checks=1)
    assert status["failures_tolerated"] == 0
    assert status["risk"] == "one more failure could halt the chain, because east does not vote"
    status = north.commit(1, [SOUTH, WEST, EAST], checks=1)
    assert (status["failures_tolerated"], status["missing_votes"], status["risk"]) == (1, [], "")


def test_a_validator_that_fetched_the_blocks_it_missed_is_not_missing_on_an_idle_chain():
    north = North()
    for _ in range(2):
        assert north.commit(3, [SOUTH, WEST], checks=30, fetchers=[EAST])["risk"] == ""
        assert north.commit(1, [SOUTH, WEST, EAST])["risk"] == ""


def test_a_validator_that_only_fetches_blocks_is_missing():
    north = North()
    north.commit(2, [SOUTH, WEST], fetchers=[EAST])
    for _ in range(2):
        assert north.commit(2, [SOUTH, WEST], fetchers=[EAST])["risk"].endswith("east does not vote")


def test_blocks_that_this_node_fetched_to_catch_up_count_against_nobody():
    north = North()
    north.is_catching_up = True
    north.commit(500, [])
    north.is_catching_up = False
    assert north.commit(0, [])["missing_votes"] == []


def test_a_link_counts_as_broken_only_while_both_ends_report_it():
    north = North()
    north.watch.handle(WEST, codec.encode(Unreachable([EAST, SOUTH])))
    assert north.watch.status()["failures_tolerated"] == 1
    north.watch.handle(EAST, codec.encode(Unreachable([WEST])))
    assert north.watch.status()["risk"].endswith("because west cannot reach east")
    north.watch.handle(EAST, codec.encode(Unreachable([])))
    assert north.watch.status()["risk"] == ""
    with pytest.raises(Refused, match=r"codec\.malformed"):
        north.watch.handle(EAST, b"\x91\x01")


def test_a_lasting_disconnection_is_reported_to_the_peers_that_understand_it():
    north = North()
    for away_s in ({EAST: 1}, {EAST: 6}, {EAST: 7}):
        north.away_s = away_s
        north.watch.check()
    assert north.sent == [(WEST, [EAST])]
    assert north.watch.status()["missing_votes"] == [
        {"name": "east", "key": EAST.hex(), "reason": "is not connected"}
    ]


def test_an_observer_does_not_guess():
    assert North(b"o" * 32).commit(50, [])["failures_tolerated"] is None


@given(st.sets(st.sampled_from(list(combinations(range(7), 2))), max_size=4))
def test_a_connected_quorum_survives_any_failures_that_are_said_to_be_tolerated(broken_links):
    tolerated_count = failures_tolerated(range(7), broken_links, 5)
    assert broken_links or tolerated_count == 2
    for failed in combinations(range(7), tolerated_count) if tolerated_count else ():
        quorums = combinations(sorted({*range(7)} - {*failed}), 5)
        assert any(broken_links.isdisjoint(combinations(quorum, 2)) for quorum in quorums)
