"""Move the rows that an earlier release wrote to their store keys, so that an erasure can destroy the patient's key.

The backups of an earlier release have a retained claim only under the patient's own key. If that patient is erased
before the next backup, the key's destruction is therefore postponed until that backup has the claim under its store
key. Every step can be repeated after a crash.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa

from consilium.config.backup_status import read_status
from consilium.database.keys import KEY_ID_BYTES, Key, PatientRef
from consilium.database.schema import PATIENT, StoreSchema
from consilium.database.store_keys import reencrypt, store_of
from consilium.database.transaction import STREAM_PAGE_ROWS, BaseTransaction, DatabaseResources

if TYPE_CHECKING:
    from consilium.database.database_port import DatabasePort


def move_all(database: DatabasePort, schemas: Sequence[StoreSchema], progress: Callable[[int], None]) -> None:
    """Move every retainable row to its store key, with one short transaction for each page of rows.

    It leaves rows that have been moved unchanged, and does nothing once a backup has confirmed the store keys.
    """
    if database.keys.are_store_keys_confirmed():
        return
    row_count = 0
    for schema in schemas:
        database.prepare(schema)
    for table, store in _retainable_tables(schemas):
        key_columns = list(table.primary_key)
        query = first_query = table.select().order_by(*key_columns).limit(STREAM_PAGE_ROWS)
        while True:
            with database.write() as transaction:
                rows = transaction.execute(query).all()
                with transaction.admitting_erased():
                    _move_rows(transaction, table, store, rows)
            if len(rows) < STREAM_PAGE_ROWS:
                break
            progress(row_count := row_count + len(rows))
            last_key = [sa.literal(rows[-1]._mapping[column], column.type) for column in key_columns]
            query = first_query.where(sa.tuple_(*key_columns) > sa.tuple_(*last_key))


def keys_to_keep(
    transaction: BaseTransaction, patient: PatientRef, retained: Iterable[StoreSchema]
) -> list[PatientRef]:
    """Move an erased patient's retained rows to their store keys, and return the owners of the keys that must remain.

    Commit the transaction before destroying the other keys.
    """
    keys = transaction.database.keys
    own_key, has_moved = keys.of_patient(patient), False
    owners = set()
    for table, store in _retainable_tables(retained):
        owners.add(owner := keys.owner_in(store, patient))
        for rows in transaction.pages(table, _belongs_to(table, patient, own_key)):
            keys.require(owner)  # A backup needs this key even if the rows have no encrypted value.
            has_moved |= _move_rows(transaction, table, store, rows)
    kept_owners = list(keys.of_patients(list(owners))) if owners else []
    if own_key is None or not kept_owners or not _has_backups(transaction.database):
        return kept_owners
    if has_moved or not keys.are_store_keys_confirmed() or keys.is_postponed(own_key):
        keys.postpone(own_key)
        kept_owners.append(patient)
    return kept_owners


def destroy_postponed(
    database: DatabasePort, schemas: Sequence[StoreSchema], patients: Iterable[PatientRef]
) -> None:
    """Destroy the patients' own keys, after a backup has saved their retained rows under their store keys."""
    tables = [
        table for schema in schemas for table in schema.tables if PATIENT in table.c and not store_of(table)
    ]
    for patient in patients:
        # The key may encrypt rows that were written after the erasure. The second pass keeps out new ones.
        for destroys_key in (False, True):
            with database.write() as transaction:
                transaction.counts_rows = False
                for table in tables:
                    transaction.execute(table.delete().where(table.c[PATIENT] == patient))
                if destroys_key:
                    store_keys = [database.keys.owner_in(schema.name, patient) for schema in schemas]
                    database.keys.destroy(patient, store_keys)


def has_rows(transaction: BaseTransaction, patient: PatientRef, schemas: Iterable[StoreSchema]) -> bool:
    """Return whether the stores have a retainable row of the patient."""
    return any(
        transaction.execute(sa.select(table.c[PATIENT]).where(table.c[PATIENT] == patient).limit(1)).first()
        for table, _ in _retainable_tables(schemas)
        if PATIENT in table.c
    )


def _has_backups(database: DatabaseResources) -> bool:
    """Return whether backups are set up. The operator may have done that after this process read its configuration."""
    config = database.config
    return config is not None and bool(config.backup.target or read_status(config.data_dir).newest)


def _retainable_tables(schemas: Iterable[StoreSchema]) -> list[tuple[sa.Table, str]]:
    return [(table, store) for schema in schemas for table in schema.tables if (store := store_of(table))]


def _belongs_to(table: sa.Table, patient: PatientRef, own_key: Key | None) -> sa.ColumnElement[bool]:
    """Return the condition for a patient's rows. A table without a patient column can still have their ciphertexts."""
    if PATIENT in table.c:
        return table.c[PATIENT] == patient
    key_ids = [
        sa.func.substr(column, 2, KEY_ID_BYTES, type_=sa.LargeBinary)
        for column in table.c
        if isinstance(column.type, sa.LargeBinary)
    ]
    return sa.or_(sa.false(), *(key_id == own_key.id for key_id in key_ids if own_key is not None))


def _move_rows(
    transaction: BaseTransaction, table: sa.Table, store: str, rows: Sequence[sa.Row[Any]]
) -> bool:
    """Re-encrypt the rows' values under their store keys, and return whether any value has changed."""
    if PATIENT in table.c:
        transaction.load_keys(list({row._mapping[PATIENT] for row in rows} - {None}))
    replacements = reencrypt(transaction, store, (value for row in rows for value in row))
    for row in rows if replacements else ():
        new_values = {
            name: replacements[value]
            for name, value in row._asdict().items()
            if type(value) is bytes and value in replacements
        }
        if new_values:
            update = table.update().where(*(column == row._mapping[column] for column in table.primary_key))
            # This bypasses the count of written rows, because a restore loses nothing if it undoes the change.
            transaction.connection.execute(update.values(new_values))
    return bool(replacements)
