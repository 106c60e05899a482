"""The HTTP interface with which a clinic's own system books visits and records attendance and outcomes.

A clinician signs on their own device, as in the portal. Each write reads the ledger first, so a retry changes nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Annotated, Final

import msgspec

from consilium.appkit import Context, Job, Request, Role, Route, RouteError, Routes, deaths
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import VisitDetails
from consilium.applications.visit.errors import BAD_CODE
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.model.appointment import EXPECTED_STATUSES
from consilium.applications.visit.model.booking_note import REASON_CHARS_MAX, Letter, Line
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.applications.visit.routes import appointments, staff
from consilium.applications.visit.workflows import appointments as workflow, worklist
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import OPERATION_BODY_BYTES_MAX, Refused, codec

FOLLOW_INTERVAL_S: Final = 10.0


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A query for the next `days` days."""

    days: Annotated[int, msgspec.Meta(ge=1, le=42)] = 14


class Slot(msgspec.Struct, frozen=True):
    """A free slot. `fee` is in minor units."""

    offer: str
    place: int
    practitioner: str
    begins_ms: int
    minutes: int
    fee: int


class Booking(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A booking for a patient. `region` is where they will be, and a slot with a fee needs the id of a `payer`.

    With `chart`, the visit is filed in the chart of `patient`, who is named by id or record number.
    """

    offer: staff.Id
    place: appointments.Place
    name: Line
    region: appointments.Region
    born: Line = ""
    contact: Line = ""
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)] = ""
    payer: staff.Id | None = None
    patient: Line = ""
    chart: bool = False


class Token(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patient's booking code."""

    token: Annotated[str, msgspec.Meta(max_length=1_024)]


class SignedJoin(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The hexadecimal body of a `visit.join` operation, signed with the clinician's session key."""

    join: staff.Body


class Visit(msgspec.Struct, frozen=True, omit_defaults=True):
    """A visit's state. Only the response to a booking has the `token`, which belongs to the patient."""

    id: str
    state: str
    begins_ms: int
    has_patient_joined: bool
    has_clinician_joined: bool
    token: str = ""


async def slots(context: Context, request: Request) -> list[Slot]:
    """List the clinic's free slots."""
    session, now_ms = context.session, await context.session.tip_ms()
    offers = await client.hours(
        session, session.identity, now_ms - DAY_MS, now_ms + request.parameters.days * DAY_MS
    )
    return [
        Slot(
            listing.id.hex(),
            slot,
            listing.offer.practitioner.hex(),
            listing.begins_ms(slot),
            listing.offer.minutes,
            listing.offer.fee,
        )
        for listing in offers
        for slot in listing.free(now_ms)
    ]


async def book(context: Context, request: Request) -> Visit:
    """Book a slot. The token is the same in each retry, and the ledger accepts a token only once."""
    session, booking = context.session, request.value
    offer, token = await appointments.own_offer(context, booking.offer), appointments.new_token(context)
    payer = None if booking.payer is None else bytes.fromhex(booking.payer)
    if booking.chart:
        patient = await appointments.require_patient(context, booking.patient)
        known = await appointments.for_patient(context, token.visit, patient)
        appointment = msgspec.structs.replace(
            known,
            name=known.name or booking.name,
            born=known.born or booking.born,
            contact=booking.contact,
            reason=booking.reason,
            token=token.code,
        )
        await workflow.book(
            session,
            context.database,
            appointment,
            offer,
            booking.place,
            token,
            region=booking.region,
            payer=payer,
        )
    else:
        note = Letter(booking.name, booking.born, booking.contact, booking.reason)
        await workflow.reserve_slot(
            session, offer, booking.place, note, token, region=booking.region, payer=payer
        )
    return msgspec.structs.replace(_visit_response(await client.show(session, token.visit)), token=token.code)


async def read(context: Context, request: Request) -> Visit:
    """Return one of the clinic's visits."""
    return _visit_response(await _load(context, request))


async def patient_joins(context: Context, request: Request) -> Visit:
    """Check the patient in to a visit. By checking in, the patient agrees to the clinic's consent form."""
    token = _token(request)
    await _require_not_suspended(context, request)
    return await _advance(
        context,
        request,
        lambda visit: visit.patient_ms is not None,
        lambda: client.join(context.session, token),
    )


async def clinician_joins(context: Context, request: Request) -> Visit:
    """Submit the clinician's signed attendance."""
    body = codec.decode(bytes.fromhex(request.value.join), contract.Join, OPERATION_BODY_BYTES_MAX)
    if (body.visit.hex(), body.side) != (request.path["id"], "clinician"):
        raise RouteError(
            contract.UNKNOWN("the body is not the clinician's check-in for this visit"), 422, field="join"
        )
    await _require_not_suspended(context, request)
    return await _advance(
        context,
        request,
        lambda visit: visit.clinician_ms is not None,
        lambda: client.join_signed(context.session, body),
    )


async def end(context: Context, request: Request) -> Visit:
    """Submit the clinician's signed outcome, and the patient's signed confirmation if there is one."""
    body = codec.decode(bytes.fromhex(request.value.end), contract.End, OPERATION_BODY_BYTES_MAX)
    if body.visit.hex() != request.path["id"]:
        raise RouteError(contract.UNKNOWN("the signed outcome is for another visit"), 422, field="end")
    if body.missed:
        await _require_not_suspended(context, request)
    target_states = (
        ("missed",) if body.missed else ("kept",) if request.value.confirm else ("ended", "disputed", "kept")
    )
    return await _advance(
        context,
        request,
        lambda visit: visit.state in target_states,
        lambda: staff.end(context.desk, request.value),
    )


async def cancel(context: Context, request: Request) -> Visit:
    """Cancel a visit at no charge to the patient."""
    visit_id = (await _load(context, request)).id
    return await _advance(
        context,
        request,
        lambda visit: visit.state == "cancelled",
        lambda: client.cancel(context.session, visit_id),
    )


async def _require_not_suspended(context: Context, request: Request) -> None:
    """Refuse to join or miss a visit whose patient has died, unless reception has confirmed that she is present."""
    session, details = context.session, await _load(context, request)
    linked = await workflow.refresh(session, context.database, [details.id])
    (appointment,) = linked or await worklist.from_notes(session, [details])
    is_expected = appointment.patient and appointment.status in EXPECTED_STATUSES
    if is_expected and await deaths.has_died(session, context.database, [appointment.patient]):
        raise contract.CLOSED(
            "the appointment is suspended; if the patient is present, reception must check her in"
        )


async def _advance(
    context: Context,
    request: Request,
    is_done: Callable[[contract.Visit], bool],
    submit: Callable[[], Awaitable[object]],
) -> Visit:
    """Submit an operation unless it has already taken effect, and return the visit.

    A rejection is ignored if an earlier attempt committed in the meantime.
    """
    if not is_done((await _load(context, request)).visit):
        try:
            await submit()
        except Refused:
            if not is_done((await _load(context, request)).visit):
                raise
    await workflow.refresh(context.session, context.database, [bytes.fromhex(request.path["id"])])
    return await read(context, request)


async def _load(context: Context, request: Request) -> VisitDetails:
    with suppress(msgspec.ValidationError):
        details = await client.show(
            context.session, bytes.fromhex(msgspec.convert(request.path["id"], staff.Id))
        )
        if details.visit.clinic == context.session.identity:
            return details
    raise contract.UNKNOWN("this clinic has no such visit")


def _token(request: Request) -> BookingToken:
    token = booking_token.read(request.value.token)
    if token.visit.hex() != request.path["id"]:
        raise RouteError(BAD_CODE("the booking code is for another visit"), 422, field="token")
    return token


def _visit_response(details: VisitDetails) -> Visit:
    visit = details.visit
    return Visit(
        details.id.hex(),
        visit.state,
        visit.from_ms,
        visit.patient_ms is not None,
        visit.clinician_ms is not None,
    )


ROUTES: Final = Routes(
    permissions={
        "book": "List slots, book and cancel visits, and check patients in.",
        "conduct": "Submit a clinician's signed attendance and outcome, and finish Encounters.",
    },
    roles={"reception": Role("Reception", ("book",)), "clinician": Role("Clinician", ("book", "conduct"))},
    settings=appointments.Settings,
    statuses={contract.UNKNOWN.code: 404, contract.NOT_THE_CLINIC.code: 403},
    jobs=(
        Job("appointments", FOLLOW_INTERVAL_S, workflow.follow_ledger),
        Job("deaths", FOLLOW_INTERVAL_S, workflow.follow_deaths),
    ),
    routes=(
        *appointments.ROUTES,
        Route("GET", "slots", slots, "book", "List the free slots.", query=Period, returns=list[Slot]),
        Route("POST", "visits", book, "book", "Book a slot.", body=Booking, returns=Visit, status=201),
        Route("GET", "visits/{id}", read, ("book", "conduct"), "Read a visit.", returns=Visit),
        Route(
            "POST",
            "visits/{id}/check-in",
            patient_joins,
            "book",
            "Check the patient in.",
            body=Token,
            returns=Visit,
        ),
        Route(
            "POST",
            "visits/{id}/join",
            clinician_joins,
            "conduct",
            "Record the clinician's attendance.",
            body=SignedJoin,
            returns=Visit,
        ),
        Route(
            "POST", "visits/{id}/end", end, "conduct", "Record the outcome.", body=staff.Ending, returns=Visit
        ),
        Route("POST", "visits/{id}/cancel", cancel, "book", "Cancel a visit.", returns=Visit),
    ),
)
