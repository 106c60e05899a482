"""The visit application's data in `consilium demo`: the doctor offers video visits, and three patients have booked."""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.appkit import DemoNetwork, DemoPatient, DemoRole, DemoSite
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import Letter, ListedOffer
from consilium.client import credentials, published_documents as documents
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

ROLES: Final[tuple[DemoRole, ...]] = ()
FORM: Final = b"I agree to be seen by video. If the connection fails, the clinic will call me."
COUNTRIES: Final = ("US", "GB", "DE")
SLOT_MINUTES: Final = 20
SLOTS: Final = 12
LEAD_MS: Final = 10 * contract.MINUTE_MS
"""The time until the first demo slot begins. It is short enough that the slot's waiting room is already open."""
REASONS: Final = (
    "Sore throat and fever for three days",
    "Blood pressure review",
    "Questions about my lab results",
)


async def seed(demo: DemoNetwork) -> None:
    """Offer slots for today and tomorrow, and book today's first ones."""
    clinic, board, doctor = (
        demo.session(DemoSite.HOSPITAL),
        demo.session(DemoSite.INSURER),
        demo.staff("doctor"),
    )
    now_ms = await clinic.tip_ms()
    form_digest, _ = await documents.publish(clinic, FORM, "consent.to-video", 1, "text/plain")
    await asyncio.gather(
        client.form(clinic, form_digest),
        demo.grant("doctor", "visit.clinician"),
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


async def _book(patient: DemoPatient, offer: ListedOffer, slot: int, reason: str) -> str:
    booking_note = Letter(
        patient.name, patient.born.isoformat(), f"+1 217 555 01{slot:02}", reason, patient.account
    )
    return (await client.book(patient.session, offer, slot, booking_note, region="US-IL")).code
