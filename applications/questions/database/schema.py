"""The tables of an institution's answer store. The ids of tables and inquiries are public on the ledger.

A table's members are stored only as keyed hashes, and their values under their own keys. An erasure deletes both. An
answer holds aggregates, which the institution's key encrypts.

All tables are journaled, because an answer that a restore loses can neither be revealed nor audited against.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, patient_column

SCHEMA: Final = StoreSchema("questions", legacy="consilium.applications.questions.database.legacy")
TABLES: Final = SCHEMA.table(
    "tables",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("way", sa.Text, nullable=False),
    sa.Column("document", sa.LargeBinary, nullable=False),
    journaled=True,
)
MEMBERS: Final = SCHEMA.table(
    "members",
    patient_column(primary_key=True),
    sa.Column("table_id", sa.LargeBinary, primary_key=True),
    journaled=True,
)
ANSWERS: Final = SCHEMA.table(
    "answers",
    sa.Column("table_id", sa.LargeBinary, primary_key=True),
    sa.Column("inquiry", sa.LargeBinary, primary_key=True),
    sa.Column("answer", sa.LargeBinary, nullable=False),
    journaled=True,
)
USED_VALUES: Final = SCHEMA.table(
    "used_values",
    sa.Column("table_id", sa.LargeBinary, primary_key=True),
    sa.Column("dataset", sa.LargeBinary, primary_key=True),  # a keyed hash of all the rows
    patient_column(primary_key=True),
    sa.Column("used", sa.LargeBinary, nullable=False),
    journaled=True,
)
"""The values from which an exact table has released a mean. Answers from the same data share their rows."""
