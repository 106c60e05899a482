"""The texts that patients store at an institution for an application, such as a backup of their sensitivity categories.

A patient's key encrypts their texts, and their erasure deletes them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import sqlalchemy as sa

from consilium.client.rpc.deposit_calls import Deposit
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction, StoreSchema, patient_column
from consilium.ledger.errors import Refused

DEPOSITS_PER_PATIENT_MAX: Final = 128
RETENTION_MS_MAX: Final = 2 * 366 * DAY_MS
PERMANENT_APPLICATION: Final = "recovery"
"""The application whose deposits get the long lifetime PERMANENT_MS.

They back up a patient's map of sensitivity categories, which the patient may need after many years without a login.
"""
PERMANENT_MS: Final = 150 * 366 * DAY_MS

SCHEMA: Final = StoreSchema("deposits")
TEXTS: Final = SCHEMA.table(
    "texts",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of patient, application and reference
    patient_column(),
    sa.Column("ticket", sa.LargeBinary, nullable=False, index=True),  # a keyed hash
    sa.Column(
        "last_day", sa.Integer, nullable=False, index=True
    ),  # The exact time would identify the object.
    sa.Column("deposit", sa.LargeBinary, nullable=False),
)


def put(transaction: DatabaseTransaction, deposit: Deposit, now_ms: int) -> None:
    """Store, replace or delete a text. Raises Refused `letters.full`."""
    database = transaction.database
    key = database.lookup("deposits.key", deposit.patient, deposit.application, deposit.reference)
    transaction.execute(TEXTS.delete().where(TEXTS.c.key == key))
    if not deposit.text:
        return
    patient_ref = database.patient_ref(deposit.patient)
    count = transaction.execute(sa.select(sa.func.count()).where(TEXTS.c.patient == patient_ref)).scalar_one()
    if count >= DEPOSITS_PER_PATIENT_MAX:
        raise Refused("letters.full", f"the patient has {count} deposits at this institution")
    retention_ms = PERMANENT_MS if deposit.application == PERMANENT_APPLICATION else RETENTION_MS_MAX
    row = {
        "key": key,
        "patient": patient_ref,
        "ticket": database.lookup("deposits.ticket", deposit.ticket),
        "last_day": min(deposit.until_ms, now_ms + retention_ms) // DAY_MS,
        "deposit": transaction.pack(patient_ref, deposit),
    }
    transaction.insert(TEXTS, row)


def text_of(transaction: DatabaseTransaction, ticket: bytes, now_ms: int) -> str | None:
    """Return the deposited text that this lookup token (`ticket`) identifies, or None if there is none or it has
    expired.
    """
    query = TEXTS.select().where(
        TEXTS.c.ticket == transaction.database.lookup("deposits.ticket", ticket),
        TEXTS.c.last_day >= now_ms // DAY_MS,
    )
    row = transaction.execute(query).first()
    return None if row is None else transaction.unpack(row.deposit, Deposit).text


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> Iterator[Deposit]:
    """Yield a patient's deposits."""
    return (transaction.unpack(row.deposit, Deposit) for row in transaction.rows_of(TEXTS, patient))


def expire(transaction: DatabaseTransaction, now_ms: int) -> None:
    """Delete the texts whose last day has passed."""
    transaction.execute(TEXTS.delete().where(TEXTS.c.last_day < now_ms // DAY_MS))
