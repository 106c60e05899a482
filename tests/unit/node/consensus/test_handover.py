"""A block from an anonymous sender stops a sole validator only if the validator has signed and forgotten it."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.consensus.restart import NEVER
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus.forks import Forked
from consilium.node.consensus.handover import CHECKS_PER_S_MAX, HandoverCourier
from consilium.node.peers.messages import LIMITS, Kind
from consilium.p2p.invitees import InviteeGate
from consilium.testkit.memory.chain import BLOCK_MS, START_MS
from tests.unit.node.consensus.fork_fixtures import RIVAL_BLOCK_MS, WatchedNode


def founder(height, **options):
    return WatchedNode(0, height, validator_count=1, **options)


async def deliver(node, message):
    await node.watch.check_handover(codec.encode(message))


def require_undisturbed(node):
    assert node.replica.can_vote
    assert node.watch.status() == {"rivals": [], "problem": "", "warning": ""}


@pytest.mark.parametrize("new_block_count", [0, 2, 3, 4])
async def test_a_forgotten_block_stops_a_sole_validator(new_block_count):
    node = founder(2)
    node.grow(new_block_count, RIVAL_BLOCK_MS)
    await deliver(node, founder(5).tip_message())
    assert not node.replica.can_vote
    with pytest.raises(Forked, match="Old copy of a founder"):
        await node.watch.run()


@pytest.mark.parametrize("height", [0, 1, 3, 4])
async def test_a_stored_block_or_the_block_in_progress_changes_nothing(height):
    node = founder(3)
    await deliver(node, founder(height).tip_message())
    require_undisturbed(node)


async def test_a_founder_that_is_catching_up_keeps_running():
    node = founder(2)
    node.vote_from(NEVER)
    await deliver(node, founder(5).tip_message())
    node.vote_from(0)
    require_undisturbed(node)


async def test_a_lagging_validator_of_a_larger_network_keeps_running():
    node = WatchedNode(0, 2)
    await deliver(node, WatchedNode(1, 5).tip_message())
    require_undisturbed(node)


async def test_a_block_that_the_operator_has_discarded_changes_nothing():
    recovered_node, settled_node = founder(2), founder(2, settled_ms=START_MS + 10 * BLOCK_MS)
    recovered_node.grow(1, generation=7)
    for node in (recovered_node, settled_node):
        await deliver(node, founder(5).tip_message())
        require_undisturbed(node)


async def test_invalid_evidence_changes_nothing():
    node, message = founder(2), founder(5).tip_message()
    wrong_certificate = replace(message.certificate, seals=node.tip_message().certificate.seals)
    with pytest.raises(Refused, match=r"certificate\.invalid"):
        await deliver(node, replace(message, certificate=wrong_certificate))
    with pytest.raises(PeerFault, match="another network"):
        await deliver(node, WatchedNode(0, 5).tip_message())
    with pytest.raises(Refused):
        await node.watch.check_handover(bytes(LIMITS[Kind.HEADER] + 1))
    await deliver(node, replace(message, certificate=None))
    await deliver(node, replace(message, header=replace(message.header, validators_hash=bytes(32))))
    require_undisturbed(node)


async def test_checks_are_rate_limited():
    node = founder(0)
    courier, body = HandoverCourier(node.executor, None, node.watch), codec.encode(node.tip_message())
    for _ in range(CHECKS_PER_S_MAX):
        assert await courier.receive(b"", body) == b""
    with pytest.raises(PeerFault, match="too many"):
        await courier.receive(b"", body)


@pytest.mark.parametrize(("index", "validator_count", "key_count"), [(0, 1, 1), (None, 1, 0), (0, 4, 0)])
async def test_only_a_sole_validator_accepts_the_courier_key(index, validator_count, key_count):
    node = WatchedNode(index, 1, validator_count=validator_count)
    mesh = SimpleNamespace(key=node.key.public, couriers=InviteeGate(), refusing_peers=dict)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(HandoverCourier(node.executor, mesh, node.watch).run(), 1)
    assert len(mesh.couriers.keys) == key_count
