"""Move an institution's database to another engine or server, while its processes keep running.

Exactly one of the two databases accepts writes at any time, and an interrupted move can be run again:

1. The destination is marked as incomplete, and receives all keys and rows while the source's write lock is held.
2. The source is marked as moved. From then on, it refuses writes.
3. The destination's mark is removed, and the configuration is changed.
4. The source's tables and keys are deleted, so that no data in it can outlive a later erasure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

import sqlalchemy as sa

from consilium.database import keys
from consilium.database.backends import LOCK_TIMEOUT_S, Backend
from consilium.database.connection import Database
from consilium.database.schema import CORE, IDENTITY, STORES, StoreSchema
from consilium.database.transaction import pages_of
from consilium.ledger.errors import Refused

INCOMPLETE: Final = "nowhere, because `consilium database copy` was interrupted"


def copy_to(
    source: Database,
    schemas: Sequence[StoreSchema],
    main_store: Backend,
    key_store: Backend,
    progress: Callable[[int], None] = lambda rows: None,
) -> dict[str, int]:
    """Perform steps 1 and 2, and return the number of rows in each table.

    Raises:
        Refused: `database.not_empty`, `database.unknown_store`, or another `database.*`.
    """
    for schema in schemas:
        source.prepare(schema)
    tables = [table for schema in schemas for table in schema.tables if table is not IDENTITY]
    with source.read() as transaction:
        unknown_stores = set(transaction.execute(sa.select(STORES.c.name)).scalars()) - {
            schema.name for schema in schemas
        }
    if unknown_stores:
        raise Refused("database.unknown_store", ", ".join(sorted(unknown_stores)))
    _reserve(main_store, key_store, source.keys.database_id, tables)
    with source.write() as transaction:
        with main_store.transaction(write=True) as destination:
            counts = _copy_tables(transaction.connection, destination, tables, progress)

            def keep_alive(row_count: int) -> None:
                """Keep both idle transactions alive, because the servers would end them."""
                transaction.execute(sa.select(1))
                destination.execute(sa.select(1))

            with (
                source.keys.backend.transaction(write=False) as old_keys,
                key_store.transaction(write=True) as new_keys,
            ):
                counts |= _copy_tables(old_keys, new_keys, keys.METADATA.sorted_tables, keep_alive)
        transaction.execute(IDENTITY.update().values(moved_to=main_store.name))
    return counts


def moved_to(main_store: Backend) -> str | None:
    """Return the name of the database that has replaced this one, or None."""
    if not main_store.has_table(IDENTITY.name):
        return None
    with main_store.connection() as connection:
        return connection.execute(sa.select(IDENTITY.c.moved_to)).scalar()


def activate(main_store: Backend) -> None:
    """Let the destination of a finished copy accept writes (step 3)."""
    with main_store.transaction(write=True) as connection:
        connection.execute(IDENTITY.update().where(IDENTITY.c.moved_to == INCOMPLETE).values(moved_to=None))


def retire(main_store: Backend, key_store: Backend, schemas: Sequence[StoreSchema]) -> None:
    """Delete the tables and the patients' keys of a moved database (step 4). Only the record that it has moved remains.

    The tables go first, so that a process that still uses this database cannot mistake a patient for an erased one.
    """
    with main_store.transaction(write=True) as connection:
        for table in (table for schema in schemas for table in schema.tables if table is not IDENTITY):
            table.drop(connection, checkfirst=True)
    main_store.scrub(LOCK_TIMEOUT_S)
    with key_store.transaction(write=True) as connection:
        connection.execute(keys.PATIENT_KEYS.delete())
    key_store.scrub(LOCK_TIMEOUT_S)


def _reserve(main_store: Backend, key_store: Backend, database_id: str, tables: Iterable[sa.Table]) -> None:
    """Mark the destination as incomplete. It must be empty, or an unused copy of the same database."""
    if main_store.has_table(IDENTITY.name):
        with main_store.connection() as connection:
            identity_row = connection.execute(IDENTITY.select()).one()
        if identity_row.id != database_id or not identity_row.moved_to:
            raise Refused("database.not_empty", main_store.name)
    elif key_store.has_table(keys.DATABASE_KEY.name):
        raise Refused("database.not_empty", f"{key_store.name} already has a key store")
    elif existing_tables := [table.name for table in tables if main_store.has_table(table.name)]:
        raise Refused("database.not_empty", f"{main_store.name} already has the table {existing_tables[0]}")
    main_store.create()
    with main_store.transaction(write=True) as connection:
        CORE.metadata.create_all(connection)
        connection.execute(IDENTITY.delete())
        connection.execute(IDENTITY.insert(), {"id": database_id, "moved_to": INCOMPLETE})
    key_store.create()


def _copy_tables(
    source: sa.Connection,
    destination: sa.Connection,
    tables: Iterable[sa.Table],
    progress: Callable[[int], None],
) -> dict[str, int]:
    counts: dict[str, int] = {}
    for table in tables:
        table.drop(destination, checkfirst=True)
        table.create(destination)
        counts[table.name] = 0
        for page in pages_of(source, table):
            destination.execute(table.insert(), [row._asdict() for row in page])
            counts[table.name] += len(page)
            progress(sum(counts.values()))
    return counts
