"""Prescriptions as somebody reads them who wants a medicine twice, and as somebody whose slip got stuck."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from consilium.applications.prescription import contract
from consilium.applications.prescription.tests import cases
from consilium.applications.prescription.tests.cases import WHOLE
from consilium.applications.prescription.tests.town import CLINICS, PHARMACIES, settle, slip_of, town
from consilium.contracts.kernel import facts
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.testkit import contracts as w
from consilium.testkit.contracts import WEST, ContractHarness, some

CLINIC, OTHER_CLINIC = CLINICS
LINDEN, HARBOUR, MILL = PHARMACIES
THIRD = WHOLE // 3


@pytest.fixture
def world() -> ContractHarness:
    return town()


def issued(world: ContractHarness, **limits: Any) -> ContractHarness:
    world.ok(CLINIC, cases.issuing(**limits))
    return world


def in_thirds(world: ContractHarness, *, days: int = 25) -> ContractHarness:
    """Three portions, so many days apart at least."""
    return issued(world, most=THIRD, fills=3, every_ms=days * DAY_MS)


def claimed(world: ContractHarness, who: w.Actor = LINDEN, number: int = 0) -> ContractHarness:
    world.ok(who, cases.claiming(world, number, who))
    return world


# --- twice ----------------------------------------------------------------------------------------------------------


def test_only_one_of_two_fills_in_the_same_block_succeeds(world: ContractHarness) -> None:
    """Each claims and fills in one transaction; both are in one block."""
    issued(world)
    pressed = [world.sign(who, cases.claiming(world, 0, who), cases.filling()) for who in (LINDEN, HARBOUR)]
    outcome = world.block(pressed)
    assert [refused.code for _, refused in outcome.refusals] == ["prescription.unknown"]
    assert slip_of(world, 2).state == "filled"
    assert world.refused(HARBOUR, cases.claiming(world, 2, HARBOUR)) == "prescription.used_up"


def test_a_replayed_fill_is_rejected(world: ContractHarness) -> None:
    claimed(issued(world))
    fill = cases.filling(parts=THIRD)
    world.ok(LINDEN, fill)
    assert world.refused(LINDEN, fill) == "prescription.unknown"
    assert slip_of(world, 2).left == WHOLE - THIRD


def test_a_pharmacy_cannot_replay_a_signed_claim(world: ContractHarness) -> None:
    """It brings the slip back to where it stood when the patient signed."""
    issued(world)
    claim = cases.claiming(world, 0, LINDEN)
    world.ok(LINDEN, claim)
    back = contract.Release(cases.name(1), cases.place(0), None)
    world.ok(LINDEN, back)
    assert world.refused(LINDEN, claim) == "carried.used_already"


def test_reversing_an_emergency_supply_does_not_allow_an_early_fill(world: ContractHarness) -> None:
    claimed(in_thirds(world))
    world.ok(LINDEN, cases.filling(1, THIRD))
    before = slip_of(world, 2)
    world.ok(HARBOUR, cases.supplying(world, 2, THIRD, HARBOUR))
    assert slip_of(world, 3).left == THIRD
    world.ok(HARBOUR, cases.reversing(3))
    after = slip_of(world, 4)
    assert (after.left, after.fills, after.ready, after.again_ms) == (
        *(before.left, before.fills, before.ready, before.again_ms),
    )
    assert world.refused(LINDEN, cases.filling(4, THIRD)) == "prescription.too_early"


def test_reversing_an_excess_supply_does_not_reopen_a_filled_prescription(world: ContractHarness) -> None:
    claimed(issued(world))
    world.ok(LINDEN, cases.filling())
    world.ok(HARBOUR, cases.supplying(world, 2, THIRD, HARBOUR))
    assert (slip_of(world, 3).state, slip_of(world, 3).over) == ("filled", THIRD)
    world.ok(HARBOUR, cases.reversing(3))
    assert (slip_of(world, 4).state, slip_of(world, 4).over, slip_of(world, 4).left) == ("filled", 0, 0)


def test_an_emergency_supply_is_recorded_even_on_a_deleted_slip(world: ContractHarness) -> None:
    """Filled, deleted, and then shown on paper to a pharmacy without a network."""
    claimed(issued(world))
    world.ok(LINDEN, cases.filling())
    world.ok(LINDEN, cases.cancelling_by_word(world, 2))
    deleted = slip_of(world, 3)
    assert (deleted.state, deleted.text, deleted.note) == ("deleted", contract.NO_TEXT, None)
    assert world.refused(HARBOUR, cases.claiming(world, 3, HARBOUR)) == "prescription.deleted"
    world.ok(HARBOUR, cases.supplying(world, 3, THIRD, HARBOUR))
    assert slip_of(world, 4).over == THIRD


def test_an_offline_supply_can_be_submitted_once_after_the_slip_has_moved(world: ContractHarness) -> None:
    issued(world)
    offline = cases.supplying(world, 0, THIRD, HARBOUR)
    claimed(world)
    assert world.refused(HARBOUR, offline) == "prescription.unknown"
    found = msgspec.structs.replace(offline, name=cases.name(1), next=cases.place(2))
    assert world.refused(LINDEN, found) == "carried.other_carrier"
    world.ok(HARBOUR, found)
    assert slip_of(world, 2).left == WHOLE - THIRD
    again = msgspec.structs.replace(offline, name=cases.name(2), next=cases.place(3))
    assert world.refused(HARBOUR, again) == "carried.used_already"


def test_a_fill_after_a_reversal_starts_a_new_refill_interval(world: ContractHarness) -> None:
    claimed(in_thirds(world))
    world.ok(LINDEN, cases.filling(1, THIRD))
    world.time_ms += 24 * DAY_MS
    world.ok(LINDEN, cases.reversing(2))
    world.ok(LINDEN, cases.filling(3, THIRD))
    world.time_ms += 2 * DAY_MS
    assert world.refused(LINDEN, cases.filling(4, THIRD)) == "prescription.too_early"
    world.time_ms += 23 * DAY_MS
    world.ok(LINDEN, cases.filling(4, THIRD))


def test_a_fill_can_be_reversed_only_until_it_is_paid_for(world: ContractHarness) -> None:
    fact = some("fact")
    claimed(issued(world))
    world.ok(LINDEN, cases.filling(fact=fact))
    assert contract.GIVEN.stands(world.state, world.time_ms, LINDEN.id, fact)
    paid = copy_of(world)
    world.ok(LINDEN, cases.reversing())
    assert not contract.GIVEN.stands(world.state, world.time_ms, LINDEN.id, fact)
    del paid.state.values[facts.FACTS.key(contract.GIVEN.code, LINDEN.id, fact)]
    assert paid.refused(LINDEN, cases.reversing()) == "prescription.paid_for"


def copy_of(world: ContractHarness) -> ContractHarness:
    """Another course of things."""
    other = town()
    other.state.values = dict(world.state.values)
    other.time_ms, other.height, other.counter = world.time_ms, world.height, world.counter
    return other


def test_a_pharmacy_that_lost_its_accreditation_cannot_fill_report_or_transfer(
    world: ContractHarness,
) -> None:
    claimed(issued(world))
    world.ok(WEST, cases.accrediting(LINDEN, not_after=0))
    for body in (cases.filling(), cases.reporting(), cases.transferring(to=HARBOUR)):
        assert world.refused(LINDEN, body) == "prescription.not_accredited"


def test_a_revoked_accreditation_takes_effect_before_fills_in_the_same_block(world: ContractHarness) -> None:
    claimed(issued(world))
    fill = world.sign(LINDEN, cases.filling())
    outcome = world.block([fill, world.sign(WEST, cases.accrediting(LINDEN, not_after=0))])
    assert [refused.code for _, refused in outcome.refusals] == ["prescription.not_accredited"]


def test_a_claim_needs_the_slip_signature_for_the_claiming_pharmacy(world: ContractHarness) -> None:
    issued(world)
    anybody = cases.signed(world, contract.Claim(cases.name(0), cases.place(1), cases.carried.UNSIGNED), None)
    assert world.refused(LINDEN, anybody) == "prescription.not_signed_for"
    assert world.refused(HARBOUR, cases.claiming(world, 0, LINDEN)) == "carried.other_carrier"
    stranger = contract.Claim(cases.name(0), cases.place(1), cases.carried.UNSIGNED)
    forged = cases.signed(world, stranger, LINDEN, key=LINDEN)
    assert world.refused(LINDEN, forged) == "carried.bad_signature"


def test_the_validity_period_includes_its_start_and_excludes_its_end(world: ContractHarness) -> None:
    first_ms, end_ms = cases.TODAY_MS + 5 * DAY_MS, cases.TODAY_MS + 9 * DAY_MS
    issued(world, from_ms=first_ms, until_ms=end_ms)
    world.time_ms = first_ms - w.STEP_MS - 1
    assert world.refused(LINDEN, cases.claiming(world, 0, LINDEN)) == "prescription.before_its_time"
    world.time_ms = first_ms - w.STEP_MS
    claimed(world)
    world.time_ms = end_ms - w.STEP_MS - 1
    world.ok(LINDEN, cases.filling(1, THIRD))
    world.time_ms = end_ms - w.STEP_MS
    assert world.refused(LINDEN, cases.filling(2, THIRD)) == "prescription.past_its_end"


def test_a_supply_on_a_cancelled_prescription_counts_entirely_as_excess(world: ContractHarness) -> None:
    issued(world)
    world.ok(CLINIC, cases.cancelling())
    anybodys = contract.Supply(
        contract.NO_NAME, contract.NO_NAME, 1, some("note", 32), cases.carried.UNSIGNED
    )
    unnamed = msgspec.structs.replace(
        cases.signed(world, anybodys, None), name=cases.name(1), next=cases.place(2)
    )
    assert world.refused(HARBOUR, unnamed) == "prescription.not_signed_for"
    world.ok(HARBOUR, cases.supplying(world, 1, THIRD, HARBOUR))
    assert (slip_of(world, 2).over, slip_of(world, 2).left) == (THIRD, WHOLE)


def test_only_the_holding_pharmacy_can_cancel_a_claimed_prescription(world: ContractHarness) -> None:
    """That pharmacy alone, in its own name; and it does not say that the doctor prescribed anew."""
    claimed(issued(world))
    assert world.refused(LINDEN, cases.cancelling_by_word(world, 1)) == "prescription.with_a_pharmacy"
    assert world.refused(LINDEN, cases.cancelling(1, replaced=True)) == "prescription.not_the_prescriber"
    world.ok(LINDEN, cases.cancelling(1))


# --- stuck ----------------------------------------------------------------------------------------------------------


def test_a_release_can_be_forced_after_thirty_days_of_pharmacy_inactivity(world: ContractHarness) -> None:
    claimed(issued(world))
    began_ms = world.time_ms
    world.time_ms = began_ms + 20 * DAY_MS
    # Neither the clinic's doings nor another pharmacy's begin its time anew.
    world.ok(CLINIC, cases.holding(1))
    world.ok(CLINIC, cases.resuming(2))
    world.ok(HARBOUR, cases.supplying(world, 3, 1, HARBOUR))
    world.time_ms = began_ms + contract.INACTIVITY_MS - 3 * w.STEP_MS
    assert world.refused(MILL, cases.releasing_by_word(world, 4)) == "prescription.with_a_pharmacy"
    assert world.refused(CLINIC, cases.releasing(4)) == "prescription.with_a_pharmacy"
    world.ok(MILL, cases.releasing_by_word(world, 4))
    claimed(world, HARBOUR, 5)


def test_a_third_party_cannot_force_a_release_without_the_slip_signature(world: ContractHarness) -> None:
    claimed(issued(world)).time_ms += 40 * DAY_MS
    assert world.refused(OTHER_CLINIC, cases.releasing()) == "prescription.not_signed_for"


@pytest.mark.parametrize("closed", ["suspended", "not accredited"])
def test_a_suspended_or_unaccredited_pharmacy_can_be_forced_to_release_at_once(
    world: ContractHarness, closed: str
) -> None:
    claimed(issued(world))
    if closed == "suspended":
        settle(world, LINDEN, "suspended")
    else:
        world.ok(WEST, cases.accrediting(LINDEN, not_after=0))
    world.ok(HARBOUR, cases.releasing_by_word(world), cases.claiming(world, 2, HARBOUR))
    assert slip_of(world, 3).pharmacy == HARBOUR.id


def test_a_slip_can_be_transferred_only_to_an_active_accredited_pharmacy(world: ContractHarness) -> None:
    claimed(issued(world))
    settle(world, HARBOUR, "suspended")
    dentist = w.actor("a pharmacist")
    world.ok(MILL, world.enrolment(dentist, MILL, identity.PRACTITIONER))
    world.ok(WEST, cases.accrediting(dentist))
    for who in (HARBOUR, dentist, CLINIC):
        assert world.refused(LINDEN, cases.transferring(to=who)) == "prescription.not_accredited"
    world.ok(LINDEN, cases.transferring(to=MILL))


def test_a_slip_moved_to_an_arbitrary_state_key_can_be_addressed_by_that_key(world: ContractHarness) -> None:
    claimed(issued(world))
    nowhere = some("a place without a name")
    world.ok(LINDEN, contract.Report(cases.name(1), nowhere, some("note", 32)))
    # Whoever knows where it stood is told where it stands, and the place serves as a name.
    (event,) = world.events
    assert cases.place(1) in event.subjects
    moved = contract.CHANGED.data
    assert isinstance(told := cases.codec.decode(event.data, moved, 1_024), contract.Changed)
    assert told.place == nowhere
    world.ok(CLINIC, contract.Hold(nowhere, cases.place(7)))
    assert slip_of(world, 7).stopped


def test_the_issuer_can_cancel_a_slip_whose_next_state_keys_are_occupied(world: ContractHarness) -> None:
    """By another clinic, which the patient told them."""
    issued(world)
    for number in range(1, 4):
        other = msgspec.structs.replace(cases.issuing(f"other {number}"), place=cases.place(number))
        world.ok(OTHER_CLINIC, other)
    world.ok(CLINIC, cases.cancelling(0))
    (event,) = world.events
    moved = cases.codec.decode(event.data, contract.Changed, 1_024)
    assert cases.place(0) in event.subjects
    assert moved.place not in [cases.place(number) for number in range(4)]
    found = contract.find(world.state, moved.place)
    assert found is not None
    assert (found[1].state, found[1].clinic) == ("cancelled", CLINIC.id)


def test_suspending_a_clinic_leaves_its_prescriptions_and_holds_in_force(world: ContractHarness) -> None:
    """What it stopped stays stopped: the doctor had a reason, and another doctor can prescribe."""
    issued(world)
    world.ok(CLINIC, cases.issuing("stopped"))
    world.ok(CLINIC, contract.Hold(cases.name(0, "stopped"), cases.place(1, "stopped")))
    settle(world, CLINIC, "suspended")
    claimed(world)
    world.ok(LINDEN, cases.filling())
    assert world.refused(LINDEN, cases.claiming(world, 1, LINDEN, "stopped")) == "prescription.on_hold"
    by_word = contract.Cancel(
        cases.name(1, "stopped"), cases.place(2, "stopped"), False, cases.carried.UNSIGNED
    )
    world.ok(LINDEN, cases.signed(world, by_word, None))


def test_another_issuer_can_accredit_once_the_first_issuer_is_suspended(world: ContractHarness) -> None:
    second = w.actor("another issuer")
    settle(world, second)
    known = identity.IDENTITIES.get(world.state, second.id)
    assert known is not None
    world.state.values[identity.IDENTITIES.key(second.id)] = cases.codec.encode(
        msgspec.structs.replace(known, roles=["issuer"])
    )
    assert world.refused(second, cases.accrediting(LINDEN, not_after=0)) == (
        "prescription.accredited_by_another"
    )
    settle(world, WEST, "suspended")
    assert not contract.may(world.state, LINDEN.id, "dispense", world.time_ms)
    world.ok(second, cases.accrediting(LINDEN))
    assert contract.may(world.state, LINDEN.id, "dispense", world.time_ms)


def test_accreditations_end_when_their_issuer_loses_the_issuer_role(world: ContractHarness) -> None:
    known = identity.IDENTITIES.get(world.state, WEST.id)
    assert known is not None
    without = msgspec.structs.replace(known, roles=["authority"])
    world.state.values[identity.IDENTITIES.key(WEST.id)] = cases.codec.encode(without)
    assert world.refused(CLINIC, cases.issuing()) == "prescription.not_accredited"


def test_a_prescription_can_be_put_on_hold_before_its_first_day(world: ContractHarness) -> None:
    issued(world, from_ms=cases.TODAY_MS + 5 * DAY_MS)
    world.ok(CLINIC, cases.holding())


def test_an_interval_longer_than_any_slip_is_refused(world: ContractHarness) -> None:
    bad = cases.issuing(every_ms=contract.LIFETIME_MS_MAX + DAY_MS)
    assert world.refused(CLINIC, bad) == "prescription.bad_limits"


def test_any_member_can_clear_a_slip_thirty_days_after_it_expires(world: ContractHarness) -> None:
    issued(world)
    world.ok(CLINIC, cases.issuing("longer", until_ms=cases.TODAY_MS + 300 * DAY_MS))
    both = contract.Clear([cases.name(0), cases.name(0, "longer"), some("unknown")])
    assert world.refused(MILL, both) == "prescription.nothing_to_clear"
    world.time_ms = cases.TODAY_MS + 119 * DAY_MS
    assert world.refused(MILL, both) == "prescription.nothing_to_clear"
    world.time_ms = cases.TODAY_MS + 120 * DAY_MS
    world.ok(MILL, both)
    assert contract.find(world.state, cases.name(0)) is None
    assert contract.find(world.state, cases.name(0, "longer")) is not None
