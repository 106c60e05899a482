"""Import `supply.sqlite`, in which earlier releases stored the inventory unencrypted."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.appkit import Config
from consilium.applications.supply.database import queries, records, schema
from consilium.applications.supply.database.store import BOOK_FILE
from consilium.applications.supply.database.unit_of_work import Inventory, save_undo
from consilium.applications.supply.errors import ANOTHERS_BOOK, BOOK_UNUSABLE
from consilium.database import DatabaseTransaction, read_sqlite

VERSION_MAX: Final = 1
ROWS_PER_STATEMENT: Final = 2_000

_TABLES: Final[dict[str, tuple[str, Any]]] = {
    "lots": ("lots", records.Lot),
    "packs": ("packs", records.Pack),
    "cases": ("cases", records.Case),
    "amounts": ("amounts", records.PackQuantity),
    "shipments": ("shipments", records.Shipment),
    "trades": ("transfers", records.Transfer),
    "events": ("events", records.RecordedEvent),
    "pages": ("pages", records.ListedRange),
    "seen": ("notes", records.Note),
    "letters": ("letters", records.PendingPrivateData),
}
"""The collection and the record type of each old table. The columns have the order of the record's fields."""


def paths(config: Config) -> list[Path]:
    """Return the file's path in a node's folder."""
    return [config.folder / BOOK_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the file. Raises Refused `supply.anothers_book`, or `supply.book_unusable` if the store is in use."""
    with read_sqlite(path, VERSION_MAX) as file:
        if file.execute("PRAGMA user_version").fetchone()[0]:  # Otherwise the file has no tables.
            Inventory(transaction.database).run(partial(_load, file=file))


def _load(store: Inventory, file: sqlite3.Connection) -> None:
    transaction = store.transaction()
    if transaction.execute(schema.REVISION.select()).first() is not None:
        raise BOOK_UNUSABLE(
            "the database already has an inventory, and two inventories cannot be merged; "
            "move the file out of the node's folder, and select it with --book"
        )
    for gln, institution in file.execute("SELECT gln, who FROM partners"):
        if gln:
            queries.introduce(transaction, gln, institution)
        elif queries.claim(transaction, institution) != institution:
            raise ANOTHERS_BOOK(f"the inventory belongs to {institution.hex()}")
    revision = 1
    for table_name, (collection_name, record_type) in _TABLES.items():
        collection, cursor = (
            store.collections[collection_name],
            file.execute(f"SELECT rowid, * FROM {table_name} ORDER BY rowid"),
        )
        while rows := cursor.fetchmany(ROWS_PER_STATEMENT):
            transaction.insert(
                collection.collection.table, [collection.row_of(_numbered(row, record_type)) for row in rows]
            )
            revision = max(revision, rows[-1][0])
    for pending_row in file.execute("SELECT id, raw FROM waiting"):
        queries.save_pending(transaction, records.PendingTransaction(*pending_row))
        for table_name, (collection_name, record_type) in _TABLES.items():
            save_undo(transaction, revision, collection_name, _undo_record(file, table_name, record_type))
    transaction.insert(schema.REVISION, {"id": 1, "number": revision})


def _numbered(row: Sequence[Any], record_type: Any) -> tuple[int, Any]:
    return row[0], msgspec.convert(tuple(row)[1:], record_type, strict=False)


def _undo_record(file: sqlite3.Connection, table_name: str, record_type: Any) -> tuple[list[Any], list[Any]]:
    """Convert a table's undo log into two lists: the changed rows to remove, and their original versions to restore."""
    current_rows = file.execute(
        f"SELECT rowid, * FROM {table_name} WHERE rowid IN (SELECT changed FROM undo_{table_name})"
    )
    first_changes = file.execute(
        f"SELECT * FROM undo_{table_name} WHERE change IN (SELECT MIN(change) FROM undo_{table_name} GROUP BY changed)"
    )
    original_records = [
        _numbered((rowid, *values), record_type) for _, rowid, is_new, *values in first_changes if not is_new
    ]
    return [_numbered(row, record_type) for row in current_rows], original_records
