"""Check the database: quickly for `doctor`, and completely for `consilium database check`."""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.client.crypto import boxes
from consilium.config.loader import Config
from consilium.database import keys, versions
from consilium.database.backends import SqliteBackend
from consilium.database.connection import Database
from consilium.database.layout import ID_FILE
from consilium.database.opening import backends_of
from consilium.database.schema import IDENTITY, IMPORTED_FILES, PATIENT, STORES, SUSPENSIONS, StoreSchema
from consilium.database.transaction import DatabaseTransaction
from consilium.ledger.errors import Refused

PROBE_BYTES: Final = 64 * 1024
CIPHERTEXT_BYTES_MIN: Final = keys.HEADER_BYTES + boxes.CIPHER_NONCE_BYTES + boxes.CIPHER_OVERHEAD_BYTES
FAULTS_MAX: Final = 20


class CheckResult(NamedTuple):
    """The number of rows in each store, and a sentence for each fault."""

    rows: dict[str, int]
    faults: list[str]


def probe(config: Config, schemas: Sequence[StoreSchema]) -> list[str]:
    """Check without a wallet that the database exists and accepts a write. Return the suspended activities.

    Raises:
        Refused: `database.*` or `config.*`.
    """
    data, key_store = backends_of(config, config.database.url)
    id_file = config.folder / ID_FILE
    with ExitStack() as stack:
        stack.callback(data.close)
        stack.callback(key_store.close)
        if not data.has_table(IDENTITY.name) and not id_file.exists():
            return []
        for backend, table, what in ((data, IDENTITY, "data"), (key_store, keys.DATABASE_KEY, "key store")):
            if not backend.has_table(table.name):
                raise Refused("database.missing", f"{backend.name} has no {what}")
        with data.transaction(write=True) as connection:
            identity = connection.execute(IDENTITY.select()).one()
            if identity.moved_to or (
                id_file.exists() and id_file.read_bytes().strip() != identity.id.encode()
            ):
                raise Refused("database.foreign", f"{data.name} is not this institution's current database")
            for schema in schemas:
                if versions.stored_version(connection, schema, data.name) == schema.version:
                    versions.require_tables(connection, schema, data.name)
            connection.execute(
                IMPORTED_FILES.insert(), {"mark": b"", "path": secrets.token_bytes(PROBE_BYTES)}
            )
            connection.execute(IMPORTED_FILES.delete().where(IMPORTED_FILES.c.mark == b""))
            return sorted(connection.execute(SUSPENSIONS.select()).scalars())


def check(database: Database, schemas: Sequence[StoreSchema]) -> CheckResult:
    """Read every row, and authenticate every encrypted value. Raises Refused `database.*`."""
    faults = [*_file_faults(database)]
    if faults:
        return CheckResult({}, faults)
    for schema in schemas:
        database.prepare(schema)
    rows: Counter[str] = Counter({schema.name: 0 for schema in schemas})
    with database.read() as transaction:
        for name in sorted(set(transaction.execute(sa.select(STORES.c.name)).scalars()) - set(rows)):
            faults.append(f"the store {name} belongs to an application that is not installed")
        for schema in schemas:
            for table in schema.tables:
                failed: Counter[str] = Counter()
                for page in transaction.pages(table):
                    rows[schema.name] += len(page)
                    failed.update(fault for row in page for fault in _row_faults(transaction, row))
                faults += [f"{table.name}: {fault} in {count} of its rows" for fault, count in failed.items()]
    return CheckResult(dict(rows), faults)


def _file_faults(database: Database) -> Iterator[str]:
    for backend in (database.backend, database.keys.backend):
        if isinstance(backend, SqliteBackend):
            with backend.connection() as connection:
                found = connection.exec_driver_sql(f"PRAGMA integrity_check({FAULTS_MAX})").scalars().all()
            yield from (f"{backend.name}: {fault}" for fault in found if fault != "ok")


def _row_faults(transaction: DatabaseTransaction, row: sa.Row[tuple[object, ...]]) -> Iterator[str]:
    for column, value in row._asdict().items():
        if (
            not isinstance(value, bytes)
            or len(value) < CIPHERTEXT_BYTES_MIN
            or value[0] != keys.CIPHERTEXT_VERSION
        ):
            continue
        try:
            transaction.decrypt(value)
        except Refused as refusal:
            if refusal.code == "database.damaged":
                yield f"the column {column} is corrupt"
            elif refusal.code != "database.erased":
                raise
            elif _lacks_key(transaction, row._asdict().get(PATIENT)):  # Otherwise this is no ciphertext.
                yield f"the column {column} has no key"


def _lacks_key(transaction: DatabaseTransaction, patient: bytes | None) -> bool:
    return patient is not None and transaction.database.keys.of_patient(keys.PatientRef(patient)) is None
