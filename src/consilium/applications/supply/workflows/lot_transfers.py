"""Convert serialised packs to tracking by quantity, so that wholesalers need not scan them and only the seller does.

The manufacturer's first shipment by quantity triggers this. It is unknown which packs that shipment contains, so
all unpacked packs in stock move to a new `sales` lot with the same lot number. Packs that were shipped by serial
number or are in a case stay in the original lot.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.database import tally
from consilium.applications.supply.database.records import Lot, Pack, PackQuantity
from consilium.applications.supply.database.stock import lots_of
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.model.transfers import Move, PackSelection, PendingOperation, spans_of

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory


def lots_to_convert(store: Inventory, amounts: Iterable[Amount]) -> list[Lot]:
    """Return this manufacturer's serialised lots that an event moves by quantity.

    If an amount names only a product and several of its lots are in stock, none of them is returned.
    """
    convertible_lots: list[Lot] = []
    for amount in amounts:
        if amount.unit or not isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
            continue
        lot_number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
        own_lots = lots_of(store, amount.of.gtin, lot_number, told="packs", origin="made")
        lots = [lot for lot in own_lots if _unpacked_stock(store, lot.id)]
        if lot_number is not None or len(lots) == 1:
            convertible_lots += [lot for lot in lots if lot not in convertible_lots]
    return convertible_lots


def convert_to_counted(
    store: Inventory, lot: Lot, prefix: str
) -> tuple[list[PendingOperation], set[tuple[str, int]]]:
    """Move a lot's unpacked stock to a lot that is tracked by quantity until sale. Return the ledger operations and the
    changed pages of the serial number list.
    """
    packs = _unpacked_stock(store, lot.id)
    old_numbers = [pack.place for pack in packs]
    counted_lots = lots_of(store, lot.gtin, lot.lot, told="sales", origin="made", until_ms=lot.until_ms)
    target_lot = counted_lots[-1] if counted_lots else lot._replace(id=new_id(), told="sales", made=0)
    new_numbers = {
        old_number: new_number for new_number, old_number in enumerate(old_numbers, target_lot.made)
    }
    store.packs.put_many(
        pack._replace(lot=target_lot.id, place=new_numbers[pack.place], state="loose") for pack in packs
    )
    tally.add(store, PackQuantity(target_lot.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, len(old_numbers)))
    store.lots.put(target_lot._replace(made=target_lot.made + len(old_numbers)))
    operations: list[PendingOperation] = [
        contract.Make(
            target_lot.id, target_lot.made, len(old_numbers), "sales", target_lot.until_ms, prefix, [lot.id]
        ),
        Move("remove", ("used",), PackSelection({lot.id: old_numbers}, {})),
    ]
    return operations, _update_serial_list(store, lot.id, target_lot.id, new_numbers)


def whole_lot(store: Inventory, lot_id: bytes) -> list[Lot]:
    """Return all ledger lots that share this lot's printed number, unless they state another expiry date."""
    stored_lot = store.lots.get(lot_id)
    if stored_lot is None:
        return []
    same_number_lots = lots_of(store, stored_lot.gtin, stored_lot.lot) if stored_lot.lot else []
    matching_lots = [
        other_lot
        for other_lot in same_number_lots
        if stored_lot.last_day is None or other_lot.last_day in (None, stored_lot.last_day)
    ]
    return [stored_lot, *(other_lot for other_lot in matching_lots if other_lot.id != lot_id)]


def _unpacked_stock(store: Inventory, lot_id: bytes) -> list[Pack]:
    return sorted(
        store.packs.where(lot=lot_id, state="held", inside=tally.NOWHERE), key=lambda pack: pack.place
    )


def _update_serial_list(
    store: Inventory, lot_id: bytes, target_lot_id: bytes, new_numbers: Mapping[int, int]
) -> set[tuple[str, int]]:
    """Update the serial number list for previously shipped and returned packs that have moved to a lot tracked by
    quantity. Return the list's changed pages.
    """
    changed_pages = set()
    for listed_range in store.pages.where(lot=lot_id):
        moved_numbers = [
            new_numbers[pack_number] for pack_number in listed_range.places if pack_number in new_numbers
        ]
        if not moved_numbers:
            continue
        remaining_numbers = [
            pack_number for pack_number in listed_range.places if pack_number not in new_numbers
        ]
        store.pages.delete(listed_range)
        spans = [(lot_id, span) for span in spans_of(remaining_numbers)] + [
            (target_lot_id, span) for span in spans_of(moved_numbers)
        ]
        store.pages.put_many(
            listed_range._replace(lot=lot_id, first=span.first, packs=span.count) for lot_id, span in spans
        )
        changed_pages.add((listed_range.gtin, listed_range.number))
    return changed_pages
