"""The patients about whose erasure a remote member asks its validators.

A node sees every erasure in its blocks. A remote member has no blocks, and its other tables hold only keyed hashes of
its patients' ids, so this table lists the ids. All functions block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import sqlalchemy as sa

from consilium.database import erased_patients
from consilium.database.connection import Database
from consilium.database.schema import ERASURES, StoreSchema, patient_column

SCHEMA: Final = StoreSchema("watched_patients")
PATIENTS: Final = SCHEMA.table(
    "patients",
    patient_column(primary_key=True),
    sa.Column("account", sa.LargeBinary, nullable=False),
    retainable=False,
)


def add(database: Database, patients: Collection[bytes]) -> None:
    """List patients, except those whom the database has already erased."""
    database.prepare(SCHEMA)
    with database.write() as transaction:
        for patient in transaction.without_erased(PATIENTS, patients):
            patient_ref = database.patient_ref(patient)
            transaction.insert_new(
                PATIENTS, {"patient": patient_ref, "account": transaction.encrypt(patient_ref, patient)}
            )


def page(database: Database, after: bytes, limit: int) -> tuple[list[bytes], bytes]:
    """Return the listed patients after a position, which begins empty, and the next position."""
    database.prepare(SCHEMA)
    query = PATIENTS.select().where(PATIENTS.c.patient > after).order_by(PATIENTS.c.patient).limit(limit)
    with database.read() as transaction:
        rows = transaction.execute(query).all()
        transaction.load_keys([row.patient for row in rows])
        return [transaction.decrypt(row.account) for row in rows], rows[-1].patient if rows else after


def retained_stores(database: Database) -> dict[bytes, frozenset[str]]:
    """Return the erased patients who still have rows under a retention rule, each with the names of those stores."""
    database.prepare(erased_patients.SCHEMA)
    with database.read() as transaction:
        patients = {
            transaction.decrypt(row.account)[: erased_patients.ACCOUNT_BYTES]
            for rows in transaction.pages(ERASURES)
            for row in rows
        }
        patients_by_ref = {database.patient_ref(patient): patient for patient in patients}
        stores_by_ref = erased_patients.retained_stores(transaction, list(patients_by_ref))
    return {patients_by_ref[patient_ref]: stores for patient_ref, stores in stores_by_ref.items() if stores}
