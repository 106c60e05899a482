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


def test_two_pharmacies_press_at_once(world: ContractHarness) -> None:
    """Each claims and fills in one transaction; both are in one block."""
    issued(world)
    pressed = [world.sign(who, cases.claiming(world, 0, who), cases.filling()) for who in (LINDEN, HARBOUR)]
    outcome = world.block(pressed)
    assert [refused.code for _, refused in outcome.refusals] == ["prescription.unknown"]
    assert slip_of(world, 2).state == "filled"
    assert world.refused(HARBOUR, cases.claiming(world, 2, HARBOUR)) == "prescription.used_up"


def test_the_same_filling_sent_again(world: ContractHarness) -> None:
    claimed(issued(world))
    fill = cases.filling(parts=THIRD)
    world.ok(LINDEN, fill)
    assert world.refused(LINDEN, fill) == "prescription.unknown"
    assert slip_of(world, 2).left == WHOLE - THIRD


def test_a_pharmacy_hands_in_again_what_the_patient_signed_for_once(world: ContractHarness) -> None:
    """It brings the slip back to where it stood when the patient signed."""
    issued(world)
    claim = cases.claiming(world, 0, LINDEN)
    world.ok(LINDEN, claim)
    back = contract.Release(cases.name(1), cases.place(0), None)
    world.ok(LINDEN, back)
    assert world.refused(LINDEN, claim) == "carried.used_already"


def test_an_emergency_supply_that_is_taken_back_gives_no_further_filling(world: ContractHarness) -> None:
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


def test_a_supply_beyond_the_whole_counts_and_opens_nothing(world: ContractHarness) -> None:
    claimed(issued(world))
    world.ok(LINDEN, cases.filling())
    world.ok(HARBOUR, cases.supplying(world, 2, THIRD, HARBOUR))
    assert (slip_of(world, 3).state, slip_of(world, 3).over) == ("filled", THIRD)
    world.ok(HARBOUR, cases.reversing(3))
    assert (slip_of(world, 4).state, slip_of(world, 4).over, slip_of(world, 4).left) == ("filled", 0, 0)


def test_deleting_the_slip_hides_no_supply(world: ContractHarness) -> None:
    """Filled, deleted, and then shown on paper to a pharmacy without a network."""
    claimed(issued(world))
    world.ok(LINDEN, cases.filling())
    world.ok(LINDEN, cases.cancelling_by_word(world, 2))
    deleted = slip_of(world, 3)
    assert (deleted.state, deleted.text, deleted.note) == ("deleted", contract.NO_TEXT, None)
    assert world.refused(HARBOUR, cases.claiming(world, 3, HARBOUR)) == "prescription.deleted"
    world.ok(HARBOUR, cases.supplying(world, 3, THIRD, HARBOUR))
    assert slip_of(world, 4).over == THIRD


def test_a_supply_is_handed_in_after_the_slip_moved(world: ContractHarness) -> None:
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


def test_what_is_given_again_after_a_reversal_begins_its_own_interval(world: ContractHarness) -> None:
    claimed(in_thirds(world))
    world.ok(LINDEN, cases.filling(1, THIRD))
    world.time_ms += 24 * DAY_MS
    world.ok(LINDEN, cases.reversing(2))
    world.ok(LINDEN, cases.filling(3, THIRD))
    world.time_ms += 2 * DAY_MS
    assert world.refused(LINDEN, cases.filling(4, THIRD)) == "prescription.too_early"
    world.time_ms += 23 * DAY_MS
    world.ok(LINDEN, cases.filling(4, THIRD))


def test_a_filling_is_paid_for_or_taken_back(world: ContractHarness) -> None:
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


def test_who_may_not_dispense_any_more_gives_nothing(world: ContractHarness) -> None:
    claimed(issued(world))
    world.ok(WEST, cases.accrediting(LINDEN, not_after=0))
    for body in (cases.filling(), cases.reporting(), cases.transferring(to=HARBOUR)):
        assert world.refused(LINDEN, body) == "prescription.not_accredited"


def test_a_revocation_runs_before_the_fillings_of_its_block(world: ContractHarness) -> None:
    claimed(issued(world))
    fill = world.sign(LINDEN, cases.filling())
    outcome = world.block([fill, world.sign(WEST, cases.accrediting(LINDEN, not_after=0))])
    assert [refused.code for _, refused in outcome.refusals] == ["prescription.not_accredited"]


def test_a_claim_is_for_one_pharmacy(world: ContractHarness) -> None:
    issued(world)
    anybody = cases.signed(world, contract.Claim(cases.name(0), cases.place(1), cases.carried.UNSIGNED), None)
    assert world.refused(LINDEN, anybody) == "prescription.not_signed_for"
    assert world.refused(HARBOUR, cases.claiming(world, 0, LINDEN)) == "carried.other_carrier"
    stranger = contract.Claim(cases.name(0), cases.place(1), cases.carried.UNSIGNED)
    forged = cases.signed(world, stranger, LINDEN, key=LINDEN)
    assert world.refused(LINDEN, forged) == "carried.bad_signature"


