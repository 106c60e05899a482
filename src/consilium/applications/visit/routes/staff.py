"""The portal actions with which clinicians manage visits on behalf of their clinic (`appkit.staff_actions`).

Clinicians sign on their own device: offers with their licence's key, and outcomes with their session key. The
clinic submits them. Each clinician can see and change only their own offers and visits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from consilium.appkit import Desk, people, sensitive_terms, staff_actions
from consilium.applications.visit import client, contract
from consilium.applications.visit.model.appointment import Id as Id
from consilium.applications.visit.workflows import worklist
from consilium.contracts.api import classes
from consilium.ledger.api import OPERATION_BODY_BYTES_MAX, codec

NOTES_MAX: Final = contract.PLACES_MAX
"""The maximum number of booking notes in one request."""

Body = Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{2})+\Z", max_length=2 * OPERATION_BODY_BYTES_MAX)]


class Offering(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with the hexadecimal body of a `visit.offer` that the practitioner co-signed."""

    body: Body


class OfOffer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about one of the clinician's own offers."""

    offer: Id


class OfVisit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about one of the clinician's own visits."""

    visit: Id


class OfVisits(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about several of the clinician's own visits."""

    visits: Annotated[list[Id], msgspec.Meta(max_length=NOTES_MAX)]


class Ending(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with a signed `visit.end` body and, if the patient signed too, a `visit.confirm` body."""

    end: Body
    confirm: Body | None = None


class Comes(msgspec.Struct, frozen=True):
    """A patient's booking details, which are empty if the note has not arrived or cannot be decrypted.

    They are also empty if the patient has blocked the clinician, and `reason` is if it names a denied category.

    `patient` is their account id in hexadecimal, if they want notes in their chart.
    """

    visit: str
    name: str = ""
    born: str = ""
    contact: str = ""
    reason: str = ""
    patient: str = ""


class Done(msgspec.Struct, frozen=True):
    """The response to a successful action, with the block time at which it was committed."""

    time_ms: int


async def offer(desk: Desk, request: Offering) -> Done:
    """Submit an offer that the logged-in clinician signed."""
    body = codec.decode(bytes.fromhex(request.body), contract.Offer, OPERATION_BODY_BYTES_MAX)
    if body.witness is None or body.witness.identity != desk.person:
        raise contract.NOT_LICENSED("the offer was not signed by the logged-in clinician")
    return Done((await client.offer_signed(desk.session, body)).time_ms)


async def withdraw(desk: Desk, request: OfOffer) -> Done:
    """Close one of the clinician's offers to new bookings."""
    stored_offer = await desk.session.state(contract.OFFERS, bytes.fromhex(request.offer))
    _require_own(desk, stored_offer)
    return Done((await client.withdraw(desk.session, bytes.fromhex(request.offer))).time_ms)


async def cancel(desk: Desk, request: OfVisit) -> Done:
    """Cancel one of the clinician's visits at no charge to the patient."""
    await _own_visit(desk, bytes.fromhex(request.visit))
    return Done((await client.cancel(desk.session, bytes.fromhex(request.visit))).time_ms)


async def end(desk: Desk, request: Ending) -> Done:
    """Record a visit as completed or missed.

    With the patient's confirmation, the same transaction collects the fee.
    """
    body = codec.decode(bytes.fromhex(request.end), contract.End, OPERATION_BODY_BYTES_MAX)
    await _own_visit(desk, body.visit)
    confirmation = None
    if request.confirm is not None:
        confirmation = codec.decode(
            bytes.fromhex(request.confirm), contract.Confirm, OPERATION_BODY_BYTES_MAX
        )
    return Done((await client.end_signed(desk.session, body, confirmation)).time_ms)


async def booking_details(desk: Desk, request: OfVisits) -> list[Comes]:
    """Return the booking details of these visits, in request order."""
    visits = await client.load_visits(
        desk.session, [bytes.fromhex(visit_hex) for visit_hex in request.visits]
    )
    for details in visits:
        _require_own(desk, details.offer)
    notes_by_visit = await _readable_notes(desk, await client.letters_of(desk.session, visits))
    return [_note_response(details.id, notes_by_visit.get(details.id)) for details in visits]


async def own_appointments(desk: Desk, query: worklist.Query) -> worklist.Worklist:
    """List the clinician's own appointments. Unlike the route, this needs no role of the application."""
    if desk.database is None:
        raise contract.NOT_THE_CLINIC("only a gateway can list appointments")
    persons = await people.People(desk.session, desk.database).of_many(
        list(map(bytes.fromhex, query.patient))
    )
    accounts = sorted({account.hex() for person in persons.values() for account in person.merged})
    own_query = msgspec.structs.replace(query, patient=accounts, clinician=desk.person.hex())
    return await worklist.search(desk, desk.database, own_query, has_diagnoses=False)


ACTS: Final[Mapping[str, staff_actions.Act]] = {
    "offer": staff_actions.Act(Offering, offer, "conduct"),
    "withdraw": staff_actions.Act(OfOffer, withdraw, "conduct"),
    "comes": staff_actions.Act(OfVisits, booking_details, "conduct"),
    "appointments": staff_actions.Act(worklist.Query, own_appointments, "conduct"),
    "end": staff_actions.Act(Ending, end, "conduct"),
    "cancel": staff_actions.Act(OfVisit, cancel, "conduct"),
}


async def _readable_notes(
    desk: Desk, notes_by_visit: Mapping[bytes, client.Letter]
) -> dict[bytes, client.Letter]:
    """Apply the denials of the patients who gave their accounts, and log the reads."""
    patients = {note.patient for note in notes_by_visit.values() if note.patient}
    withheld_by_patient = await desk.withheld_categories(patients, None)
    hidden_patients = {
        patient for patient, withheld in withheld_by_patient.items() if classes.GENERAL in withheld
    }
    desk.log_read(patients - hidden_patients)
    desk.log_refusal(hidden_patients)

    def redact(note: client.Letter) -> client.Letter:
        withheld = withheld_by_patient.get(note.patient or b"")
        if withheld and not withheld.isdisjoint(sensitive_terms.categories_in(note.reason)):
            return msgspec.structs.replace(note, reason="")
        return note

    return await asyncio.to_thread(
        lambda: {
            visit_id: redact(note)
            for visit_id, note in notes_by_visit.items()
            if note.patient not in hidden_patients
        }
    )


def _note_response(visit_id: bytes, note: client.Letter | None) -> Comes:
    if note is None:
        return Comes(visit_id.hex())
    patient_hex = "" if note.patient is None else note.patient.hex()
    return Comes(visit_id.hex(), note.name, note.born, note.contact, note.reason, patient_hex)


async def _own_visit(desk: Desk, visit_id: bytes) -> client.VisitDetails:
    """Return a visit after checking that it belongs to the logged-in clinician."""
    details = await client.show(desk.session, visit_id)
    _require_own(desk, details.offer)
    return details


def _require_own(desk: Desk, stored_offer: contract.Offered | None) -> None:
    if stored_offer is None:
        raise contract.UNKNOWN("the offer")
    if (stored_offer.clinic, stored_offer.practitioner) != (desk.session.identity, desk.person):
        raise contract.NOT_THE_CLINIC("the offer belongs to another clinician")
