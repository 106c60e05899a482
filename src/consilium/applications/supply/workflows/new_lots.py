"""Find or create the lot that new goods belong to."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.contract.packs import PACKS_MAX
from consilium.applications.supply.database.records import Lot, Origin
from consilium.applications.supply.database.stock import lots_of
from consilium.applications.supply.model import expiry, measures
from consilium.applications.supply.model.events import Amount, Label

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory


def lot_for(
    store: Inventory,
    label: Label,
    amount: Amount,
    told: contract.TrackingMode,
    origin: Origin,
    time_ms: int,
) -> tuple[Lot, int]:
    """Return this institution's lot for goods with a label, and the number of the ledger's steps in their amount.

    Goods without an expiry date get that of an unexpired lot with the same printed number, and otherwise have none.

    Raises Refused `supply.bad_period`, `supply.too_precise`.
    """
    gtin, quantity = getattr(label.of, "gtin", ""), amount.count or 0
    last_day, known = label.last_day, lots_of(store, gtin, label.lot, told=told, origin=origin)
    dated = [one.last_day for one in known if label.lot and one.last_day and one.until_ms > time_ms]
    if dated:
        if last_day not in (None, dated[-1]):
            raise contract.BAD_PERIOD(f"lot {label.lot} has the expiry date {dated[-1]}, not {last_day}")
        last_day = dated[-1]
    for lot in reversed(known):
        steps = lot.step.steps_in(quantity, amount.unit)
        is_same = lot.last_day == last_day and (last_day is not None or lot.until_ms > time_ms)
        if is_same and steps is not None and (not lot.unit or lot.made + steps <= PACKS_MAX):
            return lot, steps
    step = measures.step_for(quantity, amount.unit)
    until_ms = expiry.end_of(last_day, time_ms, is_outside=origin == "outside")
    lot = Lot(new_id(), gtin, label.lot, until_ms, told, 0, origin, *step)
    store.lots.put(lot)
    return lot, step.steps_in(quantity, amount.unit) or 0


def grow(
    store: Inventory, lot: Lot, count: int, prefix: str | None = None, made_of: tuple[bytes, ...] = ()
) -> contract.Make:
    """Add packs to a lot, and return the ledger operation for them."""
    if lot.made + count > PACKS_MAX:
        raise contract.MADE_ALREADY(f"a lot has at most {PACKS_MAX} packs")
    store.lots.put(lot._replace(made=lot.made + count))
    told = cast(contract.TrackingMode, lot.told)
    return contract.Make(lot.id, lot.made, count, told, lot.until_ms, prefix, list(made_of))
