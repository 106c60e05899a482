"""`consilium demo visit`: a visit booked from home, signed attendance by both sides, and its fee."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.appkit import DOCTOR, PATIENT, Stage, demo_actors, format_local_time as written, hooks
from consilium.applications.visit import client, contract
from consilium.applications.visit.cli import parsers
from consilium.applications.visit.client import BookingToken, Letter, ListedOffer, derive_session_key
from consilium.client import Session, Wallet, credentials, published_documents as documents
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Hill Clinic", "Lake Clinic", "Harbour Hospital", "Medical Board")
HILL, LAKE, HARBOUR, BOARD = range(4)
FORM: Final = b"I agree to be seen by video. The clinic calls me where the picture fails."
FEE: Final = "40.00 EUR"
GIFT: Final = "100.00"
MINUTES: Final = 20
AHEAD_MS: Final = 5 * contract.MINUTE_MS
"""The time until the demo visit starts. It is within the fifteen-minute check-in window, so both sides can join
immediately.
"""


class Doctor(NamedTuple):
    """A clinician's wallet and the licence that a medical board issued."""

    wallet: Wallet
    licence: bytes


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    teller, sessions = stage.teller, stage.sessions
    hill, lake, board = sessions[HILL], sessions[LAKE], sessions[BOARD]
    patient_session = demo_actors.visitor(sessions[HARBOUR])
    doctor = await _create_doctor(hill, board)
    form_digest, _ = await documents.publish(hill, FORM, "consent.to-video", 1, "text/plain")
    await client.form(hill, form_digest)
    voucher = await hooks.GIFT.provider()(board, "EUR", GIFT, hill.clock_ms + 90 * DAY_MS)

    teller.heading("A clinician offers appointments")
    begins_ms = hill.clock_ms + AHEAD_MS
    begins_ms += -begins_ms % contract.MINUTE_MS
    listing = await _offer(stage, hill, doctor, begins_ms)
    teller.tell(
        f"{DOCTOR} of {INSTITUTIONS[HILL]} offers video visits from {written(begins_ms)}. The offer is "
        f"signed with the licence's own key, so an employer cannot invent it. {INSTITUTIONS[LAKE]} tries to "
        "offer the same time:"
    )
    await stage.refused(client.offer(lake, *doctor, begins_ms, minutes=MINUTES, places=1), "visit")

    teller.heading("A patient books from home")
    token = await client.book(
        patient_session, listing, 0, Letter(PATIENT, reason="My knee hurts"), region="DE-BY", voucher=voucher
    )
    teller.tell(
        f"{PATIENT}, a fictional patient, has no account. She gets a booking code for this one visit, and "
        f"{FEE} of her voucher is held. Only the clinic can read who she is and why she is coming. She tries "
        "to book again with the same code:"
    )
    await stage.refused(
        client.book(patient_session, listing, 1, Letter(PATIENT), region="DE-BY", voucher=voucher, own=token),
        "visit",
    )

    teller.heading("Signed attendance decides whether the fee is owed")
    session_key = derive_session_key(doctor.wallet, hill.chain_id, listing.id)
    await client.join(patient_session, token)
    teller.tell(
        f"She joins, and thereby agrees to the clinic's consent form. {DOCTOR} has not joined, but tries to "
        "record the visit as completed:"
    )
    await stage.refused(client.end(hill, session_key, token.visit), "visit")
    await client.join(hill, session_key, visit=token.visit)
    confirmation = client.confirming(patient_session, token, hill.clock_ms + DAY_MS)
    await client.end(hill, session_key, token.visit, confirmed=confirmation)
    teller.tell("They meet, and both sign that the visit took place:")
    await _show_balance(
        stage, patient_session, voucher, f"{FEE} went to {INSTITUTIONS[HILL]} in the same transaction."
    )

    teller.heading("If the clinic cancels, there is no charge")
    second_token: BookingToken = await client.book(
        patient_session, listing, 1, Letter(PATIENT), region="DE-BY", voucher=voucher
    )
    await _show_balance(stage, patient_session, voucher, "She books again, and another 40 euros are held.")
    await client.cancel(hill, second_token.visit)
    await _show_balance(stage, patient_session, voucher, "The clinic cancels, and the money is refunded.")
    teller.tell("The video call itself takes place in the portal.")


async def _create_doctor(clinic: Session, board: Session) -> Doctor:
    wallet, until_ms = await demo_actors.practitioner(clinic), clinic.clock_ms + 365 * DAY_MS
    licence_id, _ = await credentials.issue(board, wallet.identity, "licence", until_ms, holder=wallet)
    await client.permit(board, wallet.identity, "DE", until_ms)
    return Doctor(wallet, licence_id)


async def _offer(stage: Stage, clinic: Session, doctor: Doctor, begins_ms: int) -> ListedOffer:
    fee = await parsers.fee(clinic, FEE, 0)
    offer_id, _ = await client.offer(clinic, *doctor, begins_ms, minutes=MINUTES, places=3, fee=fee)
    offer = await clinic.state(contract.OFFERS, offer_id)
    if offer is None:
        raise Refused("demo.failed", "the offer was not found")
    return ListedOffer(offer_id, offer)


async def _show_balance(stage: Stage, patient_session: Session, voucher: str, message: str) -> None:
    funds = await hooks.FUNDS.provider()(patient_session, voucher)
    cents = funds.amount if funds else 0
    stage.teller.answer(f"{message} Her voucher has {cents // 100}.{cents % 100:02} EUR.", True)
