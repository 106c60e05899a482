"""Remove incoming goods from the local database if the ledger shows that their sender cancelled the shipment."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterable
from functools import partial

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs
from consilium.applications.supply.store import tally
from consilium.applications.supply.store.database import InventoryDatabase, Pack
from consilium.client import CertifiedState, Session

_CASES: str = """DELETE FROM cases WHERE state = 'coming' AND shipment = ?
    AND name NOT IN (SELECT inside FROM packs WHERE state = 'coming')
    AND name NOT IN (SELECT inside FROM amounts WHERE state = 'coming')
    AND name NOT IN (SELECT inside FROM cases WHERE state = 'coming')"""


async def forget(session: Session, book: InventoryDatabase) -> None:
    """Remove goods that are no longer in transit, within `Book.changing`. Raises Refused `rpc.*`."""
    coming, counted = await book.ask(_coming), await book.ask(_counted)
    standing = await session.states(contract.SHIPMENTS, list(coming))
    state = CertifiedState(session.rpc)
    for (shipment, listed), known in zip(coming.items(), standing, strict=True):
        if known is None:
            await book.ask(lambda file, name=shipment, gone=listed: _drop(file, name, gone, is_over=True))  # type: ignore[misc]
        elif known.left < len(listed) + sum(counted.get(shipment, {}).values()):
            for lot, count in counted.get(shipment, {}).items():
                surplus = count - await _left(state, lot, shipment)
                await book.ask(partial(_take_out, shipment=shipment, lot=lot, surplus=surplus))
            gone = [one for one in listed if not await _travels(state, one)]
            await book.ask(lambda file, name=shipment, gone=gone: _drop(file, name, gone, is_over=False))  # type: ignore[misc]


async def _travels(state: CertifiedState, pack: Pack) -> bool:
    """Return whether a pack is still in its shipment. This is assumed for packs that are tracked by quantity."""
    party = await state.judge(lambda reader: packs.party_of(reader, pack.lot, pack.place))
    return party is None or party.state == "loose" or (party.who, party.state) == (pack.shipment, "sent")


async def _left(state: CertifiedState, lot: bytes, shipment: bytes) -> int:
    """Return the quantity of a lot that is still in a shipment, according to the ledger."""
    there = await state.judge(lambda reader: packs.holdings(reader, lot, shipment[0] % packs.PAGES))
    return sum(one.count for one in there if one.party.who == shipment)


def _counted(file: sqlite3.Connection) -> dict[bytes, dict[bytes, int]]:
    """Return the incoming quantities by shipment and lot."""
    found: dict[bytes, dict[bytes, int]] = defaultdict(dict)
    asked = "SELECT shipment, lot, SUM(count) FROM amounts WHERE state = 'coming' GROUP BY shipment, lot"
    for shipment, lot, count in file.execute(asked):
        found[shipment][lot] = count
    return found


def _take_out(file: sqlite3.Connection, shipment: bytes, lot: bytes, surplus: int) -> None:
    """Reduce an incoming quantity by `surplus`, starting with packs that are not in a case."""
    asked = "SELECT * FROM amounts WHERE state = 'coming' AND shipment = ? AND lot = ? ORDER BY inside"
    for row in file.execute(asked, (shipment, lot)).fetchall():
        some = tally.PackQuantity(*row)
        if surplus > 0:
            tally.take(file, some._replace(packs=min(surplus, some.packs)))
            surplus -= some.packs


def _coming(file: sqlite3.Connection) -> dict[bytes, list[Pack]]:
    found: dict[bytes, list[Pack]] = defaultdict(list)
    for row in file.execute("SELECT * FROM packs WHERE state = 'coming'"):
        found[row[6]].append(Pack(*row))
    for (shipment,) in file.execute("SELECT DISTINCT shipment FROM amounts WHERE state = 'coming'"):
        found[shipment] += []
    return found


def _drop(file: sqlite3.Connection, shipment: bytes, gone: Iterable[Pack], *, is_over: bool) -> None:
    """Remove cancelled packs and empty cases.

    Packs that were made here stay known, so they are not commissioned twice.
    """
    names = [(one.gtin, one.serial) for one in gone]
    own = "state = 'coming' AND lot IN (SELECT id FROM lots WHERE origin != 'received')"
    file.executemany(
        f"UPDATE packs SET state = 'sent', inside = '' WHERE gtin = ? AND serial = ? AND {own}", names
    )
    file.executemany("DELETE FROM packs WHERE gtin = ? AND serial = ? AND state = 'coming'", names)
    if is_over:
        file.execute("DELETE FROM amounts WHERE state = 'coming' AND shipment = ?", (shipment,))
    while file.execute(_CASES, (shipment,)).rowcount:  # delete from the innermost case outwards
        pass
