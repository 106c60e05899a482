"""Select and move the goods that events refer to in the inventory database, including the contents of cases.

These functions run within `InventoryDatabase.trying`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from fractions import Fraction
from typing import TYPE_CHECKING, Any

from consilium.applications.supply import contract
from consilium.applications.supply.contract.packs import MORE_THAN_THERE, UNKNOWN_PACK
from consilium.applications.supply.database import tally
from consilium.applications.supply.database.records import Case, Lot, Pack, PackQuantity, State
from consilium.applications.supply.database.tally import NO_SHIPMENT, NOWHERE, add, take
from consilium.applications.supply.errors import INSIDE_ANOTHER, NESTING_CYCLE, TOO_PRECISE
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.model.measures import described
from consilium.applications.supply.model.serial_lookup import ListedPack

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory


class LookupNeeded(Exception):
    """A signal that a pack is not in the database and must be looked up in its manufacturer's list."""

    def __init__(self, pack: gs1_keys.Pack) -> None:
        super().__init__(str(pack))
        self.pack = pack


@dataclass
class Goods:
    """A selection of packs (by GTIN and serial number), cases and quantities, including the contents of the cases."""

    packs: dict[tuple[str, str], Pack] = field(default_factory=dict)
    cases: dict[str, State] = field(default_factory=dict)
    amounts: list[PackQuantity] = field(default_factory=list)

    @property
    def states(self) -> set[State]:
        """The set of states that these goods are in."""
        packs = {one.state for one in self.packs.values()}
        return packs | set(self.cases.values()) | {one.state for one in self.amounts}


def pick(
    store: Inventory,
    items: Iterable[gs1_keys.Key],
    amounts: Iterable[Amount],
    states: Sequence[State],
    listed: Mapping[gs1_keys.Pack, ListedPack | None],
    *,
    alone: bool = False,
    also: Collection[State] = (),
) -> Goods:
    """Select the goods that an event refers to, with the contents of its cases.

    Args:
        states: The expected states. For goods in another state, the ledger reports the reason.
        alone: Whether items may be taken out of their case without an unpacking event.
        also: Further states that are allowed for individually identified packs.

    Raises:
        Refused: `supply.inside_another`, `supply.more_than_there`, `supply.not_the_holder`,
            `supply.unknown_pack`, or the status error of a pack that is tracked by quantity.
        Unlisted: If a pack must be looked up in its manufacturer's list first.
    """
    goods, items = Goods(), list(items)
    known_packs(
        store, [item for item in items if isinstance(item, gs1_keys.Pack)]
    )  # This reads them together.
    for item in items:
        if not isinstance(item, gs1_keys.Pack):
            _pick_case(store, str(item), goods)
    for item in items:
        if isinstance(item, gs1_keys.Pack) and (item.gtin, item.serial) not in goods.packs:
            one = known(store, item, listed)
            if one.state not in (*states, *also) and tally.is_counted_until_sold(store, one.lot):
                one = tally.track_individually(store, one, states, alone=alone)
            goods.packs[item.gtin, item.serial] = one
    for amount in amounts:
        goods.amounts += _pick_amount(store, amount, states)
    if "coming" not in states:
        require_registered(store, goods)
    if not alone:
        for pack in goods.packs.values():
            if pack.state in states and pack.inside and pack.inside not in goods.cases:
                raise INSIDE_ANOTHER(f"{pack.serial} is in {pack.inside}")
        for name, state in goods.cases.items():
            outer = inside_of(store, name)
            if state in states and outer and outer not in goods.cases:
                raise INSIDE_ANOTHER(f"{name} is in {outer}")
    return goods


def require_registered(store: Inventory, goods: Goods) -> None:
    """Raise ON_ITS_WAY for goods from outside the network that have not been received. The ledger lacks them."""
    every: list[Pack | PackQuantity] = [*goods.packs.values(), *goods.amounts]
    if any(is_from_supplier(store, one) for one in {one.shipment for one in every if one.state == "coming"}):
        raise contract.ON_ITS_WAY("it comes from a supplier outside the network")


