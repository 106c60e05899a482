"""Check that an open database would accept a write, without storing one."""

from __future__ import annotations

from collections.abc import Sequence

import sqlalchemy as sa

from consilium.database.connection import Database
from consilium.database.keys import PATIENT_KEYS
from consilium.database.schema import IDENTITY, IMPORTED_FILES, StoreSchema
from consilium.ledger.errors import Refused


def probe_writes(database: Database, schemas: Sequence[StoreSchema]) -> None:
    """Check the user's privileges, and roll back a write in the database and in its key store. This blocks.

    Raises:
        Refused: `database.*`.
    """
    database.backend.require_privileges([table.name for schema in schemas for table in schema.tables])
    with database.backend.transaction(write=True, commit=False) as connection:
        if connection.execute(sa.select(IDENTITY.c.moved_to)).scalar():
            raise Refused("database.foreign", f"{database.backend.name} has been replaced by a copy")
        connection.execute(IMPORTED_FILES.insert(), {"mark": b"", "path": b""})
    with database.keys.backend.transaction(write=True, commit=False) as connection:
        connection.execute(PATIENT_KEYS.insert(), {"patient": b"", "id": b"", "wrapped": b""})
