"""Discover incoming shipments on the ledger and read their encrypted packing lists. Also build outgoing lists."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from consilium.applications.supply import contract
from consilium.applications.supply.database import stock, tally
from consilium.applications.supply.database.records import Lot, Note, Pack, PackQuantity, Shipment
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import packing_lists
from consilium.applications.supply.model.measures import Step
from consilium.applications.supply.model.transfers import OutgoingShipment
from consilium.client import Bookmark, EventCursor, RpcClient, Session, private_data
from consilium.ledger.api import EVENT_BYTES_MAX, Refused, codec

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

AT_ONCE: Final = 16
_SEEN: Final = "shipments"


class Arrival(NamedTuple):
    """A shipment to this institution. `listed` is None if its packing list cannot be fetched or read yet."""

    id: bytes
    known: contract.Shipment
    listed: packing_lists.ShipmentList | None


async def look(session: Session, book: InventoryDatabase, others: Sequence[RpcClient] = ()) -> list[Arrival]:
    """Record incoming shipments in the database, within `book.changing`, and return the new ones.

    Raises Refused `rpc.*` or `database.*`.
    """
    seen, unread = await book.ask(_seen)
    bookmark = await Bookmark.resume(session.rpc, seen)
    cursor = EventCursor(session.rpc, [contract.SENT.name], session.identity, after=bookmark.position)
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
    if found or cursor.position != bookmark.position:
        await book.ask(lambda store: _write(store, found, bookmark.at(cursor.position)))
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


def _seen(store: Inventory) -> tuple[str | None, list[bytes]]:
    seen, unread = store.notes.get(_SEEN), store.shipments.where(is_mine=False, is_read=False)
    return None if seen is None else seen.text, [one.id for one in unread]


def _write(store: Inventory, found: Sequence[Arrival], bookmark: Bookmark) -> None:
    for one in found:
        known = store.shipments.get(one.id) or Shipment(
            one.id, one.known.sender, False, one.known.back, False
        )
        store.shipments.put(known._replace(is_read=one.listed is not None))
        if one.listed is not None:
            announce(store, one.id, one.listed)
    store.notes.put(Note(_SEEN, str(bookmark)))


def announce(store: Inventory, shipment: bytes, listed: packing_lists.ShipmentList) -> None:
    """Mark the goods on a packing list as incoming. A list never changes goods that are already in stock."""
    names = [tally.NOWHERE, *(one.name for one in listed.cases)]
    for case in listed.cases:
        state = stock.case_state(store, case.name)
        if state in (None, "sent", "void", "sold"):
            stock.begin_case(store, case.name, "coming")
        if state != "held":
            stock.update_case(store, case.name, inside=names[case.inside], shipment=shipment)
    measures = listed.measures if isinstance(listed, packing_lists.MeasuredList) else []
    steps = {one.lot: Step(one.unit, one.exponent) for one in measures}
    for lot in listed.lots:
        if store.lots.get(lot.id) is None:
            step = steps.get(lot.id, Step())
            store.lots.put(Lot(lot.id, lot.gtin, lot.lot, lot.until_ms, lot.told, 0, "received", *step))
        packs = [
            Pack(lot.gtin, serial, lot.id, place, "coming", names[run.inside], shipment, 0)
            for run in lot.runs
            for place, serial in enumerate(run.serials, run.first)
        ]
        known = store.packs.get_many((one.gtin, one.serial) for one in packs)
        here = {one.serial for one in known if one.state not in ("coming", "sent", "void")}
        store.packs.put_many(one for one in packs if one.serial not in here)
        for some in lot.amounts:
            tally.add(store, PackQuantity(lot.id, "coming", names[some.inside], shipment, some.count))


def listed(store: Inventory, shipment: bytes, sent: OutgoingShipment) -> packing_lists.ShipmentList:
    """Record an outgoing shipment and build its packing list."""
    store.shipments.put(Shipment(shipment, sent.to, True, sent.is_return, True))
    packs = sorted(store.packs.where(shipment=shipment), key=lambda one: (one.lot, one.place))
    amounts = store.amounts.where(shipment=shipment)
    own = [one.name for one in store.cases.where(shipment=shipment)]
    places = {tally.NOWHERE: 0}
    cases: list[packing_lists.Case] = []

    def place_of(name: str) -> int:
        if name not in places:
            inside = place_of(stock.inside_of(store, name))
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
        _, gtin, number, until_ms, told, *_ = store.lots.require(lot)
        counted = [packing_lists.Some(one.packs, place_of(one.inside)) for one in amounts if one.lot == lot]
        lots.append(
            packing_lists.Lot(
                lot, gtin, number, until_ms, cast(contract.TrackingMode, told), runs.get(lot, []), counted
            )
        )
    steps = {one.id: store.lots.require(one.id).step for one in lots}
    if measures := [packing_lists.Measure(lot, *step) for lot, step in steps.items() if step.unit]:
        return packing_lists.MeasuredList(packing_lists.MEASURED_VERSION, cases, lots, measures)
    return packing_lists.ShipmentList(packing_lists.LIST_VERSION, cases, lots)
