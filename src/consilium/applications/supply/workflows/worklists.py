"""The lists shown on the staff's web pages: expected deliveries, stock and recalls, with names instead of ids."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import date
from functools import partial
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs
from consilium.applications.supply.database import stock
from consilium.applications.supply.database.records import Lot, Pack, State
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.workflows import inventory
from consilium.client import CertifiedState, Session
from consilium.formats import dates

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

EXPIRING_DAYS: Final = 90
LISTED_PACKS_MAX: Final = 2_000
"""The maximum number of serial numbers that are listed for one lot."""
QUARANTINED: Final[tuple[State, ...]] = ("aside", "suspect")

Condition = Literal["good", "undated", "expiring", "expired", "recalled"]


class LotLine(msgspec.Struct, kw_only=True):
    """A quantity of one lot. `product` is empty if no name is stored, and `unit` is empty for a number of packs."""

    lot_id: str
    gtin: str
    product: str
    lot: str
    expiry: date | None
    condition: Condition
    quantity: str
    unit: str


class Delivery(msgspec.Struct, kw_only=True):
    """The goods of a shipment that are still to be received. `lines` is empty if its packing list cannot be read."""

    id: str
    sender: str
    is_outside: bool
    is_return: bool
    packs: int
    cases: list[str]
    lines: list[LotLine]


class ShelfLot(LotLine, kw_only=True):
    """A lot in stock. `quantity` is the part that is not in quarantine."""

    quarantined: str
    dispensed: str


class RecalledLot(ShelfLot, kw_only=True):
    """A recalled lot. `reported` is the quarantined quantity in this institution's response, if it has responded."""

    recalled_on: date
    recalled_by: str
    reach: str
    reported: str | None


class PackLine(msgspec.Struct):
    """A serialised pack on the premises, and the label of the case that contains it, if any."""

    serial: str
    case: str
    is_quarantined: bool


class LotDetails(msgspec.Struct, kw_only=True):
    """A lot's serialised packs, and the name of the member to which they can be returned, if there is one."""

    packs: list[PackLine]
    is_truncated: bool
    supplier: str | None


async def deliveries(session: Session, inventory_db: InventoryDatabase) -> list[Delivery]:
    """Return the expected deliveries, oldest first."""
    shipments = await inventory.incoming_shipments(session, inventory_db)
    counts = [await inventory_db.ask(partial(in_transit, shipment=shipment.id)) for shipment in shipments]
    lines_by_lot = await _describe(
        session, inventory_db, {lot_id for lot_counts in counts for lot_id in lot_counts}
    )
    member_names_by_id = await member_names(session)
    supplier_names = await inventory_db.names(
        shipment.supplier for shipment in shipments if shipment.supplier
    )
    return [
        Delivery(
            id=shipment.id.hex(),
            sender=member_names_by_id.get(shipment.sender, shipment.sender.hex())
            or supplier_names.get(shipment.supplier or "", shipment.supplier or ""),
            is_outside=shipment.supplier is not None,
            is_return=shipment.is_return,
            packs=shipment.packs,
            cases=[
                _case_label(str(key)) for key in shipment.goods.items if not isinstance(key, gs1_keys.Pack)
            ],
            lines=_lines(lines_by_lot, lot_counts),
        )
        for shipment, lot_counts in zip(shipments, counts, strict=True)
        if lot_counts or shipment.packs
    ]


async def shelf(session: Session, inventory_db: InventoryDatabase) -> list[ShelfLot]:
    """Return the lots that are on the premises."""
    rows = [
        row for row in await inventory.rows(inventory_db) if any(map(row.packs.get, ("held", *QUARANTINED)))
    ]
    lines_by_lot = await _describe(session, inventory_db, [row.lot.id for row in rows])
    return [_shelf_lot(row, lines_by_lot[row.lot.id][1]) for row in rows]


async def recalls(session: Session, inventory_db: InventoryDatabase) -> list[RecalledLot]:
    """Return the recalled lots that this institution holds or has held."""
    recalled_stock = [
        recalled
        for recalled in await inventory.recalls_here(session, inventory_db)
        if recalled.row.packs.keys() - {"coming"}
    ]
    lines_by_lot = await _describe(
        session, inventory_db, [recalled.row.lot.id for recalled in recalled_stock]
    )
    member_names_by_id = await member_names(session)
    lots = []
    for row, _, recall in recalled_stock:
        response = await own_answer(session, row.lot.id)
        lots.append(
            RecalledLot(
                **msgspec.structs.asdict(_shelf_lot(row, lines_by_lot[row.lot.id][1])),
                recalled_on=dates.day_of(recall.since_ms),
                recalled_by=member_names_by_id.get(recall.by, recall.by.hex()),
                reach=recall.reach,
                reported=None if response is None else _quantity(row.lot, response.aside),
            )
        )
    return lots


