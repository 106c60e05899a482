"""Prepare the recipient's pack receipts and record a sale, alone or in one transaction with another operation."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from consilium.applications.supply import contract
from consilium.applications.supply.cli import context
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.model.events import Dispensing
from consilium.applications.supply.model.pack_receipts import PackReceipt, found_in
from consilium.applications.supply.workflows.typed_events import ScannedGoods, as_listed, manual_event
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
        return {one.code for one in found_in(text)} == {one.code for one in self.notes}

    async def sell(self, session: Session) -> None:
        """Record the sale. Raises Refused `supply.*`, and sells nothing, if any pack must not be dispensed."""
        await context.record(session, self.book, manual_event(Dispensing, self.goods, session.clock_ms))


async def prepared(session: Session, book: InventoryDatabase, goods: ScannedGoods) -> Sale:
    """Prepare a sale and its receipts without recording it.

    Raises Refused `supply.expired` if a scanned expiry date has passed. The ledger knows an expiry date only if it
    was stated.
    """
    day = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()
    if goods.first_over is not None and goods.first_over < day:
        raise contract.EXPIRED(f"its code says {goods.first_over}")
    goods = goods._replace(items=await as_listed(session, book, goods.items))
    found: list[tuple[str, str, bytes]] = []
    for item in goods.items:
        if isinstance(item, gs1_keys.Pack):
            pack = await book.pack(item)
            lot = pack.lot if pack else await _listed(session, item)
            if lot is not None:
                found.append((item.gtin, item.serial, lot))
    for amount in goods.amounts:
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
            number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
            found += [
                (one.gtin, "", one.id) for one in await book.lots(amount.of.gtin, number) if one.is_on_ledger
            ]
    known = await session.states(contract.LOTS, [lot for _, _, lot in found])
    notes = [
        PackReceipt(day, (lot, *(one.made_of if one else ())), gtin, serial)
        for (gtin, serial, lot), one in zip(found, known, strict=True)
    ]
    return Sale(book, goods, notes)


async def _listed(session: Session, item: gs1_keys.Pack) -> bytes | None:
    listed = await serial_lookup.find(session, item)
    return None if listed is None else listed.lot
