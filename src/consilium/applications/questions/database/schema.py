"""The tables of an institution's answer store. The ids of tables and inquiries are public on the ledger.

A table's members are stored only as keyed hashes, and their values under their own keys. An erasure deletes both. An
answer holds aggregates, which the institution's key encrypts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.database import StoreSchema, Unowned, patient_column

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

SCHEMA: Final = StoreSchema("questions", legacy="consilium.applications.questions.database.legacy")
TABLES: Final = SCHEMA.table(
    "tables",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("way", sa.Text, nullable=False),
    sa.Column("document", sa.LargeBinary, nullable=False),
    unowned=Unowned("A table's members and values have rows of their own.", until="the database is deleted"),
)
MEMBERS: Final = SCHEMA.table(
    "members",
    patient_column(primary_key=True),
    sa.Column("table_id", sa.LargeBinary, primary_key=True),
)
ANSWERS: Final = SCHEMA.table(
    "answers",
    sa.Column("table_id", sa.LargeBinary, primary_key=True),
    sa.Column("inquiry", sa.LargeBinary, primary_key=True),
    sa.Column("answer", sa.LargeBinary, nullable=False),
    unowned=Unowned("An answer holds aggregates, which an audit needs.", until="the database is deleted"),
)
USED_VALUES: Final = SCHEMA.table(
    "used_values",
    sa.Column("table_id", sa.LargeBinary, primary_key=True),
    sa.Column("dataset", sa.LargeBinary, primary_key=True),  # a keyed hash of all the rows
    patient_column(primary_key=True),
    sa.Column("used", sa.LargeBinary, nullable=False),
)
"""The patients' values from which a mean was released without noise. Answers that were computed from the same data
share these rows.
"""
SECURE_ROWS: Final = SCHEMA.table(
    "secure_rows",
    sa.Column("source", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("content", sa.LargeBinary, nullable=False),
)
"""The rows of each secure table, and those that each aggregation has used. `source` is the id of either."""
PARTICIPATIONS: Final = SCHEMA.table(
    "participations",
    sa.Column("aggregation", sa.LargeBinary, primary_key=True),
    sa.Column("secret", sa.LargeBinary),
    sa.Column("cohort", sa.LargeBinary),
    unowned=Unowned("A cohort's members have rows of their own.", until="the database is deleted"),
)
ROUNDS: Final = SCHEMA.table(
    "rounds",
    sa.Column("aggregation", sa.LargeBinary, primary_key=True),
    sa.Column("number", sa.Integer, primary_key=True),
    sa.Column("content", sa.LargeBinary, nullable=False),
    unowned=Unowned("A round holds aggregates.", until="the aggregation finishes"),
)
"""The rounds of unfinished aggregations. A vector is saved before it is sent, so that no mask is used twice."""


@SCHEMA.migration
def _add_secure_aggregation(operations: object, transaction: DatabaseTransaction) -> None:
    for table in (SECURE_ROWS, PARTICIPATIONS, ROUNDS):
        table.create(transaction.connection)