async def lot_details(
    session: Session, inventory_db: InventoryDatabase, lot_id: bytes, supplier_id: bytes | None
) -> LotDetails:
    """Return the packs of a lot that are on the premises, beginning with those that are not in quarantine."""
    stored_packs: list[Pack] = [
        pack for state in ("held", *QUARANTINED) for pack in await inventory_db.packs(lot_id, state)
    ]
    lines = [
        PackLine(pack.serial, _case_label(pack.inside), pack.state != "held")
        for pack in stored_packs[:LISTED_PACKS_MAX]
    ]
    supplier_name = (
        None if supplier_id is None else (await member_names(session)).get(supplier_id, supplier_id.hex())
    )
    return LotDetails(packs=lines, is_truncated=len(stored_packs) > LISTED_PACKS_MAX, supplier=supplier_name)


async def lines_of(
    session: Session, inventory_db: InventoryDatabase, counts: Mapping[bytes, int]
) -> list[LotLine]:
    """Return a `LotLine` for each known lot in `counts`, which maps lot ids to quantities in the units that the ledger
    counts.
    """
    return _lines(await _describe(session, inventory_db, counts), counts)


def counts_of(goods: stock.Goods) -> Counter[bytes]:
    """Return the quantity of each lot among some goods."""
    counts = Counter(pack.lot for pack in goods.packs.values())
    for quantity in goods.amounts:
        counts[quantity.lot] += quantity.packs
    return counts


async def own_answer(session: Session, lot_id: bytes) -> packs.Answered | None:
    """Return this institution's response to a lot's recall, or None."""
    page = session.identity[0] % packs.PAGES
    responses = await CertifiedState(session.rpc).judge(lambda reader: packs.answers(reader, lot_id, page))
    return next((response for response in responses if response.who == session.identity), None)


async def member_names(session: Session) -> dict[bytes, str]:
    """Return the names that this institution's node has for the members."""
    validators = (await session.rpc.status()).get("validators", ())
    return {
        bytes.fromhex(validator["institution"]): validator["name"]
        for validator in validators
        if validator.get("name")
    }


async def _describe(
    session: Session, inventory_db: InventoryDatabase, lot_ids: Iterable[bytes]
) -> dict[bytes, tuple[Lot, LotLine]]:
    lots = await inventory_db.ask(lambda store: store.lots.get_many((lot_id,) for lot_id in lot_ids))
    names = await inventory_db.names({lot.gtin for lot in lots})
    recalled_ids = await _recalled_among(session, [lot.id for lot in lots])
    today = dates.day_of(await session.tip_ms())
    return {
        lot.id: (
            lot,
            LotLine(
                lot_id=lot.id.hex(),
                gtin=lot.gtin,
                product=names.get(lot.gtin, ""),
                lot=lot.lot,
                expiry=lot.last_day,
                condition="recalled" if lot.id in recalled_ids else _condition(lot.last_day, today),
                quantity="0",
                unit=lot.unit,
            ),
        )
        for lot in lots
    }


async def _recalled_among(session: Session, lot_ids: Sequence[bytes]) -> set[bytes]:
    """Return the lots that are recalled, or that were made from a recalled lot."""
    ledger_lots = dict(zip(lot_ids, await session.states(contract.LOTS, lot_ids), strict=True))
    ingredient_ids = list(
        {
            ingredient_id
            for ledger_lot in ledger_lots.values()
            if ledger_lot
            for ingredient_id in ledger_lot.made_of
        }
    )
    all_lots = ledger_lots | dict(
        zip(ingredient_ids, await session.states(contract.LOTS, ingredient_ids), strict=True)
    )
    recalled_ids = {lot_id for lot_id, ledger_lot in all_lots.items() if ledger_lot and ledger_lot.recalled}
    return {
        lot_id
        for lot_id, ledger_lot in ledger_lots.items()
        if ledger_lot and not recalled_ids.isdisjoint((lot_id, *ledger_lot.made_of))
    }


def _condition(expiry: date | None, today: date) -> Condition:
    if expiry is None:
        return "undated"
    if (expiry - today).days > EXPIRING_DAYS:
        return "good"
    return "expired" if expiry < today else "expiring"


def _lines(lines_by_lot: Mapping[bytes, tuple[Lot, LotLine]], counts: Mapping[bytes, int]) -> list[LotLine]:
    return [
        msgspec.structs.replace(lines_by_lot[lot_id][1], quantity=_quantity(lines_by_lot[lot_id][0], count))
        for lot_id, count in counts.items()
        if lot_id in lines_by_lot
    ]


def _shelf_lot(row: inventory.Row, line: LotLine) -> ShelfLot:
    def total(*states: State) -> str:
        return _quantity(row.lot, sum(row.packs.get(state, 0) for state in states))

    fields = msgspec.structs.asdict(line)
    fields["quantity"] = total("held")
    return ShelfLot(**fields, quarantined=total(*QUARANTINED), dispensed=total("sold", "opened"))


def _quantity(lot: Lot, steps: int) -> str:
    return lot.step.text(steps).partition(" ")[0]


def in_transit(store: Inventory, shipment: bytes) -> Counter[bytes]:
    """Return the quantity of each lot in a shipment that has not been received."""
    incoming_packs = {
        (pack.gtin, pack.serial): pack for pack in store.packs.where(shipment=shipment, state="coming")
    }
    return counts_of(
        stock.Goods(incoming_packs, amounts=store.amounts.where(shipment=shipment, state="coming"))
    )


def _case_label(name: str) -> str:
    return name.removeprefix("00/")
