"""The goods-in role of `consilium demo`, with an invented stock, two expected deliveries and a recall."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from datetime import date, timedelta
from typing import Any, Final, NamedTuple

from consilium.appkit import DemoNetwork, DemoRole, DemoSite
from consilium.applications.supply import client
from consilium.applications.supply.cli import context
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.demo import seed as example
from consilium.applications.supply.formats import epcis_writer
from consilium.applications.supply.formats.event_bodies import decode, encode
from consilium.applications.supply.formats.manual_bodies import body_of
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import (
    Commissioning,
    Dispensing,
    Event,
    Packing,
    Receiving,
    Shipping,
)
from consilium.applications.supply.workflows import capture, recalls, typed_events
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.client import Session
from consilium.contracts.api import DAY_MS
from consilium.formats import dates, strict

ROLE: Final = "goods-in"
ROLES: Final = (
    DemoRole(
        name=ROLE,
        person="Tomasz Nowak",
        site=DemoSite.PHARMACY,
        page="deliveries",
        staff_roles=("supply.stock-keeper",),
        title={"en": "Goods-in and pharmacy stock", "de": "Wareneingang und Lager"},
        description={
            "en": "Scan two deliveries into stock, and take a recalled lot off the shelf.",
            "de": "Scannen Sie zwei Lieferungen ein und nehmen Sie eine zurückgerufene Charge aus dem Regal.",
        },
    ),
)
MAKER_PREFIX: Final = "9521001"
WHOLESALER: Final = "Meridian Pharmaceutical Wholesale"


def _with_check_digit(digits: str) -> str:
    return digits + gs1_keys.check_digit(digits)


MAKER_GLN, PHARMACY_GLN, WHOLESALER_GLN = (
    _with_check_digit(f"{prefix}00000") for prefix in (MAKER_PREFIX, "9521005", "9529003")
)
CASE: Final = f"(00){_with_check_digit(f'0{MAKER_PREFIX}000004711')}"


class _Batch(NamedTuple):
    """Packs of one lot, which expires in `days`."""

    gtin: str
    name: str
    lot: str
    days: int
    packs: int

    def expiry(self, today: date) -> date:
        """Return the lot's expiry date."""
        return today + timedelta(days=self.days)

    def codes(self, today: date) -> list[str]:
        """Return the code on each pack."""
        serials = (
            hashlib.sha256(f"{self.lot} {index}".encode()).hexdigest()[:10].upper()
            for index in range(self.packs)
        )
        return [
            f"(01){self.gtin}(21){serial}(17){self.expiry(today):%y%m%d}(10){self.lot}" for serial in serials
        ]


def _batch(
    item_number: str,
    name: str,
    lot_number: str,
    days_to_expiry: int,
    pack_count: int,
    prefix: str = MAKER_PREFIX,
) -> _Batch:
    return _Batch(_with_check_digit(f"0{prefix}{item_number}"), name, lot_number, days_to_expiry, pack_count)


_AMOXICILLIN: Final = _Batch(example.GTIN, example.NAME, "AX4417", 540, 12)
_VALSARTAN: Final = _batch("20311", "Valsartan 160 mg, 98 tablets", "VS2208", 410, 9)
_ON_SHELF: Final = (
    _AMOXICILLIN,
    _VALSARTAN,
    _batch("20101", "Metformin 1000 mg, 120 tablets", "MF7731", 620, 18),
    _batch("20205", "Atorvastatin 20 mg, 100 tablets", "AT0952", 700, 14),
    _batch("20407", "Salbutamol 100 micrograms, inhaler", "SB1164", 45, 5),
    _batch("20512", "Levothyroxine 75 micrograms, 100 tablets", "LT3390", 300, 10),
)
_IN_CASE: Final = _batch("20613", "Ramipril 5 mg, 100 tablets", "RP5526", 800, 24)
_LOOSE: Final = _batch("20714", "Apixaban 5 mg, 60 tablets", "AP8803", 660, 4)
_RECALLED_IN_TRANSIT: Final = _VALSARTAN._replace(lot="VS2209", days=430, packs=2)
_FROM_WHOLESALER: Final = _batch(
    "30118", "Insulin glargine 100 units/mL, 5 pens", "IG6074", 380, 6, "9529001"
)
_EXPIRED: Final = _batch("30219", "Ibuprofen 400 mg, 50 tablets", "IB1290", -12, 2, "9529001")


