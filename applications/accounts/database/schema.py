"""The tables of an institution's pending payments and of its notes. The institution's key encrypts both."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.appkit import idempotency_table
from consilium.database import StoreSchema

SCHEMA: Final = StoreSchema("accounts", legacy="consilium.applications.accounts.database.legacy")
idempotency_table.declare(SCHEMA)
NOTES: Final = SCHEMA.table(
    "notes",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the payment's transaction id
    sa.Column("note", sa.LargeBinary, nullable=False),
)
