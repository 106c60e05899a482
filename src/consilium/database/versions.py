"""Create a store's tables, or upgrade them with Alembic, in one transaction."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

import sqlalchemy as sa

from consilium import __version__
from consilium.database.journal import drop_triggers
from consilium.database.schema import STORES, StoreSchema
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database.connection import Database


def upgrade(database: Database, schema: StoreSchema) -> None:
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
            _create_tables(transaction.connection, schema)
        elif old_version < schema.version:
            from alembic.operations import Operations
            from alembic.runtime.migration import MigrationContext

            # A trigger could obstruct a migration. The node creates it again, and reports a gap in the journal.
            drop_triggers(transaction, schema.tables)
            operations = Operations(MigrationContext.configure(transaction.connection))
            for step in schema.migrations[old_version - 1 :]:
                step(operations, transaction)
        require_tables(transaction.connection, schema, database_name)
        transaction.upsert(
            STORES, {"name": schema.name, "version": schema.version, "written_by": __version__}
        )


def _create_tables(connection: sa.Connection, schema: StoreSchema) -> None:
    """Create the tables that a store lacks. With SQLite, that is much faster than `create_all`, which inspects each."""
    if connection.dialect.name != "sqlite":
        schema.metadata.create_all(connection)
        return
    existing_tables = set(sa.inspect(connection).get_table_names())
    for table in schema.tables:
        for statement in () if table.name in existing_tables else sqlite_definition(table):
            connection.exec_driver_sql(statement)


@cache
def sqlite_definition(table: sa.Table) -> tuple[str, ...]:
    """Return the statements that create a table and its indexes in SQLite."""
    elements: list[sa.ClauseElement] = []
    engine = sa.create_mock_engine(sa.make_url("sqlite://"), lambda element, *_: elements.append(element))
    table.create(engine, checkfirst=False)
    return tuple(str(element.compile(dialect=engine.dialect)) for element in elements)


def stored_version(connection: sa.Connection, schema: StoreSchema, database_name: str) -> int | None:
    """Return a store's version in the named database, or None. Raises Refused `database.newer_version`."""
    row = connection.execute(STORES.select().where(STORES.c.name == schema.name)).first()
    if row is not None and row.version > schema.version:
        raise Refused(
            "database.newer_version",
            f"{database_name}: Consilium {row.written_by} wrote version {row.version} of the "
            f"store {schema.name}, and this program ({__version__}) reads versions up to {schema.version}",
        )
    return None if row is None else int(row.version)


def require_tables(connection: sa.Connection, schema: StoreSchema, database_name: str) -> None:
    """Raise Refused `database.missing` if the named database lacks one of a store's tables."""
    existing_tables = set(sa.inspect(connection).get_table_names())
    if missing_tables := [table.name for table in schema.tables if table.name not in existing_tables]:
        raise Refused(
            "database.missing",
            f"{database_name}: the store {schema.name} lacks {', '.join(missing_tables)}. "
            "Either these tables were deleted, or an unreleased version created the database, which cannot be upgraded",
        )
