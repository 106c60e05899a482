"""Find a patient's account by a medical record number, for commands that have no gateway."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.database import Database
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import record_number_keys

_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}


def find_account(database: Database, identifiers: Iterable[str]) -> bytes | None:
    """Return the account whose record number is among identifiers of the form `system|value`, if exactly one is.

    This blocks, and raises Refused `database.*`.
    """
    numbers = [
        {"type": _MEDICAL_RECORD, "system": system, "value": value}
        for system, _, value in (identifier.partition("|") for identifier in identifiers)
    ]
    keys = record_number_keys(numbers)
    if not keys:
        return None
    journal = IntakeJournal(database)
    accounts = {patient.identity for key in keys for patient in journal.known_by(key)} - {b""}
    accounts = journal.one_per_patient(accounts)
    return accounts.pop() if len(accounts) == 1 else None
