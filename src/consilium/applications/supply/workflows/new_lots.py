"""Find or create the lot that new goods belong to."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.contract.packs import PACKS_MAX
from consilium.applications.supply.database import lost_lots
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
    tracking_mode: contract.TrackingMode,
    origin: Origin,
    time_ms: int,
) -> tuple[Lot, int]:
    """Find or create this institution's lot for goods with the given lot number and expiry date. Return the lot, and
    the amount in the units in which the ledger counts that lot.

    Goods without an expiry date take the date of an unexpired lot with the same printed number, if there is one. Raises
    Refused `supply.bad_period`, `supply.too_precise`.
    """
    gtin, quantity = getattr(label.of, "gtin", ""), amount.count or 0
    last_day, matching_lots = (
        label.last_day,
        lots_of(store, gtin, label.lot, told=tracking_mode, origin=origin),
    )
    expiry_dates = [
        lot.last_day for lot in matching_lots if label.lot and lot.last_day and lot.until_ms > time_ms
    ]
    if expiry_dates:
        if last_day not in (None, expiry_dates[-1]):
            raise contract.BAD_PERIOD(
                f"lot {label.lot} has the expiry date {expiry_dates[-1]}, not {last_day}"
            )
        last_day = expiry_dates[-1]
    # The ledger has given the next pack numbers of these lots to packs that a restore has lost.
    outdated_ids = {commission.lot for commission in lost_lots.commissions(store)} if matching_lots else set()
    for lot in reversed([lot for lot in matching_lots if lot.id not in outdated_ids]):
        steps = lot.step.steps_in(quantity, amount.unit)
        has_same_expiry = lot.last_day == last_day and (last_day is not None or lot.until_ms > time_ms)
        if has_same_expiry and steps is not None and (not lot.unit or lot.made + steps <= PACKS_MAX):
            return lot, steps
    step = measures.step_for(quantity, amount.unit)
    until_ms = expiry.end_of(last_day, time_ms, is_outside=origin == "outside")
    lot = Lot(new_id(), gtin, label.lot, until_ms, tracking_mode, 0, origin, *step)
    store.lots.put(lot)
    return lot, step.steps_in(quantity, amount.unit) or 0


def grow(
    store: Inventory,
    lot: Lot,
    count: int,
    company_prefix: str | None = None,
    ingredient_lot_ids: tuple[bytes, ...] = (),
) -> contract.Make:
    """Add packs to a lot, and return the ledger operation for them."""
    if lot.made + count > PACKS_MAX:
        raise contract.MADE_ALREADY(f"a lot has at most {PACKS_MAX} packs")
    store.lots.put(lot._replace(made=lot.made + count))
    tracking_mode = cast(contract.TrackingMode, lot.told)
    return contract.Make(
        lot.id, lot.made, count, tracking_mode, lot.until_ms, company_prefix, list(ingredient_lot_ids)
    )
