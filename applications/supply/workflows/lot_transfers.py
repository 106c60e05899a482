"""Convert serialised packs to tracking by quantity, so that wholesalers need not scan them and only the seller does.

The manufacturer's first shipment by quantity triggers this. It is unknown which packs that shipment contains, so
all unpacked packs in stock move to a new `sales` lot with the same lot number. Packs that were shipped by serial
number or are in a case stay in the original lot. These functions run on the database thread.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Mapping

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.model.transfers import Act, Move, PackSelection, spans_of
from consilium.applications.supply.store import tally
from consilium.applications.supply.store.database import Lot, lots_of


def lots_to_convert(file: sqlite3.Connection, amounts: Iterable[Amount]) -> list[Lot]:
    """Return this manufacturer's serialised lots that an event moves by quantity.

    An ambiguous product matches none.
    """
    found: list[Lot] = []
    for amount in amounts:
        if not isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
            continue
        number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
        same = "gtin = ? AND (? IS NULL OR lot = ?) AND told = 'packs' AND origin = 'made'"
        lots = [one for one in lots_of(file, same, amount.of.gtin, number, number) if _at_hand(file, one.id)]
        if number is not None or len(lots) == 1:
            found += [one for one in lots if one not in found]
    return found


def convert_to_counted(
    file: sqlite3.Connection, lot: Lot, prefix: str
) -> tuple[list[Act], set[tuple[str, int]]]:
    """Move a lot's unpacked stock to a `sales` lot. Return the ledger operations and the changed pages of the list."""
    moved = _at_hand(file, lot.id)
    same = "gtin = ? AND lot = ? AND told = 'sales' AND origin = 'made' AND until_ms = ?"
    known = lots_of(file, same, lot.gtin, lot.lot, lot.until_ms)
    if not known:
        known = [lot._replace(id=new_id(), told="sales", made=0)]
        file.execute("INSERT INTO lots VALUES (?, ?, ?, ?, ?, ?, ?)", known[-1])
    into = known[-1]
    places = {place: number for number, place in enumerate(moved, into.made)}
    file.executemany(
        "UPDATE packs SET lot = ?, place = ?, state = 'loose' WHERE lot = ? AND place = ?",
        [(into.id, number, lot.id, place) for place, number in places.items()],
    )
    tally.add(file, tally.PackQuantity(into.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, len(moved)))
    file.execute("UPDATE lots SET made = made + ? WHERE id = ?", (len(moved), into.id))
    acts: list[Act] = [
        contract.Make(into.id, into.made, len(moved), "sales", into.until_ms, prefix, [lot.id]),
        Move("remove", ("used",), PackSelection({lot.id: moved}, {})),
    ]
    return acts, _list_anew(file, lot.id, into.id, places)


def whole_lot(file: sqlite3.Connection, lot: bytes) -> list[Lot]:
    """Return all ledger lots that share this lot's printed number and expiry, whatever their tracking mode."""
    found = lots_of(file, "id = ?", lot)
    same = "gtin = ? AND lot = ? AND lot != '' AND until_ms = ? AND id != ?"
    return found + [
        more for one in found for more in lots_of(file, same, one.gtin, one.lot, one.until_ms, lot)
    ]


def _at_hand(file: sqlite3.Connection, lot: bytes) -> list[int]:
    asked = "SELECT place FROM packs WHERE lot = ? AND state = 'held' AND inside = '' ORDER BY place"
    return [place for (place,) in file.execute(asked, (lot,))]


def _list_anew(
    file: sqlite3.Connection, lot: bytes, into: bytes, places: Mapping[int, int]
) -> set[tuple[str, int]]:
    """Update the serial number list for converted packs that were shipped and returned. Return the changed pages."""
    changed = set()
    rows = file.execute("SELECT gtin, number, first, count FROM pages WHERE lot = ?", (lot,)).fetchall()
    for gtin, number, first, count in rows:
        listed = range(first, first + count)
        moved = [places[place] for place in listed if place in places]
        if not moved:
            continue
        stays = [place for place in listed if place not in places]
        file.execute(
            "DELETE FROM pages WHERE gtin = ? AND number = ? AND lot = ? AND first = ?",
            (gtin, number, lot, first),
        )
        spans = [(lot, span) for span in spans_of(stays)] + [(into, span) for span in spans_of(moved)]
        file.executemany(
            "INSERT INTO pages VALUES (?, ?, ?, ?, ?)",
            [(gtin, number, of, span.first, span.count) for of, span in spans],
        )
        changed.add((gtin, number))
    return changed
