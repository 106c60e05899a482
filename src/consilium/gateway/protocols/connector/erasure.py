"""Erase a patient's ids from the connector's sync state.

Each of the source server's patients (a *subject*) has a key, which encrypts their ids even before they have an
account. An erasure destroys that key. Keyed hashes remain, so that the connector does not fetch the resources again.
"""

from __future__ import annotations

from collections.abc import Iterable

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, PatientRef
from consilium.gateway.protocols.connector.tables import (
    BATCHES,
    ERASED_ROW,
    ERASED_SUBJECTS,
    RESOURCES,
    SCHEMA,
    SUBJECT_MARKS,
)
from consilium.ingest.queue.erasure import identifier_hashes
from consilium.ingest.queue.inbox import ROWS_PER_STATEMENT
from consilium.ingest.queue.tables import BLOCKED


@SCHEMA.before_erasure
def erase_subjects_of(transaction: DatabaseTransaction, identity: bytes) -> None:
    """Erase the subjects that have one of a patient's references or record numbers. It is idempotent."""
    keyed_hashes = identifier_hashes(transaction, identity)
    for start in range(0, len(keyed_hashes), ROWS_PER_STATEMENT):
        batch_condition = SUBJECT_MARKS.c.mark.in_(keyed_hashes[start : start + ROWS_PER_STATEMENT])
        subjects = transaction.execute(sa.select(SUBJECT_MARKS.c.patient).where(batch_condition).distinct())
        erase_subjects(transaction, subjects.scalars().all())


@SCHEMA.after_restore
def _erase_restored_subjects(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """Erase the subjects that were blocked after the backup, even if the restore could not repeat their erasure."""
    erase_blocked_subjects(transaction)
    return []


def erase_blocked_subjects(transaction: DatabaseTransaction) -> None:
    """Erase every subject whose reference or record number the ingestion queue has blocked.

    This reads the whole table of blocks, so routine operations must not call it.
    """
    columns = SUBJECT_MARKS.c
    blocked_subjects = (
        sa.select(columns.patient).where(columns.mark.in_(sa.select(BLOCKED.c.mark))).distinct()
    )
    erase_subjects(transaction, transaction.execute(blocked_subjects).scalars().all())


def erase_subjects(transaction: DatabaseTransaction, subjects: Iterable[PatientRef]) -> None:
    """Remove the ids of these subjects, and retire their keys."""
    for subject in subjects:
        transaction.execute(RESOURCES.update().where(RESOURCES.c.patient == subject).values(ERASED_ROW))
        for table in (BATCHES, SUBJECT_MARKS):
            transaction.execute(table.delete().where(table.c.patient == subject))
        transaction.insert_new(ERASED_SUBJECTS, {"subject": subject})
        transaction.retire_key(subject)
