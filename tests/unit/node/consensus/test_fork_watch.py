"""Two nodes compare their headers, find their last common block, and either stop or raise an alarm."""

import asyncio

import pytest
from msgspec.structs import replace

from consilium.consensus.messages import Decided, encode_message
from consilium.consensus.restart import NEVER
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus import forks
from consilium.node.consensus.forks import COMPARE_EVERY_S, STOP_DELAY_S, Forked
from consilium.node.peers.messages import Kind, Tip
from consilium.testkit.memory.chain import BLOCK_MS, START_MS
from tests.unit.node.consensus.fork_fixtures import RIVAL_BLOCK_MS, WatchedNode


def rival_node(common_height, height):
    node = WatchedNode(1, common_height)
    node.grow(height - common_height, RIVAL_BLOCK_MS)
    return node


async def compare(node, peer):
    """Announce the peer's tip to the node, deliver the headers that follow, and return their number."""
    tip = Tip(peer.height, peer.executor.store.tip.block_hash)
    await node.router.handle(peer.key.public, Kind.TIP, codec.encode(tip))
    sender, recipient, message_count = node, peer, 0
    while sender.log:
        _, _, kind, body = sender.log.pop()
        await recipient.router.handle(sender.key.public, kind, body)
        sender, recipient, message_count = recipient, sender, message_count + 1
    return message_count


async def require_only_alarm(node):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(node.watch.run(), 60)
    assert node.replica.can_vote
    assert node.watch.problem == ""
    assert "birch has another chain" in node.watch.status()["warning"]


@pytest.mark.parametrize("common_height", [0, 1, 4, 6])
@pytest.mark.parametrize("peer_height", [7, 8, 9])
async def test_a_rival_of_the_current_validators_stops_the_node(common_height, peer_height):
    node = WatchedNode(0, 8)
    assert await compare(node, rival_node(common_height, peer_height)) <= 8
    assert not node.replica.can_vote
    assert node.watch.status()["rivals"] == [{"name": "birch", "height": common_height + 1}]
    with pytest.raises(Forked, match="birch") as raised:
        await node.watch.run()
    assert raised.value.common_height == common_height


@pytest.mark.parametrize(("peer_height", "message_count"), [(0, 0), (2, 2), (3, 0), (5, 2)])
async def test_a_peer_on_the_same_chain_raises_no_alarm(peer_height, message_count):
    node = WatchedNode(0, 3)
    assert await compare(node, WatchedNode(1, peer_height)) == message_count
    assert node.watch.status() == {"rivals": [], "problem": "", "warning": ""}


async def test_comparisons_with_one_peer_are_rate_limited():
    node, peer = WatchedNode(0, 3), WatchedNode(1, 2)
    assert [await compare(node, peer) for _ in range(2)] == [2, 0]
    await asyncio.sleep(COMPARE_EVERY_S + 1)
    assert await compare(node, peer) == 2


async def test_a_peer_of_an_earlier_release_gets_no_header():
    assert await compare(WatchedNode(0, 3, peer_capabilities=""), rival_node(1, 3)) == 0


async def test_a_block_that_a_recovery_discarded_raises_an_alarm_until_the_peer_returns():
    node, returned_peer = WatchedNode(0, 1), WatchedNode(1, 1)
    node.grow(2, generation=7)
    await compare(node, rival_node(1, 3))
    await require_only_alarm(node)
    returned_peer.grow(2, generation=7)
    await compare(node, returned_peer)
    assert node.watch.status()["rivals"] == []


async def test_a_settled_fork_does_not_stop_the_node_again():
    node = WatchedNode(0, 3, settled_ms=START_MS + 10 * BLOCK_MS)
    await compare(node, rival_node(1, 3))
    await require_only_alarm(node)


@pytest.mark.parametrize("missing_part", ["certificate", "validator set"])
async def test_a_rival_that_cannot_be_verified_only_raises_an_alarm(missing_part):
    node, peer = WatchedNode(0, 2), rival_node(1, 2)
    message = peer.tip_message()
    if missing_part == "certificate":
        message = replace(message, certificate=None)
    else:
        message = replace(message, header=replace(message.header, validators_hash=bytes(32)))
    await node.receive(peer, message)
    await require_only_alarm(node)


