"""The store of the value sets, drug tables and decision support rules that the institution has loaded."""

from __future__ import annotations

import threading
from typing import Final

import sqlalchemy as sa

from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, Unowned
from consilium.formats.terminology.tables import Table, Tables

SCHEMA: Final = StoreSchema("terminology")
TABLES: Final = SCHEMA.table(
    "tables",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("number", sa.BigInteger, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row holds a code table or a set of rules.", until="the operator replaces it"),
)


def save(transaction: DatabaseTransaction, table: Table) -> bool:
    """Store a table. Return whether it replaced a table of the same name."""
    was_loaded = remove(transaction, table.name)
    number, packed_table = transaction.next_number("terminology"), transaction.pack(None, table)
    transaction.insert(TABLES, {"name": table.name.casefold(), "number": number, "value": packed_table})
    return was_loaded


def remove(transaction: DatabaseTransaction, name: str) -> bool:
    """Delete a table. Return whether it existed."""
    return bool(transaction.execute(TABLES.delete().where(TABLES.c.name == name.casefold())).rowcount)


def version(transaction: DatabaseTransaction) -> tuple[int, ...]:
    """Return a value that changes whenever a table is loaded or removed."""
    return tuple(transaction.execute(sa.select(TABLES.c.number).order_by(TABLES.c.number)).scalars())


def load(transaction: DatabaseTransaction) -> Tables:
    """Return all tables, in the order in which they were loaded."""
    rows = transaction.execute(sa.select(TABLES.c.value).order_by(TABLES.c.number)).scalars()
    return Tables(transaction.unpack(packed_table, Table) for packed_table in rows)  # type: ignore[arg-type]


class TableCache:
    """Keeps the tables in memory, and loads them again after the operator has changed one. The constructor blocks."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._lock = threading.Lock()
        self._version: tuple[int, ...] = ()
        self._tables = Tables()

    async def current(self) -> Tables:
        """Return the tables. The result is the same object until they change. Raises Refused `database.*`."""
        return await self._database.query(self._refresh)

    def _refresh(self) -> Tables:
        with self._lock, self._database.read() as transaction:
            if (stored_version := version(transaction)) != self._version:
                self._version, self._tables = stored_version, load(transaction)
            return self._tables
