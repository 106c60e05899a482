"""The tables of an institution's pending payments, notes and stock of vouchers.

A note that is about a patient is encrypted under that patient's key. The institution's key encrypts everything else.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.appkit import idempotency_table
from consilium.database import StoreSchema, patient_column

SCHEMA: Final = StoreSchema("accounts", legacy="consilium.applications.accounts.database.legacy")
idempotency_table.declare(SCHEMA)
NOTES: Final = SCHEMA.table(
    "notes",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the payment's transaction id
    patient_column(nullable=True),
    sa.Column("note", sa.LargeBinary, nullable=False),
)
STOCK: Final = SCHEMA.table(
    "stock",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the voucher's secret
    sa.Column(
        "exchange", sa.LargeBinary, nullable=True, index=True
    ),  # a keyed hash of the hold that it replaces
    sa.Column("until_ms", sa.BigInteger, nullable=False),
    sa.Column("item", sa.LargeBinary, nullable=False),
    journaled=True,  # A restore must not hand out a voucher twice.
)