def is_from_supplier(store: Inventory, shipment: bytes) -> bool:
    """Return whether a shipment comes from outside the network."""
    found = store.shipments.get(shipment)
    return found is not None and not found.partner


def put(
    store: Inventory,
    goods: Goods,
    state: State,
    shipment: bytes = NO_SHIPMENT,
    at_ms: int = 0,
    within: Collection[str] | None = None,
) -> None:
    """Set the goods' state and shipment, unpacking them from any case that does not move with them.

    `within` lists the cases that do move, and defaults to the goods' own cases.
    """
    within = goods.cases if within is None else within
    moved = [
        one._replace(
            state=state,
            inside=one.inside if one.inside in within else NOWHERE,
            shipment=shipment,
            at_ms=at_ms,
        )
        for one in goods.packs.values()
    ]
    tally.put_packs(store, moved)
    for name in goods.cases:
        outer = inside_of(store, name)
        update_case(store, name, state=state, inside=outer if outer in within else NOWHERE, shipment=shipment)
    for one in goods.amounts:
        inside = one.inside if one.inside in within else NOWHERE
        take(store, one)
        add(store, PackQuantity(one.lot, state, inside, shipment, one.packs))


def put_into(store: Inventory, goods: Goods, tops: Collection[gs1_keys.Key], case: str) -> None:
    """Put an event's top-level items into a case, or take them out if `case` is empty. They keep their contents."""
    set_case(store, [item for item in tops if isinstance(item, gs1_keys.Pack)], case)
    for item in tops:
        if not isinstance(item, gs1_keys.Pack):
            update_case(store, str(item), inside=case)
    for one in goods.amounts:
        if one.inside not in goods.cases:
            take(store, one)
            add(store, one._replace(inside=case))


def set_case(store: Inventory, packs: Iterable[gs1_keys.Pack], case: str) -> None:
    """Put packs into a case, or take them out if `case` is empty."""
    tally.put_packs(store, [one._replace(inside=case) for one in known_packs(store, packs)])


def known_packs(store: Inventory, packs: Iterable[gs1_keys.Pack]) -> list[Pack]:
    """Return those of the packs that are in the database."""
    return store.packs.get_many(dict.fromkeys((pack.gtin, pack.serial) for pack in packs))


def pack_of(store: Inventory, key: gs1_keys.Pack) -> Pack | None:
    """Return a pack by serial number, or None."""
    return store.packs.get(key.gtin, key.serial)


def lots_of(store: Inventory, gtin: str, lot: str | None = None, **fields: object) -> list[Lot]:
    """Return a product's lots, oldest first. A printed lot number or the values of other fields narrow the result."""
    return [
        one
        for one in store.lots.where(gtin=gtin)
        if lot in (None, one.lot) and all(getattr(one, name) == value for name, value in fields.items())
    ]


def begin_case(store: Inventory, name: str, state: State = "held") -> None:
    """Create an empty case, or empty an existing one for reuse."""
    if store.cases.get(name) is not None:
        store.packs.put_many(one._replace(inside=NOWHERE) for one in store.packs.where(inside=name))
        store.cases.put_many(one._replace(inside=NOWHERE) for one in store.cases.where(inside=name))
    store.cases.put(Case(name, state, NOWHERE, NO_SHIPMENT))


def update_case(store: Inventory, name: str, **changes: Any) -> None:
    """Change the fields of a case if it is known."""
    if (known := store.cases.get(name)) is not None:
        store.cases.put(known._replace(**changes))


def case_state(store: Inventory, name: str) -> State | None:
    """Return a case's state, or None if it is unknown."""
    found = store.cases.get(name)
    return None if found is None else found.state


def inside_of(store: Inventory, name: str) -> str:
    """Return the name of the case that contains this case, or an empty string."""
    found = store.cases.get(name)
    return NOWHERE if found is None else found.inside


