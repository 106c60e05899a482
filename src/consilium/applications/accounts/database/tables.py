"""The queries of an institution's payment notes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from consilium.applications.accounts.database.schema import NOTES
from consilium.database import DatabaseTransaction

NOTES_PER_QUERY: Final = 500


def put_notes(
    transaction: DatabaseTransaction, notes: Mapping[bytes, str], patient: bytes | None = None
) -> None:
    """Store notes by their payments' transaction ids, under the key of the patient whom they are about."""
    ref = None if patient is None else transaction.database.patient_ref(patient)
    rows = [
        {"key": _key(transaction, one), "patient": ref, "note": transaction.pack(ref, note)}
        for one, note in notes.items()
    ]
    transaction.upsert(NOTES, rows)


def notes_of(transaction: DatabaseTransaction, payments: Sequence[bytes]) -> dict[bytes, str]:
    """Return the notes of those of the payments that have one, by transaction id."""
    found = {}
    for start in range(0, len(payments), NOTES_PER_QUERY):
        ids = {_key(transaction, one): one for one in payments[start : start + NOTES_PER_QUERY]}
        for row in transaction.execute(NOTES.select().where(NOTES.c.key.in_(list(ids)))):
            found[ids[row.key]] = transaction.unpack(row.note, str)
    return found


def _key(transaction: DatabaseTransaction, payment: bytes) -> bytes:
    return transaction.database.lookup("accounts.note", payment)
