"""Showing a peer that lags what was decided: what it is sent first, and what is remembered of it."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consilium.ledger.errors import InvariantBroken
from consilium.node.consensus import lagging_peers
from consilium.node.consensus.lagging_peers import LaggingPeers
from consilium.node.peers.messages import Kind
from consilium.testkit.memory.chain import ChainHarness, HostedNode


def _failed(error: BaseException) -> None:
    raise error


async def _settled(shower: LaggingPeers) -> None:
    await asyncio.gather(*shower.tasks)


async def test_a_lagging_peer_first_gets_the_certificate_and_then_the_chain_tip(four: ChainHarness) -> None:
    node, peer = HostedNode(four), four.keys[1].public
    four.commit(node.executor, [four.batch([four.transaction(four.wallets[0])])])
    shower = LaggingPeers(node.executor, node.outlet, _failed)
    shower.reply(peer, 1)
    await _settled(shower)
    assert len(node.outlet.sent(Kind.CONSENSUS, peer)) == 1
    assert node.outlet.sent(Kind.TIP, peer) == []
    shower.reply(peer, 1)
    await _settled(shower)
    assert len(node.outlet.sent(Kind.CONSENSUS, peer)) == 1
    assert len(node.outlet.sent(Kind.TIP, peer)) == 1


async def test_a_peer_two_blocks_behind_gets_the_tip_instead_of_a_certificate(four: ChainHarness) -> None:
    """Whoever is two heights behind could do nothing with it."""
    node, peer = HostedNode(four), four.keys[1].public
    four.commit(node.executor)
    four.commit(node.executor)
    shower = LaggingPeers(node.executor, node.outlet, _failed)
    shower.reply(peer, 1)
    await _settled(shower)
    assert node.outlet.sent(Kind.CONSENSUS, peer) == []
    assert len(node.outlet.sent(Kind.TIP, peer)) == 1
    assert shower.sent_heights == {}


async def test_the_number_of_remembered_peers_is_limited(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lagging_peers, "TRACKED_PEERS_MAX", 2)
    node = HostedNode(four)
    four.commit(node.executor)
    shower = LaggingPeers(node.executor, node.outlet, _failed)
    for number in range(5):
        shower.reply(bytes([number]) * 32, 1)
        await _settled(shower)
        assert len(shower.sent_heights) == 1 + number % 2


async def test_the_number_of_concurrent_sends_is_limited(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lagging_peers, "CONCURRENT_REPLIES_MAX", 2)
    node = HostedNode(four)
    four.commit(node.executor)
    shower = LaggingPeers(node.executor, node.outlet, _failed)
    for number in range(3):
        shower.reply(four.keys[number + 1].public, 1)
    assert len(shower.tasks) == 2
    await _settled(shower)
    assert not shower.tasks
    # who found no place is not taken for somebody who was shown the certificate
    shower.reply(four.keys[3].public, 1)
    await _settled(shower)
    assert len(node.outlet.sent(Kind.CONSENSUS, four.keys[3].public)) == 1


async def test_a_failed_send_task_is_reported(four: ChainHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    node = HostedNode(four)
    four.commit(node.executor)
    told: list[BaseException] = []
    shower = LaggingPeers(node.executor, node.outlet, told.append)
    broken = InvariantBroken("a part of height 1 is not in the store")

    def decided(height: int) -> None:
        raise broken

    monkeypatch.setattr(node.executor, "decided", decided)
    shower.reply(four.keys[1].public, 1)
    await asyncio.gather(*shower.tasks, return_exceptions=True)
    assert told == [broken]
    assert not shower.tasks


async def test_a_cancelled_send_task_is_not_reported_as_a_failure(four: ChainHarness) -> None:
    """Asking raises, and the loop would log an error for each peer whenever a node ends."""
    errors: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    node = HostedNode(four)
    four.commit(node.executor)
    told: list[BaseException] = []
    shower = LaggingPeers(node.executor, node.outlet, told.append)
    shower.reply(four.keys[1].public, 1)
    (task,) = shower.tasks
    shower.cancel()
    await asyncio.wait({task})
    assert task.cancelled()
    assert not shower.tasks
    assert (told, errors) == ([], [])
