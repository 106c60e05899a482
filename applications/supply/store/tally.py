"""Count packs that are tracked by quantity: those without serial numbers, and those of lots in `sales` mode.

Each pack of a `sales` lot is counted exactly once. It is part of a quantity (`loose`) until an event identifies it
and ends its journey, as when it is sold, destroyed or set aside. It is then counted individually. These functions
run on the database thread.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract.packs import MORE_THAN_THERE
from consilium.applications.supply.errors import INSIDE_ANOTHER
from consilium.applications.supply.store.database import Pack, State, lots_of
from consilium.contracts.api import Refusal

NOWHERE: Final = ""
"""The value of `inside` for an item that is not in a case."""
NO_SHIPMENT: Final = b""
_AGAINST: Final[dict[State, Refusal]] = {
    "aside": contract.SUSPECT,
    "destroyed": contract.REMOVED,
    "opened": contract.SOLD_ALREADY,
    "sold": contract.SOLD_ALREADY,
    "stolen": contract.STOLEN,
    "suspect": contract.SUSPECT,
    "used": contract.REMOVED,
    "void": contract.REMOVED,
}
"""The error for each local pack state. The ledger cannot identify these packs, so the database must reject them."""


class PackQuantity(NamedTuple):
    """A quantity of packs of one lot, with their state, case and shipment."""

    lot: bytes
    state: State
    inside: str
    shipment: bytes
    packs: int


def add(file: sqlite3.Connection, some: PackQuantity) -> None:
    """Add a quantity to the stock."""
    file.execute(
        "INSERT INTO amounts VALUES (?, ?, ?, ?, ?) "
        "ON CONFLICT (lot, state, inside, shipment) DO UPDATE SET count = count + excluded.count",
        some,
    )


def take(file: sqlite3.Connection, some: PackQuantity) -> None:
    """Subtract a quantity from the stock."""
    where = "lot = ? AND state = ? AND inside = ? AND shipment = ?"
    file.execute(f"UPDATE amounts SET count = count - ? WHERE {where}", (some.packs, *some[:4]))
    file.execute(f"DELETE FROM amounts WHERE count <= 0 AND {where}", some[:4])


def is_counted_until_sold(file: sqlite3.Connection, lot: bytes) -> bool:
    """Return whether a lot's packs are tracked by quantity until they are sold."""
    return any(one.told == "sales" for one in lots_of(file, "id = ?", lot))


def track_individually(file: sqlite3.Connection, pack: Pack, states: Sequence[State], *, alone: bool) -> Pack:
    """Start to track a pack by serial number, and subtract it from the stock that is tracked only by quantity.

    The pack comes from a quantity of its lot in one of `states`. If `alone` is true, that quantity may be in a case.

    Raises Refused `supply.more_than_there`, `supply.inside_another`, or the error for the pack's own state.
    """
    if pack.state in _AGAINST:
        owner = file.execute("SELECT who FROM partners WHERE gln = ''").fetchone()
        raise _AGAINST[pack.state](owner[0].hex() if owner else pack.serial)
    among = ", ".join("?" * len(states))
    asked = f"SELECT * FROM amounts WHERE lot = ? AND state IN ({among}) ORDER BY inside, shipment"
    there = [PackQuantity(*row) for row in file.execute(asked, (pack.lot, *states))]
    if not there:
        raise MORE_THAN_THERE(f"none of the lot of {pack.serial} is left")
    some = there[0]._replace(packs=1)
    if some.inside and not alone:
        raise INSIDE_ANOTHER(f"{pack.serial} is in a case")
    take(file, some)
    file.execute(
        "UPDATE packs SET state = ?, inside = ?, shipment = ? WHERE gtin = ? AND serial = ?",
        (some.state, some.inside, some.shipment, pack.gtin, pack.serial),
    )
    return pack._replace(state=some.state, inside=some.inside, shipment=some.shipment)


def merge_into_quantities(file: sqlite3.Connection, lots: Iterable[bytes]) -> None:
    """Merge the packs in the table `named` back into their `sales` lots' quantities, if they can still be shipped."""
    same = "packs.gtin = named.gtin AND packs.serial = named.serial AND lot = ? AND state IN ('coming', 'held', 'sent')"
    for lot in lots:
        if is_counted_until_sold(file, lot):
            asked = f"""SELECT lot, state, packs.inside, shipment, COUNT(*) FROM named CROSS JOIN packs WHERE {same}
                GROUP BY state, packs.inside, shipment"""
            for row in file.execute(asked, (lot,)).fetchall():
                add(file, PackQuantity(*row))
            file.execute(
                f"UPDATE packs SET state = 'loose', inside = '', shipment = x'' FROM named WHERE {same}",
                (lot,),
            )
