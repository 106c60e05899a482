"""The tables of an institution's pending payments, notes and stock of vouchers.

A note that is about a patient is encrypted under that patient's key. The institution's key encrypts everything else.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.appkit import idempotency_table
from consilium.database import StoreSchema, Unowned, patient_column

SCHEMA: Final = StoreSchema("accounts", legacy="consilium.applications.accounts.database.legacy")
idempotency_table.declare(SCHEMA)
NOTES: Final = SCHEMA.table(
    "notes",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the payment's transaction id
    patient_column(nullable=True),
    sa.Column("note", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A note that was written without `--patient` names no account.", until="the database is deleted"
    ),
)
STOCK: Final = SCHEMA.table(
    "stock",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the voucher's secret
    sa.Column(
        "exchange", sa.LargeBinary, nullable=True, index=True
    ),  # a keyed hash of the hold that it replaces
    sa.Column("until_ms", sa.BigInteger, nullable=False),
    sa.Column("item", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A voucher belongs to whoever holds its code.",
        until="the first change to the stock after the voucher expires",
    ),
)
