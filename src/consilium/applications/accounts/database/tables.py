"""Database queries for an institution's payment notes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from consilium.applications.accounts.database.schema import NOTES
from consilium.database import DatabaseTransaction

NOTES_PER_QUERY: Final = 500


def put_notes(
    transaction: DatabaseTransaction, notes: Mapping[bytes, str], patient: bytes | None = None
) -> None:
    """Store notes by the transaction ids of their payments. If `patient` is given, encrypt them under that patient's
    key.
    """
    patient_ref = None if patient is None else transaction.database.patient_ref(patient)
    rows = [
        {
            "key": _key(transaction, transaction_id),
            "patient": patient_ref,
            "note": transaction.pack(patient_ref, note),
        }
        for transaction_id, note in notes.items()
    ]
    transaction.upsert(NOTES, rows)


def notes_of(transaction: DatabaseTransaction, payment_ids: Sequence[bytes]) -> dict[bytes, str]:
    """Return the notes for the given payments, by transaction id. Payments without a note are omitted."""
    notes_by_payment = {}
    for start in range(0, len(payment_ids), NOTES_PER_QUERY):
        payments_by_key = {
            _key(transaction, payment_id): payment_id
            for payment_id in payment_ids[start : start + NOTES_PER_QUERY]
        }
        for row in transaction.execute(NOTES.select().where(NOTES.c.key.in_(list(payments_by_key)))):
            notes_by_payment[payments_by_key[row.key]] = transaction.unpack(row.note, str)
    return notes_by_payment


def _key(transaction: DatabaseTransaction, payment_id: bytes) -> bytes:
    return transaction.database.lookup("accounts.note", payment_id)
