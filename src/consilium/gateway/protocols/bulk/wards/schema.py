"""The tables of patient lists. Each member has its own row, so that an erasure removes a patient from every list."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.ingest.matching.journal import IntakeJournal

SCHEMA: Final = StoreSchema(
    "lists",
    legacy="consilium.gateway.protocols.bulk.wards.legacy",
    after=("consilium.ingest.matching.tables",),
)
LISTS: Final = SCHEMA.table(
    "lists",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A list concerns several patients, who each own their member's row.",
        until="a client deletes the list",
    ),
)
MEMBERS: Final = SCHEMA.table(
    "members",
    sa.Column("list", sa.LargeBinary, primary_key=True),
    sa.Column("position", sa.Integer, primary_key=True),
    patient_column(nullable=True),
    sa.Column("record_number", sa.LargeBinary, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A list can name a person who has no account yet.",
        until="the list is replaced or deleted, or a patient with that record number is erased",
    ),
)
"""The table of list members. If a member's record number matches no account yet, the row has no patient and is
encrypted under the institution's key.
"""


@SCHEMA.before_erasure
def _forget_record_numbers(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the members that were listed by record number before the patient had an account, and refuse new ones."""
    database = transaction.database
    if (known_patient := IntakeJournal(database, is_prepared=True).find_person(patient)) is not None:
        numbers = [database.lookup("lists.record_number", key) for key in known_patient.keys]
        transaction.execute(
            MEMBERS.delete().where(MEMBERS.c.patient.is_(None), MEMBERS.c.record_number.in_(numbers))
        )
        transaction.refuse_children(numbers)
