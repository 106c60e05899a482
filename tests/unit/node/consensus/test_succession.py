"""A validator stops if a chain that it has lost is still running, and no single member can make it believe that."""

import itertools
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.ledger import codec
from consilium.ledger.block import CommitCertificate, Seal, sign_seal
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.merkle import inclusion_proof, merkle_root
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet
from consilium.node.consensus import succession
from consilium.node.consensus.forks import RUNNING_MS, Forked
from consilium.node.consensus.handover import HandoverCourier
from consilium.node.consensus.succession import Step, Succession
from consilium.p2p.frame import FRAME_BYTES_MAX
from consilium.p2p.invitees import InviteeGate
from consilium.testkit.memory.chain import START_MS, some
from tests.unit.node.consensus.fork_fixtures import RIVAL_BLOCK_MS, WatchedNode

RECOVERY_MS = START_MS + 3_600_000
LATER_MS = RECOVERY_MS + 10_000
MEMBER_KEYS = [SigningKey(some(f"member {index}", 32)) for index in range(VALIDATORS_MAX)]


def recovered_node(validator_count=1, **options):
    node = WatchedNode(0, 2, validator_count=validator_count, **options)
    node.grow(1, RECOVERY_MS - START_MS, generation=RECOVERY_MS // 1000)
    return node


def members(count, institution=None):
    return ValidatorSet(
        [Validator(key.public, institution or key.public[:16]) for key in MEMBER_KEYS[:count]]
    )


def lost_steps(node, *validator_sets, first_height=3, tip_ms=LATER_MS):
    """Return the certified blocks of a chain that passes through these validator sets."""
    keys = {key.public: key for key in (*node.harness.keys, *MEMBER_KEYS)}
    set_pairs, steps = itertools.pairwise([*validator_sets, validator_sets[-1]]), []
    history = [some("earlier header", 32)] * first_height
    for height, (validators, next_validators) in enumerate(set_pairs, first_height):
        header = replace(
            node.executor.store.header(1),
            height=height,
            history_root=merkle_root(history),
            time_ms=tip_ms if validators is next_validators else START_MS,
            validators_hash=validators.hash,
            next_validators_hash=next_validators.hash,
        )
        seals = [
            Seal(index, sign_seal(keys[key], header.chain_id, height, 0, header.hash))
            for index, key in enumerate(validators.keys[: validators.quorum])
        ]
        certificate = CommitCertificate(height, 0, header.hash, seals)
        steps.append(
            Step(header, certificate, list(validators.validators), inclusion_proof(history, height - 1))
        )
        history.append(header.hash)
    return steps


async def deliver(node, steps):
    body = succession.PREFIX + codec.encode(Succession(steps))
    await HandoverCourier(node.executor, None, node.watch).receive(b"", body)


def require_voting(node):
    assert (node.replica.can_vote, node.watch.problem) == (True, "")


@pytest.mark.parametrize("validator_count", [1, 4])
@pytest.mark.parametrize("first_height", [3, 50])
async def test_a_running_chain_stops_a_validator_that_has_recovered(validator_count, first_height):
    node = recovered_node(validator_count)
    mesh = SimpleNamespace(key=node.key.public, couriers=InviteeGate(), refusing_peers=dict, peers=list)
    await HandoverCourier(node.executor, mesh, node.watch)._run_round()
    assert len(mesh.couriers.keys) == 1
    steps = lost_steps(node, node.harness.validators, members(2), members(4), first_height=first_height)
    await deliver(node, steps)
    assert not node.replica.can_vote
    with pytest.raises(Forked, match="Mistaken recovery"):
        await node.watch.run()


async def test_a_founders_own_forgotten_handover_needs_no_recovery():
    node = WatchedNode(0, 2, validator_count=1)
    await deliver(node, lost_steps(node, node.harness.validators, members(4), first_height=50))
    assert not node.replica.can_vote


@pytest.mark.parametrize("end", ["recovery", "choice", "long ago"])
async def test_a_chain_that_has_ended_stops_nobody(end):
    node = recovered_node(settled_ms=LATER_MS if end == "choice" else 0)
    if end == "long ago":
        node.grow(1, LATER_MS - RECOVERY_MS + RUNNING_MS, generation=RECOVERY_MS // 1000)
    tip_ms = RECOVERY_MS if end == "recovery" else LATER_MS
    await deliver(node, lost_steps(node, node.harness.validators, members(4), tip_ms=tip_ms))
    require_voting(node)


async def test_one_member_cannot_invent_a_running_chain():
    node = recovered_node()
    own_validators = node.harness.validators
    for validator_sets in (
        (members(2), members(4)),
        (own_validators, members(1), members(4)),
        (own_validators, members(4, institution=bytes(16))),
    ):
        await deliver(node, lost_steps(node, *validator_sets))
    handover, tip = lost_steps(node, own_validators, members(4))
    with pytest.raises(PeerFault, match="skips a change"):
        await deliver(node, [handover, *lost_steps(node, members(3), first_height=9)])
    for steps in (
        [handover, replace(tip, certificate=replace(tip.certificate, seals=tip.certificate.seals[:1]))],
        [handover, replace(tip, validators=list(members(2).validators))],
        [replace(handover, header=replace(handover.header, time_ms=1)), tip],
    ):
        with pytest.raises(Refused, match=r"certificate\.invalid"):
            await deliver(node, steps)
    require_voting(node)


async def test_a_lagging_validator_keeps_running():
    node = WatchedNode(0, 2)
    await deliver(node, lost_steps(node, node.harness.validators, members(4), first_height=50))
    require_voting(node)


async def test_superseded_validators_stop_nobody(monkeypatch):
    node = WatchedNode(0, 2)
    node.grow(1, RIVAL_BLOCK_MS)
    monkeypatch.setattr(type(node.executor.store), "validators", lambda store, validators_hash: members(2))
    await deliver(node, lost_steps(node, members(2), members(4)))
    require_voting(node)


def test_a_long_succession_keeps_the_latest_steps_that_fit_in_a_frame():
    node = WatchedNode(0, 2)
    (tip,) = lost_steps(node, members(VALIDATORS_MAX))
    store = SimpleNamespace(
        tip=SimpleNamespace(height=100),
        set_changes=lambda after_height, before_height: range(1, before_height),
        header=lambda height: replace(tip.header, height=height),
        certificate=lambda height: tip.certificate,
        history_proof=lambda height, size: tip.ancestry,
        validators=lambda validators_hash: members(VALIDATORS_MAX),
    )
    body = succession.encode(store)
    steps = codec.decode(body.removeprefix(succession.PREFIX), Succession, FRAME_BYTES_MAX).steps
    assert FRAME_BYTES_MAX / 2 < len(body) <= FRAME_BYTES_MAX
    assert steps[-1].header.height == 100
    assert succession.encode(node.executor.store) is None


async def test_a_discarded_block_and_the_recovered_chains_own_tip_stop_nobody():
    node = recovered_node(4)
    node.grow(1, 10_000, generation=RECOVERY_MS // 1000)
    own_validators, own_tip = node.harness.validators, node.tip_message()
    discarded_step, lost_tip = lost_steps(node, own_validators, own_validators)
    for ancestry in (None, lost_tip.ancestry, node.executor.store.history_proof(3, 4)):
        own_step = Step(own_tip.header, own_tip.certificate, discarded_step.validators, ancestry)
        with pytest.raises(PeerFault, match="does not descend"):
            await deliver(node, [discarded_step, own_step])
    require_voting(node)


async def test_a_succession_from_a_real_store_proves_its_ancestry(monkeypatch):
    node, member = recovered_node(4), WatchedNode(1, 9)
    member.grow(1, LATER_MS - START_MS)
    monkeypatch.setattr(type(member.executor.store), "set_changes", lambda *arguments: [1, 4, 7])
    await HandoverCourier(node.executor, None, node.watch).receive(
        b"", succession.encode(member.executor.store)
    )
    assert not node.replica.can_vote
