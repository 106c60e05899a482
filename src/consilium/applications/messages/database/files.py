"""Attachments, and the uploads from which they are assembled."""

from __future__ import annotations

import hashlib
from typing import Final

import sqlalchemy as sa

from consilium.applications.messages.database.schema import FILES, UPLOADS
from consilium.applications.messages.errors import MISSING_FILE, RATE_LIMITED, UNKNOWN_THREAD
from consilium.applications.messages.model import (
    FILES_BYTES_MAX,
    PIECE_BYTES,
    Attachment,
    FileReference,
    Thread,
)
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction

UPLOAD_LIFETIME_MS: Final = DAY_MS
UPLOADS_BYTES_MAX: Final = 4 * FILES_BYTES_MAX
UPLOADS_PARTS_MAX: Final = 4_096
"""A patient's unsent uploads are limited in size and in the number of parts."""


class Upload:
    """One file that one writer uploads in parts. The parts may arrive in any order, and more than once."""

    def __init__(self, transaction: DatabaseTransaction, patient: bytes, writer: bytes, sha256: str) -> None:
        self._transaction = transaction
        self._patient_ref = transaction.database.patient_ref(patient)
        self._key = transaction.database.lookup("messages.upload", patient, writer, sha256)

    def add(self, start: int, content: bytes, time_ms: int) -> None:
        """Store a part. Raises Refused `messages.rate_limited`."""
        transaction = self._transaction
        row = {
            "key": self._key,
            "start": start,
            "patient": self._patient_ref,
            "size": len(content),
            "until_ms": time_ms + UPLOAD_LIFETIME_MS,
            "content": transaction.encrypt(self._patient_ref, content),
        }
        expire_uploads(transaction, time_ms)
        transaction.upsert(UPLOADS, row)
        query = sa.select(sa.func.count().label("parts"), sa.func.sum(UPLOADS.c.size).label("size"))
        totals = transaction.execute(query.where(UPLOADS.c.patient == self._patient_ref)).one()
        if totals.parts > UPLOADS_PARTS_MAX or totals.size > UPLOADS_BYTES_MAX:
            raise RATE_LIMITED("too many attachments were uploaded and not sent; they expire after a day")

    def received_bytes(self) -> int:
        """Return how many bytes have arrived without a gap."""
        query = sa.select(UPLOADS.c.start, UPLOADS.c.size).where(UPLOADS.c.key == self._key)
        end_offset = 0
        for part in self._transaction.execute(query.order_by(UPLOADS.c.start)).all():
            if part.start <= end_offset:
                end_offset = max(end_offset, part.start + part.size)
        return end_offset

    def assemble(self, file: FileReference) -> bytes:
        """Return the whole file, and delete its parts. Raises Refused `messages.missing_file`."""
        content = bytearray(file.size)
        for page in self._transaction.pages(UPLOADS, UPLOADS.c.key == self._key):
            for row in page:
                content[row.start : row.start + row.size] = self._transaction.decrypt(row.content)
        if len(content) != file.size or hashlib.sha256(content).hexdigest() != file.sha256:
            raise MISSING_FILE(file.sha256)
        self._transaction.execute(UPLOADS.delete().where(UPLOADS.c.key == self._key))
        return bytes(content)


def expire_uploads(transaction: DatabaseTransaction, time_ms: int) -> None:
    """Delete the uploads whose message was never sent."""
    transaction.execute(UPLOADS.delete().where(UPLOADS.c.until_ms < time_ms))


def put(transaction: DatabaseTransaction, thread: Thread, sha256: str, content: bytes) -> None:
    """Store an attachment, unless the thread already has one with this content."""
    patient_ref = transaction.database.patient_ref(bytes.fromhex(thread.patient))
    row = {"key": _key(transaction, thread, sha256), "patient": patient_ref}
    for piece_number, start in enumerate(range(0, len(content), PIECE_BYTES)):
        encrypted_piece = transaction.encrypt(patient_ref, content[start : start + PIECE_BYTES])
        transaction.insert_new(FILES, row | {"piece": piece_number, "content": encrypted_piece})


def piece(transaction: DatabaseTransaction, thread: Thread, sha256: str, piece_number: int) -> bytes:
    """Return one piece of a thread's attachment. Raises Refused `messages.unknown_thread`."""
    query = FILES.select().where(
        FILES.c.key == _key(transaction, thread, sha256), FILES.c.piece == piece_number
    )
    if (row := transaction.execute(query).first()) is None:
        raise UNKNOWN_THREAD(f"the conversation has no attachment {sha256} with a piece {piece_number}")
    return transaction.decrypt(row.content)


def delete(transaction: DatabaseTransaction, thread: Thread, sha256: str) -> None:
    """Delete one of a thread's attachments."""
    transaction.execute(FILES.delete().where(FILES.c.key == _key(transaction, thread, sha256)))


def pieces_of(attachment: Attachment) -> range:
    """Return the numbers of an attachment's pieces."""
    return range(-(-attachment.size // PIECE_BYTES))


def content_of(transaction: DatabaseTransaction, thread: Thread, attachment: Attachment) -> bytes:
    """Return a whole attachment."""
    return b"".join(
        piece(transaction, thread, attachment.sha256, piece_number) for piece_number in pieces_of(attachment)
    )


def _key(transaction: DatabaseTransaction, thread: Thread, sha256: str) -> bytes:
    return transaction.database.lookup("messages.file", thread.id, sha256)
