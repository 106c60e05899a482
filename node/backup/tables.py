"""Back up and restore the database's tables. An item is one row.

A backup records each table's definition. A restore can therefore load the tables of an older version and then migrate
them, and it keeps the tables of an application that is not installed.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, TypeAlias

import msgspec
import sqlalchemy as sa
from sqlalchemy.engine.interfaces import ReflectedColumn, ReflectedIndex, ReflectedUniqueConstraint

from consilium.database import Database, DatabaseTransaction, PatientRef, StoreSchema, catalog
from consilium.database.journal import journaled_tables, primary_key_of
from consilium.database.keys import Key
from consilium.database.layout import COMMITS_TABLE
from consilium.database.schema import PATIENT, STORES
from consilium.database.store_keys import store_of
from consilium.database.transaction import STREAM_PAGE_ROWS
from consilium.ledger.errors import Refused
from consilium.node.backup.baseline import Baseline, ChangedKeys, in_groups
from consilium.node.backup.packs import PackReader, PackWriter
from consilium.node.backup.repository import Section, encode

CACHED_STATEMENTS_MAX: Final = 1_024

Row: TypeAlias = tuple[str, list[Any]]
"""A table's name, and the values of one row in the order of its columns."""

_UNTRACKED: Final = b"untracked"
"""The prefix of the items of tables whose changes are not recorded, and which every backup therefore compares."""
_NATIVE_TYPES: Final = (sa.LargeBinary, sa.String, sa.Integer, sa.Boolean, sa.Float, sa.JSON)
_LITERAL: Final = re.compile(r"(-?[0-9.]+|'[^']*'|true|false)(::[a-z ]+)?")
_SQLITE_STATEMENTS: Final = """
SELECT tbl_name, sql FROM sqlite_master WHERE type IN ('table', 'index') AND sql IS NOT NULL ORDER BY name
"""


class ColumnDefinition(msgspec.Struct, frozen=True):
    """A column. `type` names a generic SQLAlchemy type, and `default` is an SQL literal."""

    name: str
    type: str
    nullable: bool
    default: str | None


class IndexDefinition(msgspec.Struct, frozen=True):
    """An index or a unique constraint. `where` is the condition of a partial index."""

    name: str
    columns: list[str]
    unique: bool
    where: str | None = None


class TableDefinition(msgspec.Struct, frozen=True):
    """A table, independent of the database engine."""

    name: str
    columns: list[ColumnDefinition]
    primary_key: list[str]
    indexes: list[IndexDefinition]


class StoreDefinition(msgspec.Struct, frozen=True):
    """The definition of a database store at the time of the backup."""

    name: str
    version: int
    written_by: str
    tables: list[TableDefinition]


_sqlite_definitions: Final[dict[str, tuple[object, TableDefinition]]] = {}
"""The last definition of each SQLite table, with what it was derived from. There is one entry for each table name."""


def save_tables(
    writer: PackWriter,
    snapshot: DatabaseTransaction,
    schemas: Sequence[StoreSchema],
    changed: ChangedKeys,
    baseline: Baseline,
) -> list[StoreDefinition]:
    """Add the rows of all stores in the database or their changes, and return the stores' definitions."""
    writer.begin(Section.DATABASE)
    stored_tables = _stored_tables(snapshot, schemas)
    definitions = _define_all(snapshot.connection, [table for _, tables in stored_tables for table in tables])
    stores = [
        StoreDefinition(
            store.name, store.version, store.written_by, [definitions[table.name] for table in tables]
        )
        for store, tables in stored_tables
    ]
    versions = {
        table: store.version
        for store, tables in stored_tables
        for table in tables
        if table.info.get("backed_up", True)
    }
    tracked = {
        table.name: table
        for table in (*journaled_tables(schemas).values(), *growing_caches(schemas))
        if _has_exact_key(table)
    }
    if baseline.tables != (stores, {*tracked}):
        changed = None
    baseline.tables = stores, {*tracked}
    writer.release(b"" if changed is None else _UNTRACKED, is_prefix=True)
    for table, version in versions.items():
        prefix = b"" if table.name in tracked else _UNTRACKED
        if (changed is None or prefix) and _has_rows(snapshot.connection, table):
            _save_rows(writer, snapshot, table, version, snapshot.pages(table), prefix)
    for markers in in_groups(changed or ()):
        row_keys_by_table: dict[str, list[str]] = defaultdict(list)
        for marker in markers:
            row_key, _, table_name = marker.decode().partition(" ")
            row_keys_by_table[table_name].append(row_key)
        for table_name, row_keys in row_keys_by_table.items():
            if table_name in tracked and (table := tracked[table_name]) in versions:
                pages = _released_rows(writer, snapshot, table, row_keys)
                _save_rows(writer, snapshot, table, versions[table], pages, b"")
        writer.settle()
    return stores


