"""Inventory reports from the local database: stock by lot, incoming shipments and recalled lots."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing
from typing import Final, NamedTuple

from consilium.applications.supply import client, contract
from consilium.applications.supply.formats import codes
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.store.database import InventoryDatabase, Lot, State, lots_of
from consilium.applications.supply.workflows import arrivals, cancelled_shipments
from consilium.applications.supply.workflows.recalls import recalled
from consilium.applications.supply.workflows.typed_events import ScannedGoods
from consilium.client import EventCursor, Session

RECALLED: Final = contract.RECALL_CHANGED.name


class Row(NamedTuple):
    """A lot and its number of packs in each state."""

    lot: Lot
    packs: Mapping[State, int]


class IncomingShipment(NamedTuple):
    """An incoming shipment and the goods that are still in transit."""

    id: bytes
    sender: bytes
    is_return: bool
    goods: ScannedGoods
    packs: int


class RecalledStock(NamedTuple):
    """A recalled lot that this institution holds or held. `by` is the id of the recalled lot or ingredient lot."""

    row: Row
    by: bytes
    recalled: contract.Recalled


async def rows(book: InventoryDatabase) -> list[Row]:
    """Return every lot that this institution holds or held, sorted by product and expiry."""
    counts: dict[bytes, dict[State, int]] = defaultdict(dict)
    for one in await book.stock():
        counts[one.lot][one.state] = one.packs
    found = [(await book.lot(lot), packs) for lot, packs in counts.items()]
    known = [Row(lot, packs) for lot, packs in found if lot is not None]
    return sorted(known, key=lambda one: (one.lot.gtin, one.lot.until_ms, one.lot.lot, one.lot.id))


async def coming(session: Session, book: InventoryDatabase) -> list[IncomingShipment]:
    """Synchronise and return the shipments that await receiving. Raises Refused `rpc.*`, `supply.anothers_book`."""
    await book.require_owner(session.identity)
    async with book.changing():
        await arrivals.look(session, book)
        await cancelled_shipments.forget(session, book)
    found = await book.ask(_coming)
    standing = await session.states(contract.SHIPMENTS, [one.id for one in found])
    return [
        one._replace(packs=known.left)
        for one, known in zip(found, standing, strict=True)
        if known is not None
    ]


async def recalls_here(session: Session, book: InventoryDatabase) -> list[RecalledStock]:
    """Return the recalled lots of which this institution holds or held packs."""
    every, mine = await recalled(session), await rows(book)
    known = await session.states(contract.LOTS, [one.lot.id for one in mine])
    return [
        RecalledStock(row, by, every[by])
        for row, lot in zip(mine, known, strict=True)
        for by in [next((one for one in (row.lot.id, *(lot.made_of if lot else ())) if one in every), None)]
        if by is not None
    ]


async def watched(session: Session, book: InventoryDatabase) -> AsyncIterator[list[RecalledStock]]:
    """Yield this institution's recalled lots, and then each new batch of them, indefinitely."""
    known: dict[bytes, None] = {}
    cursor = await EventCursor.from_now(session.rpc, [RECALLED])
    async with aclosing(cursor.follow()) as recalls:
        while True:
            found = [one for one in await recalls_here(session, book) if one.row.lot.id not in known]
            known |= dict.fromkeys(one.row.lot.id for one in found)
            if found:
                yield found
            await anext(recalls)


def _coming(file: sqlite3.Connection) -> list[IncomingShipment]:
    asked = "SELECT id, partner, is_return FROM shipments WHERE NOT is_mine ORDER BY rowid"
    found = []
    for shipment, sender, is_return in file.execute(asked).fetchall():
        goods, packs = _goods(file, shipment)
        found.append(IncomingShipment(shipment, sender, bool(is_return), goods, packs))
    return found


def _goods(file: sqlite3.Connection, shipment: bytes) -> tuple[ScannedGoods, int]:
    """Return a shipment's top-level cases, packs and quantities, and its total number of packs."""
    cases = file.execute(
        "SELECT name FROM cases WHERE shipment = ? AND state = 'coming' AND inside = ''", (shipment,)
    )
    items = [_case(name) for (name,) in cases]
    packs = file.execute(
        "SELECT gtin, serial, inside FROM packs WHERE shipment = ? AND state = 'coming'", (shipment,)
    ).fetchall()
    items += [gs1_keys.Pack(gtin, serial) for gtin, serial, inside in packs if not inside]
    amounts = file.execute(
        """SELECT gtin, lots.lot, inside, count FROM amounts JOIN lots ON lots.id = amounts.lot
        WHERE shipment = ? AND state = 'coming'""",
        (shipment,),
    ).fetchall()
    loose = [
        Amount(gs1_keys.Lot(gtin, number) if number else gs1_keys.Product(gtin), count)
        for gtin, number, inside, count in amounts
        if not inside
    ]
    return ScannedGoods(tuple(items), tuple(loose)), len(packs) + sum(row[3] for row in amounts)


def _case(name: str) -> gs1_keys.Key:
    """Parse a case's name from the database into its key."""
    return codes.identified(gs1_keys.SITE + name if name[0].isdigit() else name)


def all_of(found: Sequence[IncomingShipment]) -> ScannedGoods:
    """Combine the goods of several shipments."""
    return ScannedGoods(
        tuple(item for one in found for item in one.goods.items),
        tuple(amount for one in found for amount in one.goods.amounts),
    )


async def shipment_of(book: InventoryDatabase, key: gs1_keys.Key) -> bytes:
    """Return the id of the shipment in which a pack or case last left. Raises Refused `supply.not_in_shipment`."""
    asked = """SELECT shipment FROM packs WHERE gtin = ? AND serial = ? AND state = 'sent'
        UNION SELECT shipment FROM cases WHERE name = ? AND state = 'sent'"""
    named = (getattr(key, "gtin", ""), getattr(key, "serial", ""), str(key))
    found = await book.ask(lambda file: file.execute(asked, named).fetchone())
    if found is None:
        raise contract.NOT_IN_SHIPMENT(f"{key} is not recorded as shipped by this institution")
    return bytes(found[0])


async def clear(session: Session, book: InventoryDatabase) -> list[bytes]:
    """Remove the database's expired lots from the ledger's state, and return those that were still there."""
    time_ms = await session.tip_ms()
    ended = await book.ask(lambda file: [one.id for one in lots_of(file, "until_ms <= ?", time_ms)])
    standing = await session.states(contract.LOTS, ended)
    left = [
        lot
        for lot, known in zip(ended, standing, strict=True)
        if known is not None and contract.is_to_clear(known, time_ms)
    ]
    for start in range(0, len(left), contract.MADE_OF_MAX):
        await client.clear(session, left[start : start + contract.MADE_OF_MAX])
    return left
