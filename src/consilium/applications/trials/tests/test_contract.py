"""What the ledger decides of a trial: who is enrolled, who draws, what is recorded until when."""

from __future__ import annotations

import pytest

from consilium.applications.trials import contract
from consilium.applications.trials.contract import (
    data,
    documents,
    participants,
    randomisation,
    trial,
    version_2,
)
from consilium.applications.trials.tests import cases
from consilium.applications.trials.tests.cases import ANN, BOB, FRESH, TRIAL
from consilium.contracts.registry import CONTRACTS, Registry
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, SOUTH, WEST, ContractHarness

WAIT_MS = 3 * w.DAY_MS


def lived(*steps) -> ContractHarness:
    world = ContractHarness().populate()
    return go(world, *steps)


def go(world: ContractHarness, *steps) -> ContractHarness:
    for who, body in steps:
        world.ok(who, body(world) if callable(body) else body)
    return world


def course(world: ContractHarness) -> trial.Course:
    return trial.progress_of(world.state, TRIAL)


@pytest.fixture
def world() -> ContractHarness:
    return lived(*cases.DRAWN)


def test_a_new_consent_form_requires_reconsent_by_its_deadline(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()), (SOUTH, cases.enrolling()))
    go(world, *cases.SECOND, (SOUTH, cases.approving("form", 2)), (NORTH, cases.ENFORCE))
    world.time_ms = cases.ENFORCE.from_ms - 2 * w.STEP_MS
    go(world, (SOUTH, cases.consenting(1, BOB)))  # until then the first one is signed
    world.time_ms = cases.ENFORCE.from_ms
    assert world.refused(SOUTH, cases.consenting(1, FRESH)(world)) == "trials.form_over"
    assert world.refused(SOUTH, cases.enrolling(BOB)) == "trials.no_consent"
    world.time_ms = cases.ENFORCE.again_by_ms - 2 * w.STEP_MS
    go(world, (SOUTH, cases.consenting(2, BOB)), (SOUTH, cases.enrolling(BOB)))
    world.time_ms = cases.ENFORCE.again_by_ms
    assert world.refused(SOUTH, cases.randomising()) == "trials.no_consent"
    go(world, (NORTH, cases.consenting(2)), (SOUTH, cases.randomising()))


def test_a_withdrawn_participant_cannot_return_and_still_counts_as_enrolled(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()), (SOUTH, cases.enrolling(tag=cases.TAG)), (WEST, cases.leaving()))
    assert (course(world).enrolled, course(world).left) == (1, 1)
    assert world.refused(SOUTH, cases.leaving()(world)) == "trials.left"
    for again in (cases.consenting(), cases.enrolling(), cases.randomising()):
        assert world.refused(SOUTH, again(world) if callable(again) else again) == "trials.left"
    go(world, (SOUTH, cases.consenting(1, BOB)))
    assert world.refused(SOUTH, cases.enrolling(BOB, cases.TAG)) == "trials.enrolled_already"


def test_only_the_site_can_replace_a_participants_key(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()))
    stolen = cases.consenting(1, FRESH, ANN)
    assert world.refused(NORTH, stolen(world)) == "trials.not_yours"
    go(world, (SOUTH, stolen))
    world.time_ms += WAIT_MS
    assert world.refused(SOUTH, cases.leaving(ANN)(world)) == "carried.bad_signature"
    go(world, (WEST, cases.leaving(FRESH, ANN)))


def with_replacement_and_second_form(world: ContractHarness) -> None:
    """Enrol Ann, enforce a second form, and let her site sign that form with a new key."""
    go(world, (SOUTH, cases.consenting()), (SOUTH, cases.enrolling()))
    go(world, *cases.SECOND, (SOUTH, cases.approving("form", 2)), (NORTH, cases.ENFORCE))
    world.time_ms = cases.ENFORCE.again_by_ms
    go(world, (SOUTH, cases.consenting(2, FRESH, ANN)))


def test_a_new_keys_consent_counts_only_after_the_waiting_period(world: ContractHarness) -> None:
    with_replacement_and_second_form(world)
    ready_ms = world.time_ms + WAIT_MS
    world.time_ms = ready_ms - 3 * w.STEP_MS
    go(world, (WEST, cases.consenting(2, FRESH, ANN)))  # Signing again does not restart the period.
    assert world.refused(SOUTH, cases.randomising()) == "trials.no_consent"
    go(world, (SOUTH, cases.randomising()))
    assert world.time_ms == ready_ms
    assert world.refused(WEST, cases.vetoing()(world)) == "trials.no_replacement"


