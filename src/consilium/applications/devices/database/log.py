"""Append to a gateway's log.

Each entry has a random salt that is encrypted with its content. After an erasure only the salted hash remains, and
nobody can test a guess against it.
"""

from __future__ import annotations

from functools import cache
from secrets import token_bytes
from typing import TYPE_CHECKING, Any, NamedTuple

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.entries import SALT_BYTES, Entry, leaf_of
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef


class Content(NamedTuple):
    """An encoded log entry and its salt."""

    raw: bytes
    salt: bytes


class LogWriter:
    """Collects entries for the current minute, and writes them together in `flush`."""

    def __init__(self, transaction: DatabaseTransaction, now_ms: int) -> None:
        self._transaction = transaction
        last_entry = transaction.execute(_select_last_entry()).first()
        # Pruning and a restore remove entries, but a batch's numbers must never be used again.
        self._number: int = max(last_entry.number if last_entry else 0, last_batched(transaction))
        self._minute: int = max(now_ms // MINUTE_MS, last_entry.minute if last_entry else 0)
        self._entries: list[dict[str, Any]] = []
        self._contents: list[dict[str, Any]] = []

    def add_hash(self, entry: Entry) -> tuple[int, Content]:
        """Add an entry whose content the caller stores. Return its number and content."""
        content = Content(codec.encode(entry), token_bytes(SALT_BYTES))
        self._number += 1
        self._entries.append({"number": self._number, "minute": self._minute, "leaf": leaf_of(*content)})
        return self._number, content

    def add(self, entry: Entry, patient: PatientRef | None) -> None:
        """Add an entry about a patient, or about a device only."""
        self._contents.append(content_row(self._transaction, *self.add_hash(entry), patient))

    def flush(self) -> None:
        """Write the collected entries."""
        self._transaction.insert(tables.ENTRIES, self._entries)
        self._transaction.insert(tables.CONTENTS, self._contents)
        self._entries, self._contents = [], []


def append(transaction: DatabaseTransaction, entry: Entry, patient: PatientRef | None, now_ms: int) -> None:
    """Append one entry to the log for the current minute."""
    log = LogWriter(transaction, now_ms)
    log.add(entry, patient)
    log.flush()


def content_row(
    transaction: DatabaseTransaction, entry_number: int, content: Content, patient: PatientRef | None
) -> dict[str, Any]:
    """Return the row that stores a log entry's encrypted content in the `contents` table."""
    return {"entry": entry_number, "patient": patient, "content": transaction.pack(patient, content)}


def last_batched(transaction: DatabaseTransaction) -> int:
    """Return the number of the last entry that belongs to a batch."""
    return transaction.execute(_select_last_batched()).scalar() or 0


@cache
def _select_last_entry() -> sa.Executable:
    return tables.ENTRIES.select().order_by(tables.ENTRIES.c.number.desc()).limit(1)


@cache
def _select_last_batched() -> sa.Executable:
    return sa.select(sa.func.max(tables.BATCHES.c.last_entry))
