"""A peer that has pruned a rival block's certificate proves the fork with a later block."""

import pytest
from msgspec.structs import replace

from consilium.contracts.network.ballot import RemoveValidator
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.node.consensus.forks import Forked
from consilium.node.peers.messages import LIMITS, Ancestry, Kind, Tip
from tests.unit.node.consensus.fork_fixtures import RIVAL_BLOCK_MS, WatchedNode
from tests.unit.node.consensus.membership_fixtures import decide


def prune(peer):
    peer.grow(2, VALIDITY_MAX_MS + 1)
    assert peer.executor.store.prune(keep_blocks=1) >= 6
    return peer


def rival_peer():
    peer = WatchedNode(1, 2)
    peer.grow(6, RIVAL_BLOCK_MS)
    return peer


def ancestry_of(peer, height):
    store, tip = peer.executor.store, peer.tip_message()
    return Ancestry(
        tip.header, tip.certificate, store.header(height).hash, store.history_proof(height, peer.height)
    )


async def compare(node, peer):
    """Announce the peer's tip, and deliver all messages that follow. Return their kinds."""
    tip = Tip(peer.height, peer.executor.store.tip.block_hash)
    peer.log.clear()
    await node.router.handle(peer.key.public, Kind.TIP, codec.encode(tip))
    kinds = []
    while node.log or peer.log:
        sender, recipient = (node, peer) if node.log else (peer, node)
        _, _, kind, body = sender.log.pop(0)
        kinds.append(kind)
        await recipient.router.handle(sender.key.public, kind, body)
    return kinds


async def deliver(node, peer, ancestry):
    await node.router.handle(peer.key.public, Kind.ANCESTRY, codec.encode(ancestry))


async def test_a_pruned_peer_stops_a_forked_node():
    node = WatchedNode(0, 4)
    await compare(node, prune(rival_peer()))
    assert not node.replica.can_vote
    with pytest.raises(Forked, match="birch") as raised:
        await node.watch.run()
    assert raised.value.common_height == 2


async def test_the_proof_uses_the_validators_that_the_forked_node_knows():
    node, peer = WatchedNode(0, 4, validator_count=5), WatchedNode(1, 2, validator_count=5)
    peer.grow(6, RIVAL_BLOCK_MS)
    decide(peer.harness, peer.executor, "remove", RemoveValidator(peer.harness.keys[4].public))
    while peer.executor.context.validators.n == 5:
        peer.grow(1)
    for _ in range(2):
        peer.harness.commit(peer.executor, time_ms=peer.executor.store.tip.time_ms + VALIDITY_MAX_MS + 1)
    assert peer.executor.store.prune(keep_blocks=1) >= 6
    await compare(node, peer)
    assert not node.replica.can_vote


async def test_a_pruned_peer_does_not_disturb_a_lagging_node():
    node, peer = WatchedNode(0, 4), prune(WatchedNode(1, 8))
    assert await compare(node, peer) == [Kind.HEADER, Kind.HEADER]
    for height in (3, 4, 5):
        await deliver(node, peer, ancestry_of(peer, height))
    assert node.replica.can_vote
    assert node.watch.status() == {"rivals": [], "problem": "", "warning": ""}


async def test_a_pruned_chain_that_a_recovery_discarded_only_raises_an_alarm():
    node = WatchedNode(0, 2)
    node.grow(2, generation=7)
    assert Kind.ANCESTRY in await compare(node, prune(rival_peer()))
    assert node.replica.can_vote
    assert "birch has another chain" in node.watch.status()["warning"]


async def test_an_invented_ancestor_is_refused_and_changes_nothing():
    node, honest_peer, forked_peer = WatchedNode(0, 4), WatchedNode(1, 8), rival_peer()
    honest_ancestry, rival_ancestry = ancestry_of(honest_peer, 3), ancestry_of(forked_peer, 3)
    for invented_ancestry in (
        replace(honest_ancestry, ancestor_hash=rival_ancestry.ancestor_hash),
        replace(honest_ancestry, proof=replace(honest_ancestry.proof, index=2)),
        replace(rival_ancestry, descendant=replace(rival_ancestry.descendant, chain_id=bytes(32))),
    ):
        with pytest.raises(PeerFault, match="history"):
            await deliver(node, honest_peer, invented_ancestry)
    with pytest.raises(Refused, match=r"certificate\.invalid"):
        await deliver(node, honest_peer, replace(rival_ancestry, certificate=honest_ancestry.certificate))
    with pytest.raises(Refused):
        await node.router.handle(honest_peer.key.public, Kind.ANCESTRY, bytes(LIMITS[Kind.ANCESTRY] + 1))
    assert node.replica.can_vote
    assert node.watch.status() == {"rivals": [], "problem": "", "warning": ""}