def growing_caches(schemas: Sequence[StoreSchema]) -> list[sa.Table]:
    """Return the caches that grow with patients or with time, such as the auditor's tables.

    The journal does not ship their rows, but its triggers note their changes for the next backup.
    """
    return [
        table
        for schema in schemas
        for table in schema.tables
        if table.info.get("cache")
        and not table.info.get("journaled")
        and _may_grow(table)
        and _has_exact_key(table)
    ]


def _may_grow(table: sa.Table) -> bool:
    """Return whether a table has rows for patients, days or hashes. A table of counters or positions has none."""
    has_hashed_key = any(isinstance(column.type, sa.LargeBinary) for column in table.primary_key)
    return has_hashed_key or PATIENT in table.c or bool(getattr(table.info.get("unowned"), "days", None))


def create_tables(
    connection: sa.Connection, stores: Sequence[StoreDefinition], schemas: Sequence[StoreSchema]
) -> dict[str, sa.Table]:
    """Create the backup's tables in their recorded versions, and return them by name."""
    declared_schemas = {(schema.name, schema.version): schema for schema in schemas}
    tables: dict[str, sa.Table] = {}
    for store in stores:
        schema = declared_schemas.get((store.name, store.version))
        declared, undeclared = sa.MetaData() if schema is None else schema.metadata, sa.MetaData()
        for definition in store.tables:
            if definition.name not in declared.tables:
                _declare(undeclared, definition)
        for metadata in (declared, undeclared):
            catalog.create_tables(connection, metadata)
            tables |= metadata.tables
    versions = [
        {"name": store.name, "version": store.version, "written_by": store.written_by} for store in stores
    ]
    connection.execute(STORES.insert(), versions)
    return tables


def restore_rows(
    reader: PackReader, database: Database, stores: Sequence[StoreDefinition], tables: Mapping[str, sa.Table]
) -> None:
    """Insert the backup's rows into the tables from `create_tables`."""
    columns = {
        table.name: [column.name for column in table.columns] for store in stores for table in store.tables
    }
    for rows in reader.read(Section.DATABASE, Row):
        rows_by_table: dict[str, list[dict[str, Any]]] = defaultdict(list)
        for name, values in rows:
            rows_by_table[name].append(convert_row(tables[name], zip(columns[name], values, strict=True)))
        with database.write() as transaction:
            for name, batch in rows_by_table.items():
                # This bypasses the count of written rows, which is restored too.
                transaction.connection.execute(tables[name].insert(), batch)


