"""Track shipments from suppliers outside the network. Only the database knows their goods until they are received."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.database import stock, tally
from consilium.applications.supply.database.records import Case, Pack, PackQuantity, Shipment
from consilium.applications.supply.errors import NO_CONTENTS, SERIAL_TAKEN
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount, SupplierShipment
from consilium.applications.supply.workflows import new_lots

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

UNNUMBERED: Final = -1
"""The number of a pack that is not on the ledger yet."""


def mark_incoming(store: Inventory, event: SupplierShipment, time_ms: int) -> None:
    """Record the goods as incoming. Raises Refused `supply.serial_taken`, `supply.told_otherwise`."""
    shipment_id = new_id()
    store.shipments.put(Shipment(shipment_id, b"", False, False, True, event.supplier))
    for existing_pack in stock.known_packs(store, packs_of(event)):
        if existing_pack.state != "void":
            raise SERIAL_TAKEN(f"{existing_pack.gtin} {existing_pack.serial}: {existing_pack.state}")
    lot_ids: dict[object, bytes] = {}
    for packed in event.packed:
        goods, label = packed.goods, packed.label
        if label is None:
            if stock.case_state(store, str(goods)) not in (None, "sent", "sold", "void"):
                raise SERIAL_TAKEN(str(goods))
            stock.begin_case(store, str(goods), "coming")
            stock.update_case(store, str(goods), inside=packed.inside, shipment=shipment_id)
        elif isinstance(goods, gs1_keys.Pack):
            label_key = (goods.gtin, label.lot, label.last_day)
            if label_key not in lot_ids:
                lot_ids[label_key] = new_lots.lot_for(
                    store, label, Amount(goods, 1), "packs", "outside", time_ms
                )[0].id
            store.packs.put(
                Pack(
                    goods.gtin,
                    goods.serial,
                    lot_ids[label_key],
                    UNNUMBERED,
                    "coming",
                    packed.inside,
                    shipment_id,
                    0,
                )
            )
        elif isinstance(goods, Amount) and isinstance(goods.of, gs1_keys.Lot | gs1_keys.Product):
            if not goods.count:
                raise contract.TOLD_OTHERWISE(f"the supplier states no quantity for {goods.of}")
            lot, steps = new_lots.lot_for(store, label, goods, "never", "outside", time_ms)
            tally.add(store, PackQuantity(lot.id, "coming", packed.inside, shipment_id, steps))


def require_contents(event: SupplierShipment) -> None:
    """Raise Refused `supply.no_contents` if no event states the contents of a shipped case or pallet."""
    filled_cases = {packed.inside for packed in event.packed}
    for packed in event.packed:
        if (
            isinstance(packed.goods, gs1_keys.Case)
            and not packed.inside
            and str(packed.goods) not in filled_cases
        ):
            raise NO_CONTENTS(str(packed.goods))


def packs_of(event: SupplierShipment) -> list[gs1_keys.Pack]:
    """Return the serialised packs in a shipment."""
    return [
        packed.goods
        for packed in event.packed
        if isinstance(packed.goods, gs1_keys.Pack) and packed.label is not None
    ]


def register(store: Inventory, goods: stock.Goods) -> list[contract.Make]:
    """Assign pack numbers to the goods from suppliers, and return the operations that add them to the ledger."""
    added_by_lot: dict[bytes, int] = defaultdict(int)
    for pack_key, pack in goods.packs.items():
        if pack.place == UNNUMBERED:
            goods.packs[pack_key] = pack._replace(
                place=store.lots.require(pack.lot).made + added_by_lot[pack.lot]
            )
            added_by_lot[pack.lot] += 1
    for quantity in goods.amounts:
        if stock.is_from_supplier(store, quantity.shipment):
            added_by_lot[quantity.lot] += quantity.packs
    return [new_lots.grow(store, store.lots.require(lot_id), count) for lot_id, count in added_by_lot.items()]


def withdraw(store: Inventory, goods: stock.Goods) -> None:
    """Remove goods that a supplier did not ship after all. Raises Refused `supply.not_in_shipment` for other goods."""
    cases = [store.cases.require(name) for name in goods.cases]
    rows: list[Pack | PackQuantity | Case] = [*goods.packs.values(), *goods.amounts, *cases]
    if not all(row.state == "coming" and stock.is_from_supplier(store, row.shipment) for row in rows):
        raise contract.NOT_IN_SHIPMENT(
            "some of the goods are not in transit from a supplier outside the network"
        )
    for pack in goods.packs.values():
        store.packs.delete(pack)
    for quantity in goods.amounts:
        tally.take(store, quantity)
    for case in cases:
        store.cases.delete(case)