def test_the_old_key_can_veto_its_replacement(world: ContractHarness) -> None:
    with_replacement_and_second_form(world)
    assert world.refused(SOUTH, cases.vetoing(FRESH)(world)) == "carried.bad_signature"
    veto = cases.vetoing()(world)
    go(world, (WEST, veto), (SOUTH, cases.consenting(2, BOB, ANN)))
    assert world.refused(WEST, veto) == "trials.no_replacement"
    go(world, (WEST, cases.vetoing(new_key=BOB)))
    world.time_ms += WAIT_MS
    assert world.refused(SOUTH, cases.randomising()) == "trials.no_consent"
    assert world.refused(WEST, cases.leaving(FRESH, ANN)(world)) == "carried.bad_signature"
    go(world, (WEST, cases.leaving()))


@pytest.mark.parametrize("key", [ANN, FRESH], ids=["old", "new"])
def test_either_key_can_withdraw_during_the_waiting_period(world: ContractHarness, key) -> None:
    with_replacement_and_second_form(world)
    assert world.refused(WEST, cases.leaving(BOB, ANN)(world)) == "carried.bad_signature"
    go(world, (WEST, cases.leaving(key, ANN)))
    world.time_ms += WAIT_MS
    participant_id = participants.participant_of(ANN.public)
    participant = version_2.as_of(
        participants.require_participant(world.state, participant_id),
        version_2.REPLACEMENTS.get(world.state, participant_id),
        world.time_ms,
    )
    assert (participant.state, participant.key) == ("left", key.public)


def test_a_participants_key_cannot_become_the_key_of_another_participant(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()), (SOUTH, cases.consenting(1, BOB)), (WEST, cases.replacing()))
    for key in (ANN, FRESH):
        assert world.refused(SOUTH, cases.consenting(1, key, BOB)(world)) == "trials.taken"
        assert world.refused(SOUTH, cases.replacing(BOB, key, BOB)(world)) == "trials.taken"
    assert world.refused(SOUTH, cases.consenting(1, FRESH)(world)) == "trials.taken"


def test_after_her_own_replacement_the_sites_copy_cannot_consent_or_veto(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()), (SOUTH, cases.consenting(1, BOB, ANN)), (WEST, cases.replacing()))
    participant_id = participants.participant_of(ANN.public)
    assert version_2.REPLACEMENTS.get(world.state, participant_id) is None
    assert world.refused(SOUTH, cases.replacing(ANN, BOB)(world)) == "carried.bad_signature"
    assert world.refused(WEST, cases.consenting()(world)) == "trials.not_yours"
    go(world, (SOUTH, cases.consenting()))  # The copy is now a new key, which must wait.
    assert world.refused(SOUTH, cases.vetoing(ANN, ANN)(world)) == "carried.bad_signature"
    go(world, (WEST, cases.vetoing(FRESH, ANN)), (WEST, cases.consenting(1, FRESH, ANN)))
    assert participants.require_participant(world.state, participant_id).key == FRESH.public


@pytest.mark.parametrize("is_replaced_again", [False, True])
def test_the_old_key_can_withdraw_after_the_waiting_period(world: ContractHarness, is_replaced_again) -> None:
    with_replacement_and_second_form(world)
    world.time_ms += WAIT_MS
    if is_replaced_again:
        go(world, (SOUTH, cases.replacing(FRESH, BOB)))
    assert world.refused(WEST, cases.leaving_with_old_key(ANN, BOB)(world)) == "carried.bad_signature"
    go(world, (WEST, cases.leaving_with_old_key()))
    assert world.refused(SOUTH, cases.randomising()) == "trials.left"
    assert world.refused(SOUTH, cases.consenting(2, FRESH, ANN)(world)) == "trials.left"


def test_a_vetoed_key_cannot_withdraw(world: ContractHarness) -> None:
    with_replacement_and_second_form(world)
    go(world, (WEST, cases.vetoing()))
    assert world.refused(WEST, cases.leaving_with_old_key(FRESH)(world)) == "carried.bad_signature"


def test_version_1_still_replaces_a_key_immediately(world: ContractHarness) -> None:
    world.registry = Registry((*CONTRACTS, contract.CONTRACT))
    go(world, (SOUTH, cases.consenting()), (SOUTH, cases.consenting(1, FRESH, ANN)))
    assert world.refused(SOUTH, cases.leaving(ANN)(world)) == "carried.bad_signature"


def test_an_old_consent_cannot_be_replayed(world: ContractHarness) -> None:
    """Else who saw it could undo a change of keys."""
    once = cases.consenting()(world)
    go(world, (SOUTH, once), (SOUTH, cases.consenting(1, FRESH, ANN)))
    assert world.refused(SOUTH, once) == "carried.used_already"


