"""Check the database: quickly for `doctor`, and completely for `consilium database check`."""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from typing import Any, Final, Literal, NamedTuple

import sqlalchemy as sa

from consilium.config.loader import Config
from consilium.database import erased_patients, keys, versions
from consilium.database.backends import Backend, SqliteBackend
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.layout import ID_FILE
from consilium.database.opening import backends_of
from consilium.database.schema import IDENTITY, IMPORTED_FILES, PATIENT, STORES, SUSPENSIONS, StoreSchema
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists

PROBE_BYTES: Final = 64 * 1024
FAULTS_MAX: Final = 20

_State = Literal["is valid", "is plain", "is erased", "is corrupt", "has no key"]


class CheckResult(NamedTuple):
    """The number of rows in each store, and a sentence for each fault."""

    rows: dict[str, int]
    faults: list[str]


def probe(config: Config, schemas: Sequence[StoreSchema]) -> list[str]:
    """Check without a wallet that the database and its key store accept a write. Return the suspended activities.

    Raises:
        Refused: `database.*` or `config.*`.
    """
    main_store, key_store = backends_of(config, config.database.url)
    id_file = config.folder / ID_FILE
    with ExitStack() as stack:
        stack.callback(main_store.close)
        stack.callback(key_store.close)
        if not main_store.has_table(IDENTITY.name) and not exists(id_file):
            return []
        for backend, table in (
            (main_store, IDENTITY),
            *((key_store, key_table) for key_table in keys.METADATA.sorted_tables),
        ):
            if not backend.has_table(table.name):
                raise Refused("database.missing", f"{backend.name} has no table {table.name}")
        main_store.require_privileges([table.name for schema in schemas for table in schema.tables])
        with main_store.transaction(write=True) as connection:
            identity_row = connection.execute(IDENTITY.select()).first()
            if identity_row is None:
                raise Refused("database.missing", f"{main_store.name}: the table {IDENTITY.name} is empty")
            if identity_row.moved_to or (
                exists(id_file) and id_file.read_bytes().strip() != identity_row.id.encode()
            ):
                raise Refused(
                    "database.foreign", f"{main_store.name} is not this institution's current database"
                )
            for schema in schemas:
                if versions.stored_version(connection, schema, main_store.name) == schema.version:
                    versions.require_tables(connection, schema, main_store.name)
            connection.execute(
                IMPORTED_FILES.insert(), {"mark": b"", "path": secrets.token_bytes(PROBE_BYTES)}
            )
            connection.execute(IMPORTED_FILES.delete().where(IMPORTED_FILES.c.mark == b""))
            _probe_key_store(key_store)
            return sorted(connection.execute(SUSPENSIONS.select()).scalars())


def _probe_key_store(backend: Backend) -> None:
    """Write to the key store, which has a lock and a file of its own. Enrolments and erasures need it."""
    row = {"patient": b"", "id": b"", "wrapped": secrets.token_bytes(PROBE_BYTES)}
    with backend.transaction(write=True) as connection:
        connection.execute(keys.PATIENT_KEYS.insert(), row)
        connection.execute(keys.PATIENT_KEYS.delete().where(keys.PATIENT_KEYS.c.patient == b""))


def check(database: Database, schemas: Sequence[StoreSchema]) -> CheckResult:
    """Read every row, and authenticate every encrypted value. Raises Refused `database.*`."""
    faults = [*_file_faults(database)]
    if faults:
        return CheckResult({}, faults)
    for schema in schemas:
        database.prepare(schema)
    row_counts: Counter[str] = Counter({schema.name: 0 for schema in schemas})
    known_stores = {*row_counts, erased_patients.SCHEMA.name}  # Opening a database creates that store.
    with database.read() as transaction:
        for store_name in sorted(set(transaction.execute(sa.select(STORES.c.name)).scalars()) - known_stores):
            faults.append(f"the store {store_name} belongs to an application that is not installed")
        for schema in schemas:
            for table in schema.tables:
                count, table_faults = _check_table(transaction, table)
                row_counts[schema.name] += count
                faults += table_faults
    return CheckResult(dict(row_counts), faults)


def _file_faults(database: Database) -> Iterator[str]:
    for backend in (database.backend, database.keys.backend):
        if isinstance(backend, SqliteBackend):
            with backend.connection() as connection:
                messages = connection.exec_driver_sql(f"PRAGMA integrity_check({FAULTS_MAX})").scalars().all()
            yield from (f"{backend.name}: {fault}" for fault in messages if fault != "ok")


def _check_table(transaction: DatabaseTransaction, table: sa.Table) -> tuple[int, list[str]]:
    """Return a table's number of rows and its faults.

    A column counts as encrypted if one of its values authenticates. All its other values must then be ciphertexts.
    """
    existing_columns = {
        column_name["name"] for column_name in sa.inspect(transaction.connection).get_columns(table.name)
    }
    if missing_columns := [
        column_name.name for column_name in table.c if column_name.name not in existing_columns
    ]:
        return 0, [f"{table.name}: the column {name} is missing" for name in missing_columns]
    row_count, state_counts = 0, Counter[tuple[str, _State]]()
    for page in transaction.pages(table):
        row_count += len(page)
        state_counts.update(
            (column_name, _state_of(transaction, table, row, value))
            for row in page
            for column_name, value in row._asdict().items()
            if isinstance(value, bytes) and value
        )
    for column_name, value_state in list(state_counts):
        if value_state == "is valid" and (plaintext_count := state_counts[column_name, "is plain"]):
            state_counts[column_name, "is corrupt"] += plaintext_count
    return row_count, [
        f"{table.name}: the column {column_name} {value_state} in {count} of its rows"
        for (column_name, value_state), count in state_counts.items()
        if value_state in ("is corrupt", "has no key")
    ]


def _state_of(transaction: DatabaseTransaction, table: sa.Table, row: sa.Row[Any], value: bytes) -> _State:
    if not keys.is_ciphertext(value):
        return "is plain"
    try:
        transaction.decrypt(value)
    except Refused as refusal:
        if refusal.code == "database.damaged":
            return "is corrupt"
        if refusal.code != "database.erased":
            raise
        is_owned = row._asdict().get(PATIENT) is not None
        return "has no key" if is_owned and _still_exists(transaction.database, table, row) else "is erased"
    return "is valid"


def _still_exists(database: Database, table: sa.Table, row: sa.Row[Any]) -> bool:
    """Return whether a new snapshot has the row, because an erasure may have deleted it since the check began."""
    query = table.select().where(*(column == row._mapping[column] for column in table.primary_key))
    with database.read() as transaction:
        return transaction.execute(query).first() == row