def convert_row(table: sa.Table, values: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    """Convert decoded values to their columns' types. MessagePack has no dates or decimals."""
    return {
        name: value
        if value is None or isinstance(table.c[name].type, _NATIVE_TYPES)
        else msgspec.convert(value, table.c[name].type.python_type)
        for name, value in values
    }


def key_of_rows(database: Database, table: sa.Table, patient: PatientRef) -> Key | None:
    """Return the key for a patient's rows in a table, or None if the patient has been erased since they were read."""
    owner = database.keys.owner_in(store_of(table), patient)
    if (key := database.keys.of_patient(owner)) is not None:
        return key
    with database.write() as transaction:  # An erasure destroys the key under this lock.
        row = transaction.execute(table.select().where(table.c[PATIENT] == patient).limit(1)).first()
        return None if row is None else database.keys.require(owner)


def _has_rows(connection: sa.Connection, table: sa.Table) -> bool:
    """Most tables are empty, and this query is much cheaper than compiling the one that reads a table."""
    name = connection.dialect.identifier_preparer.format_table(table)
    return connection.exec_driver_sql(f"SELECT 1 FROM {name} LIMIT 1").first() is not None


def _has_exact_key(table: sa.Table) -> bool:
    """Return whether `primary_key_of` returns exactly the values that a query of the table returns."""
    return all(column.type.python_type in (bytes, str, int, bool) for column in table.primary_key)


def _item_name(writer: PackWriter, table_name: str, primary_key: list[Any]) -> bytes:
    return writer.fingerprint(encode((table_name, primary_key)))


def _released_rows(
    writer: PackWriter, snapshot: DatabaseTransaction, table: sa.Table, row_keys: Sequence[str]
) -> Iterator[list[sa.Row[Any]]]:
    """Release the items of changed rows, and yield pages of the rows that still exist."""
    for start in range(0, len(row_keys), STREAM_PAGE_ROWS):
        page: list[sa.Row[Any]] = []
        for row_key in row_keys[start : start + STREAM_PAGE_ROWS]:
            primary_key = primary_key_of(table, row_key)
            writer.release(_item_name(writer, table.name, primary_key))
            parameters = {f"key_{position}": value for position, value in enumerate(primary_key)}
            page += snapshot.execute(select_row(table), parameters).all()
        yield page


def has_key(table: sa.Table) -> list[sa.ColumnElement[bool]]:
    """Return the conditions that compare the primary key with the parameters `key_0`, `key_1` and so on."""
    return [column == sa.bindparam(f"key_{position}") for position, column in enumerate(table.primary_key)]


@lru_cache(CACHED_STATEMENTS_MAX)
def select_row(table: sa.Table) -> sa.Select[Any]:
    """Return the query for the row that `has_key` selects."""
    return table.select().where(*has_key(table))


def _save_rows(
    writer: PackWriter,
    snapshot: DatabaseTransaction,
    table: sa.Table,
    version: int,
    pages: Iterable[Sequence[sa.Row[Any]]],
    name_prefix: bytes,
) -> None:
    column_names = table.c.keys()
    table_name = "".join(table.name)  # A plain string is encoded much faster than SQLAlchemy's subclass.
    layout = encode((version, column_names))
    if store_of(table):  # An earlier release saved the same row under the patient's own key.
        layout += b"store key"
    key_positions = [column_names.index(column.name) for column in table.primary_key]
    patient_position = column_names.index(PATIENT) if PATIENT in column_names else None
    for page in pages:
        keys_by_patient: dict[PatientRef, Key | None] | None = None
        for row in page:
            values = list(row)
            name = _item_name(writer, table_name, [values[position] for position in key_positions])
            if writer.keep(name_prefix + name, layout + encode(values)):
                continue
            if patient_position is None or not isinstance(values[patient_position], bytes):
                writer.add((table_name, values))
                continue
            if keys_by_patient is None:
                keys_by_patient = _keys_of_rows(
                    snapshot.database, table, [row[patient_position] for row in page]
                )
            if (patient := values[patient_position]) not in keys_by_patient:
                keys_by_patient[patient] = key_of_rows(snapshot.database, table, patient)
            if (key := keys_by_patient[patient]) is not None:
                writer.add((table_name, values), key)


def _keys_of_rows(
    database: Database, table: sa.Table, patients: Iterable[object]
) -> dict[PatientRef, Key | None]:
    """Return the existing keys for these patients' rows in a table, with one query."""
    store = store_of(table)
    owners = {
        PatientRef(patient): database.keys.owner_in(store, patient)
        for patient in patients
        if isinstance(patient, bytes)
    }
    keys_by_owner = database.keys.of_patients(list(owners.values()))
    return {patient: keys_by_owner[owner] for patient, owner in owners.items() if owner in keys_by_owner}


def _stored_tables(
    snapshot: DatabaseTransaction, schemas: Sequence[StoreSchema]
) -> list[tuple[sa.Row[Any], list[sa.Table]]]:
    """Return each store in the database with its tables.

    If no installed program declares a store, its table definitions are read from the database.
    """
    declared_tables = {name: table for schema in schemas for name, table in schema.metadata.tables.items()}
    stores = {row.name: row for row in snapshot.execute(STORES.select())}
    for schema in schemas:
        if stores[schema.name].version != schema.version:
            raise Refused("codec.newer_version", f"another program has upgraded the store {schema.name}")
    tables = {schema.name: schema.tables for schema in schemas}
    for name in sa.inspect(snapshot.connection).get_table_names():
        matching_stores = [store for store in stores if name.startswith(f"{store}_")]
        if matching_stores and name not in declared_tables and name != COMMITS_TABLE:
            reflected_table = sa.Table(name, sa.MetaData(), autoload_with=snapshot.connection)
            tables.setdefault(max(matching_stores, key=len), []).append(reflected_table)
    return [(row, tables.get(name, [])) for name, row in stores.items()]


def _define_all(connection: sa.Connection, tables: Sequence[sa.Table]) -> dict[str, TableDefinition]:
    """Return the definitions that the tables have in the database, by name."""
    inspector = sa.inspect(connection)
    if connection.dialect.name == "sqlite":
        statements: dict[str, list[str]] = defaultdict(list)
        for name, statement in connection.exec_driver_sql(_SQLITE_STATEMENTS):
            statements[name].append(statement)
        return {table.name: _define_in_sqlite(inspector, table, statements[table.name]) for table in tables}
    names = [table.name for table in tables]
    columns = inspector.get_multi_columns(filter_names=names)
    constraints = inspector.get_multi_unique_constraints(filter_names=names)
    indexes = inspector.get_multi_indexes(filter_names=names)
    return {
        table.name: _define(
            table, columns[None, table.name], constraints[None, table.name], indexes[None, table.name]
        )
        for table in tables
    }


def _define_in_sqlite(inspector: sa.Inspector, table: sa.Table, statements: Sequence[str]) -> TableDefinition:
    """Define a table from the statements that created it and its indexes.

    SQLite needs several queries for each table, so a definition is reused for as long as those statements are the same.
    """
    source = (statements, table.c.keys(), [column.name for column in table.primary_key])
    last_source, definition = _sqlite_definitions.get(table.name, (None, None))
    if definition is None or source != last_source:
        has_constraints = any("UNIQUE" in statement.upper() for statement in statements)
        definition = _define(
            table,
            inspector.get_columns(table.name),
            inspector.get_unique_constraints(table.name) if has_constraints else [],
            inspector.get_indexes(table.name) if len(statements) > 1 else [],
        )
        _sqlite_definitions[table.name] = source, definition
    return definition


def _define(
    table: sa.Table,
    stored_columns: Sequence[ReflectedColumn],
    constraints: Sequence[ReflectedUniqueConstraint],
    stored_indexes: Sequence[ReflectedIndex],
) -> TableDefinition:
    columns_by_name = {column["name"]: column for column in stored_columns}
    columns = []
    for name in table.c.keys():  # noqa: SIM118 (iterating over `table.c` yields the columns)
        stored_column = columns_by_name[name]
        default = _LITERAL.fullmatch(stored_column.get("default") or "")
        type_name = type(stored_column["type"].as_generic()).__name__
        columns.append(
            ColumnDefinition(name, type_name, stored_column["nullable"], default[1] if default else None)
        )
    indexes = [
        IndexDefinition(constraint["name"] or "", constraint["column_names"], unique=True)
        for constraint in constraints
    ]
    for index in stored_indexes:
        if "duplicates_constraint" not in index:
            options = index.get("dialect_options", {})
            condition = next((str(value) for key, value in options.items() if key.endswith("_where")), None)
            names = [name for name in index["column_names"] if name]
            indexes.append(IndexDefinition(index["name"] or "", names, bool(index["unique"]), condition))
    return TableDefinition(table.name, columns, [column.name for column in table.primary_key], indexes)


def _declare(metadata: sa.MetaData, table: TableDefinition) -> None:
    schema_items: list[sa.schema.SchemaItem] = [
        sa.Column(
            column.name,
            getattr(sa.types, column.type)(),
            nullable=column.nullable,
            server_default=None if column.default is None else sa.text(column.default),
            autoincrement=False,
        )
        for column in table.columns
    ]
    for index in table.indexes:
        condition = None if index.where is None else sa.text(index.where)
        schema_items.append(
            sa.Index(
                index.name,
                *index.columns,
                unique=index.unique,
                sqlite_where=condition,
                postgresql_where=condition,
            )
            if index.name
            else sa.UniqueConstraint(*index.columns)
        )
    sa.Table(
        table.name,
        metadata,
        *schema_items,
        sa.PrimaryKeyConstraint(*table.primary_key),
        implicit_returning=False,
    )
