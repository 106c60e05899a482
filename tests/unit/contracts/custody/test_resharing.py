"""What the ledger accepts as a re-sharing, and where it moves an epoch."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from consilium.contracts.custody import placement, resharing
from consilium.contracts.custody.resharing import Leave, NoteRemoval
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.network import rules
from consilium.contracts.network.replication import Placement
from consilium.contracts.people import identity
from consilium.contracts.records import records, sharings
from consilium.ledger import codec
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.custody.resharing.service import Repair
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, ContractHarness
from tests.support.lost_answers import LostResult, early_and_late
from tests.unit.contracts.golden_custody_cases import SENSITIVE, resharing_of, retire
from tests.unit.contracts.golden_erasure_cases import erasing, erasure

GENERAL = w.compartment_of(PETRA)
MEMBERS = sorted([NORTH, SOUTH, w.actor("east"), w.actor("centre")], key=lambda one: one.id)
AT = MEMBERS.index(NORTH)
_, SECOND, THIRD, FOURTH = MEMBERS[AT:] + MEMBERS[:AT]
"""The members in the order in which they follow North."""


@pytest.fixture
def world() -> ContractHarness:
    world = ContractHarness().populate()
    for one in {*MEMBERS} - {NORTH, SOUTH}:
        w.settle(world, one)
        known = msgspec.structs.replace(identity.IDENTITIES.get(world.state, one.id), roles=["custodian"])
        world.state.values[identity.IDENTITIES.key(one.id)] = codec.encode(known)
    run_validators(world, *MEMBERS)
    fifth = rules.Switches([rules.Switched(rules.SHARED, 5, 0, True)], [])
    world.state.values[rules.SWITCHES.key()] = codec.encode(fifth)
    return world


def run_validators(world: ContractHarness, *actors: w.Actor) -> None:
    world.validators = ValidatorSet([Validator(one.key.public, one.id) for one in actors])


def target(world: ContractHarness, threshold: int, *custodians: w.Actor, factor: int = 3) -> Placement:
    epoch = records.Epoch([bytes(32)] * threshold, [one.id for one in custodians], 0)
    network = placement.membership(world.state, world.validators, world.time_ms)
    return placement.target(
        epoch, placement.Membership(world.state, network.members, network.operators, factor)
    )


def placed(threshold: int, *custodians: w.Actor) -> Placement:
    return Placement(tuple(one.id for one in custodians), threshold)


def test_resharing_keeps_the_custodians_and_adds_more_up_to_the_replication_factor(
    world: ContractHarness,
) -> None:
    assert target(world, 1, NORTH) == placed(2, NORTH, SECOND, THIRD)
    assert target(world, 2, NORTH, FOURTH) == placed(2, NORTH, FOURTH, SECOND)
    assert target(world, 2, FOURTH, THIRD, NORTH) == placed(2, FOURTH, THIRD, NORTH)
    assert target(world, 3, NORTH, SECOND, THIRD) == placed(3, NORTH, SECOND, THIRD, FOURTH)
    assert target(world, 1, NORTH, SECOND, THIRD) == placed(1, NORTH, SECOND, THIRD)
    assert target(world, 1, NORTH, factor=1) == placed(1, NORTH)
    assert target(world, 2, NORTH, SECOND, THIRD, FOURTH, factor=1) == placed(2, NORTH, SECOND, THIRD, FOURTH)
    run_validators(world, NORTH, SECOND)
    assert target(world, 1, NORTH) == placed(1, NORTH)


def test_resharing_replaces_a_leaving_custodian_without_lowering_the_threshold(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, Leave(True))
    assert target(world, 1, NORTH) == placed(2, SECOND, THIRD, FOURTH)
    assert target(world, 1, NORTH, factor=1) == placed(1, SECOND)
    assert target(world, 2, NORTH, THIRD, FOURTH) == placed(2, THIRD, FOURTH, SECOND)
    assert target(world, 4, *MEMBERS) == placed(4, *MEMBERS)
    world.ok(NORTH, Leave(False))
    assert target(world, 2, NORTH, THIRD, FOURTH) == placed(2, NORTH, THIRD, FOURTH)


def test_a_sole_custodians_successor_cannot_decrypt_alone_if_a_second_member_remains(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, Leave(True))
    run_validators(world, NORTH, SECOND, THIRD)
    assert target(world, 1, NORTH) == placed(2, SECOND, THIRD)
    run_validators(world, NORTH, SECOND)
    assert target(world, 1, NORTH) == placed(1, SECOND)


def test_a_custodian_without_a_validator_stays_unless_its_validator_was_removed(
    world: ContractHarness,
) -> None:
    assert world.refused(SECOND, retire(world, NORTH)) == "custody.not_removed"
    run_validators(world, SECOND, THIRD, FOURTH)
    assert target(world, 2, NORTH, SECOND, THIRD) == placed(2, NORTH, SECOND, THIRD)
    world.ok(SECOND, NoteRemoval(NORTH.key.public))
    assert target(world, 2, NORTH, SECOND, THIRD) == placed(2, SECOND, THIRD, FOURTH)
    run_validators(world, *MEMBERS)
    assert target(world, 2, NORTH, SECOND, THIRD) == placed(2, NORTH, SECOND, THIRD)


def test_one_member_cannot_choose_the_custodians_or_the_threshold(world: ContractHarness) -> None:
    right = [NORTH, SECOND, THIRD]
    for sender, body, code in [
        (NORTH, resharing_of(world, GENERAL, [NORTH, THIRD, FOURTH]), "custody.not_due"),
        (NORTH, resharing_of(world, GENERAL, right, threshold=1), "custody.not_due"),
        (SECOND, resharing_of(world, GENERAL, right), "custody.not_due"),
        (NORTH, resharing_of(world, GENERAL, right, signers=[NORTH, SECOND]), "custody.unconfirmed"),
        (NORTH, resharing_of(world, GENERAL, right, signers=[NORTH] * 3), "custody.unconfirmed"),
        (NORTH, resharing_of(world, GENERAL, right, signers=[NORTH, SECOND, FOURTH]), "custody.unconfirmed"),
        (NORTH, resharing_of(world, GENERAL, right, point=w.some_point("other")), "custody.key_changed"),
    ]:
        assert world.refused(sender, body) == code
    body = resharing_of(world, GENERAL, right)
    swapped = msgspec.structs.replace(body, sharings=resharing_of(world, SENSITIVE, right).sharings)
    assert world.refused(NORTH, swapped) == "custody.unconfirmed"
    world.ok(NORTH, body)
    assert world.refused(NORTH, body) == "custody.not_due"


def test_resharing_can_skip_a_member_and_is_rate_limited_per_custodian(world: ContractHarness) -> None:
    custodians = [NORTH, THIRD, FOURTH]
    world.ok(NORTH, resharing_of(world, GENERAL, custodians, passed_over=SECOND))
    assert world.refused(NORTH, resharing_of(world, GENERAL, custodians)) == "custody.not_due"
    assert world.refused(THIRD, resharing_of(world, GENERAL, [NORTH, THIRD, SECOND], passed_over=FOURTH))
    world.ok(THIRD, resharing_of(world, GENERAL, custodians))
    world.time_ms += resharing.REPEAT_PAUSE_MS
    world.ok(THIRD, resharing_of(world, GENERAL, custodians))
    assert sharings.generation(world.state, GENERAL, 0) == 3


def test_erasure_lists_former_and_added_custodians_and_prevents_further_resharing(
    world: ContractHarness,
) -> None:
    world.ok(SOUTH, w.anchoring("a", PETRA, bundle="a"), w.anchoring("b", PETRA, classes=(0, 1)))
    world.ok(NORTH, Leave(True))
    world.ok(NORTH, resharing_of(world, GENERAL, [SECOND, THIRD, FOURTH]))
    history = sharings.history(world.state, GENERAL, 0)
    assert (history.former, history.first_threshold) == ([NORTH.id], 1)
    world.ok(PETRA, erasing("record", records=[w.record_id("a")]))
    world.ok(PETRA, erasing("category", compartment=SENSITIVE, epoch=0))
    world.ok(PETRA, erasing("general", compartment=GENERAL, epoch=0))
    for label in ("record", "category", "general"):
        assert ERASURES.get(world.state, erasure(label)).holders == [one.id for one in MEMBERS]
    assert world.refused(THIRD, resharing_of(world, GENERAL, [SECOND, THIRD, FOURTH])) == "custody.not_due"


def test_an_ended_epoch_is_reshared_only_if_it_has_records(world: ContractHarness) -> None:
    world.ok(NORTH, w.anchoring("a", PETRA))
    for number in (1, 2):
        world.ok(PETRA, records.BeginEpoch(GENERAL, [w.some_point(f"epoch {number}")], [NORTH.id]))
    alive = [resharing.live_epoch(world.state, GENERAL, number) is not None for number in range(4)]
    assert alive == [True, False, True, False]


@early_and_late
async def test_custody_note_removal_takes_effect_once_despite_a_timeout(world, is_late):
    removal = retire(world, NORTH)
    run_validators(world, SECOND, THIRD, FOURTH)
    submitter = LostResult.on(world, SECOND, is_late)
    repair = SimpleNamespace(_backlog=SimpleNamespace(removals={removal.key}), _submitter=submitter)
    for _ in range(2):
        await Repair._note_removals(repair)
    assert submitter.codes == ["ok", "custody.not_removed"]
