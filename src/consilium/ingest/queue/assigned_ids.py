"""Look up the record ids that the queue has assigned. A file import can use this without loading the queue."""

from __future__ import annotations

import sqlalchemy as sa

from consilium.database import Database
from consilium.ingest.queue.tables import PARTS, RECORDS


def record_key(database: Database, record_id: bytes) -> bytes:
    """Return the keyed hash of an assigned record id."""
    return database.lookup("queue.record", record_id)


def has_record(database: Database, record_id: bytes) -> bool:
    """Return whether a pending part has the record to which the queue assigned this id. This blocks."""
    is_pending = sa.exists().where(
        RECORDS.c.record == record_key(database, record_id),
        PARTS.c.patient == RECORDS.c.patient,
        PARTS.c.batch == RECORDS.c.batch,
    )
    with database.read() as transaction:
        return bool(transaction.execute(sa.select(is_pending)).scalar())