def test_list_positions_are_consecutive_within_each_stratum(world: ContractHarness) -> None:
    for key, stratum in ((ANN, 0), (BOB, 1), (FRESH, 0)):
        go(world, (SOUTH, cases.consenting(1, key)), (SOUTH, cases.enrolling(key)))
        go(world, (SOUTH, cases.randomising(key, stratum)))
    found = [
        participants.require_participant(world.state, cases.enrolling(key).participant)
        for key in (ANN, BOB, FRESH)
    ]
    assert [(one.stratum, one.place) for one in found] == [(0, 0), (1, 0), (0, 1)]


def test_the_list_and_seeds_cannot_be_changed_or_revealed_early(world: ContractHarness) -> None:
    assert world.refused(WEST, cases.DRAW) == "trials.taken"
    assert world.refused(NORTH, cases.committing(cases.OTHER_SEED)) == "trials.taken"
    go(world, (NORTH, cases.committing()))  # the sealed one was lost
    assert world.refused(NORTH, cases.revealing()) == "trials.no_plan"


def test_the_randomisation_counts_as_revealed_only_after_both_seeds_are_revealed() -> None:
    world = lived(*cases.LOCKED)
    go(world, (NORTH, cases.revealing()))
    assert course(world).revealed_ms is None
    assert world.refused(NORTH, cases.revealing(SOUTH, cases.OTHER_SEED)) == "trials.not_yours"
    go(world, (WEST, cases.revealing(SOUTH, cases.OTHER_SEED)))
    assert course(world).revealed_ms == world.time_ms
    seeds = [randomisation.SEEDS.get(world.state, TRIAL, who.id).seed for who in (NORTH, SOUTH)]
    assert seeds == [cases.SEED, cases.OTHER_SEED]


def test_the_analysis_plan_cannot_be_changed_once_one_randomisation_seed_is_revealed() -> None:
    """The sponsor gave the other one, and so knows all arms."""
    world = lived(*cases.LOCKED, (WEST, cases.revealing(SOUTH, cases.OTHER_SEED)))
    assert world.refused(NORTH, data.Plan(TRIAL, w.some("a better plan", 32))) == "trials.locked"


def test_enrolment_under_a_revoked_protocol_is_rejected(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()), (SOUTH, documents.Revoke(TRIAL, "protocol", 1)))
    assert world.refused(SOUTH, cases.enrolling()) == "trials.not_approved"


def test_a_closed_site_cannot_enrol_but_can_still_submit_data(world: ContractHarness) -> None:
    go(world, (SOUTH, cases.consenting()), (NORTH, trial.Dismiss(TRIAL, SOUTH.id)))
    assert world.refused(SOUTH, cases.enrolling()) == "trials.unknown"
    go(world, (SOUTH, cases.recording_()), (SOUTH, cases.recording_(2, 5, 2)))
    site = trial.site_of(world.state, TRIAL, SOUTH.id)
    assert (site.batches, site.entries, site.corrections) == (2, 8, 3)


def test_in_a_blinded_trial_a_recipient_of_allocations_cannot_be_a_site() -> None:
    """They could count which arm comes next."""
    world = ContractHarness().populate()
    apart = cases.drawn(keeper=DORA.id, desk=DORA.id, monitors=DORA.id)
    assert world.refused(NORTH, cases.beginning(apart)) == "identity.not_an_institution"
    east = w.actor("east")
    w.settle(world, east)
    kept = {"keeper": east.id, "desk": east.id, "monitors": east.id}
    go(world, (NORTH, cases.beginning(cases.drawn(**kept))), (NORTH, cases.ADMIT))
    assert world.refused(NORTH, trial.Admit(TRIAL, WEST.id, east.id)) == "trials.not_apart"
    assert world.refused(NORTH, trial.Admit(TRIAL, east.id, SOUTH.id)) == "trials.not_apart"


def test_enrolment_needs_a_tag_if_the_trial_requires_national_identifiers() -> None:
    world = ContractHarness().populate()
    begun = cases.beginning(numbered=True)
    go(world, (NORTH, begun), *cases.DRAWN[1:], (SOUTH, cases.consenting()))
    assert world.refused(SOUTH, cases.enrolling()) == "trials.no_number"
    go(world, (SOUTH, cases.enrolling(tag=cases.TAG)))


def test_a_late_adverse_reaction_report_is_accepted(world: ContractHarness) -> None:
    go(world, (NORTH, cases.ALERT))
    world.time_ms += 9 * w.DAY_MS
    go(world, (NORTH, cases.NOTIFY))
    known = data.REACTIONS.get(world.state, cases.REACTION)
    assert known.told_ms > known.due_ms


def test_the_reporting_deadline_includes_the_whole_last_day(world: ContractHarness) -> None:
    go(world, (NORTH, cases.ALERT))
    known = data.REACTIONS.get(world.state, cases.REACTION)
    eighth_ms = (known.learnt_ms // w.DAY_MS + 8) * w.DAY_MS
    assert (known.is_late(eighth_ms - 1), known.is_late(eighth_ms)) == (False, True)
