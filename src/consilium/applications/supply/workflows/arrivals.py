"""Discover incoming shipments on the ledger and read their encrypted packing lists. Also build outgoing lists."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from consilium.appkit import Nature, nature_of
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

CONCURRENT_FETCHES: Final = 16
_BOOKMARK_KEY: Final = "shipments"


class Arrival(NamedTuple):
    """A shipment to this institution. `packing_list` is None if the list cannot be fetched or read yet."""

    id: bytes
    ledger_shipment: contract.Shipment
    packing_list: packing_lists.ShipmentList | None


async def fetch_new(
    session: Session, inventory_db: InventoryDatabase, other_nodes: Sequence[RpcClient] = ()
) -> list[Arrival]:
    """Record incoming shipments in the database, and return the new ones. Call this within `inventory_db.changing`.

    Raises Refused `rpc.*` or `database.*`.
    """
    saved_bookmark, unread_ids = await inventory_db.ask(_load_progress)
    bookmark = await Bookmark.resume(session.rpc, saved_bookmark)
    # A restored node may lack shipments that the database has, and they would then seem to be cancelled.
    await session.rpc.certified_height(max(0, bookmark.position.height - 1))
    cursor = EventCursor(session.rpc, [contract.SENT.name], session.identity, after=bookmark.position)
    shipment_ids = unread_ids + [
        codec.decode(notification.event.data, contract.Moved, EVENT_BYTES_MAX).shipment
        async for notification in cursor.read()
        if notification.event.subjects[0] == session.identity
    ]
    semaphore = asyncio.Semaphore(CONCURRENT_FETCHES)

    async def fetch(shipment_id: bytes, ledger_shipment: contract.Shipment) -> Arrival:
        async with semaphore:
            return Arrival(
                shipment_id,
                ledger_shipment,
                await _fetch_packing_list(session, shipment_id, ledger_shipment, other_nodes),
            )

    ledger_shipments = (
        zip(shipment_ids, await session.states(contract.SHIPMENTS, shipment_ids), strict=True)
        if shipment_ids
        else ()
    )
    new_arrivals = await asyncio.gather(
        *(
            fetch(shipment_id, ledger_shipment)
            for shipment_id, ledger_shipment in ledger_shipments
            if ledger_shipment is not None
        )
    )
    if new_arrivals or cursor.position != bookmark.position:
        await inventory_db.ask(
            lambda store: _save_arrivals(store, new_arrivals, bookmark.at(cursor.position))
        )
    return new_arrivals


async def _fetch_packing_list(
    session: Session, shipment_id: bytes, ledger_shipment: contract.Shipment, other_nodes: Sequence[RpcClient]
) -> packing_lists.ShipmentList | None:
    """Return a shipment's packing list, or None if it is missing or invalid."""
    if ledger_shipment.text is None:
        return None
    try:
        ciphertext = await private_data.fetch(
            session, other_nodes, contract.SHIPMENT_LETTER, shipment_id, digest=ledger_shipment.text
        )
        return packing_lists.decrypt(ciphertext, session.wallet.encryption)
    except Refused as refusal:
        if nature_of(refusal) is Nature.OUTAGE:
            raise
        return None  # The shipment stays unread, and the next synchronisation tries it again.


def _load_progress(store: Inventory) -> tuple[str | None, list[bytes]]:
    bookmark_note, unread_shipments = (
        store.notes.get(_BOOKMARK_KEY),
        store.shipments.where(is_mine=False, is_read=False),
    )
    return None if bookmark_note is None else bookmark_note.text, [
        shipment.id for shipment in unread_shipments
    ]


def _save_arrivals(store: Inventory, new_arrivals: Sequence[Arrival], bookmark: Bookmark) -> None:
    for arrival in new_arrivals:
        shipment = store.shipments.get(arrival.id) or Shipment(
            arrival.id, arrival.ledger_shipment.sender, False, arrival.ledger_shipment.back, False
        )
        store.shipments.put(shipment._replace(is_read=arrival.packing_list is not None))
        if arrival.packing_list is not None:
            mark_incoming(store, arrival.id, arrival.packing_list)
    store.notes.put(Note(_BOOKMARK_KEY, str(bookmark)))


