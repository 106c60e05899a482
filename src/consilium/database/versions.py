"""Create a store's tables, or upgrade them with Alembic, in one transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium import __version__
from consilium.database import catalog, direct
from consilium.database.journal import drop_triggers
from consilium.database.schema import STORES, StoreSchema
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database.database_port import DatabasePort

_STORE: Final = STORES.select().where(STORES.c.name == sa.bindparam("name"))


def upgrade(database: DatabasePort, schema: StoreSchema) -> None:
    """Bring a store to this program's version.

    Raises:
        Refused: `database.newer_version`, or `database.missing` if an existing store lacks a table.
    """
    database_name = database.backend.name
    with database.read() as transaction:
        if stored_version(transaction.connection, schema, database_name) == schema.version:
            require_tables(transaction.connection, schema, database_name)
            return
    with database.write() as transaction:
        old_version = stored_version(transaction.connection, schema, database_name)
        if old_version is None:
            catalog.create_tables(transaction.connection, schema.metadata)
        elif old_version < schema.version:
            from alembic.operations import Operations
            from alembic.runtime.migration import MigrationContext

            # A trigger could obstruct a migration. The node creates it again, and reports a gap in the journal.
            drop_triggers(transaction, schema.tables)
            operations = Operations(MigrationContext.configure(transaction.connection))
            with transaction.admitting_erased():
                for step in schema.migrations[old_version - 1 :]:
                    step(operations, transaction)
        if old_version is not None:
            require_tables(transaction.connection, schema, database_name)
        transaction.upsert(
            STORES, {"name": schema.name, "version": schema.version, "written_by": __version__}
        )


def stored_version(connection: sa.Connection, schema: StoreSchema, database_name: str) -> int | None:
    """Return a store's version in the named database, or None. Raises Refused `database.newer_version`."""
    row = direct.execute(connection, _STORE, {"name": schema.name}).first()
    if row is not None and row.version > schema.version:
        raise Refused(
            "database.newer_version",
            f"{database_name}: Consilium {row.written_by} wrote version {row.version} of the "
            f"store {schema.name}, and this program ({__version__}) reads versions up to {schema.version}",
        )
    return None if row is None else int(row.version)


def require_tables(connection: sa.Connection, schema: StoreSchema, database_name: str) -> None:
    """Raise Refused `database.missing` if the named database lacks one of a store's tables."""
    existing_tables = catalog.existing_tables(connection, schema.metadata.tables)
    if missing_tables := [table.name for table in schema.tables if table.name not in existing_tables]:
        raise Refused(
            "database.missing",
            f"{database_name}: the store {schema.name} lacks {', '.join(missing_tables)}. "
            "Either these tables were deleted, or an unreleased version created the database, which cannot be upgraded",
        )
