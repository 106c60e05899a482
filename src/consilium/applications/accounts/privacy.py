"""Privacy hooks for payment notes. They cover only the notes that are linked to a patient's account."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.accounts.database.schema import NOTES
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the notes about the patient."""
    for row in transaction.rows_of(NOTES, patient):
        yield "notes", {"note": transaction.unpack(row.note, str)}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
