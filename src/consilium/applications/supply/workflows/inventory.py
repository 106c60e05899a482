"""Inventory reports from the database: stock by lot, incoming shipments and recalled lots."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import aclosing
from decimal import Decimal
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.applications.supply import client, contract
from consilium.applications.supply.database.records import Case, Lot, Pack, PackQuantity, State
from consilium.applications.supply.database.stock import is_from_supplier
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats import codes
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.workflows import arrivals, cancelled_shipments
from consilium.applications.supply.workflows.recalls import recalled
from consilium.applications.supply.workflows.typed_events import ScannedGoods
from consilium.client import EventCursor, Session
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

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
    """The number of packs, which excludes measured goods."""
    supplier: str | None = None
    """The GLN of a supplier outside the network, which has no `sender` id. It is empty if it is not stated."""


class RecalledStock(NamedTuple):
    """A recalled lot that this institution holds or held. `cause_id` is the id of the recalled lot or ingredient."""

    row: Row
    cause_id: bytes
    recalled: contract.Recalled


async def rows(inventory_db: InventoryDatabase) -> list[Row]:
    """Return every lot that this institution holds or held, sorted by product and expiry."""
    counts: dict[bytes, dict[State, int]] = defaultdict(dict)
    for stock_count in await inventory_db.stock():
        counts[stock_count.lot][stock_count.state] = stock_count.packs
    lots = await inventory_db.ask(lambda store: store.lots.get_many((lot,) for lot in counts))
    stock_rows = [Row(lot, counts[lot.id]) for lot in lots]
    return sorted(stock_rows, key=lambda row: (row.lot.gtin, row.lot.until_ms, row.lot.lot, row.lot.id))


async def incoming_shipments(session: Session, inventory_db: InventoryDatabase) -> list[IncomingShipment]:
    """Synchronise and return the shipments that await receiving. Raises Refused `rpc.*`, `supply.anothers_book`."""
    await inventory_db.require_owner(session.identity)
    async with inventory_db.changing():
        await arrivals.fetch_new(session, inventory_db)
        await cancelled_shipments.remove_cancelled(session, inventory_db)
    shipment_ids = await inventory_db.ask(
        lambda store: [shipment.id for shipment in store.shipments.where(is_mine=False) if shipment.partner]
    )
    ledger_shipments = await session.states(contract.SHIPMENTS, shipment_ids)
    packs_in_transit = {
        shipment_id: ledger_shipment.left
        for shipment_id, ledger_shipment in zip(shipment_ids, ledger_shipments, strict=True)
        if ledger_shipment is not None
    }
    shipments = await inventory_db.ask(
        lambda store: _load_shipments(store, [*packs_in_transit, *_supplier_shipment_ids(store)])
    )
    return [
        shipment
        if shipment.goods
        else shipment._replace(packs=packs_in_transit.get(shipment.id, shipment.packs))
        for shipment in shipments
    ]


async def recalls_here(session: Session, inventory_db: InventoryDatabase) -> list[RecalledStock]:
    """Return the recalled lots of which this institution holds or held packs."""
    recalls_by_lot, stock_rows = await recalled(session), await rows(inventory_db)
    ledger_lots = await session.states(contract.LOTS, [row.lot.id for row in stock_rows])
    return [
        RecalledStock(row, cause_id, recalls_by_lot[cause_id])
        for row, lot in zip(stock_rows, ledger_lots, strict=True)
        for cause_id in [
            next(
                (
                    lot_id
                    for lot_id in (row.lot.id, *(lot.made_of if lot else ()))
                    if lot_id in recalls_by_lot
                ),
                None,
            )
        ]
        if cause_id is not None
    ]


async def watch_recalls(
    session: Session, inventory_db: InventoryDatabase
) -> AsyncIterator[list[RecalledStock]]:
    """Yield this institution's recalled lots, and then each new batch of them, indefinitely."""
    reported_lot_ids: dict[bytes, None] = {}
    cursor = await EventCursor.from_now(session.rpc, [RECALLED])
    async with aclosing(cursor.follow()) as recalls:
        while True:
            new_recalls = [
                recall
                for recall in await recalls_here(session, inventory_db)
                if recall.row.lot.id not in reported_lot_ids
            ]
            reported_lot_ids |= dict.fromkeys(recall.row.lot.id for recall in new_recalls)
            if new_recalls:
                yield new_recalls
            await anext(recalls)


