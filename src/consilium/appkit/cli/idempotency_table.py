"""The table in which a store keeps the outbox entries of idempotent commands (`idempotency.IdempotentRunner`).

A store's schema calls `declare`. The institution's key encrypts the entries, which may hold bearer codes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import sqlalchemy as sa

from consilium.appkit.cli.idempotency_entry import SENT, TOLD, OutboxEntry, read_entry
from consilium.database import DatabaseTransaction, StoreSchema, Unowned
from consilium.runtime.files import names_in

_NAME: Final = "commands"
_FILE_NAME: Final = re.compile(rf"[0-9a-f]{{32}}(\{SENT}|\{TOLD})")


def declare(schema: StoreSchema) -> None:
    """Add the table to a store."""
    schema.table(
        _NAME,
        sa.Column("key", sa.LargeBinary, primary_key=True),
        sa.Column("entry", sa.LargeBinary, nullable=False),
        sa.Column("reported_s", sa.Double, index=True),
        unowned=Unowned(
            "A command's entry holds its signed transaction and codes, and must outlast an erasure.",
            until="the next command, at least an hour after the result was shown",
        ),
    )


def files_in(folder: Path) -> Iterable[Path]:
    """Return the files of entries in a folder."""
    return [folder / name for name in sorted(names_in(folder)) if _FILE_NAME.fullmatch(name)]


def load_file(transaction: DatabaseTransaction, schema: StoreSchema, path: Path) -> None:
    """Import the file of an entry. An unreported entry takes precedence over a reported one with the same key."""
    row = EntryRow(transaction, schema, path.stem)
    if path.suffix == SENT:
        row.put(read_entry(path))
    elif row.get(since_s=0) is None:
        row.put(read_entry(path), path.stat().st_mtime)


class EntryRow:
    """The entry of one idempotency key, within one transaction."""

    def __init__(self, transaction: DatabaseTransaction, schema: StoreSchema, key_digest: str) -> None:
        self._transaction = transaction
        self._table = schema.metadata.tables[f"{schema.name}_{_NAME}"]
        self._key = transaction.database.lookup("idempotency key", key_digest)

    def get(self, since_s: float | None = None) -> OutboxEntry | None:
        """Return the entry if it is unreported, or if it was reported at or after `since_s`."""
        row = self._transaction.execute(self._table.select().where(self._table.c.key == self._key)).first()
        if row is None or (row.reported_s is not None and (since_s is None or row.reported_s < since_s)):
            return None
        return self._transaction.unpack(row.entry, OutboxEntry)

    def put(self, entry: OutboxEntry, reported_s: float | None = None) -> None:
        """Store the entry, with the time at which its result was reported."""
        row = {"key": self._key, "entry": self._transaction.pack(None, entry), "reported_s": reported_s}
        self._transaction.upsert(self._table, row)

    def delete(self) -> None:
        """Delete the entry."""
        self._transaction.execute(self._table.delete().where(self._table.c.key == self._key))

    def delete_reported_before(self, time_s: float) -> None:
        """Delete the old reported entries of all keys."""
        self._transaction.execute(self._table.delete().where(self._table.c.reported_s < time_s))
