"""The visit application's data in `consilium demo`: three patients have booked by video, and one in person."""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec.structs import replace

from consilium.appkit import DemoNetwork, DemoPatient, DemoRole, DemoSite
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import Choice, Letter, ListedOffer
from consilium.applications.visit.model import booking_note, booking_token
from consilium.client import credentials, published_documents as documents
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

ROLES: Final[tuple[DemoRole, ...]] = ()
FORM: Final = b"I agree to be treated. If a video connection fails, the clinic will call me."
COUNTRIES: Final = ("US", "GB", "DE")
SLOT_MINUTES: Final = 20
SLOTS: Final = 12
LEAD_MS: Final = 10 * contract.MINUTE_MS
"""The time until the first demo slot begins. It is short enough that the slot's waiting room is already open."""
REASONS: Final = (
    "Sore throat and fever for three days",
    "Blood pressure review",
    "Questions about my lab results",
    "Yearly check-up",
)
IN_PERSON_SLOT: Final = 3
DIAGNOSES: Final = {
    "J02.9": "Acute pharyngitis, unspecified",
    "I10": "Essential (primary) hypertension",
    "I48.91": "Unspecified atrial fibrillation",
    "M54.50": "Low back pain, unspecified",
    "Z00.00": "General adult medical examination",
}
"""The ICD-10-CM codes that the doctor can pick without typing."""


async def seed(demo: DemoNetwork) -> None:
    """Offer slots for today and tomorrow, and book today's first ones."""
    clinic, board, doctor = (
        demo.session(DemoSite.HOSPITAL),
        demo.session(DemoSite.INSURER),
        demo.staff("doctor"),
    )
    now_ms = await clinic.tip_ms()
    form_digest, _ = await documents.publish(clinic, FORM, "consent.to-video", 1, "text/plain")
    diagnoses = [
        {"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": code, "display": title}
        for code, title in DIAGNOSES.items()
    ]
    await asyncio.gather(
        client.form(clinic, form_digest),
        demo.grant("doctor", "visit.clinician"),
        demo.configure(DemoSite.HOSPITAL, {"diagnoses": diagnoses}),
        *(
            client.permit(board, doctor.wallet.identity, country, now_ms + 30 * DAY_MS)
            for country in COUNTRIES
        ),
    )
    licence_id = await credentials.licence_of(clinic, doctor.wallet.identity)
    begins_ms = (now_ms + LEAD_MS) // contract.MINUTE_MS * contract.MINUTE_MS
    today_offer_id, _ = await client.offer(
        clinic, doctor.wallet, licence_id, begins_ms, minutes=SLOT_MINUTES, places=SLOTS
    )
    await client.offer(
        clinic, doctor.wallet, licence_id, begins_ms + DAY_MS, minutes=SLOT_MINUTES, places=SLOTS
    )
    offer = await clinic.state(contract.OFFERS, today_offer_id)
    if offer is None:
        raise Refused("demo.failed", "the offer was not found")
    booking_codes = [
        await _book(patient, ListedOffer(today_offer_id, offer), slot, reason)
        for slot, (patient, reason) in enumerate(zip(demo.patients, REASONS, strict=False))
    ]
    demo.keep(
        [{"code": booking_codes[0], "clinic": clinic.identity.hex(), "fromMs": begins_ms, "letter": ""}]
    )
    if await demo.wait_for("recovery"):  # That application declares the receptionist.
        await demo.grant("receptionist", "visit.reception")


async def _book(patient: DemoPatient, offer: ListedOffer, slot: int, reason: str) -> str:
    token, choice = booking_token.new(), Choice(is_in_person=slot == IN_PERSON_SLOT)
    note = Letter(patient.name, patient.born.isoformat(), f"+1 217 555 01{slot:02}", reason, patient.account)
    await client.register(patient.session, offer.offer.clinic, token, note, choice)
    note_with_choice = replace(note, reason=booking_note.with_choice(reason, choice))
    await client.book(patient.session, offer, slot, note_with_choice, region="US-IL", own=token)
    return token.code