def _supplier_shipment_ids(store: Inventory) -> list[bytes]:
    """Return the shipments from outside the network that still have goods in transit."""
    incoming_goods: list[Pack | PackQuantity | Case] = [
        *store.packs.where(state="coming"),
        *store.amounts.where(state="coming"),
        *store.cases.where(state="coming"),
    ]
    return [
        shipment_id
        for shipment_id in dict.fromkeys(row.shipment for row in incoming_goods)
        if is_from_supplier(store, shipment_id)
    ]


def _load_shipments(store: Inventory, shipment_ids: Iterable[bytes]) -> list[IncomingShipment]:
    return [
        IncomingShipment(
            shipment.id,
            shipment.partner,
            shipment.is_return,
            *_goods(store, shipment.id),
            None if shipment.partner else shipment.supplier,
        )
        for shipment in store.shipments.get_many((shipment_id,) for shipment_id in shipment_ids)
    ]


def _goods(store: Inventory, shipment_id: bytes) -> tuple[ScannedGoods, int]:
    """Return a shipment's top-level cases, packs and quantities, and its total number of packs."""
    cases, packs = (
        store.cases.where(shipment=shipment_id, state="coming"),
        store.packs.where(shipment=shipment_id, state="coming"),
    )
    amounts = store.amounts.where(shipment=shipment_id, state="coming")
    items = [case_key(case.name) for case in cases if not case.inside]
    items += [gs1_keys.Pack(pack.gtin, pack.serial) for pack in packs if not pack.inside]
    loose_amounts = [
        Amount(
            gs1_keys.Lot(lot.gtin, lot.lot) if lot.lot else gs1_keys.Product(lot.gtin),
            lot.step.quantity(quantity.packs),
            lot.unit,
        )
        for quantity in amounts
        if not quantity.inside and (lot := store.lots.get(quantity.lot)) is not None
    ]
    counted_packs = sum(quantity.packs for quantity in amounts if not store.lots.require(quantity.lot).unit)
    return ScannedGoods(tuple(items), tuple(loose_amounts)), len(packs) + counted_packs


def case_key(name: str) -> gs1_keys.Key:
    """Parse a case's name from the database into its key."""
    return codes.identified(gs1_keys.SITE + name if name[0].isdigit() else name)


def all_of(shipments: Sequence[IncomingShipment]) -> ScannedGoods:
    """Combine the goods of several shipments."""
    sums: dict[tuple[gs1_keys.Key, str], int | Decimal] = defaultdict(int)
    for amount in (amount for shipment in shipments for amount in shipment.goods.amounts):
        sums[amount.of, amount.unit] += amount.count or 0
    return ScannedGoods(
        tuple(key for shipment in shipments for key in shipment.goods.items),
        tuple(Amount(class_key, count, unit) for (class_key, unit), count in sums.items()),
    )


async def shipment_of(inventory_db: InventoryDatabase, key: gs1_keys.Key) -> bytes:
    """Return the id of the shipment in which a pack or case last left. Raises Refused `supply.not_in_shipment`."""
    pack_or_case: Pack | Case | None
    if isinstance(key, gs1_keys.Pack):
        pack_or_case = await inventory_db.pack(key)
    else:
        pack_or_case = await inventory_db.ask(lambda store: store.cases.get(str(key)))
    if pack_or_case is None or pack_or_case.state != "sent":
        raise contract.NOT_IN_SHIPMENT(f"{key} is not recorded as shipped by this institution")
    return pack_or_case.shipment


async def clear(session: Session, inventory_db: InventoryDatabase) -> list[bytes]:
    """Remove this institution's expired lots from the ledger state, and return the ids of those that were removed."""
    time_ms = await session.tip_ms()
    expired_ids = await inventory_db.ask(
        lambda store: [lot.id for lot in store.lots.where(until_ms=range(-codec.UINT_MAX, time_ms + 1))]
    )
    ledger_lots = await session.states(contract.LOTS, expired_ids)
    ids_to_clear = [
        lot_id
        for lot_id, ledger_lot in zip(expired_ids, ledger_lots, strict=True)
        if ledger_lot is not None and contract.is_to_clear(ledger_lot, time_ms)
    ]
    for start in range(0, len(ids_to_clear), contract.MADE_OF_MAX):
        await client.clear(session, ids_to_clear[start : start + contract.MADE_OF_MAX])
    return ids_to_clear
