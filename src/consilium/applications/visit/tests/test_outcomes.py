"""Who came, who said what, and where the money is then: every row of the contract's table, with real accounts."""

from __future__ import annotations

import pytest

from consilium.applications.accounts import contract as money
from consilium.applications.accounts.tests import cases as bank
from consilium.applications.visit import contract
from consilium.applications.visit.contract import MINUTE_MS, Settle
from consilium.applications.visit.tests import cases
from consilium.applications.visit.tests.cases import BEGINS_MS, VISIT, joining
from consilium.applications.visit.tests.outcomes_fixtures import (
    END_MS,
    FEE,
    PLEDGED_UNTIL_MS,
    awaited,
    free,
    pledging,
)
from consilium.client.operations.identity import carried
from consilium.contracts.kernel.earning import about_key
from consilium.contracts.people.credentials import RevokeCredential
from consilium.testkit.contracts import DAY_MS, NORTH, SOUTH, WEST, ContractHarness, some

BOTH = ("patient", "clinician")
EARNS_BY = about_key(cases.SLIP.key.public)


def offered() -> ContractHarness:
    """Hours for tomorrow at nine, and somebody with a voucher."""
    made = ContractHarness().populate()
    for who, body in (*bank.READY, bank.GIVEN, *cases.READY):
        made.ok(who, body(made) if callable(body) else body)
    made.ok(SOUTH, cases.offering(made, currency=bank.USD, fee=FEE))
    return made


@pytest.fixture
def world() -> ContractHarness:
    """Booked with a voucher."""
    made = offered()
    made.ok(SOUTH, pledging(made), cases.booking(made))
    return made


def at(world: ContractHarness, minutes: int) -> ContractHarness:
    """So many minutes after the start. The next block is there a second later."""
    world.time_ms = BEGINS_MS + minutes * MINUTE_MS
    return world


def joined(world: ContractHarness, *sides: str) -> ContractHarness:
    at(world, -5)
    for side in sides:
        world.ok(NORTH, joining(world, side))  # type: ignore[arg-type]
    return world


def collect(world: ContractHarness) -> str:
    """Whether the clinic gets the fee."""
    return world.leaf(SOUTH, money.Collect(bank.giving().hold, VISIT)).code


def state(world: ContractHarness) -> str:
    found = contract.VISITS.get(world.state, VISIT)
    return "gone" if found is None else found.state


def facts(world: ContractHarness) -> set[str]:
    known = ((contract.OWED, VISIT), (contract.KEPT, VISIT), (contract.ATTENDED, EARNS_BY))
    return {
        one.name.partition(".")[2]
        for one, about in known
        if one.stands(world.state, world.time_ms, SOUTH.id, about)
    }


def nothing_is_owed(world: ContractHarness) -> None:
    """The clinic gets nothing, and Ada has all her money back by itself."""
    assert facts(world) == set()
    assert collect(world) == "accounts.unseen"
    assert free(world) == 15_00
    world.time_ms = PLEDGED_UNTIL_MS
    assert free(world) == 40_00
    assert collect(world) == "accounts.not_pledged"


def test_a_booking_succeeds_if_its_escrow_operation_was_already_submitted_separately() -> None:
    """Others see on its way that the money is to wait, and any of them may hand that in alone."""
    world = offered()
    signed = pledging(world)
    world.ok(NORTH, signed)
    world.ok(SOUTH, signed, cases.booking(world))
    assert (state(world), free(world)) == ("booked", 15_00)


def test_the_clinic_hosts_the_signaling_channel_for_both_sides(world: ContractHarness) -> None:
    """Else the clinician sits in the room of one node, and the patient in that of another."""
    room = contract.ROOM.find(world.state, VISIT)
    assert room is not None
    assert room.keeper == SOUTH.id
    assert room.sides == (cases.SLIP.key.public, cases.DESK.key.public)


# --- the table ------------------------------------------------------------------------------------------------------


def test_the_fee_is_collected_at_once_if_both_sides_confirm_the_visit(world: ContractHarness) -> None:
    at(joined(world, *BOTH), 20)
    hold = bank.giving().hold
    world.ok(SOUTH, cases.ending(world), cases.confirming(world), money.Collect(hold, VISIT))
    assert state(world) == "kept"
    assert facts(world) == {"kept", "attended"}  # the money used up that it is owed
    assert free(world) == 15_00
    assert collect(world) == "accounts.not_pledged"


