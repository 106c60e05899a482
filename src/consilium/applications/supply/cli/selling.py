"""Prepare the recipient's pack receipts and record a sale, alone or in one transaction with another operation."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from consilium.applications.supply import contract
from consilium.applications.supply.cli import context
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.model.events import Dispensing
from consilium.applications.supply.model.pack_receipts import PackReceipt, find_receipts
from consilium.applications.supply.workflows.typed_events import ScannedGoods, correct_case, manual_event
from consilium.client import Session


@dataclass(frozen=True, slots=True)
class Sale:
    """Packs that are about to be dispensed, with their receipts."""

    book: InventoryDatabase
    goods: ScannedGoods
    notes: list[PackReceipt]

    @property
    def gtins(self) -> list[str]:
        """The distinct GTINs of the scanned goods."""
        keys = (*self.goods.items, *(amount.of for amount in self.goods.amounts))
        return sorted(
            {key.gtin for key in keys if isinstance(key, gs1_keys.Pack | gs1_keys.Lot | gs1_keys.Product)}
        )

    @property
    def has_serial_numbers(self) -> bool:
        """Whether a code identifies a single pack or case."""
        return bool(self.goods.items)

    async def product_names(self) -> list[str]:
        """Return a name for each GTIN, or the GTIN if the product has no name."""
        names = await self.book.names(self.gtins)
        return [names.get(gtin, gtin) for gtin in self.gtins]

    def is_recorded_in(self, text: str) -> bool:
        """Return whether a text contains receipts for these packs and for no others."""
        return {receipt.code for receipt in find_receipts(text)} == {receipt.code for receipt in self.notes}

    async def sell(self, session: Session) -> None:
        """Record the sale. Raises Refused `supply.*`, and sells nothing, if any pack must not be dispensed."""
        await context.record(session, self.book, manual_event(Dispensing, self.goods, session.clock_ms))


async def prepare_sale(session: Session, inventory_database: InventoryDatabase, goods: ScannedGoods) -> Sale:
    """Prepare a sale and its receipts without recording it.

    Raises Refused `supply.expired` if a scanned expiry date has passed. The ledger knows an expiry date only if it
    was stated.
    """
    day = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()
    if goods.first_over is not None and goods.first_over < day:
        raise contract.EXPIRED(f"the expiry date in the scanned code is {goods.first_over}")
    goods = goods._replace(items=await correct_case(session, inventory_database, goods.items))
    sold_packs: list[tuple[str, str, bytes]] = []
    for scanned_key in goods.items:
        if isinstance(scanned_key, gs1_keys.Pack):
            pack = await inventory_database.pack(scanned_key)
            lot_id = pack.lot if pack else await _look_up_lot(session, scanned_key)
            if lot_id is not None:
                sold_packs.append((scanned_key.gtin, scanned_key.serial, lot_id))
    for amount in goods.amounts:
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
            lot_number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
            sold_packs += [
                (stored_lot.gtin, "", stored_lot.id)
                for stored_lot in await inventory_database.lots(amount.of.gtin, lot_number)
                if stored_lot.is_on_ledger
            ]
    ledger_lots = await session.states(contract.LOTS, [lot_id for _, _, lot_id in sold_packs])
    receipts = [
        PackReceipt(day, (lot_id, *(ledger_lot.made_of if ledger_lot else ())), gtin, serial)
        for (gtin, serial, lot_id), ledger_lot in zip(sold_packs, ledger_lots, strict=True)
    ]
    return Sale(inventory_database, goods, receipts)


async def _look_up_lot(session: Session, pack: gs1_keys.Pack) -> bytes | None:
    listing = await serial_lookup.find(session, pack)
    return None if listing is None else listing.lot
