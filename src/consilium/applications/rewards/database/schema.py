"""The table of a programme's pending transactions, with the codes that they create."""

from __future__ import annotations

from typing import Final

from consilium.appkit import idempotency_table
from consilium.database import StoreSchema

SCHEMA: Final = StoreSchema("rewards", legacy="consilium.applications.rewards.database.legacy")
idempotency_table.declare(SCHEMA)
