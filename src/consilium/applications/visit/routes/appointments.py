"""The routes of an appointment with a chart: booking, the worklist, check-in and the Encounter."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, Request, Response, Route, RouteError, deaths, hooks
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import BookingToken, ListedOffer
from consilium.applications.visit.errors import BAD_APPOINTMENT, DENIED
from consilium.applications.visit.model import appointment as model
from consilium.applications.visit.model.appointment import Appointment, Code, Id
from consilium.applications.visit.model.booking_note import REASON_CHARS_MAX, Choice, Line
from consilium.applications.visit.workflows import appointments, encounters, worklist
from consilium.applications.visit.workflows.worklist import Entry, Query, Worklist
from consilium.client import require_not_erased
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.formats import Json, dates, secret_codes

DIAGNOSES_MAX: Final = 12
"""The number of diagnoses that a professional claim can carry."""

Region = Annotated[str, msgspec.Meta(pattern=r"^[A-Z]{2}(-[A-Z0-9]{1,3})?\Z")]
Place = Annotated[int, msgspec.Meta(ge=0, lt=contract.PLACES_MAX)]


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[visit]`. Clinicians can pick `diagnoses` in addition to the patient's own conditions."""

    diagnoses: tuple[Code, ...] = ()


class OfferedService(msgspec.Struct, frozen=True):
    """A service of the clinic's directory listing with one clinician at one place."""

    id: str
    name: str
    clinician: str
    clinician_name: str
    place: str
    region: str
    is_in_person: bool
    is_by_video: bool
    billing_code: Code | None


class Choices(msgspec.Struct, frozen=True):
    """The services that staff can book or record, and the institution's common diagnoses and time zone."""

    services: list[OfferedService]
    diagnoses: tuple[Code, ...]
    time_zone: str = ""


class NewAppointment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A booking of a slot from `GET slots` for a patient, who is named by id or record number.

    `region` is where the patient will be, by default at the service's place. `replaces` moves one of the patient's
    appointments to this slot. A slot with a fee needs a `payer`.
    """

    patient: Line
    offer: Id
    place: Place
    is_in_person: bool = True
    service: Line = ""
    location: Line = ""
    region: Region | None = None
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)] = ""
    contact: Line = ""
    is_self_paid: bool = False
    replaces: Id | None = None
    payer: Id | None = None
    chart: bool = True


class WalkIn(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient who has come without a booking. A `service` from `GET choices` needs its `clinician`.

    `is_confirmed_alive` is as for `CheckIn`.
    """

    patient: Line
    clinician: Id | None = None
    service: Line = ""
    location: Line = ""
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)] = ""
    is_self_paid: bool = False
    chart: bool = True
    is_confirmed_alive: bool = False


