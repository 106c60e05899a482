"""The `consilium demo supply` demo: a lot is shipped, a copy is caught, and a recall reaches an anonymous patient."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from consilium.appkit import PATIENT, Stage, Teller, demo_actors
from consilium.applications.supply import client
from consilium.applications.supply.cli import context, output, selling
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.model.events import Commissioning, Receiving, Shipping
from consilium.applications.supply.model.pack_receipts import PackReceipt
from consilium.applications.supply.workflows import inventory, recalls, typed_events
from consilium.applications.supply.workflows.verify import verify
from consilium.client import Session
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Northwind Medicines", "Linden Pharmacy", "Harbour Pharmacy", "Medicines Agency")
MAKER, LINDEN, HARBOUR, AGENCY = range(4)
MEDICINE: Final = "Amoxicillin 500 mg"
PREFIX: Final = "9521001"
GTIN: Final = "09521001123457"
LOT: Final = "LA26"
SERIALS: Final = ("7RKX2M", "C94TQH", "W3JD8P", "M6VNZ5")
DAYS: Final = 700


class Trader(NamedTuple):
    """An institution's session and its local inventory database."""

    session: Session
    book: InventoryDatabase


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    teller = stage.teller
    async with demo_actors.temporary_stores(InventoryDatabase, len(stage.sessions)) as books:
        traders = [Trader(*pair) for pair in zip(stage.sessions, books, strict=True)]
        maker, linden, harbour, _ = traders
        teller.heading("A lot goes from its manufacturer to two pharmacies")
        await _deliver(traders)
        teller.tell(
            f"{INSTITUTIONS[MAKER]} made {len(SERIALS)} packs of {MEDICINE} and shipped two to each "
            "pharmacy, with an encrypted packing list. Every node knows who holds how many packs, but not "
            "of which product."
        )

        teller.heading(f"{PATIENT} gets a pack")
        teller.tell(f"{INSTITUTIONS[LINDEN]} scans it:")
        teller.row(_code(SERIALS[0]))
        await _ask(teller, linden, SERIALS[0], is_fine=True)
        note = await _sell(linden, SERIALS[0])
        teller.tell("The pack is marked as sold. She keeps a receipt for it, on paper or on her phone:")
        teller.row(f"{str(note)[:66]}…")

        teller.heading("A copy of it turns up elsewhere")
        teller.tell(f"{INSTITUTIONS[HARBOUR]} is offered a pack with the same serial number:")
        await _ask(teller, harbour, SERIALS[0], is_fine=False)

        teller.heading("The lot is recalled")
        (lot,) = await maker.book.lots(GTIN, LOT)
        await client.recall(maker.session, lot.id, "patients")
        teller.tell(f"After one transaction from {INSTITUTIONS[MAKER]}, no pack of the lot can be sold:")
        await _ask(teller, linden, SERIALS[1], is_fine=False)
        (found,) = await inventory.recalls_here(linden.session, linden.book)
        await client.answer(linden.session, lot.id, output.aside_of(found.row), 0)
        standing = await recalls.standing(maker.session, lot.id)
        silent = [INSTITUTIONS[_place(traders, one.who)] for one in standing.silent]
        teller.tell(
            f"{INSTITUTIONS[LINDEN]} took {output.aside_of(found.row)} off the shelf and responded. "
            f"{INSTITUTIONS[MAKER]} sees who has not responded: {', '.join(silent)}."
        )

        teller.heading("The recall reaches the patient anonymously")
        mine = recalls.affected([note], await recalls.recalled(stage.sessions[AGENCY]))
        if not mine or silent != [INSTITUTIONS[HARBOUR]]:
            raise Refused("demo.failed", "the recall did not reach the expected parties")
        teller.tell(
            f"{PATIENT}'s phone downloads the same list of recalls as every other phone, finds her pack in "
            "it, and tells her to return it. No pharmacy, manufacturer or node knows that she has it."
        )


async def _deliver(traders: Sequence[Trader]) -> None:
    """Accredit the manufacturer, commission the packs, and ship them to both pharmacies."""
    maker, linden, harbour, agency = traders
    now_ms = await agency.session.tip_ms()
    end_ms = now_ms + 365 * DAY_MS
    await client.accredit(agency.session, PREFIX, maker.session.identity, end_ms)
    last_day = (datetime.fromtimestamp(now_ms / 1000, UTC) + timedelta(days=DAYS)).date()
    made = typed_events.manual_event(Commissioning, _packs(SERIALS), now_ms, lot=LOT, last_day=last_day)
    await context.record(maker.session, maker.book, made)
    for pharmacy, serials in ((linden, SERIALS[:2]), (harbour, SERIALS[2:])):
        gln = await typed_events.gln_of(maker.book, pharmacy.session.identity)
        sent = typed_events.manual_event(Shipping, _packs(serials), now_ms, receiver=gln)
        await context.record(maker.session, maker.book, sent)
        arrived = inventory.all_of(await inventory.coming(pharmacy.session, pharmacy.book))
        await context.record(
            pharmacy.session, pharmacy.book, typed_events.manual_event(Receiving, arrived, now_ms)
        )


async def _ask(teller: Teller, who: Trader, serial: str, *, is_fine: bool) -> None:
    found = await verify(who.session, who.book, scanned(_code(serial)))
    if (found.against is None) != is_fine:
        raise Refused("demo.failed", output.sentence(found))
    teller.answer(output.sentence(found), is_fine)


async def _sell(pharmacy: Trader, serial: str) -> PackReceipt:
    sale = await selling.prepared(pharmacy.session, pharmacy.book, _packs([serial]))
    await sale.sell(pharmacy.session)
    return sale.notes[0]


def _packs(serials: Sequence[str]) -> typed_events.ScannedGoods:
    return typed_events.named([_code(one) for one in serials])


def _code(serial: str) -> str:
    return f"(01){GTIN}(21){serial}"


def _place(traders: Sequence[Trader], who: bytes) -> int:
    return next(number for number, one in enumerate(traders) if one.session.identity == who)