def test_the_fee_is_owed_if_the_patient_does_not_object_within_a_day(world: ContractHarness) -> None:
    at(joined(world, *BOTH), 20)
    world.ok(SOUTH, cases.ending(world))
    assert (state(world), facts(world), collect(world)) == ("ended", set(), "accounts.unseen")
    assert world.refused(SOUTH, Settle(VISIT)) == "visit.not_yet"
    world.time_ms += DAY_MS
    assert world.refused(NORTH, cases.objecting(world)) == "visit.closed"
    world.ok(SOUTH, Settle(VISIT))
    assert (state(world), facts(world), collect(world)) == ("kept", {"owed", "kept", "attended"}, "ok")


def test_no_fee_is_owed_if_the_patient_objects(world: ContractHarness) -> None:
    at(joined(world, *BOTH), 20)
    world.ok(SOUTH, cases.ending(world))
    world.ok(NORTH, cases.objecting(world))
    world.time_ms += 2 * DAY_MS
    assert world.refused(SOUTH, Settle(VISIT)) == "visit.closed"
    nothing_is_owed(world)


def test_the_fee_is_owed_if_the_patient_confirms_after_objecting(world: ContractHarness) -> None:
    at(joined(world, *BOTH), 20)
    world.ok(SOUTH, cases.ending(world))
    world.ok(NORTH, cases.objecting(world))
    world.time_ms += 3 * DAY_MS
    world.ok(NORTH, cases.confirming(world))
    assert (state(world), facts(world)) == (
        "kept",
        set(),
    )  # another member handed it in: the clinic makes its own facts
    world.ok(SOUTH, Settle(VISIT))
    assert collect(world) == "ok"
    assert world.refused(SOUTH, Settle(VISIT)) == "visit.closed"


def test_no_fee_is_owed_if_the_clinician_records_no_outcome(world: ContractHarness) -> None:
    at(joined(world, *BOTH), 30)
    world.time_ms += DAY_MS
    assert world.refused(SOUTH, cases.ending(world)) == "visit.closed"
    nothing_is_owed(world)


def test_the_fee_is_owed_if_the_clinician_waits_ten_minutes_for_an_absent_patient(
    world: ContractHarness,
) -> None:
    at(joined(world, "clinician"), 9)
    assert world.refused(SOUTH, cases.ending(world, missed=True)) == "visit.nobody_waited"
    at(world, 10)
    assert world.refused(SOUTH, cases.ending(world)) == "visit.not_joined"
    world.ok(SOUTH, cases.ending(world, missed=True))
    assert (state(world), facts(world), collect(world)) == ("missed", {"owed"}, "ok")
    assert world.refused(NORTH, joining(world, "patient")) == "visit.closed"


@pytest.mark.parametrize("sides", [(), ("patient",)])
def test_no_fee_is_owed_if_the_clinician_is_absent(world: ContractHarness, sides: tuple[str, ...]) -> None:
    at(joined(world, *sides), 25)
    for missed in (False, True):
        refused = world.refused(SOUTH, cases.ending(world, missed=missed))
        assert refused in ("visit.closed", "visit.not_joined")
    nothing_is_owed(world)


def test_a_clinician_who_joins_late_cannot_mark_the_visit_as_missed(world: ContractHarness) -> None:
    at(world, 21)
    world.ok(SOUTH, joining(world, "clinician"))
    at(world, 40)
    assert world.refused(SOUTH, cases.ending(world, missed=True)) == "visit.nobody_waited"
    nothing_is_owed(world)


# --- cancelled ------------------------------------------------------------------------------------------------------


def test_timely_cancellation_frees_the_slot_and_refunds_the_fee(world: ContractHarness) -> None:
    world.ok(NORTH, cases.cancelling(world))
    assert state(world) == "cancelled"
    world.ok(SOUTH, money.Waive(bank.giving().hold, VISIT))
    assert free(world) == 40_00
    hours = contract.OFFERS.get(world.state, some("hours"))
    assert hours is not None
    assert hours.places == [None] * 4


def test_a_patient_who_cancels_late_owes_the_fee(world: ContractHarness) -> None:
    at(world, -60)
    world.ok(NORTH, cases.cancelling(world))
    assert (state(world), facts(world)) == ("missed", set())
    world.ok(SOUTH, Settle(VISIT))
    assert (facts(world), collect(world)) == ({"owed"}, "ok")


def test_no_fee_is_owed_if_the_clinic_cancels_the_visit(world: ContractHarness) -> None:
    at(joined(world, *BOTH), 5)
    world.ok(SOUTH, contract.Cancel(VISIT, None), money.Waive(bank.giving().hold, VISIT))
    assert (state(world), free(world)) == ("cancelled", 40_00)
    assert world.refused(SOUTH, cases.ending(world)) == "visit.closed"