async def seed(demo: DemoNetwork) -> None:
    """Stock the pharmacy's shelf, ship two more deliveries to it, and recall two lots."""
    maker, pharmacy = demo.session(DemoSite.UNIVERSITY), demo.session(DemoSite.PHARMACY)
    now_ms = await maker.tip_ms()
    today = dates.day_of(now_ms)
    await client.accredit(
        demo.session(DemoSite.INSURER), MAKER_PREFIX, maker.identity, now_ms + 1_000 * DAY_MS
    )

    def event(event_class: Callable[..., Event], codes: Sequence[str], **fields: Any) -> ReportedEvent:
        return typed_events.manual_event(event_class, typed_events.parse_codes(codes), now_ms, **fields)

    shelf_codes = [code for batch in _ON_SHELF for code in batch.codes(today)]
    case_codes, loose_codes = (
        _IN_CASE.codes(today),
        [*_LOOSE.codes(today), *_RECALLED_IN_TRANSIT.codes(today)],
    )
    async with (
        InventoryDatabase(demo.database(DemoSite.UNIVERSITY)) as factory_inventory,
        InventoryDatabase(demo.database(DemoSite.PHARMACY)) as pharmacy_inventory,
    ):
        for inventory_database in (factory_inventory, pharmacy_inventory):
            await inventory_database.introduce(MAKER_GLN, maker.identity)
            await inventory_database.introduce(PHARMACY_GLN, pharmacy.identity)
            await inventory_database.set_names(
                {batch.gtin: batch.name for batch in (*_ON_SHELF, _IN_CASE, _LOOSE)}
            )
        packing = event(Packing, case_codes, case=typed_events.parse_codes([CASE]).items[0])
        commissioning = event(Commissioning, [*shelf_codes, *case_codes, *loose_codes])
        await context.record(
            maker,
            factory_inventory,
            commissioning,
            packing,
            event(Shipping, shelf_codes, receiver=PHARMACY_GLN),
        )
        await context.record(
            maker, factory_inventory, event(Shipping, [CASE, *loose_codes], receiver=PHARMACY_GLN)
        )
        dispensing = event(Dispensing, [*_VALSARTAN.codes(today)[-3:], *_AMOXICILLIN.codes(today)[-2:]])
        await context.record(
            pharmacy, pharmacy_inventory, event(Receiving, shelf_codes, sender=MAKER_GLN), dispensing
        )
        demo.shared["supply.packs"] = _AMOXICILLIN.codes(today)[:5]
        recalled_lots = [
            lot.id
            for batch in (_VALSARTAN, _RECALLED_IN_TRANSIT)
            for lot in await factory_inventory.lots(batch.gtin, batch.lot)
        ]
        await recalls.recall_all(maker, recalled_lots, "patients")
        await _announce_wholesaler(pharmacy, pharmacy_inventory, now_ms)
    _show_codes(demo, today)


async def _announce_wholesaler(pharmacy: Session, pharmacy_inventory: InventoryDatabase, now_ms: int) -> None:
    """Capture the file that a wholesaler outside the network sends ahead of its goods."""
    batches, today = (_FROM_WHOLESALER, _EXPIRED), dates.day_of(now_ms)
    steps = [(Commissioning, batch.codes(today)) for batch in batches]
    steps.append((Shipping, [code for batch in batches for code in batch.codes(today)]))  # type: ignore[arg-type]
    events = []
    for event_class, codes in steps:
        event: Any = typed_events.manual_event(
            event_class, typed_events.parse_codes(codes), now_ms - DAY_MS
        ).event
        body = body_of(event, WHOLESALER_GLN, PHARMACY_GLN, has_labels=event_class is Commissioning)
        events.append(epcis_writer.ExportedEvent(decode(body.json)))
    with strict.collect():  # The capture notes that a lot has expired, which is intended here.
        for outcome in await capture.capture(
            pharmacy, pharmacy_inventory, encode(epcis_writer.document(events, now_ms))
        ):
            if outcome.refusal is not None:
                raise outcome.refusal
    await pharmacy_inventory.set_names(
        {WHOLESALER_GLN: WHOLESALER} | {batch.gtin: batch.name for batch in batches}
    )


def _show_codes(demo: DemoNetwork, today: date) -> None:
    for english, german, code in (
        ("A case of 24 packs", "Ein Karton mit 24 Packungen", CASE),
        ("An expected pack", "Eine erwartete Packung", _LOOSE.codes(today)[0]),
        (
            "A recalled pack in a delivery",
            "Eine zurückgerufene Packung in einer Lieferung",
            _RECALLED_IN_TRANSIT.codes(today)[0],
        ),
        (
            "An expired pack in a delivery",
            "Eine abgelaufene Packung in einer Lieferung",
            _EXPIRED.codes(today)[0],
        ),
        ("A falsified pack", "Eine gefälschte Packung", f"(01){_LOOSE.gtin}(21)7F00000001"),
        ("A recalled pack on the shelf", "Eine zurückgerufene Packung im Regal", _VALSARTAN.codes(today)[0]),
    ):
        demo.show_code(ROLE, {"en": english, "de": german}, code)
