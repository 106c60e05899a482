"""Select and move the goods that events refer to in the inventory database, including the contents of cases.

These functions run on the database thread, within `Book.trying`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.applications.supply import contract
from consilium.applications.supply.contract.packs import MORE_THAN_THERE, UNKNOWN_PACK
from consilium.applications.supply.errors import INSIDE_ANOTHER, NESTING_CYCLE
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount
from consilium.applications.supply.model.serial_lookup import ListedPack
from consilium.applications.supply.store import tally
from consilium.applications.supply.store.database import Pack, State, lots_of, pack_of
from consilium.applications.supply.store.tally import NO_SHIPMENT, NOWHERE, PackQuantity, add, take

_SAME: Final = "WHERE packs.gtin = named.gtin AND packs.serial = named.serial"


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
    file: sqlite3.Connection,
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
    goods = Goods()
    for item in items:
        if not isinstance(item, gs1_keys.Pack):
            _pick_case(file, str(item), goods)
    for item in items:
        if isinstance(item, gs1_keys.Pack) and (item.gtin, item.serial) not in goods.packs:
            one = known(file, item, listed)
            if one.state not in (*states, *also) and tally.is_counted_until_sold(file, one.lot):
                one = tally.track_individually(file, one, states, alone=alone)
            goods.packs[item.gtin, item.serial] = one
    for amount in amounts:
        goods.amounts += _pick_amount(file, amount, states)
    if not alone:
        for pack in goods.packs.values():
            if pack.state in states and pack.inside and pack.inside not in goods.cases:
                raise INSIDE_ANOTHER(f"{pack.serial} is in {pack.inside}")
        for name, state in goods.cases.items():
            outer = inside_of(file, name)
            if state in states and outer and outer not in goods.cases:
                raise INSIDE_ANOTHER(f"{name} is in {outer}")
    return goods


def put(
    file: sqlite3.Connection,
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
    _name(file, [(*name, one.inside if one.inside in within else "") for name, one in goods.packs.items()])
    file.execute(
        f"UPDATE packs SET state = ?, inside = named.inside, shipment = ?, at_ms = ? FROM named {_SAME}",
        (state, shipment, at_ms),
    )
    tally.merge_into_quantities(file, {one.lot for one in goods.packs.values()})
    for name in goods.cases:
        outer = inside_of(file, name)
        file.execute(
            "UPDATE cases SET state = ?, inside = ?, shipment = ? WHERE name = ?",
            (state, outer if outer in within else NOWHERE, shipment, name),
        )
    for one in goods.amounts:
        inside = one.inside if one.inside in within else NOWHERE
        take(file, one)
        add(file, PackQuantity(one.lot, state, inside, shipment, one.packs))


def put_into(file: sqlite3.Connection, goods: Goods, tops: Collection[gs1_keys.Key], case: str) -> None:
    """Put an event's top-level items into a case, or take them out if `case` is empty. They keep their contents."""
    set_case(file, [item for item in tops if isinstance(item, gs1_keys.Pack)], case)
    for item in tops:
        if not isinstance(item, gs1_keys.Pack):
            file.execute("UPDATE cases SET inside = ? WHERE name = ?", (case, str(item)))
    for one in goods.amounts:
        if one.inside not in goods.cases:
            take(file, one)
            add(file, one._replace(inside=case))


def set_case(file: sqlite3.Connection, packs: Iterable[gs1_keys.Pack], case: str) -> None:
    """Put packs into a case, or take them out if `case` is empty."""
    _name(file, [(pack.gtin, pack.serial, case) for pack in packs])
    file.execute(f"UPDATE packs SET inside = named.inside FROM named {_SAME}")
    lots = file.execute(f"SELECT DISTINCT lot FROM named CROSS JOIN packs {_SAME}").fetchall()
    tally.merge_into_quantities(file, [lot for (lot,) in lots])


def known_packs(file: sqlite3.Connection, packs: Iterable[gs1_keys.Pack]) -> list[Pack]:
    """Return those of the packs that are in the database."""
    _name(file, [(pack.gtin, pack.serial, NOWHERE) for pack in packs])
    asked = f"SELECT packs.* FROM named CROSS JOIN packs {_SAME}"
    return [Pack(*row) for row in file.execute(asked)]


def _name(file: sqlite3.Connection, packs: Sequence[tuple[str, str, str]]) -> None:
    """Load packs into the temporary table `named`, because one bulk statement is much faster than one for each pack."""
    file.execute("DELETE FROM named")
    file.executemany("INSERT INTO named VALUES (?, ?, ?)", packs)