def mark_incoming(store: Inventory, shipment_id: bytes, packing_list: packing_lists.ShipmentList) -> None:
    """Mark the goods on a packing list as incoming. A list never changes goods that are already in stock."""
    case_names = [tally.NOWHERE, *(case.name for case in packing_list.cases)]
    for case in packing_list.cases:
        state = stock.case_state(store, case.name)
        if state in (None, "sent", "void", "sold"):
            stock.begin_case(store, case.name, "coming")
        if state != "held":
            stock.update_case(store, case.name, inside=case_names[case.inside], shipment=shipment_id)
    measures = packing_list.measures if isinstance(packing_list, packing_lists.MeasuredList) else []
    steps_by_lot = {measure.lot: Step(measure.unit, measure.exponent) for measure in measures}
    for lot in packing_list.lots:
        if store.lots.get(lot.id) is None:
            step = steps_by_lot.get(lot.id, Step())
            store.lots.put(Lot(lot.id, lot.gtin, lot.lot, lot.until_ms, lot.told, 0, "received", *step))
        packs = [
            Pack(lot.gtin, serial, lot.id, pack_number, "coming", case_names[run.inside], shipment_id, 0)
            for run in lot.runs
            for pack_number, serial in enumerate(run.serials, run.first)
        ]
        stored_packs = store.packs.get_many((pack.gtin, pack.serial) for pack in packs)
        serials_in_stock = {
            pack.serial for pack in stored_packs if pack.state not in ("coming", "sent", "void")
        }
        store.packs.put_many(pack for pack in packs if pack.serial not in serials_in_stock)
        for amount in lot.amounts:
            tally.add(
                store, PackQuantity(lot.id, "coming", case_names[amount.inside], shipment_id, amount.count)
            )


def build_packing_list(
    store: Inventory, shipment: bytes, outgoing: OutgoingShipment
) -> packing_lists.ShipmentList:
    """Record an outgoing shipment and build its packing list."""
    store.shipments.put(Shipment(shipment, outgoing.to, True, outgoing.is_return, True))
    packs = sorted(store.packs.where(shipment=shipment), key=lambda pack: (pack.lot, pack.place))
    amounts = store.amounts.where(shipment=shipment)
    case_names = [case.name for case in store.cases.where(shipment=shipment)]
    case_indexes = {tally.NOWHERE: 0}
    cases: list[packing_lists.Case] = []

    def case_index_of(case_name: str) -> int:
        if case_name not in case_indexes:
            parent_index = case_index_of(stock.inside_of(store, case_name))
            cases.append(packing_lists.Case(case_name, parent_index))
            case_indexes[case_name] = len(cases)
        return case_indexes[case_name]

    for case_name in case_names:
        case_index_of(case_name)
    runs_by_lot: dict[bytes, list[packing_lists.Run]] = {}
    for _, serial, lot_id, pack_number, _, enclosing_case, *_ in packs:
        lot_runs, case_index = runs_by_lot.setdefault(lot_id, []), case_index_of(enclosing_case)
        if (
            lot_runs
            and lot_runs[-1].inside == case_index
            and lot_runs[-1].first + len(lot_runs[-1].serials) == pack_number
        ):
            lot_runs[-1].serials.append(serial)
        else:
            lot_runs.append(packing_lists.Run(pack_number, [serial], case_index))
    lots = []
    for lot in dict.fromkeys([*runs_by_lot, *(amount.lot for amount in amounts)]):
        _, gtin, lot_number, until_ms, tracking_mode, *_ = store.lots.require(lot)
        quantities = [
            packing_lists.Some(amount.packs, case_index_of(amount.inside))
            for amount in amounts
            if amount.lot == lot
        ]
        lots.append(
            packing_lists.Lot(
                lot,
                gtin,
                lot_number,
                until_ms,
                cast(contract.TrackingMode, tracking_mode),
                runs_by_lot.get(lot, []),
                quantities,
            )
        )
    steps_by_lot = {listed_lot.id: store.lots.require(listed_lot.id).step for listed_lot in lots}
    if measures := [packing_lists.Measure(lot, *step) for lot, step in steps_by_lot.items() if step.unit]:
        return packing_lists.MeasuredList(packing_lists.MEASURED_VERSION, cases, lots, measures)
    return packing_lists.ShipmentList(packing_lists.LIST_VERSION, cases, lots)
