"""Publish a manufacturer's serial number list (`serial_lookup.py`). Packs are added before they are first shipped."""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from consilium.applications.supply import client, contract
from consilium.applications.supply.contract.packs import Span
from consilium.applications.supply.model import serial_lookup
from consilium.applications.supply.model.transfers import spans_of
from consilium.applications.supply.store.database import InventoryDatabase, PendingPrivateData
from consilium.applications.supply.workflows.event_rules import Facts
from consilium.client import Session, letter_digest, private_data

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
        changed = await book.trying(lambda file: _changed(file, shipments, taken, facts.pages))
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
    asked = "SELECT DISTINCT number FROM pages WHERE gtin = ? ORDER BY number"
    found = await book.ask(
        lambda file: [_page(file, gtin, number) for (number,) in file.execute(asked, (gtin,)).fetchall()]
    )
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
    file: sqlite3.Connection,
    shipments: Iterable[bytes],
    taken: Collection[_Number],
    others: Iterable[_Number],
) -> list[_Page]:
    """Add these shipments' unlisted packs to pages that are not `taken`. Return the changed pages and `others`.

    If a lot is tracked by quantity, any of its packs could be in a shipment, so all are listed.
    """
    asked = """SELECT packs.gtin, packs.lot, place FROM packs JOIN lots ON lots.id = packs.lot
        WHERE shipment = ? AND state = 'sent' AND origin = 'made' AND NOT EXISTS (SELECT 1 FROM pages
        WHERE pages.lot = packs.lot AND place BETWEEN pages.first AND pages.first + pages.count - 1)"""
    new: dict[tuple[str, bytes], list[int]] = {}
    for shipment in shipments:
        for gtin, lot, place in file.execute(asked, (shipment,)):
            new.setdefault((gtin, lot), []).append(place)
        new |= _counted(file, shipment)
    changed: dict[_Number, None] = dict.fromkeys(sorted(others))
    for (gtin, lot), places in new.items():
        for span in spans_of(places):
            changed |= dict.fromkeys((gtin, number) for number in _enter(file, gtin, lot, span, taken))
    return [_page(file, gtin, number) for gtin, number in changed]


def _counted(file: sqlite3.Connection, shipment: bytes) -> dict[tuple[str, bytes], list[int]]:
    """Return the unlisted packs of the `sales` lots from which this shipment takes a quantity."""
    found = {}
    asked = """SELECT gtin, id, made FROM lots WHERE told = 'sales' AND origin = 'made'
        AND id IN (SELECT lot FROM amounts WHERE shipment = ?)"""
    for gtin, lot, made in file.execute(asked, (shipment,)).fetchall():
        spans = file.execute("SELECT first, count FROM pages WHERE lot = ?", (lot,)).fetchall()
        if sum(count for _, count in spans) < made:
            listed = {place for first, count in spans for place in range(first, first + count)}
            loose = file.execute("SELECT place FROM packs WHERE lot = ? AND state = 'loose'", (lot,))
            found[gtin, lot] = [place for (place,) in loose if place not in listed]
    return found


def _enter(
    file: sqlite3.Connection, gtin: str, lot: bytes, span: Span, taken: Collection[_Number]
) -> Iterable[int]:
    """Add a range of packs to the last page, and to new pages if it is full.

    Yield the numbers of the changed pages.
    """
    first, left = span.first, span.count
    asked = "SELECT number, SUM(count) FROM pages WHERE gtin = ? GROUP BY number ORDER BY number DESC LIMIT 1"
    number, full = file.execute(asked, (gtin,)).fetchone() or (0, 0)
    while left:
        while full == serial_lookup.PAGE_PACKS or (gtin, number) in taken:
            number, full = number + 1, 0
        count = min(left, serial_lookup.PAGE_PACKS - full)
        file.execute("INSERT INTO pages VALUES (?, ?, ?, ?, ?)", (gtin, number, lot, first, count))
        yield number
        first, left, full = first + count, left - count, full + count


def _page(file: sqlite3.Connection, gtin: str, number: int) -> _Page:
    asked = """SELECT serial, packs.lot, place, until_ms FROM pages
        JOIN packs ON packs.lot = pages.lot AND place BETWEEN pages.first AND pages.first + pages.count - 1
        JOIN lots ON lots.id = packs.lot WHERE pages.gtin = ? AND number = ?"""
    rows = file.execute(asked, (gtin, number)).fetchall()
    return _Page(gtin, number, [serial_lookup.Entry(*row[:3]) for row in rows], max(row[3] for row in rows))
