"""What is gathered for a decision: everything that may matter, and nothing that somebody took back."""

from __future__ import annotations

import pytest

from consilium.contracts.access.consent import EVERYBODY
from consilium.contracts.access.facts import (
    Facts,
    gather,
)
from consilium.contracts.people import (
    credentials,
    identity,
    preferences,
    teams,
)
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NOBODY, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care


@pytest.fixture
def world() -> ContractHarness:
    return care.with_licence(ContractHarness().populate())


def facts(world: ContractHarness, who: w.Actor = DORA) -> Facts:
    return gather(world.state, who.id, PETRA.id, world.time_ms)


def test_a_readers_parties_include_its_employer_its_teams_and_everybody(world: ContractHarness) -> None:
    world.ok(SOUTH, care.forming(), teams.AdmitMember(care.TEAM, DORA.id))
    assert facts(world).parties == (DORA.id, SOUTH.id, care.TEAM, EVERYBODY)
    assert facts(world, SOUTH).parties == (SOUTH.id, EVERYBODY)
    # To a patient nothing is granted; what is denied to everybody is denied to whoever represents another.
    assert facts(world, PAUL).parties == (EVERYBODY,)
    assert facts(world, PETRA).parties == ()


def test_consents_are_gathered_once_each_and_only_while_in_force(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("a", DORA), w.granting("b", SOUTH, transferable=True), w.granting("c", None))
    world.ok(SOUTH, care.passing_on("b", DORA))
    names = [w.some(f"consent/{name}") for name in ("a", "passed", "b", "c")]
    assert [identifier for identifier, _ in facts(world).consents] == names
    world.ok(PETRA, w.revoking("b"))
    assert [identifier for identifier, _ in facts(world).consents] == [names[0], names[3]]


def test_decision_inputs_include_mandates_emergencies_relationships_and_preferences(
    world: ContractHarness,
) -> None:
    world.ok(SOUTH, care.attesting(world))
    world.ok(WEST, care.mandating(world))
    world.ok(DORA, care.declaring(world))
    world.ok(PETRA, preferences.Preferences(emergency_deny=True, opt_out=True))
    found = facts(world)
    assert [len(one) for one in (found.mandates, found.glasses, found.relationships)] == [1, 1, 1]
    assert (found.emergency_deny, found.opt_out, found.policy_purposes) == (True, True, ("TREAT",))
    assert facts(world, SOUTH).glasses == ()
    world.ok(WEST, credentials.RevokeCredential(w.some("credential/licence")))
    assert facts(world).glasses == ()


def test_an_unknown_or_suspended_party_is_not_in_good_standing(world: ContractHarness) -> None:
    assert facts(world).is_in_good_standing
    assert not gather(world.state, DORA.id, NOBODY.id, 0).is_in_good_standing
    assert gather(world.state, NOBODY.id, PETRA.id, 0) == Facts(PETRA.id, NOBODY.id, False)
    world.ok(SOUTH, identity.Suspend(DORA.id))
    assert not facts(world).is_in_good_standing


def test_decision_inputs_show_whether_the_reader_is_the_patient_or_a_current_guardian(
    world: ContractHarness,
) -> None:
    assert facts(world, PETRA).is_patient
    assert facts(world, PAUL).lease_ms is None
    care.with_guardians(world, PAUL)
    assert facts(world, PAUL).lease_ms == care.QUARTER_DAY
    world.time_ms = care.QUARTER_DAY
    assert facts(world, PAUL).lease_ms is None
