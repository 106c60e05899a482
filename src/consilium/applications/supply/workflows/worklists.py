"""The lists of the work pages: expected deliveries, the shelf and recalls, with names instead of ids."""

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


async def deliveries(session: Session, book: InventoryDatabase) -> list[Delivery]:
    """Return the expected deliveries, oldest first."""
    shipments = await inventory.coming(session, book)
    counts = [await book.ask(partial(in_transit, shipment=one.id)) for one in shipments]
    described = await _describe(session, book, {lot for one in counts for lot in one})
    members = await member_names(session)
    suppliers = await book.names(one.supplier for one in shipments if one.supplier)
    return [
        Delivery(
            id=one.id.hex(),
            sender=members.get(one.sender, one.sender.hex())
            or suppliers.get(one.supplier or "", one.supplier or ""),
            is_outside=one.supplier is not None,
            is_return=one.is_return,
            packs=one.packs,
            cases=[_case_label(str(item)) for item in one.goods.items if not isinstance(item, gs1_keys.Pack)],
            lines=_lines(described, count),
        )
        for one, count in zip(shipments, counts, strict=True)
        if count or one.packs
    ]


async def shelf(session: Session, book: InventoryDatabase) -> list[ShelfLot]:
    """Return the lots that are on the premises."""
    rows = [one for one in await inventory.rows(book) if any(map(one.packs.get, ("held", *QUARANTINED)))]
    described = await _describe(session, book, [one.lot.id for one in rows])
    return [_shelf_lot(one, described[one.lot.id][1]) for one in rows]


async def recalls(session: Session, book: InventoryDatabase) -> list[RecalledLot]:
    """Return the recalled lots that this institution holds or has held."""
    found = [one for one in await inventory.recalls_here(session, book) if one.row.packs.keys() - {"coming"}]
    described = await _describe(session, book, [one.row.lot.id for one in found])
    members = await member_names(session)
    lots = []
    for row, _, recall in found:
        answer = await own_answer(session, row.lot.id)
        lots.append(
            RecalledLot(
                **msgspec.structs.asdict(_shelf_lot(row, described[row.lot.id][1])),
                recalled_on=dates.day_of(recall.since_ms),
                recalled_by=members.get(recall.by, recall.by.hex()),
                reach=recall.reach,
                reported=None if answer is None else _quantity(row.lot, answer.aside),
            )
        )
    return lots


async def lot_details(
    session: Session, book: InventoryDatabase, lot: bytes, supplier: bytes | None
) -> LotDetails:
    """Return the packs of a lot that are on the premises, beginning with those that are not in quarantine."""
    found: list[Pack] = [one for state in ("held", *QUARANTINED) for one in await book.packs(lot, state)]
    lines = [
        PackLine(one.serial, _case_label(one.inside), one.state != "held") for one in found[:LISTED_PACKS_MAX]
    ]
    name = None if supplier is None else (await member_names(session)).get(supplier, supplier.hex())
    return LotDetails(packs=lines, is_truncated=len(found) > LISTED_PACKS_MAX, supplier=name)


async def lines_of(session: Session, book: InventoryDatabase, counts: Mapping[bytes, int]) -> list[LotLine]:
    """Describe quantities, which are given in the ledger's steps by lot id. Unknown lots are left out."""
    return _lines(await _describe(session, book, counts), counts)


def counts_of(goods: stock.Goods) -> Counter[bytes]:
    """Return the quantity of each lot among some goods."""
    counts = Counter(one.lot for one in goods.packs.values())
    for one in goods.amounts:
        counts[one.lot] += one.packs
    return counts


async def own_answer(session: Session, lot: bytes) -> packs.Answered | None:
    """Return this institution's response to a lot's recall, or None."""
    page = session.identity[0] % packs.PAGES
    answers = await CertifiedState(session.rpc).judge(lambda reader: packs.answers(reader, lot, page))
    return next((one for one in answers if one.who == session.identity), None)


async def member_names(session: Session) -> dict[bytes, str]:
    """Return the names that this institution's node has for the members."""
    validators = (await session.rpc.status()).get("validators", ())
    return {bytes.fromhex(one["institution"]): one["name"] for one in validators if one.get("name")}


async def _describe(
    session: Session, book: InventoryDatabase, ids: Iterable[bytes]
) -> dict[bytes, tuple[Lot, LotLine]]:
    lots = await book.ask(lambda store: store.lots.get_many((one,) for one in ids))
    names = await book.names({one.gtin for one in lots})
    recalled = await _recalled_among(session, [one.id for one in lots])
    today = dates.day_of(await session.tip_ms())
    return {
        one.id: (
            one,
            LotLine(
                lot_id=one.id.hex(),
                gtin=one.gtin,
                product=names.get(one.gtin, ""),
                lot=one.lot,
                expiry=one.last_day,
                condition="recalled" if one.id in recalled else _condition(one.last_day, today),
                quantity="0",
                unit=one.unit,
            ),
        )
        for one in lots
    }


async def _recalled_among(session: Session, ids: Sequence[bytes]) -> set[bytes]:
    """Return the lots that are recalled, or that were made from a recalled lot."""
    states = dict(zip(ids, await session.states(contract.LOTS, ids), strict=True))
    parts = list({part for one in states.values() if one for part in one.made_of})
    every = states | dict(zip(parts, await session.states(contract.LOTS, parts), strict=True))
    recalled = {lot for lot, one in every.items() if one and one.recalled}
    return {lot for lot, one in states.items() if one and not recalled.isdisjoint((lot, *one.made_of))}


def _condition(expiry: date | None, today: date) -> Condition:
    if expiry is None:
        return "undated"
    if (expiry - today).days > EXPIRING_DAYS:
        return "good"
    return "expired" if expiry < today else "expiring"


def _lines(described: Mapping[bytes, tuple[Lot, LotLine]], counts: Mapping[bytes, int]) -> list[LotLine]:
    return [
        msgspec.structs.replace(described[lot][1], quantity=_quantity(described[lot][0], count))
        for lot, count in counts.items()
        if lot in described
    ]


def _shelf_lot(row: inventory.Row, line: LotLine) -> ShelfLot:
    def total(*states: State) -> str:
        return _quantity(row.lot, sum(row.packs.get(one, 0) for one in states))

    fields = msgspec.structs.asdict(line) | {"quantity": total("held")}
    return ShelfLot(**fields, quarantined=total(*QUARANTINED), dispensed=total("sold", "opened"))


def _quantity(lot: Lot, steps: int) -> str:
    return lot.step.text(steps).partition(" ")[0]


def in_transit(store: Inventory, shipment: bytes) -> Counter[bytes]:
    """Return the quantity of each lot in a shipment that has not been received."""
    found = {(one.gtin, one.serial): one for one in store.packs.where(shipment=shipment, state="coming")}
    return counts_of(stock.Goods(found, amounts=store.amounts.where(shipment=shipment, state="coming")))


def _case_label(name: str) -> str:
    return name.removeprefix("00/")