class CheckIn(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A check-in at the desk. It needs a `patient` if the appointment is not linked to a chart.

    `is_confirmed_alive` checks in a patient who is recorded as dead, and opens a review item.
    """

    patient: Line = ""
    is_confirmed_alive: bool = False


class Outcome(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The outcome of an Encounter, with the principal diagnosis first. The other fields default to the booking's.

    A self-paid visit needs no `service`.
    """

    diagnoses: Annotated[list[Code], msgspec.Meta(min_length=1, max_length=DIAGNOSES_MAX)]
    service: Code | None = None
    is_self_paid: bool | None = None


class PatientQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A query about one patient's account."""

    patient: Id


class OpenEncounter(msgspec.Struct, frozen=True):
    """The FHIR Reference that a new note or order should carry, or null outside a visit."""

    encounter: Json | None


async def choices(context: Context, request: Request) -> Choices:
    """List the clinic's services and common diagnoses."""
    services = [
        OfferedService(
            service.id,
            service.name,
            service.clinician.hex(),
            service.clinician_name,
            model.place_of(service),
            service.region,
            service.is_in_person,
            service.is_by_video,
            None if service.billing_code is None else Code(*service.billing_code),
        )
        for service in await appointments.listed_services(context.session)
    ]
    return Choices(services, context.settings.diagnoses, worklist.clinic_zone())


async def search(context: Context, request: Request) -> Worklist:
    """List appointments."""
    query: Query = request.parameters
    accounts = {
        account.hex()
        for patient in query.patient
        for account in (await context.person(bytes.fromhex(patient))).merged
    }
    return await _search(context, replace(query, patient=sorted(accounts)))


async def read(context: Context, request: Request) -> Entry:
    """Return one appointment."""
    for entry in (await _search(context, Query(visit=_visit_id(request).hex()))).appointments:
        return entry
    raise contract.UNKNOWN("this clinic has no such appointment")


async def open_encounter(context: Context, request: Request) -> OpenEncounter:
    """Return the Encounter to which the caller's new notes and orders about a patient belong."""
    visible = (await _search(context, Query(patient=[request.parameters.patient]))).appointments
    visit_ids = [bytes.fromhex(entry.id) for entry in visible if entry.encounter]
    candidates = await appointments.refresh(context.session, context.database, visit_ids)
    appointment = encounters.find_open(candidates, context.caller.person, context.session.clock_ms)
    return OpenEncounter(None if appointment is None else {"reference": appointment.encounter})


async def book(context: Context, request: Request) -> Response:
    """Book a slot for a patient of the institution, or move an appointment."""
    booking: NewAppointment = request.value
    session, token = context.session, new_token(context)
    patient, offer = await require_patient(context, booking.patient), await own_offer(context, booking.offer)
    choice = Choice(
        is_in_person=booking.is_in_person,
        service_id=booking.service,
        place=booking.location,
        is_self_paid=booking.is_self_paid,
        chart=booking.chart,
        time_zone=worklist.clinic_zone() if booking.is_in_person else "",
    )
    service = model.find_service(
        await appointments.listed_services(session), offer.offer.practitioner, choice
    )
    if booking.service and service is None:
        raise _invalid("service", "the clinician does not offer this service in this way")
    if not (region := booking.region or (service.region if service else "")):
        raise _invalid("region", "state where the patient will be")
    appointment = replace(
        await for_patient(context, token.visit, patient),
        contact=booking.contact,
        reason=booking.reason,
        choice=choice,
        token=token.code,
    )
    if booking.replaces is not None:
        appointment = await _replacing(context, appointment, bytes.fromhex(booking.replaces))
    payer = None if booking.payer is None else bytes.fromhex(booking.payer)
    await appointments.book(
        session, context.database, appointment, offer, booking.place, token, region=region, payer=payer
    )
    if appointment.replaces is not None:
        await appointments.release_slot(session, appointment.replaces)
    return await _refreshed_response(context, token.visit)


async def check_in(context: Context, request: Request) -> Response:
    """Check a patient in at the desk, which opens the Encounter."""
    session, visit_id = context.session, _visit_id(request)
    appointment = await _current(context, visit_id)
    if appointment is not None and appointment.is_walk_in and appointment.status == "entered-in-error":
        raise contract.CLOSED("the walk-in was entered in error; check the patient in as a new walk-in")
    if not request.value.patient and (appointment is None or appointment.status == "entered-in-error"):
        raise _invalid("patient", "choose the patient whose appointment this is")
    reference = request.value.patient or (appointment.patient.hex() if appointment else "")
    patient = await _find_patient(context, reference)
    if appointment is None or appointment.status == "entered-in-error":
        appointment = await _link(context, visit_id, patient, appointment)
    if session.clock_ms < appointment.start_ms - DAY_MS:
        raise BAD_APPOINTMENT("the appointment is more than a day away; move it to today first")
    services = await appointments.listed_services(session)
    await _require_alive(context, patient, visit_id if request.value.is_confirmed_alive else None)
    arrival = replace(appointment, patient=patient, arranged_by=context.caller.person)
    await encounters.check_in(context.database, arrival, services, session.clock_ms)
    return await _refreshed_response(context, visit_id)


async def walk_in(context: Context, request: Request) -> Response:
    """Open an Encounter for a patient who has no booking. It takes no slot on the ledger."""
    arrival: WalkIn = request.value
    patient = await _find_patient(context, arrival.patient)
    clinician, services = (
        bytes.fromhex(arrival.clinician or ""),
        await appointments.listed_services(context.session),
    )
    choice = Choice(
        is_in_person=True,
        service_id=arrival.service,
        place=arrival.location,
        is_self_paid=arrival.is_self_paid,
        chart=arrival.chart,
    )
    if clinician and clinician not in (context.caller.person, *(service.clinician for service in services)):
        raise _invalid("clinician", "name yourself, a clinician in the directory listing, or nobody")
    if arrival.service and model.find_service(services, clinician, choice) is None:
        raise _invalid("service", "the clinician does not offer this service in person")
    appointment = replace(
        await for_patient(context, context.stable_secret("walk-in")[:ID_BYTES], patient),
        clinician=clinician,
        reason=arrival.reason,
        choice=choice,
    )
    await _require_alive(context, patient, appointment.visit if arrival.is_confirmed_alive else None)
    return await _response(
        context, await encounters.check_in_walk_in(context.database, appointment, services)
    )


async def no_show(context: Context, request: Request) -> Response:
    """Record that the patient did not come."""
    visit_id = _visit_id(request)
    await _current(context, visit_id)
    return await _response(
        context, await encounters.record_no_show(context.database, visit_id, context.session.clock_ms)
    )


async def finish(context: Context, request: Request) -> Response:
    """Finish an Encounter with its diagnoses and service, or correct a finished one."""
    outcome: Outcome = request.value
    visit_id = _visit_id(request)
    appointment, services = (
        await _current(context, visit_id),
        await appointments.listed_services(context.session),
    )
    if appointment is None:
        raise _invalid("patient", "check the patient in first")
    await require_not_erased(context.session, appointment.patient)
    service = outcome.service or appointment.performed_service or _booked_code(appointment, services)
    is_self_paid = appointment.is_self_paid if outcome.is_self_paid is None else outcome.is_self_paid
    if service is None and not is_self_paid:
        raise _invalid(
            "service", "the booked service has no billing code; name one, or mark the visit as self-paid"
        )
    finished = await encounters.finish(
        context.database,
        visit_id,
        services,
        clinician=context.caller.person,
        clinician_name=context.caller.name,
        patient_name=(await context.names([appointment.patient])).get(appointment.patient, ""),
        birth_date=await context.birth_date(appointment.patient) or _valid_date(appointment.born),
        diagnoses=outcome.diagnoses,
        service=service,
        is_self_paid=outcome.is_self_paid,
        now_ms=context.session.clock_ms,
    )
    return await _response(context, finished)


async def retract(context: Context, request: Request) -> Response:
    """Mark an Encounter as entered in error."""
    visit_id = _visit_id(request)
    await _current(context, visit_id)
    return await _response(
        context, await encounters.retract(context.database, visit_id, context.session.clock_ms)
    )


def new_token(context: Context) -> BookingToken:
    """Return a booking token that is the same in each retry of the request."""
    return BookingToken(context.stable_secret("token")[: secret_codes.SECRET_BYTES])


async def own_offer(context: Context, offer_id: str) -> ListedOffer:
    """Return one of the clinic's offers."""
    offer = await context.session.state(contract.OFFERS, bytes.fromhex(offer_id))
    if offer is None or offer.clinic != context.session.identity:
        raise RouteError(contract.UNKNOWN("this clinic has no such offer"), 422, field="offer")
    return ListedOffer(bytes.fromhex(offer_id), offer)


async def require_patient(context: Context, reference: str) -> bytes:
    """Return the account of a living patient who has not blocked the caller."""
    patient = await _find_patient(context, reference)
    if await deaths.has_died(context.session, context.database, [patient]):
        raise _invalid("patient", "the patient has died")
    return patient


async def _require_alive(context: Context, patient: bytes, confirmed_visit: bytes | None) -> None:
    """Refuse the check-in of a patient who has died. If staff have confirmed the visit, open a review item instead."""
    if await deaths.has_died(context.session, context.database, [patient]):
        if confirmed_visit is None:
            raise _invalid(
                "is_confirmed_alive", "the patient has died; if the patient is present, confirm that"
            )
        await context.report_alive(patient, confirmed_visit)


async def _find_patient(context: Context, reference: str) -> bytes:
    if (patient := await context.account(reference)) is None:
        raise _invalid("patient", "no patient has this id or record number")
    await require_not_erased(context.session, patient)
    await _require_visible(context, patient)
    return patient


async def for_patient(context: Context, visit_id: bytes, patient: bytes) -> Appointment:
    """Return a pending appointment with the name and birth date that the institution has for a patient."""
    return Appointment(
        id=appointments.resource_id(context.database, visit_id, patient),
        visit=visit_id,
        patient=patient,
        created_ms=context.session.clock_ms,
        arranged_by=context.caller.person,
        name=(await context.names([patient])).get(patient, ""),
        born=await context.birth_date(patient) or "",
    )


async def _link(
    context: Context, visit_id: bytes, patient: bytes, retracted: Appointment | None
) -> Appointment:
    """Build the appointment of a visit whose patient the staff have identified at the desk."""
    details = await client.show(context.session, visit_id)
    if details.visit.clinic != context.session.identity:
        raise contract.UNKNOWN("this clinic has no such appointment")
    (from_note,) = await worklist.from_notes(context.session, [details])
    booking, known = retracted or from_note, await for_patient(context, visit_id, patient)
    if booking.patient:
        await _require_visible(context, booking.patient)
    if booking.patient not in (b"", patient):  # These details belong to someone else.
        booking = replace(booking, name="", born="", contact="", reason="", token="")
    appointment = replace(
        known,
        name=known.name or booking.name,
        born=known.born or booking.born,
        contact=booking.contact,
        reason=booking.reason,
        choice=booking.choice,
        token=booking.token,
    )
    linked = appointments.in_slot(appointment, details)
    return (
        replace(linked, status="cancelled") if from_note.status == "cancelled" and not retracted else linked
    )


async def _replacing(context: Context, appointment: Appointment, earlier_visit: bytes) -> Appointment:
    """Return an appointment that takes over from an earlier one of the same patient."""
    earlier = await _current(context, earlier_visit)
    if earlier is None and (moved := await _current(context, appointment.visit)) is not None:
        return moved  # An earlier attempt of this request has already moved the appointment.
    if (
        earlier is None
        or earlier.patient not in (await context.person(appointment.patient)).merged
        or earlier.status not in ("booked", "no-show")
    ):
        raise _invalid("replaces", "the patient has no such appointment that can be moved")
    choice = replace(
        appointment.choice,
        is_self_paid=appointment.choice.is_self_paid or earlier.choice.is_self_paid,
        chart=appointment.choice.chart and earlier.choice.chart,
    )
    return replace(
        appointment,
        replaces=earlier_visit,
        contact=appointment.contact or earlier.contact,
        reason=appointment.reason or earlier.reason,
        choice=choice,
    )


async def _current(context: Context, visit_id: bytes) -> Appointment | None:
    """Return a visit's up-to-date appointment, after checking that its patient has not blocked the caller."""
    for appointment in await appointments.refresh(context.session, context.database, [visit_id]):
        await _require_visible(context, appointment.patient)
        return appointment
    return None


async def _require_visible(context: Context, patient: bytes) -> None:
    if not await context.visible([patient]):
        raise RouteError(DENIED("you may not see this patient"), 403)


async def _search(context: Context, query: Query) -> Worklist:
    has_diagnoses = "conduct" in context.caller.permissions
    return await worklist.search(context.desk, context.database, query, has_diagnoses=has_diagnoses)


async def _refreshed_response(context: Context, visit_id: bytes) -> Response:
    """Respond with an appointment that was just stored, or without a body if an erasure has deleted it since."""
    if not (refreshed := await appointments.refresh(context.session, context.database, [visit_id])):
        return Response()
    return await _response(context, refreshed[0])


async def _response(context: Context, appointment: Appointment) -> Response:
    """Respond with a changed appointment, or without a body if a block or an erasure has hidden it since."""
    has_diagnoses = "conduct" in context.caller.permissions
    entries = await worklist.entries(context.desk, [appointment], has_diagnoses=has_diagnoses)
    return Response(entries[0], patients=[appointment.patient]) if entries else Response()


def _booked_code(appointment: Appointment, services: list[hooks.ListedService]) -> Code | None:
    return model.with_service(appointment, services).service.billing_code


def _valid_date(text: str) -> str:
    """Return a birth date that the patient typed if it is an ISO date, and otherwise an empty string."""
    try:
        return dates.parse_day(text).isoformat()
    except ValueError:
        return ""


def _visit_id(request: Request) -> bytes:
    try:
        return bytes.fromhex(msgspec.convert(request.path["id"], Id))
    except msgspec.ValidationError:
        raise contract.UNKNOWN("this clinic has no such appointment") from None


def _invalid(field: str, detail: str) -> RouteError:
    return RouteError(BAD_APPOINTMENT(detail), 422, field=field)


_ANY: Final = ("book", "conduct")
_ONE: Final = "appointments/{id}"
ROUTES: Final = (
    Route("GET", "choices", choices, _ANY, "List the services and common diagnoses.", returns=Choices),
    Route("GET", "appointments", search, _ANY, "List appointments.", query=Query, returns=Worklist),
    Route(
        "POST",
        "appointments",
        book,
        "book",
        "Book for a patient.",
        body=NewAppointment,
        returns=Entry,
        status=201,
    ),
    Route(
        "POST",
        "walk-ins",
        walk_in,
        "book",
        "Open an Encounter without a booking.",
        body=WalkIn,
        returns=Entry,
        status=201,
    ),
    Route("GET", _ONE, read, _ANY, "Read an appointment.", returns=Entry),
    Route("POST", f"{_ONE}/check-in", check_in, "book", "Open the Encounter.", body=CheckIn, returns=Entry),
    Route("POST", f"{_ONE}/no-show", no_show, "book", "Record that the patient did not come.", returns=Entry),
    Route(
        "POST",
        f"{_ONE}/finish",
        finish,
        "conduct",
        "Finish or correct the Encounter.",
        body=Outcome,
        returns=Entry,
    ),
    Route(
        "POST",
        f"{_ONE}/retract",
        retract,
        "conduct",
        "Mark the Encounter as entered in error.",
        returns=Entry,
    ),
    Route(
        "GET",
        "encounters/open",
        open_encounter,
        _ANY,
        "Find a patient's open Encounter.",
        query=PatientQuery,
        returns=OpenEncounter,
    ),
)
