"""The database's copy of the erasure receipts. The journal ships it, so a restore from an older backup has them."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

import sqlalchemy as sa
import structlog

from consilium.database import Database
from consilium.database.schema import StoreSchema, Unowned
from consilium.ledger.errors import Refused

UNREADABLE_CODES: Final = frozenset({"database.damaged", "database.erased", "database.wallet_outdated"})

SCHEMA: Final = StoreSchema("erasure_receipts")
RECEIPTS: Final = SCHEMA.table(
    "receipts",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("receipt", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A receipt holds only ledger entries, and must outlive the patient's erasure.",
        until="the node finds that the receipt is 90 days old and the ledger has its erasure, "
        "or that a waiting request has ended",
    ),
)

_log = structlog.get_logger("consilium.eraser")


def read_all(database: Database) -> dict[str, bytes]:
    """Return the receipts by name, without those that cannot be decrypted.

    This blocks, and raises Refused `database.*`.
    """
    database.prepare(SCHEMA)
    receipts_by_name = {}
    with database.read() as transaction:
        for row in (row for page in transaction.pages(RECEIPTS) for row in page):
            try:
                receipts_by_name[row.name] = transaction.decrypt(row.receipt)
            except Refused as refusal:
                if refusal.code not in UNREADABLE_CODES:
                    raise
                _log.warning("erasure.bad_receipt", row=row.name, reason=str(refusal))
    return receipts_by_name


def update(database: Database, receipts: Mapping[str, bytes], deleted_names: Collection[str]) -> None:
    """Store and delete receipts. This blocks, and raises Refused `database.*`."""
    database.prepare(SCHEMA)
    with database.write() as transaction:
        for name, receipt in receipts.items():
            transaction.upsert(RECEIPTS, {"name": name, "receipt": transaction.encrypt(None, receipt)})
        for name in deleted_names:
            transaction.execute(RECEIPTS.delete().where(RECEIPTS.c.name == name))
