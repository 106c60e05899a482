"""Count packs that are tracked by quantity: those without serial numbers, and those of lots in `sales` mode.

Each pack of a `sales` lot is counted exactly once. It is part of a quantity (`loose`) until an event identifies it
and ends its journey, as when it is sold, destroyed or set aside. It is then counted individually.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from consilium.applications.supply import contract
from consilium.applications.supply.contract.packs import MORE_THAN_THERE
from consilium.applications.supply.database.records import Pack, PackQuantity, State
from consilium.applications.supply.errors import INSIDE_ANOTHER
from consilium.contracts.api import Refusal

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

NOWHERE: Final = ""
"""The value of `inside` for an item that is not in a case."""
NO_SHIPMENT: Final = b""
_ERRORS_BY_STATE: Final[dict[State, Refusal]] = {
    "aside": contract.SUSPECT,
    "destroyed": contract.REMOVED,
    "opened": contract.SOLD_ALREADY,
    "sold": contract.SOLD_ALREADY,
    "stolen": contract.STOLEN,
    "suspect": contract.SUSPECT,
    "used": contract.REMOVED,
    "void": contract.REMOVED,
}
"""The error to raise for a pack in each local state. The ledger tracks these packs only by quantity and cannot identify
them, so the local database must reject them.
"""


def add(store: Inventory, quantity: PackQuantity) -> None:
    """Add a quantity to the stock."""
    stored_quantity = store.amounts.get(*quantity[:4])
    store.amounts.put(
        quantity._replace(packs=quantity.packs + (stored_quantity.packs if stored_quantity else 0))
    )


def take(store: Inventory, quantity: PackQuantity) -> None:
    """Subtract a quantity from the stock."""
    stored_quantity = store.amounts.get(*quantity[:4])
    if stored_quantity is not None and stored_quantity.packs > quantity.packs:
        store.amounts.put(stored_quantity._replace(packs=stored_quantity.packs - quantity.packs))
    else:
        store.amounts.delete(quantity)


def quantities(store: Inventory, lot_id: bytes, states: Sequence[State]) -> list[PackQuantity]:
    """Return a lot's quantities in any of the states, starting with those that are not in a case."""
    lot_quantities = [
        quantity for state in sorted(set(states)) for quantity in store.amounts.where(lot=lot_id, state=state)
    ]
    return sorted(lot_quantities, key=lambda quantity: (quantity.inside, quantity.shipment))


def is_counted_until_sold(store: Inventory, lot_id: bytes) -> bool:
    """Return whether a lot's packs are tracked by quantity until they are sold."""
    stored_lot = store.lots.get(lot_id)
    return stored_lot is not None and stored_lot.told == "sales"


def track_individually(store: Inventory, pack: Pack, states: Sequence[State], *, may_unpack: bool) -> Pack:
    """Start to track a pack by serial number, and subtract it from the stock that is tracked only by quantity.

    The pack comes from a quantity of its lot in one of `states`. If `may_unpack` is true, that quantity may
    be in a case.

    Raises Refused `supply.more_than_there`, `supply.inside_another`, or the error for the pack's own state.
    """
    if pack.state in _ERRORS_BY_STATE:
        owner = store.owner()
        raise _ERRORS_BY_STATE[pack.state](owner.hex() if owner else pack.serial)
    available_quantities = quantities(store, pack.lot, states)
    if not available_quantities:
        raise MORE_THAN_THERE(f"the lot of {pack.serial} has no packs in stock")
    single_pack = available_quantities[0]._replace(packs=1)
    if single_pack.inside and not may_unpack:
        raise INSIDE_ANOTHER(f"{pack.serial} is in a case")
    take(store, single_pack)
    pack = pack._replace(state=single_pack.state, inside=single_pack.inside, shipment=single_pack.shipment)
    store.packs.put(pack)
    return pack


def put_packs(store: Inventory, packs: Iterable[Pack]) -> None:
    """Store changed packs. If a pack's lot is tracked by quantity until sale and the pack can still be shipped, add it
    back to the lot's quantity instead of tracking it individually.
    """
    for pack in packs:
        if pack.state in ("coming", "held", "sent") and is_counted_until_sold(store, pack.lot):
            add(store, PackQuantity(pack.lot, pack.state, pack.inside, pack.shipment, 1))
            store.packs.put(pack._replace(state="loose", inside=NOWHERE, shipment=NO_SHIPMENT))
        else:
            store.packs.put(pack)
