"""Protocol version 10: the members' default, a patient's choice, and the limits on treatments and permits.

North holds Petra's account, South is another provider, and West is an authority.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.appkit import plugins
from consilium.contracts.access import consent, sharing
from consilium.contracts.kernel import switches
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.kernel.operation import Contract, OperationSpec
from consilium.contracts.network import rules
from consilium.contracts.people import choices, identity
from consilium.contracts.people.preferences import Preferences
from consilium.contracts.records import records
from consilium.contracts.registry import SHARED, Registry, Rulebook
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, Actor, ContractHarness
from tests.unit.contracts import care, golden_managed_cases as managed
from tests.unit.contracts.golden_sharing_cases import (
    REMOVAL,
    agreeing,
    copying,
    countersigned,
    proposing,
    refusing,
)

GENERAL = w.compartment_of(PETRA)
STANDS = "sharing.refusal_stands"


@pytest.fixture
def world() -> ContractHarness:
    """Return a world in which South treats Petra."""
    world = ContractHarness().populate()
    world.ok(SOUTH, care.attesting(world))
    return world


def may_read(
    world: ContractHarness, reader: Actor = DORA, compartment: bytes = GENERAL, purpose: str = "TREAT"
) -> bool:
    return world.ask(reader, compartments=[compartment], purpose=purpose).verdicts[0].allow


def choice(world: ContractHarness) -> choices.Choice | None:
    return choices.choice_of(world.state, PETRA.id)


def give_provider_roles(world: ContractHarness, member: Actor) -> None:
    entry = replace(identity.require(world.state, member.id), roles=["author", "custodian", "manager"])
    world.state.apply([(identity.IDENTITIES.key(member.id), codec.encode(entry))])


@pytest.mark.parametrize(
    ("default", "is_shared_unasked"), [(None, True), ("opt-in", False), ("opt-out", True)]
)
def test_the_default_decides_only_until_the_patient_chooses(world, default, is_shared_unasked):
    if default:
        world.ok(NORTH, proposing(default))
    assert may_read(world) == is_shared_unasked
    world.ok(NORTH, agreeing())
    assert may_read(world)
    assert not may_read(world, compartment=w.compartment_of(PETRA, HIV))
    world.ok(NORTH, refusing())
    assert not may_read(world)


def test_an_agreement_covers_only_listed_providers_that_treat_her(world):
    world.ok(PETRA, agreeing())
    assert not may_read(world, DAN)
    world.ok(NORTH, proposing("opt-out", NORTH))
    assert not may_read(world)


@pytest.mark.parametrize("providers", [(NORTH, NORTH), (NORTH, PETRA), (DORA,), (w.NOBODY,)])
def test_the_providers_must_be_distinct_members(world, providers):
    assert world.refused(NORTH, proposing("opt-in", *providers)) == "sharing.bad_providers"


def test_the_longest_list_of_providers_fits_the_state_and_the_events(world):
    members = [w.actor(f"member {number}") for number in range(choices.PROVIDERS_MAX)]
    for member in members:
        w.settle(world, member)
    world.ok(NORTH, proposing("opt-in", *members))
    assert len(choices.RULE.get(world.state).providers) == choices.PROVIDERS_MAX


def test_the_ledger_names_who_recorded_a_choice(world):
    care.with_guardians(world, PAUL)
    for sender, is_imported, expected in (
        (NORTH, False, ("desk", NORTH.id)),
        (NORTH, True, ("import", NORTH.id)),
        (PAUL, False, ("guardian", None)),
        (PETRA, True, ("key", None)),
    ):
        world.ok(sender, agreeing(str(expected), is_imported=is_imported))
        assert (choice(world).method, choice(world).recorded_by, choice(world).chosen_ms) == (
            *expected,
            world.time_ms,
        )
        assert {*world.events[0].subjects} == {PETRA.id, sender.id}


def test_another_provider_records_only_a_refusal_and_only_while_it_treats_her(world):
    for sender in (WEST, DORA, DAN, PAUL):
        assert world.refused(sender, refusing()) == "sharing.not_allowed"
    assert world.refused(SOUTH, agreeing()) == "sharing.not_allowed"
    world.ok(SOUTH, refusing())
    world.time_ms += 2 * w.DAY_MS
    assert world.refused(SOUTH, refusing("later")) == "sharing.not_allowed"


def test_a_holder_that_is_not_a_provider_records_nothing(world):
    world.ok(NORTH, proposing("opt-in", SOUTH))
    for body in (agreeing(), copying("agreed")):
        assert world.refused(NORTH, body) == "sharing.not_allowed"


def test_the_holder_still_records_her_choice_after_her_claim(world):
    world.ok(PETRA, care.taking_over(world))
    world.ok(NORTH, refusing())
    assert choices.has_refused(world.state, PETRA.id)


def test_a_protected_wallet_chooses_neither_as_the_patient_nor_as_a_guardian(world):
    world.ok(PAUL, care.appointing(PETRA, patient=PAUL))
    managed.protected(world)
    for body in (agreeing(), replace(agreeing(), patient=PAUL.id)):
        assert managed.outcome(world, managed.countersigned(world, body)) == "sharing.not_allowed"


def test_an_older_choice_never_replaces_a_newer_one_and_a_refusal_wins_a_tie(world):
    world.ok(NORTH, agreeing())
    agreed_ms = world.time_ms
    assert world.refused(NORTH, refusing(chosen_ms=agreed_ms - 1, is_imported=True)) == "sharing.outdated"
    world.ok(NORTH, refusing(chosen_ms=agreed_ms))
    assert world.refused(NORTH, agreeing("again", chosen_ms=agreed_ms)) == "sharing.outdated"


def test_repeating_a_form_changes_nothing_unless_its_decision_differs(world):
    world.ok(NORTH, agreeing("form"))
    world.ok(NORTH, agreeing("form"))
    assert not world.events
    world.ok(NORTH, refusing("form"))
    assert not may_read(world)


@pytest.mark.parametrize(
    ("refusers", "allowed"),
    [
        ((NORTH,), (NORTH, PAUL, PETRA)),
        ((NORTH, NORTH), (NORTH, PAUL, PETRA)),
        ((SOUTH,), (PAUL, PETRA)),
        ((SOUTH, NORTH), (PAUL, PETRA)),
        ((NORTH, SOUTH), (PAUL, PETRA)),
        ((SOUTH, NORTH, NORTH), (PAUL, PETRA)),
        ((PAUL, NORTH), (PAUL, PETRA)),
        ((NORTH, PETRA), (PETRA,)),
        ((PETRA, PAUL), (PETRA,)),
        ((PETRA, NORTH), (PETRA,)),
    ],
)
def test_only_those_who_could_lift_each_refusal_can_lift_a_repeated_one(world, refusers, allowed):
    care.with_guardians(world, PAUL)
    for number, refuser in enumerate(refusers):
        world.ok(refuser, refusing(str(number)))
    refused_entry = (choices.CHOICES.key(PETRA.id), world.state.get(choices.CHOICES.key(PETRA.id)))
    for sender in (NORTH, PAUL, PETRA):
        assert world.leaf(sender, agreeing()).code == ("ok" if sender in allowed else STANDS)
        world.state.apply([refused_entry])
    assert world.leaf(NORTH, copying("agreed")).code == ("ok" if NORTH in allowed else STANDS)
    world.ok(NORTH, countersigned(world, agreeing()))
    assert (choice(world).witness, may_read(world)) == (SOUTH.id, True)


def test_only_a_second_provider_countersigns(world):
    world.ok(PETRA, refusing())
    for signer, code in (
        (WEST, "sharing.not_a_provider"),
        (NORTH, "attestation.not_independent"),
        (DORA, "attestation.not_independent"),
    ):
        assert world.refused(NORTH, countersigned(world, agreeing(), signer=signer)) == code


def test_a_countersignature_cannot_lift_a_later_refusal(world):
    undated = w.attested(world, NORTH, agreeing(), "countersignature", SOUTH)
    assert world.refused(NORTH, undated) == "sharing.not_allowed"
    agreement = countersigned(world, agreeing())
    world.ok(NORTH, agreement)
    world.ok(PETRA, refusing())
    assert world.refused(NORTH, agreement) == "sharing.outdated"


def test_a_countersigned_refusal_does_not_make_her_refusal_the_holders(world):
    world.ok(PETRA, refusing())
    world.ok(NORTH, countersigned(world, refusing("again")))
    assert world.refused(NORTH, agreeing()) == STANDS


def test_a_copy_in_the_holders_name_does_not_hide_her_own_refusal(world):
    world.ok(PETRA, refusing())
    world.ok(NORTH, copying("refused", NORTH))
    assert world.refused(NORTH, agreeing()) == STANDS
    world.ok(NORTH, refusing("again"))
    assert world.refused(NORTH, agreeing()) == STANDS


def test_only_the_patient_lifts_the_preference_opt_out(world):
    world.ok(PETRA, Preferences(emergency_deny=False, opt_out=True))
    assert world.refused(NORTH, countersigned(world, agreeing())) == STANDS
    world.ok(NORTH, copying("agreed"))
    assert not may_read(world)


def test_removing_a_copy_restores_the_accounts_own_choice_and_permits(world):
    world.ok(PETRA, agreeing(), w.granting("dan", DAN))
    world.ok(NORTH, copying("refused", permits_ended_ms=codec.UINT_MAX))
    assert choice(world).permits_ended_ms == choice(world).chosen_ms == world.time_ms
    assert (may_read(world), may_read(world, DAN)) == (False, False)
    assert world.refused(NORTH, agreeing("desk")) == STANDS
    assert world.refused(SOUTH, REMOVAL) == "sharing.not_allowed"
    world.ok(NORTH, REMOVAL)
    assert (may_read(world), may_read(world, DAN)) == (True, True)


def test_an_older_copied_agreement_does_not_lift_a_newer_refusal(world):
    world.ok(NORTH, refusing())
    assert world.refused(NORTH, copying("agreed", chosen_ms=w.START_MS)) == "sharing.outdated"


def test_a_refusal_ends_earlier_permits_for_good_unless_she_keeps_them(world):
    world.ok(PETRA, w.granting("c", SOUTH, transferable=True))
    world.ok(SOUTH, care.passing_on())
    world.ok(NORTH, refusing("keeps"))
    assert (may_read(world), may_read(world, DAN)) == (True, True)
    world.ok(NORTH, refusing("ends", ends_permits=True))
    assert (may_read(world), may_read(world, DAN)) == (False, False)
    world.ok(NORTH, agreeing())
    assert not may_read(world, DAN)
    world.ok(PETRA, w.granting("new", DAN))
    assert may_read(world, DAN)


def test_a_refusal_leaves_denials_and_emergency_access_as_they_are(world):
    care.with_licence(world)
    world.ok(PETRA, w.granting("block", DORA, effect="deny"))
    world.ok(PETRA, refusing(ends_permits=True))
    world.ok(PETRA, agreeing())
    assert (may_read(world, SOUTH), may_read(world, DORA)) == (True, False)
    world.ok(PETRA, refusing("again"), w.revoking("block"))
    world.ok(DORA, care.declaring(world))
    assert may_read(world, purpose="BTG")


def test_only_a_provider_attests(world):
    assert world.refused(WEST, care.attesting(world, "w", institution=WEST)) == "sharing.not_a_provider"
    give_provider_roles(world, WEST)
    world.ok(WEST, care.attesting(world, "w", institution=WEST))
    world.ok(NORTH, proposing())
    assert world.refused(WEST, care.attesting(world, "x", institution=WEST)) == "sharing.not_a_provider"
    assert not may_read(world, WEST)


def test_only_the_holder_or_a_custodian_of_the_general_records_witnesses(world):
    give_provider_roles(world, WEST)
    attestation = care.attesting(world, "w", witness=WEST)
    assert world.refused(SOUTH, attestation) == "treatment.bad_witness"
    world.ok(PETRA, records.BeginEpoch(GENERAL, [w.some_point("new")], [WEST.id]))
    world.ok(SOUTH, attestation, care.attesting(world, "n", witness=DAN))


def test_any_provider_witnesses_a_holder_that_is_the_only_custodian(world):
    world.ok(NORTH, proposing())
    world.ok(PETRA, records.BeginEpoch(GENERAL, [w.some_point("new")], [NORTH.id]))
    assert (
        world.refused(NORTH, care.attesting(world, "w", institution=NORTH, witness=WEST))
        == "treatment.bad_witness"
    )
    world.ok(NORTH, care.attesting(world, "s", institution=NORTH, witness=SOUTH))


def test_the_holder_ends_a_treatment_while_it_manages_patients(world):
    world.ok(SOUTH, care.attesting(world, "second"))
    world.ok(NORTH, care.ending())
    w.settle(world, NORTH)
    assert world.refused(NORTH, care.ending("second")) == "treatment.not_yours"


def test_a_protected_wallet_permits_only_named_readers(world):
    managed.protected(world)
    exception = [w.provision(SOUTH, effect="deny"), w.provision(None, depth=1)]
    for body, code in (
        (w.granting("all", None), "consent.reader_needed"),
        (consent.GrantConsent(w.some("exception"), PETRA.id, exception), "consent.reader_needed"),
        (w.granting("named", SOUTH), "ok"),
        (w.granting("denial", None, effect="deny"), "ok"),
    ):
        assert managed.outcome(world, managed.countersigned(world, body)) == code


def test_version_9_keeps_its_results(world):
    world.registry = Registry(SHARED[9])
    world.ok(WEST, care.attesting(world, "w", institution=WEST, witness=DORA))
    assert may_read(world, WEST)
    assert world.refused(NORTH, care.ending()) == "treatment.not_yours"
    managed.protected(world)
    assert managed.outcome(world, managed.countersigned(world, w.granting("all", None))) == "ok"


@pytest.mark.parametrize("version", [6, 9])
def test_patients_can_still_choose_after_a_return_from_version_10(world, version):
    history = [rules.Switched(rules.SHARED, 10, 0, True), rules.Switched(rules.SHARED, version, 1, True)]
    world.state.apply([(rules.SWITCHES.key(), codec.encode(rules.Switches(history, [])))])
    assert sharing.CONTRACT not in plugins.rulebook().at(world.state, world.time_ms).contracts
    world.ok(NORTH, proposing())
    world.registry = plugins.rulebook().at(world.state, world.time_ms)
    assert not may_read(world)
    world.ok(NORTH, agreeing())
    assert may_read(world)
    world.ok(NORTH, refusing())
    assert not may_read(world)


def test_the_last_block_of_version_9_does_not_see_version_10(world):
    """The parent's time selects the contracts, and a node of release 0.5.0 must get the same results in that block."""
    seen = []

    def observe(body, context):
        seen.append(switches.has_sharing_rules(context.state, context.time_ms))

    probe = Contract("probe", (OperationSpec("probe.observe", Preferences, observe),))
    rulebook = Rulebook(shared={9: [probe], 10: [probe]})
    history = [
        rules.Switched(rules.SHARED, 9, 0, True),
        rules.Switched(rules.SHARED, 10, world.time_ms + 1, True),
    ]
    world.state.apply([(rules.SWITCHES.key(), codec.encode(rules.Switches(history, [])))])
    for _ in range(2):
        world.registry = rulebook.at(world.state, world.time_ms)
        world.ok(PETRA, Preferences(emergency_deny=False, opt_out=False))
    assert seen == [False, True]
