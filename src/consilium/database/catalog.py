"""Find out which tables exist, and create the missing ones.

A process prepares dozens of stores when it starts. SQLAlchemy's `create_all` would inspect each table separately,
compile its definition again, and send each statement separately.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final

import sqlalchemy as sa

from consilium.database import direct

DEFINITIONS_CACHED_MAX: Final = 1_024

_SQLITE_MASTER: Final = sa.table("sqlite_master", sa.column("name", sa.Text), sa.column("type", sa.Text))
_SQLITE_TABLES: Final = sa.select(_SQLITE_MASTER.c.name).where(
    _SQLITE_MASTER.c.type == "table", _SQLITE_MASTER.c.name.in_(sa.bindparam("names", expanding=True))
)
_POSTGRESQL_TABLES: Final = (
    "SELECT relname FROM pg_catalog.pg_class WHERE relname = ANY(%s::name[]) AND relkind IN ('r', 'p') AND "
)
_IN_SEARCH_PATH: Final = "pg_catalog.pg_table_is_visible(oid)"
_IN_SCHEMA: Final = "relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = %s)"


def existing_tables(connection: sa.Connection, names: Iterable[str], schema: str | None = None) -> set[str]:
    """Return those of the named tables that exist. On PostgreSQL, `schema` replaces the search path."""
    if connection.dialect.name == "sqlite":
        result = direct.execute(connection, _SQLITE_TABLES, {"names": list(names)})
    elif schema is None:
        result = connection.exec_driver_sql(_POSTGRESQL_TABLES + _IN_SEARCH_PATH, (list(names),))
    else:
        result = connection.exec_driver_sql(_POSTGRESQL_TABLES + _IN_SCHEMA, (list(names), schema))
    return set(result.scalars())


def create_tables(connection: sa.Connection, metadata: sa.MetaData, schema: str | None = None) -> None:
    """Create the tables that do not exist yet, with their indexes. `schema` is the backend's."""
    existing_names = existing_tables(connection, metadata.tables, schema)
    statements: list[str] = []
    for table in metadata.tables.values():
        if table.name not in existing_names:
            if (table_statements := definition(table, connection.dialect.name, schema)) is None:
                metadata.create_all(connection)
                return
            statements += table_statements
    if connection.dialect.name == "sqlite":
        for statement in statements:
            direct.control(connection, statement)
    elif statements:
        connection.exec_driver_sql(";".join(statements))


@lru_cache(DEFINITIONS_CACHED_MAX)
def definition(table: sa.Table, dialect_name: str, schema: str | None) -> tuple[str, ...] | None:
    """Return the statements that create a table and its indexes.

    Return None if the table needs anything else, such as an enumerated type that other tables may share.
    """
    elements: list[sa.ClauseElement] = []
    url = sa.make_url("sqlite://" if dialect_name == "sqlite" else "postgresql+psycopg://")
    engine = sa.create_mock_engine(url, lambda element, *_, **__: elements.append(element))
    table.metadata.create_all(engine, [table], checkfirst=False)
    if not all(isinstance(element, sa.schema.CreateTable | sa.schema.CreateIndex) for element in elements):
        return None
    options: dict[str, Any] = (
        {"schema_translate_map": {None: schema}, "render_schema_translate": True} if schema else {}
    )
    table_statement, *index_statements = (
        str(element.compile(dialect=engine.dialect, **options)) for element in elements
    )
    # SQLAlchemy keeps indexes in a set, and SQLite chooses between equally good ones by their order of creation.
    return (table_statement, *sorted(index_statements))