def test_the_first_and_the_last_moment(world: ContractHarness) -> None:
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


def test_what_was_cancelled_covers_no_supply(world: ContractHarness) -> None:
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


def test_who_ends_what_a_pharmacy_is_at_work_on(world: ContractHarness) -> None:
    """That pharmacy alone, in its own name; and it does not say that the doctor prescribed anew."""
    claimed(issued(world))
    assert world.refused(LINDEN, cases.cancelling_by_word(world, 1)) == "prescription.with_a_pharmacy"
    assert world.refused(LINDEN, cases.cancelling(1, replaced=True)) == "prescription.not_the_prescriber"
    world.ok(LINDEN, cases.cancelling(1))


# --- stuck ----------------------------------------------------------------------------------------------------------


def test_a_pharmacy_that_is_silent_lets_go_after_thirty_days(world: ContractHarness) -> None:
    claimed(issued(world))
    began_ms = world.time_ms
    world.time_ms = began_ms + 20 * DAY_MS
    # Neither the clinic's doings nor another pharmacy's begin its time anew.
    world.ok(CLINIC, cases.holding(1))
    world.ok(CLINIC, cases.resuming(2))
    world.ok(HARBOUR, cases.supplying(world, 3, 1, HARBOUR))
    world.time_ms = began_ms + contract.SILENT_MS - 3 * w.STEP_MS
    assert world.refused(MILL, cases.releasing_by_word(world, 4)) == "prescription.with_a_pharmacy"
    assert world.refused(CLINIC, cases.releasing(4)) == "prescription.with_a_pharmacy"
    world.ok(MILL, cases.releasing_by_word(world, 4))
    claimed(world, HARBOUR, 5)


def test_a_silent_pharmacy_lets_go_by_nobody_elses_wish(world: ContractHarness) -> None:
    claimed(issued(world)).time_ms += 40 * DAY_MS
    assert world.refused(OTHER_CLINIC, cases.releasing()) == "prescription.not_signed_for"


@pytest.mark.parametrize("closed", ["suspended", "not accredited"])
def test_a_pharmacy_that_closed_lets_go_at_once(world: ContractHarness, closed: str) -> None:
    claimed(issued(world))
    if closed == "suspended":
        settle(world, LINDEN, "suspended")
    else:
        world.ok(WEST, cases.accrediting(LINDEN, not_after=0))
    world.ok(HARBOUR, cases.releasing_by_word(world), cases.claiming(world, 2, HARBOUR))
    assert slip_of(world, 3).pharmacy == HARBOUR.id


def test_nobody_is_given_a_slip_who_could_not_fill_it(world: ContractHarness) -> None:
    claimed(issued(world))
    settle(world, HARBOUR, "suspended")
    dentist = w.actor("a pharmacist")
    world.ok(MILL, world.enrolment(dentist, MILL, identity.PRACTITIONER))
    world.ok(WEST, cases.accrediting(dentist))
    for who in (HARBOUR, dentist, CLINIC):
        assert world.refused(LINDEN, cases.transferring(to=who)) == "prescription.not_accredited"
    world.ok(LINDEN, cases.transferring(to=MILL))


def test_a_slip_that_was_put_where_nobody_has_the_name(world: ContractHarness) -> None:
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


def test_a_doctor_stops_a_slip_whose_next_places_are_taken(world: ContractHarness) -> None:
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


def test_a_clinic_that_is_suspended_leaves_its_slips(world: ContractHarness) -> None:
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


def test_an_issuer_that_is_gone_is_followed_by_another(world: ContractHarness) -> None:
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


def test_an_institution_that_is_no_issuer_any_more_has_accredited_nobody(world: ContractHarness) -> None:
    known = identity.IDENTITIES.get(world.state, WEST.id)
    assert known is not None
    without = msgspec.structs.replace(known, roles=["authority"])
    world.state.values[identity.IDENTITIES.key(WEST.id)] = cases.codec.encode(without)
    assert world.refused(CLINIC, cases.issuing()) == "prescription.not_accredited"


def test_a_slip_is_stopped_before_its_first_day(world: ContractHarness) -> None:
    issued(world, from_ms=cases.TODAY_MS + 5 * DAY_MS)
    world.ok(CLINIC, cases.holding())


def test_an_interval_longer_than_any_slip_is_refused(world: ContractHarness) -> None:
    bad = cases.issuing(every_ms=contract.LIFETIME_MS_MAX + DAY_MS)
    assert world.refused(CLINIC, bad) == "prescription.bad_limits"


def test_what_is_over_is_cleared_by_anybody(world: ContractHarness) -> None:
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
