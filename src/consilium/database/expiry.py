"""Delete the rows without an owner whose declared retention period has ended (`schema.Unowned`)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import sqlalchemy as sa

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.connection import Database
from consilium.database.schema import PATIENT, STORES, StoreSchema
from consilium.ledger.errors import Refused

SCRUB_TIMEOUT_S: Final = 1.0
BATCH_ROWS: Final = 5_000
"""The most rows that one transaction deletes, so that other writers are not delayed."""


def delete_expired(database: Database, schemas: Iterable[StoreSchema], now_ms: int) -> bool:
    """Delete one batch of each table's expired rows, and return whether more may remain. This blocks.

    It skips the stores that the database lacks or has in another version, so it neither creates nor migrates one.

    Raises:
        Refused: `database.*`.
    """
    with database.read() as transaction:
        versions = {row.name: row.version for row in transaction.execute(STORES.select()).all()}
    tables = [
        table for schema in schemas if versions.get(schema.name) == schema.version for table in schema.tables
    ]
    deleted_counts = [_delete_batch(database, table, now_ms) for table in tables]
    return BATCH_ROWS in deleted_counts


def _delete_batch(database: Database, table: sa.Table, now_ms: int) -> int:
    unowned = table.info.get("unowned")
    if unowned is None or unowned.days is None:
        return 0
    conditions = [table.c[unowned.column] < now_ms - unowned.days * DAY_MS]
    if PATIENT in table.c:
        conditions.append(table.c[PATIENT].is_(None))
    expired_keys = sa.select(*table.primary_key).where(*conditions).correlate(None)
    with database.read() as transaction:
        if transaction.execute(expired_keys.limit(1)).first() is None:
            return 0
    with database.write() as transaction:
        is_in_batch = sa.tuple_(*table.primary_key).in_(expired_keys.limit(BATCH_ROWS))
        return transaction.execute(table.delete().where(is_in_batch)).rowcount


def clear_log(database: Database) -> None:
    """Remove all deleted rows from the write-ahead log. Raises Refused `database.locked` if a reader prevents it."""
    if not database.backend.scrub(SCRUB_TIMEOUT_S):
        raise Refused("database.locked", f"{database.backend.name}: a reader keeps deleted rows in the log")