def require_no_cycle(store: Inventory, item: str, case: str) -> None:
    """Check that packing `item` into `case` creates no cycle. Raises Refused `supply.nesting_cycle`."""
    outer = case
    while outer:
        if outer == item:
            raise NESTING_CYCLE(f"{case} is in {item}")
        outer = inside_of(store, outer)


def contents(store: Inventory, case: str) -> Goods:
    """Return a case with all of its nested contents."""
    goods = Goods()
    _pick_case(store, case, goods)
    return goods


def _pick_case(store: Inventory, name: str, goods: Goods) -> None:
    if name in goods.cases:
        return
    state = case_state(store, name)
    if state is None:
        raise contract.NOT_THE_HOLDER(f"the case {name} is not recorded at this institution")
    waiting = [name]
    while waiting:
        case = waiting.pop()
        goods.cases[case] = state
        goods.packs |= {(one.gtin, one.serial): one for one in store.packs.where(inside=case, state=state)}
        goods.amounts += store.amounts.where(inside=case, state=state)
        waiting += [
            one.name for one in store.cases.where(inside=case, state=state) if one.name not in goods.cases
        ]


def known(store: Inventory, key: gs1_keys.Pack, listed: Mapping[gs1_keys.Pack, ListedPack | None]) -> Pack:
    """Return a pack from the database, adding it from its manufacturer's list if necessary."""
    found = pack_of(store, key)
    if found is not None:
        return found
    if key not in listed:
        raise LookupNeeded(key)
    known = listed[key]
    if known is None:
        raise UNKNOWN_PACK(f"no member's list has {key}")
    found = Pack(key.gtin, key.serial, known.lot, known.place, "sent", NOWHERE, NO_SHIPMENT, 0)
    store.packs.put(found)
    return found


def _pick_amount(store: Inventory, amount: Amount, states: Sequence[State]) -> list[PackQuantity]:
    """Select a quantity of a lot or product, oldest lot first. Other classes, such as crate types, select nothing."""
    if isinstance(amount.of, gs1_keys.Lot):
        lots = lots_of(store, amount.of.gtin, amount.of.lot)
    elif isinstance(amount.of, gs1_keys.Product):
        lots = lots_of(store, amount.of.gtin)
    else:
        return []
    if not lots:
        raise contract.UNKNOWN(str(amount.of))
    if all(one.told == "packs" for one in lots):
        raise contract.TOLD_OTHERWISE(f"{amount.of}: identify each pack")
    if amount.count is not None and all(one.step.size_in(amount.unit) is None for one in lots):
        raise contract.TOLD_OTHERWISE(
            f"{amount.of} is tracked in {lots[0].unit or 'packs'}, not in {amount.unit or 'packs'}"
        )
    there = [one for lot in lots for one in tally.quantities(store, lot.id, states)]
    found, lacking = portion(store, amount, [one for one in there if not one.inside or one.state == "coming"])
    if lacking or not found:
        wanted = described(amount.count, amount.unit) if amount.count else "all"
        raise MORE_THAN_THERE(f"{amount.of}: {(amount.count or 0) - lacking:f} of {wanted}")
    return found


def portion(
    store: Inventory, amount: Amount, there: Iterable[PackQuantity]
) -> tuple[list[PackQuantity], Decimal]:
    """Select an amount from quantities, in their order. Return the parts, and how much of the amount they lack.

    Raises Refused `supply.too_precise`.
    """
    if amount.count is None:
        return list(there), Decimal(0)
    found, left, too_coarse = [], Fraction(amount.count), ""
    for some in there:
        step = store.lots.require(some.lot).step
        if (size := step.size_in(amount.unit)) is not None:
            count = min(left // size, some.packs)
            left -= count * size
            found += [some._replace(packs=count)] if count else []
            too_coarse = step.text(1) if count < some.packs else too_coarse
    if left and too_coarse:
        raise TOO_PRECISE(f"{amount.of} is tracked in steps of {too_coarse}")
    return found, Decimal(left.numerator) / left.denominator
