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
    inventory_database: InventoryDatabase


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    narrator = stage.teller
    async with demo_actors.temporary_stores(InventoryDatabase, len(stage.sessions)) as databases:
        traders = [Trader(*pair) for pair in zip(stage.sessions, databases, strict=True)]
        maker, linden, harbour, _ = traders
        narrator.heading("A lot goes from its manufacturer to two pharmacies")
        await _deliver(traders)
        narrator.tell(
            f"{INSTITUTIONS[MAKER]} made {len(SERIALS)} packs of {MEDICINE} and shipped two to each "
            "pharmacy, with an encrypted packing list. Every node knows who holds how many packs, but not "
            "of which product."
        )

        narrator.heading(f"{PATIENT} gets a pack")
        narrator.tell(f"{INSTITUTIONS[LINDEN]} scans it:")
        narrator.row(_code(SERIALS[0]))
        await _verify_and_show(narrator, linden, SERIALS[0], should_pass=True)
        receipt = await _sell(linden, SERIALS[0])
        narrator.tell("The pack is marked as sold. She keeps a receipt for it, on paper or on her phone:")
        narrator.row(f"{str(receipt)[:66]}…")

        narrator.heading("A copy of it turns up elsewhere")
        narrator.tell(f"{INSTITUTIONS[HARBOUR]} is offered a pack with the same serial number:")
        await _verify_and_show(narrator, harbour, SERIALS[0], should_pass=False)

        narrator.heading("The lot is recalled")
        (lot,) = await maker.inventory_database.lots(GTIN, LOT)
        await client.recall(maker.session, lot.id, "patients")
        narrator.tell(f"After one transaction from {INSTITUTIONS[MAKER]}, no pack of the lot can be sold:")
        await _verify_and_show(narrator, linden, SERIALS[1], should_pass=False)
        (recalled_stock,) = await inventory.recalls_here(linden.session, linden.inventory_database)
        await client.answer(linden.session, lot.id, output.shelf_count(recalled_stock.row), 0)
        progress = await recalls.recall_progress(maker.session, lot.id)
        silent_names = [INSTITUTIONS[_trader_index(traders, holder.who)] for holder in progress.silent]
        narrator.tell(
            f"{INSTITUTIONS[LINDEN]} took {output.shelf_count(recalled_stock.row)} off the shelf and responded. "
            f"{INSTITUTIONS[MAKER]} sees who has not responded: {', '.join(silent_names)}."
        )

        narrator.heading("The recall reaches the patient anonymously")
        affected_receipts = recalls.affected([receipt], await recalls.recalled(stage.sessions[AGENCY]))
        if not affected_receipts or silent_names != [INSTITUTIONS[HARBOUR]]:
            raise Refused("demo.failed", "the recall did not reach the expected parties")
        narrator.tell(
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
    commissioning = typed_events.manual_event(
        Commissioning, _packs(SERIALS), now_ms, lot=LOT, last_day=last_day
    )
    await context.record(maker.session, maker.inventory_database, commissioning)
    for pharmacy, serials in ((linden, SERIALS[:2]), (harbour, SERIALS[2:])):
        gln = await typed_events.gln_of(maker.inventory_database, pharmacy.session.identity)
        shipping = typed_events.manual_event(Shipping, _packs(serials), now_ms, receiver=gln)
        await context.record(maker.session, maker.inventory_database, shipping)
        arrived_goods = inventory.all_of(
            await inventory.incoming_shipments(pharmacy.session, pharmacy.inventory_database)
        )
        await context.record(
            pharmacy.session,
            pharmacy.inventory_database,
            typed_events.manual_event(Receiving, arrived_goods, now_ms),
        )


async def _verify_and_show(narrator: Teller, trader: Trader, serial: str, *, should_pass: bool) -> None:
    verdict = await verify(trader.session, trader.inventory_database, scanned(_code(serial)))
    if (verdict.against is None) != should_pass:
        raise Refused("demo.failed", output.sentence(verdict))
    narrator.answer(output.sentence(verdict), should_pass)


async def _sell(pharmacy: Trader, serial: str) -> PackReceipt:
    sale = await selling.prepare_sale(pharmacy.session, pharmacy.inventory_database, _packs([serial]))
    await sale.sell(pharmacy.session)
    return sale.notes[0]


def _packs(serials: Sequence[str]) -> typed_events.ScannedGoods:
    return typed_events.parse_codes([_code(serial) for serial in serials])


def _code(serial: str) -> str:
    return f"(01){GTIN}(21){serial}"


def _trader_index(traders: Sequence[Trader], institution: bytes) -> int:
    return next(index for index, trader in enumerate(traders) if trader.session.identity == institution)
