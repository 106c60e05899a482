"""Erase a patient's ids from the connector's sync state.

Each of the source server's patients (a *subject*) has a key, which encrypts their ids even before they have an
account. An erasure destroys that key. Keyed hashes remain, so that the connector does not fetch the resources again.
"""

from __future__ import annotations

from collections.abc import Iterable

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, PatientRef
from consilium.gateway.connector.tables import (
    BATCHES,
    ERASED_ROW,
    ERASED_SUBJECTS,
    RESOURCES,
    SCHEMA,
    SUBJECT_MARKS,
)
from consilium.ingest.queue.tables import BLOCKED


@SCHEMA.before_erasure
def erase_blocked_subjects(transaction: DatabaseTransaction, identity: bytes) -> None:
    """Erase the subjects whose reference or record number the ingestion queue has blocked. It is idempotent.

    The queue's own erasure hook runs first, and blocks those of the patient who is being erased.
    """
    marks = SUBJECT_MARKS.c
    blocked = sa.select(marks.patient).where(marks.mark.in_(sa.select(BLOCKED.c.mark))).distinct()
    erase_subjects(transaction, transaction.execute(blocked).scalars().all())


def erase_subjects(transaction: DatabaseTransaction, subjects: Iterable[PatientRef]) -> None:
    """Remove the ids of these subjects, and retire their keys."""
    for subject in subjects:
        transaction.execute(RESOURCES.update().where(RESOURCES.c.patient == subject).values(ERASED_ROW))
        for table in (BATCHES, SUBJECT_MARKS):
            transaction.execute(table.delete().where(table.c.patient == subject))
        transaction.insert_new(ERASED_SUBJECTS, {"subject": subject})
        transaction.retire_key(subject)
