"""A block from an anonymous sender stops a sole validator only if the validator has signed and forgotten it."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.consensus.restart import NEVER
from consilium.contracts.network.ballot import AddValidator
from consilium.contracts.network.key_switch import replacement_digest
from consilium.contracts.network.replacement import ReplaceKey
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus import handover
from consilium.node.consensus.forks import HANDOVER_ALARM_S, Forked
from consilium.node.consensus.handover import CHECKS_PER_S_MAX, HandoverCourier
from consilium.node.consensus.joining import Joining
from consilium.node.peers.messages import LIMITS, Kind
from consilium.p2p.invitees import InviteeGate, InviteeRequestFailed
from consilium.p2p.policy import Address
from consilium.testkit.memory.chain import BLOCK_MS, START_MS, until
from tests.unit.node.consensus.fork_fixtures import RIVAL_BLOCK_MS, WatchedNode
from tests.unit.node.consensus.membership_fixtures import decide

NEW_KEY = SigningKey(bytes(range(32)))
ADDRESS = Address("127.0.0.1", 1)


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


async def test_a_block_that_the_operator_has_discarded_raises_an_alarm_while_it_keeps_arriving():
    recovered_node, settled_node = founder(2), founder(2, settled_ms=START_MS + 10 * BLOCK_MS)
    recovered_node.grow(1, generation=7)
    for node in (recovered_node, settled_node):
        for _ in range(2):
            await deliver(node, founder(5).tip_message())
            await asyncio.sleep(HANDOVER_ALARM_S - 1)
            assert node.replica.can_vote
            assert node.watch.problem == ""
            assert "Two chains" in node.watch.status()["warning"]
        await asyncio.sleep(2)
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
async def test_only_a_node_that_has_validated_alone_accepts_the_courier_key(
    index, validator_count, key_count
):
    node = WatchedNode(index, 1, validator_count=validator_count)
    mesh = SimpleNamespace(key=node.key.public, couriers=InviteeGate(), refusing_peers=dict, peers=list)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(HandoverCourier(node.executor, mesh, node.watch).run(), 1)
    assert len(mesh.couriers.keys) == key_count


def replace_key(node):
    """Commit the replacement of the founder's key. The old key still has to sign one more block."""
    harness = node.harness
    wallet, old_key = harness.wallets[0], harness.keys[0]
    digest = replacement_digest(
        chain_id=harness.chain_id, institution=wallet.identity, old=old_key.public, new=NEW_KEY.public
    )
    body = ReplaceKey(old_key.public, NEW_KEY.public, old_key.sign(digest), NEW_KEY.sign(digest))
    harness.act(node.executor, wallet, operation("governance.replace_key", body), certify=False)


def member_after_key_replacement():
    member = WatchedNode(None, 2, validator_count=1)
    replace_key(member)
    member.grow(1)
    assert list(member.executor.context.validators.keys) == [NEW_KEY.public]
    member.harness.keys = [NEW_KEY]
    member.grow(1)
    return member


async def test_the_first_block_of_its_successor_does_not_stop_a_sole_validator(monkeypatch):
    node = founder(2)
    replace_key(node)

    async def commit_during_verification(function, *arguments):
        node.grow(1)
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", commit_during_verification)
    await deliver(node, member_after_key_replacement().tip_message())
    require_undisturbed(node)


@pytest.mark.parametrize("symptom", ["replaced key", "pruned certificate", "none"])
async def test_a_member_delivers_the_handover_only_to_a_suspect_peer(symptom, monkeypatch):
    member, old_image = member_after_key_replacement(), founder(1)
    old_image.grow(1, RIVAL_BLOCK_MS)
    if symptom == "pruned certificate":
        await member.receive(old_image, replace(old_image.tip_message(), certificate=None))
    mesh = SimpleNamespace(
        key=member.key.public,
        couriers=InviteeGate(),
        refusing_peers=lambda: {NEW_KEY.public: ADDRESS} if symptom == "replaced key" else {},
        peers=lambda: [SimpleNamespace(key=old_image.key.public, address=ADDRESS, connected=True)],
    )

    async def visit(courier_key, chain_id, host_key, address, body):
        assert address == ADDRESS
        if host_key != old_image.key.public:
            raise InviteeRequestFailed("the host has another key", {})
        await old_image.watch.check_handover(body)

    monkeypatch.setattr(handover, "visit", visit)
    await HandoverCourier(member.executor, mesh, member.watch)._run_round()
    assert old_image.replica.can_vote == (symptom == "none")


@pytest.mark.parametrize(("founder_height", "keeps_voting"), [(2, False), (5, True), (7, True)])
async def test_an_observer_delivers_its_tip_to_a_founder_that_refuses_it(
    founder_height, keeps_voting, monkeypatch
):
    observer, node = WatchedNode(None, 5, validator_count=1), founder(founder_height)
    mesh = SimpleNamespace(
        key=observer.key.public,
        couriers=InviteeGate(),
        refusing_peers=lambda: {node.key.public: ADDRESS},
        peers=list,
    )

    async def visit(courier_key, chain_id, host_key, address, body):
        await node.watch.check_handover(body)

    monkeypatch.setattr(handover, "visit", visit)
    await HandoverCourier(observer.executor, mesh, observer.watch)._run_round()
    assert node.replica.can_vote == keeps_voting


async def add_validator(node):
    """Grow a founder's chain until its tip is the handover to two validators."""
    harness, wallet = node.harness, node.harness.wallets[0]
    decide(harness, node.executor, "add", AddValidator(NEW_KEY.public, wallet.identity))

    async def submit(ready_operation):
        return harness.act(node.executor, wallet, ready_operation).code

    submitter = SimpleNamespace(institution=wallet.identity, submit=submit)
    joining = Joining(NEW_KEY, submitter, node.executor, node.synchroniser, SimpleNamespace(verdict="intact"))
    joining.members_changed()
    task = asyncio.create_task(joining.run())
    try:
        await until(lambda: node.executor.context.validators.n == 2)
    finally:
        task.cancel()


@pytest.mark.parametrize("handover_height", [4, 20])
async def test_an_image_that_has_added_a_validator_warns_and_keeps_voting(handover_height):
    node = founder(2)
    await add_validator(node)
    mesh = SimpleNamespace(key=node.key.public, couriers=InviteeGate(), refusing_peers=dict, peers=list)
    await HandoverCourier(node.executor, mesh, node.watch)._run_round()
    assert len(mesh.couriers.keys) == 1
    await deliver(node, node.tip_message())
    require_undisturbed(node)
    await deliver(node, founder(handover_height).tip_message())
    assert node.replica.can_vote
    assert node.watch.problem == ""
    assert f"shown block {handover_height}" in node.watch.status()["warning"]
