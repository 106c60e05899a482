"""Publish a manufacturer's serial number list (`serial_lookup.py`). Packs are added before they are first shipped."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from consilium.applications.supply import client, contract
from consilium.applications.supply.contract.packs import Span
from consilium.applications.supply.database import lost_lots
from consilium.applications.supply.database.records import ListedRange, PendingPrivateData
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import serial_lookup
from consilium.applications.supply.model.transfers import spans_of
from consilium.applications.supply.workflows.event_inputs import Facts
from consilium.client import Session, letter_digest, private_data

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

_PageId: TypeAlias = tuple[str, int]
"""A product's GTIN and a page number in its list."""


class _Page(NamedTuple):
    """A page's entries and the time until which it is needed."""

    gtin: str
    number: int
    entries: list[serial_lookup.Entry]
    until_ms: int


async def prepare_pages(
    session: Session, inventory_db: InventoryDatabase, facts: Facts
) -> tuple[list[contract.Describe], list[PendingPrivateData]]:
    """Return the operations and private data that add the packs now being shipped to the manufacturer's list."""
    shipment_ids = list(facts.shipments)
    taken_pages: set[_PageId] = set()
    while True:
        changed_pages = await inventory_db.try_change(
            lambda store: _update_pages(store, shipment_ids, taken_pages, facts.pages)
        )
        foreign_pages = await _pages_of_others(session, changed_pages)
        foreign_pages |= await _pages_with_lost_packs(session, inventory_db, changed_pages)
        if not foreign_pages:
            break
        await inventory_db.undo_last_change()
        taken_pages.update(foreign_pages)
    publications = [_page_publication(session, page) for page in changed_pages]
    return [operation for operation, _ in publications], [pending_data for _, pending_data in publications]


async def _pages_with_lost_packs(
    session: Session, inventory_db: InventoryDatabase, pages: Sequence[_Page]
) -> set[_PageId]:
    """Return the pages that must not be published again, because that would unlist packs that a restore has lost."""
    lost_ids = await inventory_db.ask(lost_lots.page_ids) if pages else set()
    return {
        (page.gtin, page.number)
        for page in pages
        if serial_lookup.name_of(session.identity, page.gtin, page.number) in lost_ids
    }


async def _pages_of_others(session: Session, changed_pages: Sequence[_Page]) -> set[_PageId]:
    """Return the pages of the serial number list whose ledger ids another institution has already claimed. That is
    possible because anyone can derive those ids from a pack's code.
    """
    state_ids = [serial_lookup.name_of(session.identity, page.gtin, page.number) for page in changed_pages]
    ledger_pages = await session.states(contract.LIST_PAGES, state_ids) if state_ids else []
    return {
        (page.gtin, page.number)
        for page, ledger_page in zip(changed_pages, ledger_pages, strict=True)
        if ledger_page is not None and ledger_page.maker != session.identity
    }


async def describe_again(session: Session, inventory_db: InventoryDatabase, gtin: str) -> int:
    """Republish all pages of a product's list after the nodes have lost them, and return their number.

    Raises Refused `supply.unknown` if none of its packs is listed.
    """
    page_numbers = await inventory_db.ask(
        lambda store: sorted({listed_range.number for listed_range in store.pages.where(gtin=gtin)})
    )
    pages = [await inventory_db.ask(partial(_page, gtin=gtin, number=number)) for number in page_numbers]
    if not pages:
        raise contract.UNKNOWN(gtin)
    incomplete_ids = await _pages_with_lost_packs(session, inventory_db, pages)
    pages = [page for page in pages if (page.gtin, page.number) not in incomplete_ids]
    for page in pages:
        operation, pending_data = _page_publication(session, page)
        await client.describe(session, operation)
        await private_data.leave(session, (), contract.PAGE_LETTER, pending_data.place, pending_data.text)
    return len(pages)


def _page_publication(session: Session, page: _Page) -> tuple[contract.Describe, PendingPrivateData]:
    """Build the ledger operation and the private data for a page."""
    page_id = serial_lookup.name_of(session.identity, page.gtin, page.number)
    key = serial_lookup.key_of(session.identity, page.gtin, page.number).public
    page_bytes = serial_lookup.page(page.gtin, page.entries)
    return contract.Describe(page_id, key, page.until_ms, letter_digest(page_bytes)), PendingPrivateData(
        page_id, "page", page_bytes
    )


