"""The store that says which of the institution's own Patient records report a death.

Only `appkit.deaths` draws conclusions from it. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

import sqlalchemy as sa

from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

PATIENTS_PER_QUERY: Final = 500

SCHEMA: Final = StoreSchema("recorded_deaths", after=("consilium.database.account_links",))
PATIENTS: Final = SCHEMA.table(
    "patients",
    patient_column(primary_key=True),
    sa.Column("records", sa.LargeBinary, nullable=False),
    retainable=False,
)
"""The ids of each patient's records that report a death that still holds. A living patient has a row with no ids,
and a patient whom only an earlier release has recorded has no row until the gateway has read their records.
"""
_RECORDS_OF: Final = sa.select(PATIENTS.c.records).where(PATIENTS.c.patient == sa.bindparam("of"))


def records_of(transaction: DatabaseTransaction, patient: bytes) -> frozenset[bytes] | None:
    """Return the ids of the records that report a patient's death, or None if the patient has no row."""
    records = transaction.execute(_RECORDS_OF, {"of": transaction.database.patient_ref(patient)}).scalar()
    return None if records is None else transaction.unpack(records, frozenset[bytes])


def among(transaction: DatabaseTransaction, patients: Collection[bytes]) -> set[bytes]:
    """Return the patients whose death the institution has recorded."""
    patients_by_ref = {transaction.database.patient_ref(patient): patient for patient in patients}
    refs = list(patients_by_ref)
    return {
        patients_by_ref[row.patient]
        for start in range(0, len(refs), PATIENTS_PER_QUERY)
        for row in transaction.execute(
            PATIENTS.select().where(PATIENTS.c.patient.in_(refs[start : start + PATIENTS_PER_QUERY]))
        ).all()
        if transaction.unpack(row.records, frozenset[bytes])
    }


def put(transaction: DatabaseTransaction, patient: bytes, record_ids: Collection[bytes]) -> None:
    """Replace the ids of the records that report a patient's death."""
    owner = transaction.database.patient_ref(patient)
    transaction.upsert(PATIENTS, {"patient": owner, "records": transaction.pack(owner, sorted(record_ids))})


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Forget the reports of death that were erased from the chart."""
    record_ids = records_of(transaction, patient) or frozenset()
    if erased_ids := set(filter(is_erased, record_ids)):
        put(transaction, patient, record_ids - erased_ids)
