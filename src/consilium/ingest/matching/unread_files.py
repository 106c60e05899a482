"""Queue the files that keep a letter restricted, because they are scans or because the machine was busy."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from consilium.database import Database, DatabaseTransaction
from consilium.ingest.classification.classifier import Classified
from consilium.ingest.matching.tables import UNREAD_FILES


class UnreadFile(NamedTuple):
    """A patient's account, and the result of `letters.file_digest`."""

    patient: bytes
    digest: bytes


def readable_later(
    database: Database, patient: bytes, classifications: Iterable[Classified]
) -> set[UnreadFile]:
    """Return the unread files that this institution may be able to read."""
    reads_scans = database.config is not None and bool(database.config.intake.scan_languages)
    return {
        UnreadFile(patient, digest)
        for classification in classifications
        for digest, is_scan in classification.unread_files
        if reads_scans or not is_scan
    }


def queue(database: Database, files: Iterable[UnreadFile]) -> None:
    """Durably queue files. This blocks."""
    with database.write() as transaction:
        for file in files:
            owner = database.patient_ref(file.patient)
            if transaction.admits(UNREAD_FILES, owner):
                row = {"id": _id_of(transaction, file), "patient": owner, "due_ms": 0}
                transaction.insert_new(UNREAD_FILES, [row | {"value": transaction.pack(owner, file)}])


def finish(database: Database, file: UnreadFile) -> None:
    """Take a file off the queue. This blocks."""
    with database.write() as transaction:
        transaction.execute(UNREAD_FILES.delete().where(UNREAD_FILES.c.id == _id_of(transaction, file)))


def _id_of(transaction: DatabaseTransaction, file: UnreadFile) -> bytes:
    return transaction.database.lookup("intake.unread_file", *file)
