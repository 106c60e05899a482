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


async def remove_cancelled(session: Session, inventory_db: InventoryDatabase) -> None:
    """Remove the goods that are no longer in transit. Call this within `inventory_db.changing`. Raises Refused
    `rpc.*`.
    """
    incoming_packs, incoming_counts = (
        await inventory_db.ask(_incoming_packs),
        await inventory_db.ask(_incoming_counts),
    )
    ledger_shipments = await session.states(contract.SHIPMENTS, list(incoming_packs))
    state = CertifiedState(session.rpc)
    for (shipment, listed_packs), ledger_shipment in zip(
        incoming_packs.items(), ledger_shipments, strict=True
    ):
        if ledger_shipment is None:
            await inventory_db.ask(
                lambda store, shipment_id=shipment, cancelled_packs=listed_packs: _remove_cancelled_packs(  # type: ignore[misc]
                    store, shipment_id, cancelled_packs, is_closed=True
                )
            )
        elif ledger_shipment.left < len(listed_packs) + sum(incoming_counts.get(shipment, {}).values()):
            for lot_id, count in incoming_counts.get(shipment, {}).items():
                surplus = count - await _quantity_in_transit(state, lot_id, shipment)
                await inventory_db.ask(
                    partial(_reduce_incoming, shipment=shipment, lot=lot_id, surplus=surplus)
                )
            cancelled_packs = [pack for pack in listed_packs if not await _is_in_transit(state, pack)]
            await inventory_db.ask(
                lambda store, shipment_id=shipment, cancelled_packs=cancelled_packs: _remove_cancelled_packs(  # type: ignore[misc]
                    store, shipment_id, cancelled_packs, is_closed=False
                )
            )


async def _is_in_transit(state: CertifiedState, pack: Pack) -> bool:
    """Return whether a pack is still in its shipment. This is assumed for packs that are tracked by quantity."""
    party = await state.judge(lambda reader: packs.party_of(reader, pack.lot, pack.place))
    return party is None or party.state == "loose" or (party.who, party.state) == (pack.shipment, "sent")


async def _quantity_in_transit(state: CertifiedState, lot_id: bytes, shipment_id: bytes) -> int:
    """Return the quantity of a lot that is still in a shipment, according to the ledger."""
    holdings = await state.judge(lambda reader: packs.holdings(reader, lot_id, shipment_id[0] % packs.PAGES))
    return sum(holding.count for holding in holdings if holding.party.who == shipment_id)


def _incoming_counts(store: Inventory) -> dict[bytes, dict[bytes, int]]:
    """Return the incoming quantities by shipment and lot."""
    counts: dict[bytes, dict[bytes, int]] = defaultdict(dict)
    for amount in store.amounts.where(state="coming"):
        counts[amount.shipment][amount.lot] = counts[amount.shipment].get(amount.lot, 0) + amount.packs
    return counts


def _reduce_incoming(store: Inventory, shipment: bytes, lot: bytes, surplus: int) -> None:
    """Reduce an incoming quantity by `surplus`, starting with packs that are not in a case."""
    for amount in sorted(store.amounts.where(shipment=shipment, state="coming", lot=lot)):
        if surplus > 0:
            tally.take(store, amount._replace(packs=min(surplus, amount.packs)))
            surplus -= amount.packs


def _incoming_packs(store: Inventory) -> dict[bytes, list[Pack]]:
    packs_by_shipment: dict[bytes, list[Pack]] = defaultdict(list)
    for pack in store.packs.where(state="coming"):
        packs_by_shipment[pack.shipment].append(pack)
    for amount in store.amounts.where(state="coming"):
        packs_by_shipment[amount.shipment] += []
    return {
        shipment_id: packs
        for shipment_id, packs in packs_by_shipment.items()
        if not stock.is_from_supplier(store, shipment_id)
    }


def _remove_cancelled_packs(
    store: Inventory, shipment_id: bytes, cancelled_packs: Iterable[Pack], *, is_closed: bool
) -> None:
    """Remove cancelled packs and empty cases.

    Packs that were made here stay known, so they are not commissioned twice.
    """
    for pack in store.packs.get_many((pack.gtin, pack.serial) for pack in cancelled_packs):
        if pack.state != "coming":
            continue
        lot = store.lots.get(pack.lot)
        if lot is not None and lot.origin != "received":
            store.packs.put(pack._replace(state="sent", inside=tally.NOWHERE))
        else:
            store.packs.delete(pack)
    if is_closed:
        for amount in store.amounts.where(shipment=shipment_id, state="coming"):
            store.amounts.delete(amount)
    while empty_cases := [
        case
        for case in store.cases.where(shipment=shipment_id, state="coming")
        if _is_empty(store, case.name)
    ]:
        for case in empty_cases:  # Each round removes the innermost cases.
            store.cases.delete(case)


def _is_empty(store: Inventory, case_name: str) -> bool:
    return not any(
        table.where(inside=case_name, state="coming") for table in (store.packs, store.amounts, store.cases)
    )
