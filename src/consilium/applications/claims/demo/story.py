"""The `consilium demo claims` demo: two insurers share the cost of a visit, and the patient reads both claims."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from importlib.resources import files
from typing import Final, NamedTuple

from nacl.utils import random

from consilium.appkit import PATIENT, Stage, Teller, demo_actors
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.context import ClaimsContext, synchronise
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim
from consilium.applications.claims.model import explanations, plans
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.model.totals import in_words
from consilium.applications.claims.workflows import patient_claims
from consilium.client import Session, published_documents as documents
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Hill Clinic", "North Health Plan", "South Mutual", "West Hospital")
CLINIC, NORTH, SOUTH, WEST = range(4)
PLAN: Final = "employer"
SERVICE: Final = "VISIT"
BILLED: Final = "150 USD"


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    teller = stage.teller
    async with demo_actors.temporary_stores(ClaimsDatabase, WEST) as databases:
        clinic, north, south = (Party(*pair) for pair in zip(stage.sessions[:WEST], databases, strict=True))
        patient_id, today = random(16), datetime.fromtimestamp(stage.sessions[0].clock_ms / 1000, UTC).date()

        teller.heading("Two insurers cover a patient")
        cards = [await _cover(payer, patient_id, today) for payer in (north, south)]
        teller.tell(
            f"{PATIENT}, a fictional patient, has {INSTITUTIONS[NORTH]} as her primary insurer and "
            f"{INSTITUTIONS[SOUTH]} as her secondary. Both have published their plans. She has a member card "
            "from each, and shows this code at the clinic:"
        )
        teller.row(cards[0].shown.code)

        teller.heading("A visit is billed and adjudicated under the published plan")
        primary_claim = await _send(clinic, await _bill(clinic, cards[0], today))
        teller.tell(
            f"{INSTITUTIONS[CLINIC]} bills {INSTITUTIONS[NORTH]} for {BILLED}. Every node sees that there is "
            "a claim, but none sees the service, the patient or the amount."
        )
        primary_claim = await _settle(teller, clinic, north, primary_claim)

        teller.heading("A service cannot be paid twice")
        teller.tell(
            f"The clinic bills the same visit to {INSTITUTIONS[SOUTH]} without mentioning the first payment:"
        )
        await stage.refused(_send(clinic, await _bill(clinic, cards[1], today)), "claims")
        teller.tell("It attaches the first insurer's response and bills the remainder:")
        secondary_cover = await (await clinic.sync_context()).billing.register_card(cards[1].shown)
        await _settle(
            teller,
            clinic,
            south,
            await _send(clinic, parsers.next_payer_claim(primary_claim, secondary_cover, today)),
        )

        teller.heading("The patient reads her claims")
        teller.tell(
            f"With her cards she can query any node, such as that of {INSTITUTIONS[WEST]}. She needs no "
            "account there."
        )
        for card, payer in zip(cards, INSTITUTIONS[NORTH:WEST], strict=True):
            await _explain_claims(stage, card, payer)


class Party(NamedTuple):
    """An institution's session and its local claims database."""

    session: Session
    database: ClaimsDatabase

    async def sync_context(self) -> ClaimsContext:
        """Synchronise the database with the ledger and return the institution's context."""
        return await synchronise(self.session, self.database)


async def _cover(payer: Party, patient_id: bytes, today: date) -> Card:
    """Publish a plan that applies from the start of the year, and cover the patient under it."""
    example = json.loads(files(plans).joinpath(f"{PLAN}.json").read_bytes())
    raw = json.dumps({**example, "from": f"{today.year}-01-01"}).encode()
    plan_digest, _ = await documents.publish(payer.session, raw, "plan.silver", 1, "application/json")
    coverage = parsers.coverage(payer.session.identity, patient_id, PATIENT, today, None)
    return await (await payer.sync_context()).paying.cover(coverage, patient_id, plan_digest)


async def _bill(clinic: Party, card: Card, today: date) -> ClaimDocument:
    """Build a claim for a visit today by the card's holder."""
    billing = (await clinic.sync_context()).billing
    known_cover = await billing.register_card(card.shown)
    plan = await billing.plans.on(known_cover.text.plan, today)
    service = parsers.TypedService(SERVICE, Decimal(1), today, BILLED)
    return parsers.claim(clinic.session.identity, known_cover, plan, service, today=today)


async def _send(clinic: Party, bill: ClaimDocument) -> KnownClaim:
    return await (await clinic.sync_context()).billing.submit(bill)


async def _settle(teller: Teller, clinic: Party, payer: Party, submitted_claim: KnownClaim) -> KnownClaim:
    """Have the payer adjudicate the claim under its plan and pay it. Return the clinic's updated copy."""
    claims_context = await payer.sync_context()
    claim, payer_service = await claims_context.book.claim(submitted_claim.id), claims_context.paying
    if claim is None:
        raise Refused("demo.failed", "the payer did not receive the claim")
    await payer_service.answer(await payer_service.decide(claim), claim)
    (payment,) = await payer_service.pay_due(await payer_service.due())
    remittance = payment.text.remittance
    teller.answer(f"It pays {in_words(remittance.total, remittance.currency)}.", True)
    clinic_database = (await clinic.sync_context()).book
    settled_claim = await clinic_database.claim(submitted_claim.id)
    if settled_claim is None or await clinic_database.paid(submitted_claim.id) != remittance.total:
        raise Refused("demo.failed", "the clinic did not receive the payment")
    return settled_claim


async def _explain_claims(stage: Stage, card: Card, payer_name: str) -> None:
    session = stage.sessions[WEST]
    claims = await patient_claims.mine(session, card)
    if not claims or claims[0].state.state != "paid":
        raise Refused("demo.failed", "the patient does not see the paid claim")
    for claim in claims:
        if claim.bill is None or claim.reply is None:
            raise Refused("demo.failed", "the claim's private data is not available")
        paragraphs = explanations.explain_claim(
            claim.bill.bill,
            claim.state,
            claim.reply.reply,
            await session.tip_ms(),
            provider=INSTITUTIONS[CLINIC],
            payer=payer_name,
        )
        for paragraph in paragraphs[1:]:
            stage.teller.tell(paragraph)
