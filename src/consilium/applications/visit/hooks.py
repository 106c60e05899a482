"""The hooks that let other applications find slots and open Encounters, and reward visits (`appkit.hooks`)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from consilium.appkit import PATIENT, FreeSlot, hooks, utc_now
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import queries
from consilium.applications.visit.model import booking_token
from consilium.client import CertifiedState, Session, Wallet, credentials, named_file, published_documents
from consilium.contracts.api import DAY_MS, credentials as licences
from consilium.formats import dates
from consilium.ledger.api import SigningKey, StateReader

if TYPE_CHECKING:
    from consilium.database import Database

_BOOKING_CODE: Final = re.compile(rf"(?:^|[#/=])\s*{booking_token.WORD}[^#/=.]*$", re.IGNORECASE)
"""Matches a booking code only in the last part of a link, because file and host names may also contain the code's
prefix, "visit".
"""


@hooks.EARNED_BY.implement
def earned_by() -> tuple[str, ...]:
    """Return the names of the facts (single-use attestations) that can earn a reward."""
    return (contract.ATTENDED.name,)


@hooks.EARNING_KEY.implement
def earning_key(text: str) -> SigningKey | None:
    """Return the key for claiming a reward from a booking code, or None if `text` is something else.

    Raises:
        Refused: `visit.bad_code` if the code contains a typing error.
    """
    return (
        booking_token.read(text).signing if _BOOKING_CODE.search(text) and named_file(text) is None else None
    )


@hooks.FREE_SLOTS.implement
async def free_slots(session: Session, institution: bytes, until_ms: int, region: str) -> list[FreeSlot]:
    """Return the slots that the ledger would let a patient in `region` book."""
    if await session.state(contract.FORMS, institution) is None:
        return []
    time_ms, state, available_slots = await session.tip_ms(), CertifiedState(session.rpc), []
    for listing in await queries.hours(session, institution, time_ms - contract.LENGTH_MS_MAX, until_ms):
        for slot_index in listing.free(time_ms):
            start_ms, end_ms = listing.begins_ms(slot_index), listing.begins_ms(slot_index + 1)
            if start_ms < until_ms and await state.judge(
                partial(_may_treat, listing.offer, region, end_ms - 1)
            ):
                available_slots.append(
                    FreeSlot(f"{listing.id.hex()}-{slot_index}", listing.offer.practitioner, start_ms, end_ms)
                )
    return sorted(available_slots, key=lambda slot: slot.start_ms)


def _may_treat(offer: contract.Offered, region: str, time_ms: int, state: StateReader) -> bool:
    problem = licences.problem_of(state, offer.licence, offer.practitioner, licences.LICENCE, time_ms)
    return problem is None and (not region or contract.may_see(state, offer.practitioner, region, time_ms))


@hooks.OPEN_ENCOUNTER.implement
async def open_encounter(database: Database, patient: bytes, clinician: bytes) -> Mapping[str, object] | None:
    """Return the Reference to the open Encounter, if the patient is checked in and the Encounter is in the chart."""
    # Commands load this module for other hooks, and must not pay for importing the database.
    from consilium.applications.visit import database as store
    from consilium.applications.visit.workflows import appointments, encounters

    candidates = await appointments.read(database, lambda transaction: store.of_patient(transaction, patient))
    appointment = encounters.find_open(candidates, clinician, dates.to_ms(utc_now()))
    return {"reference": appointment.encounter} if appointment and appointment.encounter else None


losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "visit.book": (
                "appointment",
                "The slot stays booked. Choose the patient at check-in, which links the appointment to the chart.",
            )
        }
    )
)
"""The hook that names what a restore may have lost."""


@hooks.DEMO_SLOTS.implement
async def demo_slots(clinic: Session, issuer: Session, clinician: Wallet, region: str) -> None:
    """Offer six slots, after publishing a consent form if the clinic has none."""
    now_ms = await clinic.tip_ms()
    if await clinic.state(contract.FORMS, clinic.identity) is None:
        form_text = b"I agree to be treated at this appointment."
        form_digest, _ = await published_documents.publish(
            clinic, form_text, "consent.to-visit", 1, "text/plain"
        )
        await client.form(clinic, form_digest)
    await client.permit(issuer, clinician.identity, region, now_ms + 30 * DAY_MS)
    licence_id = await credentials.licence_of(clinic, clinician.identity)
    start_ms = (now_ms // contract.MINUTE_MS + 14) * contract.MINUTE_MS
    await client.offer(clinic, clinician, licence_id, start_ms, minutes=30, places=6)


@hooks.DEMO_VISIT.implement
async def demo_visit(
    patient: Session, clinic: Session, clinician: Wallet, slot: FreeSlot, region: str
) -> None:
    """Book a slot, join it from both sides, and confirm that the visit took place."""
    offer_id, _, slot_index = slot.id.partition("-")
    offers = await queries.hours(clinic, clinic.identity, slot.start_ms - DAY_MS, slot.end_ms)
    offer = next(listing for listing in offers if listing.id.hex() == offer_id)
    token = await client.book(patient, offer, int(slot_index), client.Letter(PATIENT), region=region)
    session_key = client.derive_session_key(clinician, clinic.chain_id, offer.id)
    await client.join(patient, token)
    await client.join(clinic, session_key, visit=token.visit)
    confirmation = client.confirming(patient, token, clinic.clock_ms + DAY_MS)
    await client.end(clinic, session_key, token.visit, confirmed=confirmation)
