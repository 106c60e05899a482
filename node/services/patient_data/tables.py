"""The entries of the disclosure log. A patient's key encrypts their entries, and their erasure deletes them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import sqlalchemy as sa
from nacl.utils import random

from consilium.client.rpc.disclosure_log import Disclosure, DisclosureEntry
from consilium.database import DatabaseTransaction, StoreSchema, patient_column

SALT_BYTES: Final = 32

SCHEMA: Final = StoreSchema("disclosures")
ENTRIES: Final = SCHEMA.table(
    "entries",
    patient_column(primary_key=True),
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("key", sa.LargeBinary, nullable=False, index=True),  # a keyed hash of patient and disclosure
    sa.Column("entry", sa.LargeBinary, nullable=False),  # with the sequence number of its leaf
)


def append(
    transaction: DatabaseTransaction,
    disclosure: Disclosure,
    patients: Sequence[bytes],
    write_leaves: Callable[[Sequence[DisclosureEntry]], Sequence[int]],
) -> int:
    """Add an entry for each patient who has none for this disclosure, and return their number.

    `write_leaves` makes the entries' leaves durable and returns their sequence numbers. If the transaction then fails,
    those leaves belong to no entry, which does no harm.
    """
    database, columns = transaction.database, ENTRIES.c
    lookup_parts = (disclosure.application, disclosure.reference, disclosure.recipient)
    keys_by_patient = {
        patient: database.lookup("disclosures.entry", patient, *lookup_parts) for patient in patients
    }
    existing_keys = set(
        transaction.execute(sa.select(columns.key).where(columns.key.in_(keys_by_patient.values()))).scalars()
    )
    refs_by_patient = {
        patient: database.patient_ref(patient)
        for patient, key in keys_by_patient.items()
        if key not in existing_keys
    }
    if not refs_by_patient:
        return 0
    last_number_query = (
        sa.select(columns.patient, sa.func.max(columns.number).label("last"))
        .where(columns.patient.in_(refs_by_patient.values()))
        .group_by(columns.patient)
    )
    last_number_by_ref: dict[bytes, int] = {
        row.patient: row.last for row in transaction.execute(last_number_query)
    }
    entries = [
        DisclosureEntry(patient, last_number_by_ref.get(patient_ref, 0) + 1, disclosure, random(SALT_BYTES))
        for patient, patient_ref in refs_by_patient.items()
    ]
    database.keys.create(refs_by_patient.values())
    transaction.load_keys([*refs_by_patient.values()])
    rows = [
        {
            "patient": refs_by_patient[entry.patient],
            "number": entry.number,
            "key": keys_by_patient[entry.patient],
            "entry": transaction.pack(refs_by_patient[entry.patient], (entry, sequence)),
        }
        for entry, sequence in zip(entries, write_leaves(entries), strict=True)
    ]
    transaction.insert(ENTRIES, rows)
    return len(rows)


def entries_of(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[DisclosureEntry, int]]:
    """Yield a patient's entries in order, each with the sequence number of its leaf."""
    for row in transaction.rows_of(ENTRIES, patient):
        yield transaction.unpack(row.entry, tuple[DisclosureEntry, int])