def begin_case(file: sqlite3.Connection, name: str, state: State = "held") -> None:
    """Create an empty case, or empty an existing one for reuse."""
    if file.execute("SELECT 1 FROM cases WHERE name = ?", (name,)).fetchone():
        file.execute("UPDATE packs SET inside = '' WHERE inside = ?", (name,))
        file.execute("UPDATE cases SET inside = '' WHERE inside = ?", (name,))
        file.execute("UPDATE cases SET state = ?, inside = '', shipment = x'' WHERE name = ?", (state, name))
    else:
        file.execute("INSERT INTO cases VALUES (?, ?, '', x'')", (name, state))


def case_state(file: sqlite3.Connection, name: str) -> State | None:
    """Return a case's state, or None if it is unknown."""
    found = file.execute("SELECT state FROM cases WHERE name = ?", (name,)).fetchone()
    return None if found is None else found[0]


def inside_of(file: sqlite3.Connection, name: str) -> str:
    """Return the name of the case that contains this case, or an empty string."""
    found = file.execute("SELECT inside FROM cases WHERE name = ?", (name,)).fetchone()
    return NOWHERE if found is None else str(found[0])


def require_no_cycle(file: sqlite3.Connection, item: str, case: str) -> None:
    """Check that packing `item` into `case` creates no cycle. Raises Refused `supply.nesting_cycle`."""
    outer = case
    while outer:
        if outer == item:
            raise NESTING_CYCLE(f"{case} is in {item}")
        outer = inside_of(file, outer)


def contents(file: sqlite3.Connection, case: str) -> Goods:
    """Return a case with all of its nested contents."""
    goods = Goods()
    _pick_case(file, case, goods)
    return goods


def _pick_case(file: sqlite3.Connection, name: str, goods: Goods) -> None:
    if name in goods.cases:
        return
    state = case_state(file, name)
    if state is None:
        raise contract.NOT_THE_HOLDER(f"the case {name} is not recorded at this institution")
    waiting = [name]
    while waiting:
        case = waiting.pop()
        goods.cases[case] = state
        rows = file.execute("SELECT * FROM packs WHERE inside = ? AND state = ?", (case, state))
        goods.packs |= {(row[0], row[1]): Pack(*row) for row in rows}
        rows = file.execute("SELECT * FROM amounts WHERE inside = ? AND state = ?", (case, state))
        goods.amounts += [PackQuantity(*row) for row in rows]
        rows = file.execute("SELECT name FROM cases WHERE inside = ? AND state = ?", (case, state))
        waiting += [inner for (inner,) in rows if inner not in goods.cases]


def known(
    file: sqlite3.Connection, key: gs1_keys.Pack, listed: Mapping[gs1_keys.Pack, ListedPack | None]
) -> Pack:
    """Return a pack from the database, adding it from its manufacturer's list if necessary."""
    found = pack_of(file, key)
    if found is not None:
        return found
    if key not in listed:
        raise LookupNeeded(key)
    known = listed[key]
    if known is None:
        raise UNKNOWN_PACK(f"no member's list has {key}")
    file.execute(
        "INSERT INTO packs VALUES (?, ?, ?, ?, 'sent', '', x'', 0)",
        (key.gtin, key.serial, known.lot, known.place),
    )
    return Pack(key.gtin, key.serial, known.lot, known.place, "sent", NOWHERE, NO_SHIPMENT, 0)


def _pick_amount(file: sqlite3.Connection, amount: Amount, states: Sequence[State]) -> list[PackQuantity]:
    """Select a quantity of a lot or product, oldest lot first. Other classes, such as crate types, select nothing."""
    if isinstance(amount.of, gs1_keys.Lot):
        lots = lots_of(file, "gtin = ? AND lot = ?", amount.of.gtin, amount.of.lot)
    elif isinstance(amount.of, gs1_keys.Product):
        lots = lots_of(file, "gtin = ?", amount.of.gtin)
    else:
        return []
    if not lots:
        raise contract.UNKNOWN(str(amount.of))
    if all(one.told == "packs" for one in lots):
        raise contract.TOLD_OTHERWISE(f"{amount.of}: identify each pack")
    among = ", ".join("?" * len(states))
    asked = f"SELECT * FROM amounts WHERE lot = ? AND state IN ({among}) ORDER BY inside, shipment"
    found: list[PackQuantity] = []
    left = amount.count
    for row in (row for lot in lots for row in file.execute(asked, (lot.id, *states)).fetchall()):
        some = PackQuantity(*row)
        if left == 0 or (some.inside and some.state != "coming"):
            continue
        count = some.packs if left is None else min(left, some.packs)
        found.append(some._replace(packs=count))
        left = None if left is None else left - count
    if left or not found:
        there = sum(one.packs for one in found)
        raise MORE_THAN_THERE(f"{amount.of}: {there} of {amount.count or 'all'}")
    return found
