"""Remove incoming goods from the inventory if the ledger shows that their sender cancelled the shipment."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs
from consilium.applications.supply.database import stock, tally
from consilium.applications.supply.database.records import Pack
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.client import CertifiedState, Session

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory


async def forget(session: Session, book: InventoryDatabase) -> None:
    """Remove goods that are no longer in transit, within `book.changing`. Raises Refused `rpc.*`."""
    coming, counted = await book.ask(_coming), await book.ask(_counted)
    standing = await session.states(contract.SHIPMENTS, list(coming))
    state = CertifiedState(session.rpc)
    for (shipment, listed), known in zip(coming.items(), standing, strict=True):
        if known is None:
            await book.ask(lambda store, name=shipment, gone=listed: _drop(store, name, gone, is_over=True))  # type: ignore[misc]
        elif known.left < len(listed) + sum(counted.get(shipment, {}).values()):
            for lot, count in counted.get(shipment, {}).items():
                surplus = count - await _left(state, lot, shipment)
                await book.ask(partial(_take_out, shipment=shipment, lot=lot, surplus=surplus))
            gone = [one for one in listed if not await _travels(state, one)]
            await book.ask(lambda store, name=shipment, gone=gone: _drop(store, name, gone, is_over=False))  # type: ignore[misc]


async def _travels(state: CertifiedState, pack: Pack) -> bool:
    """Return whether a pack is still in its shipment. This is assumed for packs that are tracked by quantity."""
    party = await state.judge(lambda reader: packs.party_of(reader, pack.lot, pack.place))
    return party is None or party.state == "loose" or (party.who, party.state) == (pack.shipment, "sent")


async def _left(state: CertifiedState, lot: bytes, shipment: bytes) -> int:
    """Return the quantity of a lot that is still in a shipment, according to the ledger."""
    there = await state.judge(lambda reader: packs.holdings(reader, lot, shipment[0] % packs.PAGES))
    return sum(one.count for one in there if one.party.who == shipment)


def _counted(store: Inventory) -> dict[bytes, dict[bytes, int]]:
    """Return the incoming quantities by shipment and lot."""
    found: dict[bytes, dict[bytes, int]] = defaultdict(dict)
    for one in store.amounts.where(state="coming"):
        found[one.shipment][one.lot] = found[one.shipment].get(one.lot, 0) + one.packs
    return found


def _take_out(store: Inventory, shipment: bytes, lot: bytes, surplus: int) -> None:
    """Reduce an incoming quantity by `surplus`, starting with packs that are not in a case."""
    for some in sorted(store.amounts.where(shipment=shipment, state="coming", lot=lot)):
        if surplus > 0:
            tally.take(store, some._replace(packs=min(surplus, some.packs)))
            surplus -= some.packs


def _coming(store: Inventory) -> dict[bytes, list[Pack]]:
    found: dict[bytes, list[Pack]] = defaultdict(list)
    for pack in store.packs.where(state="coming"):
        found[pack.shipment].append(pack)
    for amount in store.amounts.where(state="coming"):
        found[amount.shipment] += []
    return {name: packs for name, packs in found.items() if not stock.is_from_supplier(store, name)}


def _drop(store: Inventory, shipment: bytes, gone: Iterable[Pack], *, is_over: bool) -> None:
    """Remove cancelled packs and empty cases.

    Packs that were made here stay known, so they are not commissioned twice.
    """
    for pack in store.packs.get_many((one.gtin, one.serial) for one in gone):
        if pack.state != "coming":
            continue
        lot = store.lots.get(pack.lot)
        if lot is not None and lot.origin != "received":
            store.packs.put(pack._replace(state="sent", inside=tally.NOWHERE))
        else:
            store.packs.delete(pack)
    if is_over:
        for amount in store.amounts.where(shipment=shipment, state="coming"):
            store.amounts.delete(amount)
    while empty := [
        one for one in store.cases.where(shipment=shipment, state="coming") if _is_empty(store, one.name)
    ]:
        for case in empty:  # Each round removes the innermost cases.
            store.cases.delete(case)


def _is_empty(store: Inventory, case: str) -> bool:
    return not any(
        kind.where(inside=case, state="coming") for kind in (store.packs, store.amounts, store.cases)
    )