async def test_invalid_headers_are_refused_and_change_nothing():
    node, peer = WatchedNode(0, 2), rival_node(1, 2)
    message = peer.tip_message()
    minority_certificate = replace(message.certificate, seals=message.certificate.seals[:2])
    for certificate in (minority_certificate, node.tip_message().certificate):
        with pytest.raises(Refused, match=r"certificate\.invalid"):
            await node.receive(peer, replace(message, certificate=certificate))
    with pytest.raises(PeerFault):
        await node.receive(peer, replace(message, header=replace(message.header, chain_id=bytes(32))))
    assert node.replica.can_vote
    assert node.watch.status()["rivals"] == []


async def test_a_decided_block_with_another_parent_stops_the_node_without_a_search():
    node, peer = WatchedNode(0, 2), rival_node(1, 3)
    message = Decided(peer.executor.store.block(3), peer.executor.store.certificate(3))
    await node.router.handle(peer.key.public, Kind.CONSENSUS, encode_message(message))
    with pytest.raises(Forked) as raised:
        await node.watch.run()
    assert raised.value.common_height == 0


async def test_an_observer_stops_on_a_fork():
    observer, peer = WatchedNode(None, 2), rival_node(1, 2)
    await observer.receive(peer, peer.tip_message())
    with pytest.raises(Forked):
        await observer.watch.run()


async def test_a_node_that_catches_up_past_a_recovery_keeps_running():
    observer, peer = WatchedNode(None, 2), rival_node(1, 2)
    await observer.receive(peer, peer.tip_message())
    assert "on a fork" in observer.watch.problem
    asyncio.get_running_loop().call_later(STOP_DELAY_S / 2, lambda: observer.grow(1, generation=7))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(observer.watch.run(), 60)
    assert observer.watch.problem == ""


@pytest.mark.parametrize("is_rival_discarded", [False, True])
async def test_a_restart_verdict_allows_no_vote_while_a_fork_is_proven(is_rival_discarded):
    node, peer = WatchedNode(0, 2), rival_node(1, 2)
    node.vote_from(NEVER)
    await node.receive(peer, peer.tip_message())
    node.vote_from(0)
    assert not node.replica.can_vote
    if is_rival_discarded:
        node.grow(1, generation=7)
        await require_only_alarm(node)
    else:
        with pytest.raises(Forked):
            await node.watch.run()
        assert not node.replica.can_vote


@pytest.mark.parametrize("is_request", [False, True])
async def test_unsolicited_headers_cause_at_most_one_response_each(is_request):
    """The mesh's rate limit for a peer's messages therefore bounds the responses too."""
    node, peer = WatchedNode(0, 3), WatchedNode(1, 2)
    for _ in range(20):
        await node.receive(peer, replace(peer.tip_message(), is_request=is_request))
    expected_responses = [codec.encode(peer.tip_message())] * 20 if is_request else []
    assert [body for *_, body in node.log] == expected_responses


@pytest.mark.parametrize("is_behind", [False, True])
async def test_a_claimed_height_postpones_the_exit_only_while_old_blocks_arrive(is_behind, monkeypatch):
    observer, peer = WatchedNode(None, 2), rival_node(1, 2)
    lag_ms = 3_600_000 if is_behind else 0
    monkeypatch.setattr(forks, "wall_ms", lambda: observer.executor.store.tip.time_ms + lag_ms)
    await observer.watch.compare_tip(peer.key.public, Tip(10**9, bytes(32)))
    await observer.receive(peer, peer.tip_message())
    loop, duration_s = asyncio.get_running_loop(), forks.CLOCK_MARGIN_MS // 1_000 + 10
    for delay_s in range(1, duration_s, 2):
        loop.call_later(delay_s, observer.grow, 1, 2_000)
    with pytest.raises(TimeoutError if is_behind else Forked):
        await asyncio.wait_for(observer.watch.run(), duration_s)
