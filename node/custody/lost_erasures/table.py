"""The database's copy of the erasure receipts. The journal ships it, so a restore from an older backup has them."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

import sqlalchemy as sa

from consilium.database import Database
from consilium.database.schema import StoreSchema, Unowned

SCHEMA: Final = StoreSchema("erasure_receipts")
RECEIPTS: Final = SCHEMA.table(
    "receipts",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("receipt", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A receipt holds only ledger entries, and must outlive the patient's erasure.",
        until="the node finds that the receipt is 90 days old and the ledger has its erasure",
    ),
)


def read_all(database: Database) -> dict[str, bytes]:
    """Return the receipts by name. This blocks, and raises Refused `database.*`."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        return {
            row.name: transaction.decrypt(row.receipt) for page in transaction.pages(RECEIPTS) for row in page
        }


def update(database: Database, receipts: Mapping[str, bytes], deleted_names: Collection[str]) -> None:
    """Store and delete receipts. This blocks, and raises Refused `database.*`."""
    database.prepare(SCHEMA)
    with database.write() as transaction:
        for name, receipt in receipts.items():
            transaction.upsert(RECEIPTS, {"name": name, "receipt": transaction.encrypt(None, receipt)})
        for name in deleted_names:
            transaction.execute(RECEIPTS.delete().where(RECEIPTS.c.name == name))
