"""The rules of an appointment: its booking note, its states, its resources and its Encounter's receivers."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock, Mock
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from consilium.appkit import PatientRequest, deaths, fhir_problems, hooks
from consilium.applications.visit import database as store
from consilium.applications.visit.formats import fhir
from consilium.applications.visit.model import appointment as model, booking_note
from consilium.applications.visit.model.appointment import Appointment, Code, Service
from consilium.applications.visit.model.booking_note import Choice, Letter
from consilium.applications.visit.routes import appointments as routes
from consilium.applications.visit.workflows import appointments, calls, encounters
from consilium.contracts.api import DAY_MS, classes
from consilium.database import Database
from consilium.formats import strict

ADA, LEE, DEMIR = b"a" * 16, b"l" * 16, b"d" * 16
START_MS = 1_800_000_000_000 + 18 * 3_600_000
"""16 January 2027 at 02:00 UTC, which is still 15 January in Chicago."""
IN_PERSON = Choice(is_in_person=True)
BOOKED = Appointment(
    id=b"i" * 16,
    visit=b"v" * 16,
    patient=ADA,
    created_ms=0,
    status="booked",
    start_ms=START_MS,
    end_ms=START_MS + 600_000,
    clinician=LEE,
)
ARRIVED = replace(BOOKED, status="arrived", arrived_ms=START_MS)
HYPERTENSION = Code("http://hl7.org/fhir/sid/icd-10-cm", "I10", "Hypertension")
OFFICE_VISIT = Code("http://www.ama-assn.org/go/cpt", "99213")


def test_a_choice_travels_in_the_reason_and_a_damaged_one_stays_visible() -> None:
    note = Letter("Ada", reason=booking_note.with_choice("My knee\nhurts", IN_PERSON))
    assert booking_note.split_choice(note) == (Letter("Ada", reason="My knee\nhurts"), IN_PERSON)
    damaged = replace(note, reason=note.reason[:-1])
    assert booking_note.split_choice(damaged) == (damaged, Choice())


@pytest.mark.parametrize(
    ("appointment", "state", "patient_ms", "clinician_ms", "status"),
    [
        (BOOKED, "booked", 1, None, "arrived"),
        (BOOKED, "cancelled", None, None, "cancelled"),
        (BOOKED, "missed", None, None, "cancelled"),
        (BOOKED, "missed", None, 1, "no-show"),
        (ARRIVED, "cancelled", 1, None, "cancelled"),
        (ARRIVED, "cancelled", None, None, "arrived"),
        (replace(ARRIVED, choice=IN_PERSON), "cancelled", 1, None, "arrived"),
        (replace(BOOKED, status="no-show"), "cancelled", None, None, "no-show"),
        (replace(BOOKED, status="no-show"), "booked", 1, None, "arrived"),
    ],
)
def test_an_appointment_follows_the_ledger(
    appointment: Appointment, state: str, patient_ms: int | None, clinician_ms: int | None, status: str
) -> None:
    visit = Mock(state=state, patient_ms=patient_ms, clinician_ms=clinician_ms, said_ms=None)
    assert model.following(appointment, visit).status == status


def test_the_resources_are_valid_and_dated_in_the_institutions_zone() -> None:
    finished = replace(
        ARRIVED,
        status="finished",
        ended_ms=START_MS + 1,
        choice=IN_PERSON,
        service=Service("skin", "Skin check", "12 River Road"),
        diagnoses=(HYPERTENSION,),
        performed_service=OFFICE_VISIT,
    )
    with strict.serving_in_zone(ZoneInfo("America/Chicago")):
        walk_in = replace(ARRIVED, is_walk_in=True, clinician=b"", end_ms=START_MS)
        for appointment in (ARRIVED, walk_in, finished, replace(finished, status="entered-in-error")):
            resources = fhir.appointment_resource(appointment), fhir.encounter_resource(appointment)
            assert [fhir_problems(resource) for resource in resources] == [[], []]
            assert resources[1]["period"]["start"] == "2027-01-15T20:00:00-06:00"


def test_a_colleagues_forgotten_encounter_takes_no_new_notes() -> None:
    assert encounters.find_open([BOOKED, ARRIVED], DEMIR, START_MS + 1) == ARRIVED
    assert encounters.find_open([ARRIVED], DEMIR, START_MS + DAY_MS) is None
    assert encounters.find_open([ARRIVED], LEE, START_MS + DAY_MS) == ARRIVED


@pytest.mark.parametrize(("hours_later", "arrived_ms"), [(3, START_MS + 3 * 3_600_000), (12, START_MS)])
async def test_a_check_in_on_a_later_day_keeps_the_date_of_service(
    database: Database, hours_later: int, arrived_ms: int
) -> None:
    with strict.serving_in_zone(ZoneInfo("America/Chicago")):
        arrived = await encounters.check_in(database, BOOKED, (), START_MS + hours_later * 3_600_000)
    assert arrived.arrived_ms == arrived_ms


async def test_two_receptionists_open_one_encounter_for_a_walk_in(database: Database) -> None:
    async def check_in(visit: bytes, now_ms: int) -> bytes:
        walk_in = Appointment(id=visit, visit=visit, patient=ADA, created_ms=now_ms, choice=IN_PERSON)
        return (await encounters.check_in_walk_in(database, walk_in, ())).visit

    first, second = b"1" * 16, b"2" * 16
    assert await check_in(first, START_MS) == await check_in(second, START_MS + 1) == first
    assert await check_in(second, START_MS + DAY_MS) == second
    listed = await appointments.read(
        database, lambda transaction: store.walk_ins(transaction, START_MS, START_MS + DAY_MS)
    )
    assert [appointment.visit for appointment in listed] == [first]


@pytest.mark.parametrize(("status", "statuses"), [("booked", ["booked"]), ("no-show", ["no-show", "booked"])])
async def test_rebooking_moves_a_booked_appointment_and_keeps_a_no_show(
    database: Database, monkeypatch: pytest.MonkeyPatch, status: Any, statuses: list[str]
) -> None:
    earlier = replace(BOOKED, status=status, booked_by=ADA)
    pending = Appointment(id=b"n" * 16, visit=b"w" * 16, patient=ADA, created_ms=0, replaces=earlier.visit)
    await appointments.write(
        database, lambda transaction: [appointments.save(transaction, row, 0) for row in (earlier, pending)]
    )
    visit = Mock(clinic=DEMIR, state="booked", patient_ms=None, from_ms=START_MS + 1, until_ms=START_MS + 2)
    session = AsyncMock(identity=DEMIR, clock_ms=0)
    session.states.return_value, session.state.return_value = [visit], Mock(practitioner=LEE, fee=0)
    monkeypatch.setattr(hooks.LISTED_SERVICES, "providers", list)
    await appointments.refresh(session, database, [pending.visit])
    stored = await appointments.read(database, lambda transaction: store.of_patient(transaction, ADA))
    assert [appointment.status for appointment in stored] == statuses
    assert (stored[0].id, stored[-1].visit, stored[-1].booked_by) == (earlier.id, pending.visit, ADA)


async def test_receivers_learn_of_each_outcome_once_although_one_attempt_fails(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    receive = Mock(side_effect=[OSError("crash"), None, None])
    monkeypatch.setattr(hooks.ENCOUNTER_RECEIVER, "providers", lambda: [lambda _: receive])
    await encounters.check_in(database, BOOKED, (), START_MS)
    outcome: dict[str, Any] = {
        "clinician": LEE,
        "clinician_name": "Dr Lee",
        "patient_name": "Ada",
        "birth_date": "",
    }
    outcome |= {"diagnoses": [HYPERTENSION], "service": OFFICE_VISIT, "is_self_paid": None}
    with pytest.raises(OSError, match="crash"):
        await encounters.finish(database, BOOKED.visit, (), **outcome, now_ms=START_MS)
    assert await appointments.read(database, lambda transaction: store.has_status(transaction, ["arrived"]))
    for now_ms in (START_MS, START_MS + 1):
        await encounters.finish(database, BOOKED.visit, (), **outcome, now_ms=now_ms)
    for _ in range(2):
        await encounters.retract(database, BOOKED.visit, START_MS)
    _, finished, retracted = (call.args[1] for call in receive.call_args_list)
    assert (finished.patient, finished.diagnoses[0].code, finished.is_self_paid) == (ADA, "I10", False)
    assert retracted == finished._replace(is_cancelled=True)


async def test_a_representative_sees_neither_the_patients_own_bookings_nor_sensitive_ones(
    database: Database,
) -> None:
    guardian = b"g" * 16
    bookings = [
        replace(BOOKED, visit=b"1" * 16, booked_by=guardian),
        replace(BOOKED, visit=b"2" * 16, token="code"),
        replace(BOOKED, visit=b"3" * 16, token="code", service=Service("hiv", "HIV clinic")),
        replace(BOOKED, visit=b"4" * 16, booked_by=ADA),
        replace(BOOKED, visit=b"5" * 16, booked_by=ADA, token="code of a moved booking"),
    ]
    await appointments.write(
        database, lambda transaction: [store.put(transaction, row, None) for row in bookings]
    )
    for signer, capacity, count in (
        (guardian, "guardian", 2),
        (guardian, "delegate", 1),
        (ADA, "patient", 5),
    ):
        request = PatientRequest(patient=ADA, signer=signer, capacity=capacity, is_registered=True, time_ms=0)
        with database.read() as transaction:
            visible = calls.own_appointments(transaction, request)
        assert [entry.visit for entry in visible] == [booking.visit.hex() for booking in bookings[:count]]


async def test_a_booking_or_check_in_that_an_erasure_overtakes_succeeds_without_a_body(
    database: Database,
) -> None:
    await appointments.write(database, lambda transaction: store.put(transaction, BOOKED, None))
    database.erase(ADA, [store.SCHEMA])
    response = await routes._refreshed_response(Mock(database=database), BOOKED.visit)
    assert (response.status, response.body) == (None, None)


async def test_a_walk_in_that_a_block_overtakes_succeeds_without_a_body(monkeypatch) -> None:
    monkeypatch.setattr(deaths, "stages", AsyncMock(return_value={}))
    desk = Mock(withheld_categories=AsyncMock(return_value={ADA: {classes.GENERAL}}))
    context = Mock(desk=desk, caller=Mock(permissions=()))
    response = await routes._response(context, replace(ARRIVED, is_walk_in=True))
    assert (response.status, response.body) == (None, None)
    desk.log_refusal.assert_called_once_with({ADA})
