"""Discover incoming shipments on the ledger and read their encrypted packing lists. Also build outgoing lists."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.model import packing_lists
from consilium.applications.supply.model.transfers import OutgoingShipment
from consilium.applications.supply.store import stock, tally
from consilium.applications.supply.store.database import InventoryDatabase
from consilium.client import BEFORE_ALL, Cursor, EventCursor, RpcClient, Session, private_data
from consilium.ledger.api import EVENT_BYTES_MAX, Refused, codec

AT_ONCE: Final = 16
_SEEN: Final = "shipments"


class Arrival(NamedTuple):
    """A shipment to this institution. `listed` is None if its packing list cannot be fetched or read yet."""

    id: bytes
    known: contract.Shipment
    listed: packing_lists.ShipmentList | None


async def look(session: Session, book: InventoryDatabase, others: Sequence[RpcClient] = ()) -> list[Arrival]:
    """Record incoming shipments in the database, within `Book.changing`, and return the new ones.

    Raises Refused `rpc.*`, `supply.book_unusable`.
    """
    after, unread = await book.ask(_seen)
    cursor = EventCursor(session.rpc, [contract.SENT.name], session.identity, after=after)
    ids = unread + [
        codec.decode(one.event.data, contract.Moved, EVENT_BYTES_MAX).shipment
        async for one in cursor.read()
        if one.event.subjects[0] == session.identity
    ]
    places = asyncio.Semaphore(AT_ONCE)

    async def fetch(shipment: bytes, known: contract.Shipment) -> Arrival:
        async with places:
            return Arrival(shipment, known, await _list(session, shipment, known, others))

    standing = zip(ids, await session.states(contract.SHIPMENTS, ids), strict=True) if ids else ()
    found = await asyncio.gather(*(fetch(one, known) for one, known in standing if known is not None))
    if found or cursor.position != after:
        await book.ask(lambda file: _write(file, found, cursor.position))
    return found


async def _list(
    session: Session, shipment: bytes, known: contract.Shipment, others: Sequence[RpcClient]
) -> packing_lists.ShipmentList | None:
    """Return a shipment's packing list, or None if it is missing or invalid, so that its packs cannot be identified."""
    if known.text is None:
        return None
    try:
        sealed = await private_data.fetch(
            session, others, contract.SHIPMENT_LETTER, shipment, digest=known.text
        )
        return packing_lists.opened(sealed, session.wallet.encryption)
    except Refused as refusal:
        if refusal.code.partition(".")[0] not in ("codec", "letters", "sealing"):
            raise
        return None


def _seen(file: sqlite3.Connection) -> tuple[Cursor, list[bytes]]:
    found = file.execute("SELECT place FROM seen WHERE what = ?", (_SEEN,)).fetchone()
    unread = file.execute("SELECT id FROM shipments WHERE NOT is_mine AND NOT is_read").fetchall()
    return BEFORE_ALL if found is None else Cursor.parse(found[0]), [one for (one,) in unread]


def _write(file: sqlite3.Connection, found: Sequence[Arrival], position: Cursor) -> None:
    for one in found:
        file.execute(
            "INSERT INTO shipments VALUES (?, ?, 0, ?, ?) ON CONFLICT (id) DO UPDATE SET is_read = excluded.is_read",
            (one.id, one.known.sender, one.known.back, one.listed is not None),
        )
        if one.listed is not None:
            announce(file, one.id, one.listed)
    file.execute(
        "INSERT INTO seen VALUES (?, ?) ON CONFLICT (what) DO UPDATE SET place = excluded.place",
        (_SEEN, str(position)),
    )


def announce(file: sqlite3.Connection, shipment: bytes, listed: packing_lists.ShipmentList) -> None:
    """Mark the goods on a packing list as incoming. A list never changes goods that are already in stock."""
    names = [tally.NOWHERE, *(one.name for one in listed.cases)]
    for case in listed.cases:
        state = stock.case_state(file, case.name)
        if state in (None, "sent", "void", "sold"):
            stock.begin_case(file, case.name, "coming")
        if state != "held":
            file.execute(
                "UPDATE cases SET inside = ?, shipment = ? WHERE name = ?",
                (names[case.inside], shipment, case.name),
            )
    for lot in listed.lots:
        file.execute(
            "INSERT INTO lots VALUES (?, ?, ?, ?, ?, 0, 'received') ON CONFLICT (id) DO NOTHING",
            (lot.id, lot.gtin, lot.lot, lot.until_ms, lot.told),
        )
        file.executemany(
            "INSERT INTO packs VALUES (?, ?, ?, ?, 'coming', ?, ?, 0) ON CONFLICT (gtin, serial) DO UPDATE SET "
            "lot = excluded.lot, place = excluded.place, state = 'coming', inside = excluded.inside, "
            "shipment = excluded.shipment, at_ms = 0 WHERE state IN ('coming', 'sent', 'void')",
            [
                (lot.gtin, serial, lot.id, place, names[run.inside], shipment)
                for run in lot.runs
                for place, serial in enumerate(run.serials, run.first)
            ],
        )
        for some in lot.amounts:
            tally.add(file, tally.PackQuantity(lot.id, "coming", names[some.inside], shipment, some.count))


def listed(file: sqlite3.Connection, shipment: bytes, sent: OutgoingShipment) -> packing_lists.ShipmentList:
    """Record an outgoing shipment and build its packing list."""
    file.execute("INSERT INTO shipments VALUES (?, ?, 1, ?, 1)", (shipment, sent.to, sent.is_return))
    rows = file.execute("SELECT * FROM packs WHERE shipment = ? ORDER BY lot, place", (shipment,))
    packs = rows.fetchall()
    amounts = [
        tally.PackQuantity(*row)
        for row in file.execute("SELECT * FROM amounts WHERE shipment = ?", (shipment,))
    ]
    own = [name for (name,) in file.execute("SELECT name FROM cases WHERE shipment = ?", (shipment,))]
    places = {tally.NOWHERE: 0}
    cases: list[packing_lists.Case] = []

    def place_of(name: str) -> int:
        if name not in places:
            inside = place_of(stock.inside_of(file, name))
            cases.append(packing_lists.Case(name, inside))
            places[name] = len(cases)
        return places[name]

    for name in own:
        place_of(name)
    runs: dict[bytes, list[packing_lists.Run]] = {}
    for _, serial, lot, place, _, inside, *_ in packs:
        known, case = runs.setdefault(lot, []), place_of(inside)
        if known and known[-1].inside == case and known[-1].first + len(known[-1].serials) == place:
            known[-1].serials.append(serial)
        else:
            known.append(packing_lists.Run(place, [serial], case))
    lots = []
    for lot in dict.fromkeys([*runs, *(one.lot for one in amounts)]):
        gtin, number, until_ms, told = file.execute(
            "SELECT gtin, lot, until_ms, told FROM lots WHERE id = ?", (lot,)
        ).fetchone()
        counted = [packing_lists.Some(one.packs, place_of(one.inside)) for one in amounts if one.lot == lot]
        lots.append(packing_lists.Lot(lot, gtin, number, until_ms, told, runs.get(lot, []), counted))
    return packing_lists.ShipmentList(packing_lists.LIST_VERSION, cases, lots)
