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
    """A recalled lot that this institution holds or held. `by` is the id of the recalled lot or ingredient lot."""

    row: Row
    by: bytes
    recalled: contract.Recalled


async def rows(book: InventoryDatabase) -> list[Row]:
    """Return every lot that this institution holds or held, sorted by product and expiry."""
    counts: dict[bytes, dict[State, int]] = defaultdict(dict)
    for one in await book.stock():
        counts[one.lot][one.state] = one.packs
    lots = await book.ask(lambda store: store.lots.get_many((lot,) for lot in counts))
    known = [Row(lot, counts[lot.id]) for lot in lots]
    return sorted(known, key=lambda one: (one.lot.gtin, one.lot.until_ms, one.lot.lot, one.lot.id))


async def coming(session: Session, book: InventoryDatabase) -> list[IncomingShipment]:
    """Synchronise and return the shipments that await receiving. Raises Refused `rpc.*`, `supply.anothers_book`."""
    await book.require_owner(session.identity)
    async with book.changing():
        await arrivals.look(session, book)
        await cancelled_shipments.forget(session, book)
    ids = await book.ask(
        lambda store: [one.id for one in store.shipments.where(is_mine=False) if one.partner]
    )
    standing = await session.states(contract.SHIPMENTS, ids)
    left = {shipment: known.left for shipment, known in zip(ids, standing, strict=True) if known is not None}
    found = await book.ask(lambda store: _coming(store, [*left, *_of_suppliers(store)]))
    return [one if one.goods else one._replace(packs=left.get(one.id, one.packs)) for one in found]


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


def _of_suppliers(store: Inventory) -> list[bytes]:
    """Return the shipments from outside the network that still have goods in transit."""
    every: list[Pack | PackQuantity | Case] = [
        *store.packs.where(state="coming"),
        *store.amounts.where(state="coming"),
        *store.cases.where(state="coming"),
    ]
    return [one for one in dict.fromkeys(one.shipment for one in every) if is_from_supplier(store, one)]


def _coming(store: Inventory, shipments: Iterable[bytes]) -> list[IncomingShipment]:
    return [
        IncomingShipment(
            one.id, one.partner, one.is_return, *_goods(store, one.id), None if one.partner else one.supplier
        )
        for one in store.shipments.get_many((one,) for one in shipments)
    ]


def _goods(store: Inventory, shipment: bytes) -> tuple[ScannedGoods, int]:
    """Return a shipment's top-level cases, packs and quantities, and its total number of packs."""
    cases, packs = (
        store.cases.where(shipment=shipment, state="coming"),
        store.packs.where(shipment=shipment, state="coming"),
    )
    amounts = store.amounts.where(shipment=shipment, state="coming")
    items = [case_key(one.name) for one in cases if not one.inside]
    items += [gs1_keys.Pack(one.gtin, one.serial) for one in packs if not one.inside]
    loose = [
        Amount(
            gs1_keys.Lot(lot.gtin, lot.lot) if lot.lot else gs1_keys.Product(lot.gtin),
            lot.step.quantity(one.packs),
            lot.unit,
        )
        for one in amounts
        if not one.inside and (lot := store.lots.get(one.lot)) is not None
    ]
    counted = sum(one.packs for one in amounts if not store.lots.require(one.lot).unit)
    return ScannedGoods(tuple(items), tuple(loose)), len(packs) + counted


def case_key(name: str) -> gs1_keys.Key:
    """Parse a case's name from the database into its key."""
    return codes.identified(gs1_keys.SITE + name if name[0].isdigit() else name)


def all_of(found: Sequence[IncomingShipment]) -> ScannedGoods:
    """Combine the goods of several shipments."""
    sums: dict[tuple[gs1_keys.Key, str], int | Decimal] = defaultdict(int)
    for amount in (amount for one in found for amount in one.goods.amounts):
        sums[amount.of, amount.unit] += amount.count or 0
    return ScannedGoods(
        tuple(item for one in found for item in one.goods.items),
        tuple(Amount(of, count, unit) for (of, unit), count in sums.items()),
    )


async def shipment_of(book: InventoryDatabase, key: gs1_keys.Key) -> bytes:
    """Return the id of the shipment in which a pack or case last left. Raises Refused `supply.not_in_shipment`."""
    found: Pack | Case | None
    if isinstance(key, gs1_keys.Pack):
        found = await book.pack(key)
    else:
        found = await book.ask(lambda store: store.cases.get(str(key)))
    if found is None or found.state != "sent":
        raise contract.NOT_IN_SHIPMENT(f"{key} is not recorded as shipped by this institution")
    return found.shipment


async def clear(session: Session, book: InventoryDatabase) -> list[bytes]:
    """Remove the database's expired lots from the ledger's state, and return those that were still there."""
    time_ms = await session.tip_ms()
    ended = await book.ask(
        lambda store: [one.id for one in store.lots.where(until_ms=range(-codec.UINT_MAX, time_ms + 1))]
    )
    standing = await session.states(contract.LOTS, ended)
    left = [
        lot
        for lot, known in zip(ended, standing, strict=True)
        if known is not None and contract.is_to_clear(known, time_ms)
    ]
    for start in range(0, len(left), contract.MADE_OF_MAX):
        await client.clear(session, left[start : start + contract.MADE_OF_MAX])
    return left
