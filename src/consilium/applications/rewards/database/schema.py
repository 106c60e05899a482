"""The tables of a programme's pending transactions, and of the monthly goals that a clinic rewards."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.appkit import deaths, idempotency_table
from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

SCHEMA: Final = StoreSchema(
    "rewards", legacy="consilium.applications.rewards.database.legacy", after=(deaths.STORE,)
)
idempotency_table.declare(SCHEMA)
OFFERS: Final = SCHEMA.table(
    "offers",
    sa.Column("goal", sa.Text, primary_key=True),
    sa.Column("programme", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row names a goal that the clinic rewards.", until="the clinic ends the offer"),
)
PARTICIPANTS: Final = SCHEMA.table(
    "participants",
    patient_column(primary_key=True),
    sa.Column("due_ms", sa.BigInteger, index=True),  # null while the patient has chosen no goal
    sa.Column("details", sa.LargeBinary, nullable=False),
    retainable=False,
)


@SCHEMA.migration
def _add_goals(operations: object, transaction: DatabaseTransaction) -> None:
    for table in (OFFERS, PARTICIPANTS):
        table.create(transaction.connection)
