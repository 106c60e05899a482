"""Publish a manufacturer's serial number list (`serial_lookup.py`). Packs are added before they are first shipped."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from consilium.applications.supply import client, contract
from consilium.applications.supply.contract.packs import Span
from consilium.applications.supply.database.records import ListedRange, PendingPrivateData
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import serial_lookup
from consilium.applications.supply.model.transfers import spans_of
from consilium.applications.supply.workflows.event_rules import Facts
from consilium.client import Session, letter_digest, private_data

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

_Number: TypeAlias = tuple[str, int]
"""A product's GTIN and a page number in its list."""


class _Page(NamedTuple):
    """A page's entries and the time until which it is needed."""

    gtin: str
    number: int
    entries: list[serial_lookup.Entry]
    until_ms: int


async def described(
    session: Session, book: InventoryDatabase, facts: Facts
) -> tuple[list[contract.Describe], list[PendingPrivateData]]:
    """Return the operations and private data that add the packs now being shipped to the manufacturer's list."""
    shipments = list(facts.shipments)
    taken: set[_Number] = set()
    while True:
        changed = await book.trying(lambda store: _changed(store, shipments, taken, facts.pages))
        others = await _of_others(session, changed)
        if not others:
            break
        await book.take_back()
        taken.update(others)
    told = [_page_publication(session, page) for page in changed]
    return [named for named, _ in told], [letter for _, letter in told]


async def _of_others(session: Session, changed: Sequence[_Page]) -> set[_Number]:
    """Return the pages whose ids another institution has taken, as anyone can derive them from a pack's code."""
    names = [serial_lookup.name_of(session.identity, one.gtin, one.number) for one in changed]
    standing = await session.states(contract.LIST_PAGES, names) if names else []
    return {
        (one.gtin, one.number)
        for one, known in zip(changed, standing, strict=True)
        if known is not None and known.maker != session.identity
    }


async def describe_again(session: Session, book: InventoryDatabase, gtin: str) -> int:
    """Republish all pages of a product's list after the nodes have lost them, and return their number.

    Raises Refused `supply.unknown` if none of its packs is listed.
    """
    numbers = await book.ask(lambda store: sorted({one.number for one in store.pages.where(gtin=gtin)}))
    found = [await book.ask(partial(_page, gtin=gtin, number=number)) for number in numbers]
    if not found:
        raise contract.UNKNOWN(gtin)
    for one in found:
        named, letter = _page_publication(session, one)
        await client.describe(session, named)
        await private_data.leave(session, (), contract.PAGE_LETTER, letter.place, letter.text)
    return len(found)


def _page_publication(session: Session, page: _Page) -> tuple[contract.Describe, PendingPrivateData]:
    """Build the ledger operation and the private data for a page."""
    name = serial_lookup.name_of(session.identity, page.gtin, page.number)
    key = serial_lookup.key_of(session.identity, page.gtin, page.number).public
    text = serial_lookup.page(page.gtin, page.entries)
    return contract.Describe(name, key, page.until_ms, letter_digest(text)), PendingPrivateData(
        name, "page", text
    )


def _changed(
    store: Inventory,
    shipments: Iterable[bytes],
    taken: Collection[_Number],
    others: Iterable[_Number],
) -> list[_Page]:
    """Add these shipments' unlisted packs to pages that are not `taken`. Return the changed pages and `others`.

    If a lot is tracked by quantity, any of its packs could be in a shipment, so all are listed.
    """
    new: dict[tuple[str, bytes], list[int]] = {}
    listed: dict[bytes, set[int]] = {}
    for shipment in shipments:
        for pack in store.packs.where(shipment=shipment, state="sent"):
            lot = store.lots.get(pack.lot)
            if lot is not None and lot.origin == "made":
                if lot.id not in listed:
                    listed[lot.id] = _listed(store, lot.id)
                if pack.place not in listed[lot.id]:
                    new.setdefault((pack.gtin, lot.id), []).append(pack.place)
        new |= _counted(store, shipment)
    changed: dict[_Number, None] = dict.fromkeys(sorted(others))
    for (gtin, lot_id), places in new.items():
        for span in spans_of(places):
            changed |= dict.fromkeys((gtin, number) for number in _enter(store, gtin, lot_id, span, taken))
    return [_page(store, gtin, number) for gtin, number in changed]


def _listed(store: Inventory, lot: bytes) -> set[int]:
    return {place for one in store.pages.where(lot=lot) for place in one.places}


def _counted(store: Inventory, shipment: bytes) -> dict[tuple[str, bytes], list[int]]:
    """Return the unlisted packs of the `sales` lots from which this shipment takes a quantity."""
    found = {}
    for lot in store.lots.get_many({(one.lot,): None for one in store.amounts.where(shipment=shipment)}):
        if (lot.told, lot.origin) == ("sales", "made") and len(listed := _listed(store, lot.id)) < lot.made:
            loose = store.packs.where(lot=lot.id, state="loose")
            found[lot.gtin, lot.id] = [one.place for one in loose if one.place not in listed]
    return found


def _enter(store: Inventory, gtin: str, lot: bytes, span: Span, taken: Collection[_Number]) -> Iterable[int]:
    """Add a range of packs to the last page, and to new pages if it is full.

    Yield the numbers of the changed pages.
    """
    first, left = span.first, span.count
    ranges = store.pages.where(gtin=gtin)
    number = max((one.number for one in ranges), default=0)
    full = sum(one.packs for one in ranges if one.number == number)
    while left:
        while full == serial_lookup.PAGE_PACKS or (gtin, number) in taken:
            number, full = number + 1, 0
        count = min(left, serial_lookup.PAGE_PACKS - full)
        store.pages.put(ListedRange(gtin, number, lot, first, count))
        yield number
        first, left, full = first + count, left - count, full + count


def _page(store: Inventory, gtin: str, number: int) -> _Page:
    ranges = sorted(store.pages.where(gtin=gtin, number=number))
    packs = [pack for one in ranges for pack in store.packs.where(lot=one.lot, place=one.places)]
    entries = [serial_lookup.Entry(one.serial, one.lot, one.place) for one in packs]
    return _Page(gtin, number, entries, max(store.lots.require(one.lot).until_ms for one in packs))
