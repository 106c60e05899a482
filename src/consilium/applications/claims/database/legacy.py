"""Import the file `claims.sqlite` of an earlier release."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consilium.appkit import Config
from consilium.applications.claims.database.tables import ClaimsTables, claim_of, cover_of, decoded
from consilium.applications.claims.database.values import BOOK_FILE, ImportedHistory, KnownPayment
from consilium.applications.claims.model.outbox import Unfinished
from consilium.applications.claims.model.private_data import PaymentText
from consilium.database import DatabaseTransaction, read_sqlite

FILE_VERSION: Final = 1


def paths(config: Config) -> Iterator[Path]:
    """Yield the file's path in a node's folder."""
    yield config.folder / BOOK_FILE


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import every row of the file. Raises Refused `claims.anothers_book` if the store has another owner."""
    tables = ClaimsTables(transaction)
    with read_sqlite(path, FILE_VERSION) as file:
        if file.execute("SELECT 1 FROM sqlite_master").fetchone() is None:
            return  # A command was interrupted before it created the tables.
        for (owner,) in file.execute("SELECT who FROM owner"):
            tables.require_owner(owner)
        _load_documents(tables, file)
        _load_progress(tables, file)


def _load_documents(tables: ClaimsTables, file: sqlite3.Connection) -> None:
    for row in file.execute("SELECT * FROM covers"):
        tables.keep_cover(cover_of(*row))
    for *fields, reply, is_committed in file.execute("SELECT * FROM claims ORDER BY rowid"):
        tables.keep_claim(claim_of(fields, reply), is_committed=bool(is_committed))
    for payment, payer, provider, text, is_committed in file.execute("SELECT * FROM payments ORDER BY rowid"):
        parts = file.execute("SELECT claim FROM parts WHERE payment = ? ORDER BY place", (payment,))
        known_payment = KnownPayment(
            payment, payer, provider, decoded(text, PaymentText), tuple(row[0] for row in parts)
        )
        tables.keep_payment(known_payment, is_committed=bool(is_committed))
    for claim, payment, line_index, amount in file.execute("SELECT * FROM parts"):
        tables.keep_part(payment, line_index, claim, amount)
    for row in file.execute("SELECT * FROM moved"):
        tables.save_history(ImportedHistory._make(row))
    # These include local identifiers and the names of replaced versions, which no stored document has.
    for kind, name, object_id in file.execute("SELECT * FROM names"):
        tables.add_name(kind, name, object_id)


def _load_progress(tables: ClaimsTables, file: sqlite3.Connection) -> None:
    for claim, state, appealed, owed, reply in file.execute("SELECT * FROM stages"):
        tables.keep_stage(claim, state, is_pending=bool(appealed or owed), reply=reply)
    for object_id, code, detail in file.execute("SELECT * FROM unread ORDER BY rowid"):
        tables.save_read_error(object_id, code, detail)
    for object_id, outbox_entry in file.execute("SELECT * FROM waiting ORDER BY rowid"):
        tables.save_outbox_entry(object_id, decoded(outbox_entry, Unfinished))
    row = file.execute("SELECT cursor FROM seen").fetchone()
    # If the store is already in use, neither cursor is right for all claims, so all events are read again.
    is_first = tables.setting("cursor") is None
    tables.set("cursor", row["cursor"].encode() if row and is_first else None)
