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
from consilium.applications.supply.model.transfers import Act, Move, PackSelection, spans_of

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory


def lots_to_convert(store: Inventory, amounts: Iterable[Amount]) -> list[Lot]:
    """Return this manufacturer's serialised lots that an event moves by quantity.

    An ambiguous product matches none.
    """
    found: list[Lot] = []
    for amount in amounts:
        if amount.unit or not isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
            continue
        number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
        made = lots_of(store, amount.of.gtin, number, told="packs", origin="made")
        lots = [one for one in made if _at_hand(store, one.id)]
        if number is not None or len(lots) == 1:
            found += [one for one in lots if one not in found]
    return found


def convert_to_counted(store: Inventory, lot: Lot, prefix: str) -> tuple[list[Act], set[tuple[str, int]]]:
    """Move a lot's unpacked stock to a `sales` lot. Return the ledger operations and the changed pages of the list."""
    packs = _at_hand(store, lot.id)
    moved = [one.place for one in packs]
    known = lots_of(store, lot.gtin, lot.lot, told="sales", origin="made", until_ms=lot.until_ms)
    into = known[-1] if known else lot._replace(id=new_id(), told="sales", made=0)
    places = {place: number for number, place in enumerate(moved, into.made)}
    store.packs.put_many(one._replace(lot=into.id, place=places[one.place], state="loose") for one in packs)
    tally.add(store, PackQuantity(into.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, len(moved)))
    store.lots.put(into._replace(made=into.made + len(moved)))
    acts: list[Act] = [
        contract.Make(into.id, into.made, len(moved), "sales", into.until_ms, prefix, [lot.id]),
        Move("remove", ("used",), PackSelection({lot.id: moved}, {})),
    ]
    return acts, _list_anew(store, lot.id, into.id, places)


def whole_lot(store: Inventory, lot: bytes) -> list[Lot]:
    """Return all ledger lots that share this lot's printed number, unless they state another expiry date."""
    known = store.lots.get(lot)
    if known is None:
        return []
    numbered = lots_of(store, known.gtin, known.lot) if known.lot else []
    same = [one for one in numbered if known.last_day is None or one.last_day in (None, known.last_day)]
    return [known, *(one for one in same if one.id != lot)]


def _at_hand(store: Inventory, lot: bytes) -> list[Pack]:
    return sorted(store.packs.where(lot=lot, state="held", inside=tally.NOWHERE), key=lambda one: one.place)


def _list_anew(store: Inventory, lot: bytes, into: bytes, places: Mapping[int, int]) -> set[tuple[str, int]]:
    """Update the serial number list for converted packs that were shipped and returned. Return the changed pages."""
    changed = set()
    for listed in store.pages.where(lot=lot):
        moved = [places[place] for place in listed.places if place in places]
        if not moved:
            continue
        stays = [place for place in listed.places if place not in places]
        store.pages.delete(listed)
        spans = [(lot, span) for span in spans_of(stays)] + [(into, span) for span in spans_of(moved)]
        store.pages.put_many(
            listed._replace(lot=of, first=span.first, packs=span.count) for of, span in spans
        )
        changed.add((listed.gtin, listed.number))
    return changed