def _update_pages(
    store: Inventory,
    shipment_ids: Iterable[bytes],
    taken_pages: Collection[_PageId],
    already_changed: Iterable[_PageId],
) -> list[_Page]:
    """Add these shipments' unlisted packs to the serial number list, skipping the `taken_pages`.

    Return the pages that changed, including those in `already_changed`. If a lot is tracked by quantity, any of its
    packs could be in a shipment, so all are listed.
    """
    unlisted_numbers: dict[tuple[str, bytes], list[int]] = {}
    listed_numbers: dict[bytes, set[int]] = {}
    for shipment_id in shipment_ids:
        for pack in store.packs.where(shipment=shipment_id, state="sent"):
            lot = store.lots.get(pack.lot)
            if lot is not None and lot.origin == "made":
                if lot.id not in listed_numbers:
                    listed_numbers[lot.id] = _listed_numbers(store, lot.id)
                if pack.place not in listed_numbers[lot.id]:
                    unlisted_numbers.setdefault((pack.gtin, lot.id), []).append(pack.place)
        unlisted_numbers |= _unlisted_counted_packs(store, shipment_id)
    changed_pages: dict[_PageId, None] = dict.fromkeys(sorted({*already_changed}.difference(taken_pages)))
    for (gtin, lot_id), pack_numbers in unlisted_numbers.items():
        for span in spans_of(pack_numbers):
            changed_pages |= dict.fromkeys(
                (gtin, number) for number in _add_to_pages(store, gtin, lot_id, span, taken_pages)
            )
    return [_page(store, gtin, number) for gtin, number in changed_pages]


def _listed_numbers(store: Inventory, lot_id: bytes) -> set[int]:
    return {
        pack_number for listed_range in store.pages.where(lot=lot_id) for pack_number in listed_range.places
    }


def _unlisted_counted_packs(store: Inventory, shipment_id: bytes) -> dict[tuple[str, bytes], list[int]]:
    """Return the packs that the serial number list still lacks, for each lot that is tracked by quantity and is part of
    this shipment.
    """
    numbers_by_lot = {}
    for lot in store.lots.get_many(
        {(quantity.lot,): None for quantity in store.amounts.where(shipment=shipment_id)}
    ):
        if (lot.told, lot.origin) == ("sales", "made") and len(
            listed_numbers := _listed_numbers(store, lot.id)
        ) < lot.made:
            loose_packs = store.packs.where(lot=lot.id, state="loose")
            numbers_by_lot[lot.gtin, lot.id] = [
                pack.place for pack in loose_packs if pack.place not in listed_numbers
            ]
    return numbers_by_lot


def _add_to_pages(
    store: Inventory, gtin: str, lot_id: bytes, span: Span, taken_pages: Collection[_PageId]
) -> Iterable[int]:
    """Add a range of packs to the last page of the serial number list, and to new pages if that page is full.

    Yield the numbers of the changed pages.
    """
    first, remaining_count = span.first, span.count
    ranges = store.pages.where(gtin=gtin)
    page_number = max((listed_range.number for listed_range in ranges), default=0)
    page_fill = sum(listed_range.packs for listed_range in ranges if listed_range.number == page_number)
    while remaining_count:
        while page_fill == serial_lookup.PAGE_PACKS or (gtin, page_number) in taken_pages:
            page_number, page_fill = page_number + 1, 0
        count = min(remaining_count, serial_lookup.PAGE_PACKS - page_fill)
        store.pages.put(ListedRange(gtin, page_number, lot_id, first, count))
        yield page_number
        first, remaining_count, page_fill = first + count, remaining_count - count, page_fill + count


def _page(store: Inventory, gtin: str, number: int) -> _Page:
    ranges = sorted(store.pages.where(gtin=gtin, number=number))
    packs = [
        pack
        for listed_range in ranges
        for pack in store.packs.where(lot=listed_range.lot, place=listed_range.places)
    ]
    entries = [serial_lookup.Entry(pack.serial, pack.lot, pack.place) for pack in packs]
    return _Page(gtin, number, entries, max(store.lots.require(pack.lot).until_ms for pack in packs))
