"""A queue of the staff names that gateways on other machines have learned at a login, for the node's `staff.txt`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import sqlalchemy as sa

from consilium.config.staff_names import note_login
from consilium.database.connection import Database
from consilium.database.schema import StoreSchema, Unowned

SCHEMA: Final = StoreSchema("new_staff")
NAMES: Final = SCHEMA.table(
    "names",
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row names a member of staff.", until="the node has added the name to its list"),
)


def announce(database: Database, practitioner: bytes, name: str) -> None:
    """Queue a newly enrolled practitioner's name. This blocks."""
    database.prepare(SCHEMA)
    with database.write() as transaction:
        packed_name = transaction.pack(None, (practitioner, name))
        transaction.insert(NAMES, {"number": transaction.next_number("new_staff"), "value": packed_name})


def collect(database: Database, folder: Path) -> None:
    """Move the queued names into the staff list in a node's folder. This blocks."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        rows = transaction.execute(NAMES.select().order_by(NAMES.c.number)).all()
        names = [transaction.unpack(row.value, tuple[bytes, str]) for row in rows]
    for practitioner, name in names:
        note_login(folder, practitioner, name)
    if rows:
        with database.write() as transaction:
            transaction.execute(NAMES.delete().where(NAMES.c.number <= rows[-1].number))
