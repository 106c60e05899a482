"""Whom a node asks that catches up: in turn, patiently, and nobody who has just failed."""

from __future__ import annotations

import pytest

from consilium.node.sync import peer_tips
from consilium.node.sync.peer_tips import PeerTips
from consilium.runtime.retry import Retry
from consilium.testkit.memory.chain import ChainHarness


def of(harness: ChainHarness, *tips: int, observer: bytes | None = None) -> PeerTips:
    """Claims of the validators, in their order, all connected."""
    executor = harness.executor()
    made = PeerTips(lambda: frozenset(made.peers), lambda: executor.context, observer)
    for key, tip in zip(harness.keys, tips, strict=False):
        made.record_claim(key.public, tip)
    return made


async def test_peers_are_asked_in_turn(four: ChainHarness) -> None:
    made = of(four, 5, 5, 5)
    keys = [key.public for key in four.keys]
    assert [made.next_peer(5) for _ in range(6)] == keys[:3] * 2


async def test_a_peer_is_not_chosen_if_it_is_excluded_or_lacks_the_height(four: ChainHarness) -> None:
    made = of(four, 5, 7, 7)
    keys = [key.public for key in four.keys]
    assert made.next_peer(6) == keys[1]
    assert made.next_peer(6, excluded_peers={keys[1]: None}) == keys[2]
    assert made.next_peer(6, excluded_peers=keys) is None
    assert made.next_peer(8) is None


async def test_a_failed_peer_is_backed_off_and_loses_its_claimed_height(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_tips, "BACKOFF", Retry(first_s=600.0, max_s=600.0))
    made = of(four, 2**60)
    liar = four.keys[0].public
    made.failed(liar, 3)
    assert made.best == 2
    made.record_claim(liar, 2**60)
    assert made.next_peer(3) is None
    monkeypatch.setattr(peer_tips, "BACKOFF", peer_tips.BACKOFF._replace(max_s=0.0))
    made.failed(liar, 3)
    made.record_claim(liar, 2**60)
    assert made.next_peer(3) == liar


async def test_the_failure_count_is_capped_and_reset_by_a_success(four: ChainHarness) -> None:
    made = of(four, 5)
    peer = four.keys[0].public
    for _ in range(2 * peer_tips.FAILURES_MAX):
        made.failed(peer, 3)
    assert made.peers[peer].failures == peer_tips.FAILURES_MAX
    made.succeeded(peer)
    assert made.peers[peer].failures == 0
    for unknown in (made.succeeded, lambda key: made.failed(key, 3)):
        unknown(b"u" * 32)


@pytest.mark.parametrize(
    ("tips", "corroborated"),
    [((), 0), ((9,), 0), ((2**60, 0, 0, 0), 0), ((2**60, 4), 4), ((2**60, 4, 5, 3), 5), ((7, 7, 7, 7), 7)],
)
def test_a_height_is_corroborated_if_f_plus_one_validators_claim_it(
    four: ChainHarness, tips: tuple[int, ...], corroborated: int
) -> None:
    made = of(four, *tips)
    made.record_claim(b"no validator" + bytes(20), 2**60)
    assert made.corroborated == corroborated
