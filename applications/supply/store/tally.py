"""Packs that a book counts, because nobody tells them apart: those without serial numbers, and those that travel by
count until they are sold (lots that are told apart by their `sales`).

Of such a lot each pack is counted once: among others; or by itself, from when somebody names it and it goes no further:
sold, destroyed, set aside. While it is among others, it is `loose`. The functions run in the book's thread.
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
"""What something lies in that lies in no case."""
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
"""The ledger does not know which pack of such a lot this is: the book says no."""


class Some(NamedTuple):
    """So many packs of a lot that are not told apart, with where they are."""

    lot: bytes
    state: State
    inside: str
    shipment: bytes
    packs: int


def add(file: sqlite3.Connection, some: Some) -> None:
    """So many more."""
    file.execute(
        "INSERT INTO amounts VALUES (?, ?, ?, ?, ?) "
        "ON CONFLICT (lot, state, inside, shipment) DO UPDATE SET count = count + excluded.count",
        some,
    )


def take(file: sqlite3.Connection, some: Some) -> None:
    """So many less."""
    where = "lot = ? AND state = ? AND inside = ? AND shipment = ?"
    file.execute(f"UPDATE amounts SET count = count - ? WHERE {where}", (some.packs, *some[:4]))
    file.execute(f"DELETE FROM amounts WHERE count <= 0 AND {where}", some[:4])


def until_sold(file: sqlite3.Connection, lot: bytes) -> bool:
    """Whether the packs of a lot travel by count until they are sold."""
    return any(one.told == "sales" for one in lots_of(file, "id = ?", lot))


def singled_out(file: sqlite3.Connection, pack: Pack, states: Sequence[State], *, alone: bool) -> Pack:
    """A pack of such a lot that somebody names: it is one of those that are counted in these states. `alone`: it may be
    taken out of a case without a word.

    Raises Refused `supply.more_than_there`, `supply.inside_another`, and what is known against it.
    """
    if pack.state in _AGAINST:
        owner = file.execute("SELECT who FROM partners WHERE gln = ''").fetchone()
        raise _AGAINST[pack.state](owner[0].hex() if owner else pack.serial)
    among = ", ".join("?" * len(states))
    asked = f"SELECT * FROM amounts WHERE lot = ? AND state IN ({among}) ORDER BY inside, shipment"
    there = [Some(*row) for row in file.execute(asked, (pack.lot, *states))]
    if not there:
        raise MORE_THAN_THERE(f"none of the lot of {pack.serial} is left")
    some = there[0]._replace(packs=1)
    if some.inside and not alone:
        raise INSIDE_ANOTHER(f"{pack.serial} lies in a case")
    take(file, some)
    file.execute(
        "UPDATE packs SET state = ?, inside = ?, shipment = ? WHERE gtin = ? AND serial = ?",
        (some.state, some.inside, some.shipment, pack.gtin, pack.serial),
    )
    return pack._replace(state=some.state, inside=some.inside, shipment=some.shipment)


def join_again(file: sqlite3.Connection, lots: Iterable[bytes]) -> None:
    """The packs in the table `named` that are of such lots, and may go further, are among others again."""
    same = "packs.gtin = named.gtin AND packs.serial = named.serial AND lot = ? AND state IN ('coming', 'held', 'sent')"
    for lot in lots:
        if until_sold(file, lot):
            asked = f"""SELECT lot, state, packs.inside, shipment, COUNT(*) FROM named CROSS JOIN packs WHERE {same}
                GROUP BY state, packs.inside, shipment"""
            for row in file.execute(asked, (lot,)).fetchall():
                add(file, Some(*row))
            file.execute(
                f"UPDATE packs SET state = 'loose', inside = '', shipment = x'' FROM named WHERE {same}",
                (lot,),
            )