# --- one clear answer on both sides ---------------------------------------------------------------------------------


def test_a_revoked_licence_blocks_joining_and_no_fee_is_owed(world: ContractHarness) -> None:
    at(world, -60)
    world.ok(WEST, RevokeCredential(some("credential/visits")))
    at(world, 0)
    assert {world.refused(SOUTH, joining(world, side)) for side in BOTH} == {"visit.not_licensed"}  # type: ignore[arg-type]
    nothing_is_owed(world)


def test_a_visit_is_not_missed_if_the_licence_is_revoked_after_the_clinician_joins(
    world: ContractHarness,
) -> None:
    """The patient is turned away, and has not stayed away."""
    joined(world, "clinician")
    world.ok(WEST, RevokeCredential(some("credential/visits")))
    at(world, 15)
    assert world.refused(SOUTH, joining(world, "patient")) == "visit.not_licensed"
    assert world.refused(SOUTH, cases.ending(world, missed=True)) == "visit.not_licensed"
    nothing_is_owed(world)


def test_late_cancellation_is_free_if_the_licence_was_revoked(world: ContractHarness) -> None:
    at(world, -60)
    world.ok(WEST, RevokeCredential(some("credential/visits")))
    world.ok(NORTH, cases.cancelling(world))
    assert state(world) == "cancelled"


def test_a_revoked_permit_blocks_joining_and_no_fee_is_owed(world: ContractHarness) -> None:
    world.ok(WEST, cases.permitting(days=0))
    at(world, 0)
    assert {world.refused(SOUTH, joining(world, side)) for side in BOTH} == {"visit.not_permitted"}  # type: ignore[arg-type]
    nothing_is_owed(world)


def test_a_changed_consent_form_must_be_accepted_before_the_visit_proceeds(world: ContractHarness) -> None:
    """Both read the new one, and then the visit goes on. Who has not read it yet owes nothing."""
    for who, body in cases.publishing(SOUTH, cases.LATER_FORM, 2):
        world.ok(who, body)  # type: ignore[arg-type]
    world.ok(SOUTH, cases.using(cases.LATER_FORM, 2))
    at(world, 0)
    assert {world.refused(SOUTH, joining(world, side)) for side in BOTH} == {"visit.form_out_of_date"}  # type: ignore[arg-type]
    later = cases.form_of(cases.LATER_FORM, 2)
    world.ok(SOUTH, joining(world, "clinician", later))
    at(world, 15)
    assert world.refused(SOUTH, cases.ending(world, missed=True)) == "visit.form_out_of_date"
    world.ok(SOUTH, joining(world, "patient", later))
    world.ok(SOUTH, cases.ending(world), cases.confirming(world))
    found = contract.VISITS.get(world.state, VISIT)
    assert found is not None
    assert (found.state, found.form) == ("kept", later)


# --- once -----------------------------------------------------------------------------------------------------------


def test_a_booking_token_cannot_book_or_confirm_twice(world: ContractHarness) -> None:
    again = cases.booking(world, place=1)
    assert world.refused(SOUTH, again) == "visit.slip_used"
    at(joined(world, *BOTH), 20)
    world.ok(SOUTH, cases.ending(world), cases.confirming(world))
    assert world.refused(SOUTH, cases.confirming(world)) == "visit.closed"
    assert world.refused(SOUTH, cases.ending(world)) == "visit.closed"


def test_a_booking_token_cannot_be_reused_after_its_visit_is_cleared(world: ContractHarness) -> None:
    """Whoever booked with it again could keep the clinic from its fee: a fact stands once."""
    at(joined(world, *BOTH), 20)
    world.ok(SOUTH, cases.ending(world), cases.confirming(world))
    world.time_ms = cases.until_ms(3) + contract.RETENTION_MS
    world.ok(NORTH, contract.Clear([VISIT, some("hours")]))
    assert state(world) == "gone"
    begins = BEGINS_MS + 60 * DAY_MS
    world.ok(SOUTH, cases.offering(world, "later", from_ms=begins))
    assert world.refused(SOUTH, cases.booking(world, label="later")) == "visit.slip_used"


def test_a_booking_token_can_use_the_attendance_attestation_but_not_the_billing_ones(
    world: ContractHarness,
) -> None:
    at(joined(world, *BOTH), 20)
    world.ok(SOUTH, cases.ending(world), cases.confirming(world))
    known = (contract.OWED, contract.KEPT, contract.ATTENDED)
    reached = [one for one in known if one.stands(world.state, world.time_ms, SOUTH.id, EARNS_BY)]
    assert reached == [contract.ATTENDED]


