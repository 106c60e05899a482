"""The history of transfers between this institution and its partners, kept for tracing long after packs have left.

These functions run on the database thread.
"""

from __future__ import annotations

import sqlite3
from typing import Final, NamedTuple

from consilium.applications.supply.model.transfers import Move, spans_of

COUNTED: Final = -1
"""The placeholder for `first` if packs are tracked by quantity."""


class Trade(NamedTuple):
    """A transfer of packs of one lot between institutions. `first` is the first pack's number, or COUNTED."""

    shipment: bytes
    partner: bytes
    is_mine: bool
    """Whether this institution was the sender."""
    is_return: bool
    lot: bytes
    first: int
    packs: int
    at_ms: int


def write(file: sqlite3.Connection, move: Move, time_ms: int) -> None:
    """Record a transfer, or remove one that was cancelled."""
    shipment = move.of[0] if move.of else None
    if not isinstance(shipment, bytes):
        return
    if move.kind == "call_off":
        _take_back(file, shipment, move)
        return
    rows = [(lot, COUNTED, count) for lot, count in move.places.counted.items()]
    rows += [
        (lot, span.first, span.count)
        for lot, numbers in move.places.numbered.items()
        for span in spans_of(numbers)
    ]
    file.executemany(
        "INSERT INTO trades VALUES (?, ?, ?, ?, ?) "
        "ON CONFLICT (shipment, lot, first) DO UPDATE SET count = count + excluded.count",
        [(shipment, *row, time_ms) for row in rows],
    )


def of_lot(file: sqlite3.Connection, lot: bytes, place: int | None = None) -> list[Trade]:
    """Return the transfers of a lot, or of its pack with number `place`, in chronological order."""
    asked = """SELECT shipment, partner, is_mine, is_return, lot, first, count, at_ms FROM trades
        JOIN shipments ON shipments.id = shipment WHERE lot = ? AND (? IS NULL OR ? BETWEEN first AND first + count - 1)
        ORDER BY at_ms, trades.rowid"""
    return [_trade(row) for row in file.execute(asked, (lot, place, place))]


def of_shipment(file: sqlite3.Connection, shipment: bytes) -> list[Trade]:
    """Return the transfers in one shipment."""
    asked = """SELECT shipment, partner, is_mine, is_return, lot, first, count, at_ms FROM trades
        JOIN shipments ON shipments.id = shipment WHERE shipment = ? ORDER BY lot, first"""
    return [_trade(row) for row in file.execute(asked, (shipment,))]


def _trade(row: tuple[bytes, bytes, int, int, bytes, int, int, int]) -> Trade:
    return Trade(row[0], row[1], bool(row[2]), bool(row[3]), *row[4:])


def _take_back(file: sqlite3.Connection, shipment: bytes, move: Move) -> None:
    for lot, numbers in move.places.numbered.items():
        rows = file.execute(
            "SELECT first, count, at_ms FROM trades WHERE shipment = ? AND lot = ?", (shipment, lot)
        ).fetchall()
        left = {place for first, count, _ in rows for place in range(first, first + count)} - set(numbers)
        file.execute("DELETE FROM trades WHERE shipment = ? AND lot = ?", (shipment, lot))
        file.executemany(
            "INSERT INTO trades VALUES (?, ?, ?, ?, ?)",
            [(shipment, lot, span.first, span.count, rows[0][2]) for span in spans_of(left)],
        )
    for lot, count in move.places.counted.items():
        where = (shipment, lot, COUNTED)
        file.execute(
            "UPDATE trades SET count = count - ? WHERE shipment = ? AND lot = ? AND first = ?",
            (count, *where),
        )
        file.execute("DELETE FROM trades WHERE count <= 0 AND shipment = ? AND lot = ? AND first = ?", where)
