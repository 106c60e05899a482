"""Peers at other heights: answers and questions are few, memory is bounded."""

from __future__ import annotations

from consilium.consensus.io import CatchUp, Now, SendDecided
from consilium.consensus.limits import (
    ANSWER_EVERY_MS,
    CATCH_UP_EVERY_MS,
    FUTURE_PER_VALIDATOR_MAX,
    PEERS_MAX,
)
from consilium.consensus.messages import VerifiedMessage, sign_prepare, verify_message
from consilium.consensus.other_heights import OtherHeights
from tests.unit.consensus.parts import BLOCK, CHAIN, KEYS, OTHER, VALIDATORS

H = BLOCK.height
PEERS = [number.to_bytes(4, "big") for number in range(PEERS_MAX)]


def at(ms: int) -> Now:
    return Now(ms, 0)


def prepare(key: int, view: int) -> VerifiedMessage:
    return verify_message(sign_prepare(KEYS[key], CHAIN, H, view, BLOCK.hash), CHAIN, VALIDATORS)


def test_replies_to_a_lagging_peer_are_rate_limited() -> None:
    heights = OtherHeights()
    assert heights.help_lagging_peer(b"a", 3, at(0)) == [SendDecided(b"a", 3)]
    assert heights.help_lagging_peer(b"a", 3, at(ANSWER_EVERY_MS - 1)) == []
    assert heights.help_lagging_peer(b"b", 3, at(1)) == [SendDecided(b"b", 3)]
    assert heights.help_lagging_peer(b"a", 4, at(ANSWER_EVERY_MS)) == [SendDecided(b"a", 4)]


def test_catch_up_rotates_through_peers_regardless_of_their_claimed_height() -> None:
    heights = OtherHeights()
    heights.record_ahead(b"liar", 10**9)
    heights.record_ahead(b"honest", 5)
    asked = []
    for turn in range(4):
        asked += heights.catch_up(3, 3, at(turn * CATCH_UP_EVERY_MS))
        heights.record_ahead(b"liar", 10**9)
        heights.record_ahead(b"honest", 5)
    assert asked == [CatchUp(3, peer) for peer in (b"liar", b"honest", b"liar", b"honest")]


def test_catch_up_is_rate_limited_and_needs_a_peer_above_the_threshold() -> None:
    heights = OtherHeights()
    heights.record_ahead(b"a", 4)
    assert heights.catch_up(3, 4, at(0)) == []
    assert heights.catch_up(3, 3, at(0)) == [CatchUp(3, b"a")]
    heights.record_ahead(b"a", 9)
    assert heights.catch_up(3, 3, at(CATCH_UP_EVERY_MS - 1)) == []
    assert heights.any_ahead()
    heights.advance(9, VALIDATORS.hash)
    assert not heights.any_ahead()


def test_the_number_of_tracked_peers_is_bounded() -> None:
    heights = OtherHeights()
    for number in range(3 * PEERS_MAX):
        peer = number.to_bytes(4, "big")
        heights.record_ahead(peer, 9)
        heights.help_lagging_peer(peer, 1, at(number))
    assert len(heights._heights_by_peer) == PEERS_MAX
    assert len(heights._last_reply_ms) == PEERS_MAX


def test_next_height_messages_are_buffered_within_limits_and_returned() -> None:
    heights = OtherHeights()
    for view in range(100):
        heights.buffer(KEYS[0].public, prepare(0, view))
    heights.buffer(KEYS[1].public, prepare(1, 0))
    kept = heights.advance(H, VALIDATORS.hash)
    assert len(kept) == FUTURE_PER_VALIDATOR_MAX + 1
    assert heights.advance(H, VALIDATORS.hash) == []


def test_buffered_messages_of_another_validator_set_or_height_are_discarded() -> None:
    heights = OtherHeights()
    heights.buffer(KEYS[0].public, prepare(0, 0))
    assert heights.advance(H, bytes(32)) == []
    heights.buffer(KEYS[0].public, prepare(0, 0))
    assert heights.advance(H + 1, VALIDATORS.hash) == []


def test_a_tracked_peer_can_raise_its_height_when_the_table_is_full() -> None:
    heights = OtherHeights()
    for peer in PEERS:
        heights.record_ahead(peer, 4)
    heights.record_ahead(PEERS[5], 9)
    assert heights.catch_up(3, 4, at(0)) == [CatchUp(3, PEERS[5])]


def test_a_reply_to_a_tracked_peer_does_not_reset_the_rate_limit_of_another() -> None:
    heights = OtherHeights()
    for peer in PEERS[:-1]:
        heights.help_lagging_peer(peer, 3, at(0))
    for peer in (PEERS[0], PEERS[-1], PEERS[1]):  # The second reply fills the table.
        assert heights.help_lagging_peer(peer, 3, at(ANSWER_EVERY_MS)) == [SendDecided(peer, 3)]
    assert heights.help_lagging_peer(PEERS[0], 3, at(ANSWER_EVERY_MS)) == []


def test_a_message_replaces_one_of_the_same_kind_and_view_in_a_full_buffer() -> None:
    heights, sender = OtherHeights(), KEYS[0].public
    first_votes = [prepare(0, view) for view in range(FUTURE_PER_VALIDATOR_MAX)]
    for vote in first_votes:
        heights.buffer(sender, vote)
    replacement = sign_prepare(KEYS[0], CHAIN, H, 0, OTHER.hash)
    heights.buffer(sender, verify_message(replacement, CHAIN, VALIDATORS))
    assert heights.buffered_from(sender) == [replacement, *(vote.message for vote in first_votes[1:])]
    assert heights.buffered_from(KEYS[1].public) == []
