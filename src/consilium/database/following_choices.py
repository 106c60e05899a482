"""The store of each patient's latest change to her stop (`following.stop`), and of who made it.

The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

SCHEMA: Final = StoreSchema("following_choices")
CHANGES: Final = SCHEMA.table(
    "changes",
    patient_column(primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)


class Change(msgspec.Struct, frozen=True):
    """The number of a patient's latest change, and whether a representative made it."""

    revision: int = 0
    is_by_representative: bool = False


def latest(transaction: DatabaseTransaction, patient: bytes) -> Change:
    """Return a patient's latest change. Its revision is 0 if she has made none."""
    query = sa.select(CHANGES.c.value).where(CHANGES.c.patient == transaction.database.patient_ref(patient))
    value = transaction.execute(query).scalar()
    return Change() if value is None else transaction.unpack(value, Change)


def save(transaction: DatabaseTransaction, patient: bytes, change: Change) -> None:
    """Replace a patient's latest change."""
    owner = transaction.database.patient_ref(patient)
    transaction.upsert(CHANGES, {"patient": owner, "value": transaction.pack(owner, change)})