def test_booking_rejects_an_escrow_with_the_wrong_expiry_amount_or_payee(world: ContractHarness) -> None:
    """What another application set aside fits this very visit, or does not count."""
    for other in (
        {"until_ms": PLEDGED_UNTIL_MS - 1},
        {"amount": FEE - 1},
        {"to": NORTH.id, "fact": money.Awaited(contract.OWED.name, NORTH.id, VISIT)},
    ):
        made = ContractHarness().populate()
        for who, body in (*bank.READY, bank.GIVEN, *cases.READY):
            made.ok(who, body(made) if callable(body) else body)
        made.ok(SOUTH, cases.offering(made, currency=bank.USD, fee=FEE))
        plain = {"to": SOUTH.id, "amount": FEE, "fact": awaited(), "until_ms": PLEDGED_UNTIL_MS, **other}
        bare = money.Pledge(hold=bank.giving().hold, act=carried.UNSIGNED, **plain)  # type: ignore[arg-type]
        pledged = cases.said(made, bank.VOUCHER, bare)
        assert made.refused(SOUTH, pledged, cases.booking(made)) == "visit.not_pledged"
        held = money.HOLDS.get(made.state, bank.giving().hold)
        assert held is not None
        assert money.unpledged_amount(held, made.time_ms) == 40_00


# --- hours ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("minutes", "places", "answer"),
    [
        (-120, 4, "ok"),
        (-120, 5, "visit.overlapping"),
        (30, 1, "visit.overlapping"),
        (120, 1, "ok"),
        (-23 * 60, 46, "ok"),
        (-23 * 60, 47, "visit.overlapping"),
    ],
)
def test_a_clinicians_offers_at_two_institutions_cannot_overlap(
    world: ContractHarness, minutes: int, places: int, answer: str
) -> None:
    """Also where they begin the day before."""
    world.time_ms -= DAY_MS
    world.ok(WEST, cases.permitting())
    begins = BEGINS_MS + minutes * MINUTE_MS
    offered = cases.offering(world, "elsewhere", NORTH, from_ms=begins, places=places)
    assert world.leaf(NORTH, offered).code == answer


def test_withdrawn_slots_can_be_offered_elsewhere_once_none_is_booked(world: ContractHarness) -> None:
    """Once nobody has booked them."""
    elsewhere = cases.offering(world, "elsewhere", NORTH)
    world.ok(SOUTH, contract.Withdraw(some("hours")))
    assert world.refused(NORTH, elsewhere) == "visit.overlapping"
    assert world.refused(SOUTH, cases.booking(world, 1, cases.OTHER_SLIP)) == "visit.taken"
    world.ok(SOUTH, contract.Cancel(VISIT, None), contract.Withdraw(some("hours")))
    world.ok(NORTH, elsewhere)


# --- off the chain --------------------------------------------------------------------------------------------------


def side(world: ContractHarness, key: bytes) -> int | None:
    return contract.ROOM.side_of(world.state, VISIT, key, world.time_ms)


def test_the_signaling_channel_admits_only_both_sides_around_the_visit_time(world: ContractHarness) -> None:
    patient, desk, other = (one.key.public for one in (cases.SLIP, cases.DESK, cases.OTHER_DESK))
    at(world, -16)
    assert (side(world, patient), side(world, desk)) == (None, None)
    at(world, -15)
    assert [side(world, key) for key in (patient, desk, other)] == [0, 1, None]
    at(world, 89)
    assert side(world, patient) == 0  # they may still be talking
    at(world, 90)
    assert side(world, patient) is None


def test_cancelling_a_visit_closes_its_signaling_channel(world: ContractHarness) -> None:
    at(world, -5)
    world.ok(SOUTH, contract.Cancel(VISIT, None))
    assert side(world, cases.SLIP.key.public) is None


def test_clinic_and_patient_can_read_the_note_for_thirty_days_after_the_visit(world: ContractHarness) -> None:
    def readers() -> list[bool]:
        keys = (SOUTH.id, cases.SLIP.key.public, cases.DESK.key.public, NORTH.id)
        return [contract.LETTER.may_read(world.state, VISIT, key, world.time_ms) for key in keys]

    assert readers() == [True, True, False, False]
    world.time_ms = END_MS + contract.RETENTION_MS
    assert readers() == [False] * 4
