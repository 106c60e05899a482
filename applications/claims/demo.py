"""`consilium demo claims`: a visit that two insurers pay for together, once, and the patient reads all of it."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from importlib.resources import files
from typing import Final, NamedTuple

from nacl.utils import random

from consilium.appkit import PATIENT, Stage, Teller, demo_actors
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.context import Office, opened_with
from consilium.applications.claims.model import explanations
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Bill
from consilium.applications.claims.model.totals import in_words
from consilium.applications.claims.store import Book, KnownClaim
from consilium.applications.claims.workflows import patient_claims
from consilium.client import Session, published_documents as documents
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Hill Clinic", "North Health Plan", "South Mutual", "West Hospital")
CLINIC, NORTH, SOUTH, WEST = range(4)
PLAN: Final = "employer"
SERVICE: Final = "VISIT"
BILLED: Final = "150 USD"


async def tell(stage: Stage) -> None:
    """The whole story. Each sentence is printed after its act."""
    teller = stage.teller
    async with demo_actors.temporary_stores(Book, WEST) as books:
        clinic, north, south = (Party(*pair) for pair in zip(stage.sessions[:WEST], books, strict=True))
        person, today = random(16), datetime.fromtimestamp(stage.sessions[0].clock_ms / 1000, UTC).date()

        teller.heading("Two insurers cover a patient")
        cards = [await _cover(payer, person, today) for payer in (north, south)]
        teller.tell(
            f"{PATIENT}, an invented patient, is with {INSTITUTIONS[NORTH]}, and {INSTITUTIONS[SOUTH]} adds to it. "
            "Both have published what they pay for. She has a card of each, and shows this at a counter:"
        )
        teller.row(cards[0].shown.code)

        teller.heading("A visit is billed, and answered by the published plan")
        first = await _send(clinic, await _bill(clinic, cards[0], today))
        teller.tell(
            f"{INSTITUTIONS[CLINIC]} asks {INSTITUTIONS[NORTH]} for {BILLED}. Every node knows that it asks for "
            "something, and none what was done, for whom, or for how much."
        )
        first = await _settle(teller, clinic, north, first)

        teller.heading("Nobody pays twice")
        teller.tell(f"The clinic bills the same visit to {INSTITUTIONS[SOUTH]}, as if nobody had paid:")
        await stage.refused(_send(clinic, await _bill(clinic, cards[1], today)), "claims")
        teller.tell("It sends the first answer along, and asks for the rest:")
        known = await (await clinic.office()).billing.take(cards[1].shown)
        await _settle(teller, clinic, south, await _send(clinic, parsers.onwards(first, known, today)))

        teller.heading("She reads all of it")
        teller.tell(
            f"With her cards she asks any node, here that of {INSTITUTIONS[WEST]}. She has no account there."
        )
        for card, payer in zip(cards, INSTITUTIONS[NORTH:WEST], strict=True):
            await _read(stage, card, payer)


class Party(NamedTuple):
    """An institution with its book."""

    session: Session
    book: Book

    async def office(self) -> Office:
        """What it knows now."""
        return await opened_with(self.session, self.book)


async def _cover(payer: Party, person: bytes, today: date) -> Card:
    """With a published plan, since the beginning of the year."""
    example = json.loads(files(f"{__package__}.plans").joinpath(f"{PLAN}.json").read_bytes())
    raw = json.dumps({**example, "from": f"{today.year}-01-01"}).encode()
    plan, _ = await documents.publish(payer.session, raw, "plan.silver", 1, "application/json")
    said = parsers.coverage(payer.session.identity, person, PATIENT, today, None)
    return await (await payer.office()).paying.cover(said, person, plan)


async def _bill(clinic: Party, card: Card, today: date) -> Bill:
    """A visit today, for whom the card shows."""
    desk = (await clinic.office()).billing
    known = await desk.take(card.shown)
    plan = await desk.plans.on(known.text.plan, today)
    service = parsers.Service(SERVICE, Decimal(1), today, BILLED)
    return parsers.claim(clinic.session.identity, known, plan, service, today=today)


async def _send(clinic: Party, bill: Bill) -> KnownClaim:
    return await (await clinic.office()).billing.submit(bill)


async def _settle(teller: Teller, clinic: Party, payer: Party, sent: KnownClaim) -> KnownClaim:
    """The payer answers by its plan, and pays. Returns the claim as the clinic has it then."""
    office = await payer.office()
    claim, desk = await office.book.claim(sent.id), office.paying
    if claim is None:
        raise Refused("demo.failed", "the payer did not receive the claim")
    await desk.answer(await desk.decide(claim), claim)
    (payment,) = await desk.pay_due(await desk.due())
    remittance = payment.text.remittance
    teller.answer(f"It pays {in_words(remittance.total, remittance.currency)}.", True)
    book = (await clinic.office()).book
    settled = await book.claim(sent.id)
    if settled is None or await book.paid(sent.id) != remittance.total:
        raise Refused("demo.failed", "the clinic did not receive the payment")
    return settled


async def _read(stage: Stage, card: Card, payer: str) -> None:
    session = stage.sessions[WEST]
    found = await patient_claims.mine(session, card)
    if not found or found[0].state.state != "paid":
        raise Refused("demo.failed", "the patient does not see the paid claim")
    for one in found:
        if one.bill is None or one.reply is None:
            raise Refused("demo.failed", "the claim's text is not to be had")
        said = explanations.told(
            one.bill.bill,
            one.state,
            one.reply.reply,
            await session.tip_ms(),
            provider=INSTITUTIONS[CLINIC],
            payer=payer,
        )
        for paragraph in said[1:]:
            stage.teller.tell(paragraph)
