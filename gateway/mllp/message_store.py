"""A database of the active records from HL7 v2 messages, grouped by topic (an order, an allergy list, a document).

Corrections and cancellations name only the topic, and repeated lists simply omit retracted items, so the listener
must remember each topic's records. The file holds keyed hashes, which reveal neither patient identifiers nor health
data without the institution's wallet.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from consilium.ingest.validation import demographics
from consilium.ingest.validation.demographics import Traits
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE

STANDING_FILE: Final = "messages.sqlite"
LOCK_TIMEOUT_S: Final = 10.0

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS standing (
    topic BLOB NOT NULL, reference TEXT NOT NULL, PRIMARY KEY (topic, reference)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS standing_reference ON standing (reference);
CREATE TABLE IF NOT EXISTS ending (
    delivery BLOB NOT NULL, reference TEXT NOT NULL, PRIMARY KEY (delivery, reference)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS spent (reference TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS person (reference TEXT PRIMARY KEY, traits BLOB NOT NULL) WITHOUT ROWID;
"""


class TopicRecord(NamedTuple):
    """Links a record (`Observation/v2-…`) to its topic."""

    topic: bytes
    reference: str


class ActiveRecordStore:
    """The SQLite database of active records by topic.

    Methods are thread-safe, block, and raise Refused `mllp.unusable`.
    """

    def __init__(self, path: Path) -> None:
        self._lock = threading.Lock()
        with self._locked():
            path.touch(SECRET_MODE)
            self._table = sqlite3.connect(
                path, timeout=LOCK_TIMEOUT_S, check_same_thread=False, isolation_level=None
            )
            for said in ("journal_mode = WAL", "synchronous = FULL", "secure_delete = ON"):
                self._table.execute(f"PRAGMA {said}")
            self._table.executescript(_TABLES)

    def close(self) -> None:
        """Close the database."""
        with self._lock:
            self._table.close()

    def of(self, topic: bytes) -> set[str]:
        """Return the references of a topic's active records."""
        with self._locked():
            found = self._table.execute("SELECT reference FROM standing WHERE topic = ?", (topic,))
            return {str(reference) for (reference,) in found}

    def person(self, reference: str) -> Traits | None:
        """Return a patient's stored demographics, or None if there are none."""
        with self._locked():
            found = self._table.execute("SELECT traits FROM person WHERE reference = ?", (reference,))
            row = found.fetchone()
        return None if row is None else demographics.decode(row[0])

    def begin(self, delivery: bytes, said: Iterable[TopicRecord], over: Iterable[str]) -> list[TopicRecord]:
        """Durably note a batch's new records (`said`) and pending retractions (`over`).

        Return the rows that were added.
        """
        with self._write() as table:
            rows = [(delivery, one) for one in over]
            table.executemany("INSERT OR IGNORE INTO ending VALUES (?, ?)", rows)
            return [
                one
                for one in said
                if table.execute("INSERT OR IGNORE INTO standing VALUES (?, ?)", one).rowcount
            ]

    def undo(self, delivery: bytes, begun: Iterable[TopicRecord]) -> None:
        """Discard a batch's new records and pending retractions after the ingestion queue rejected the batch."""
        with self._write() as table:
            table.execute("DELETE FROM ending WHERE delivery = ?", (delivery,))
            table.executemany("DELETE FROM standing WHERE topic = ? AND reference = ?", list(begun))

    def finish(self, delivery: bytes) -> None:
        """Apply a batch's pending retractions after the queue accepted it, and retire their references. Idempotent."""
        over = "SELECT reference FROM ending WHERE delivery = ?"
        with self._write() as table:
            table.execute(f"DELETE FROM standing WHERE reference IN ({over})", (delivery,))
            table.execute(f"INSERT OR IGNORE INTO spent {over}", (delivery,))
            table.execute("DELETE FROM ending WHERE delivery = ?", (delivery,))

    def is_spent(self, reference: str) -> bool:
        """Return whether a reference was retracted. It is never reused, because its record may have been erased."""
        with self._locked():
            found = self._table.execute("SELECT 1 FROM spent WHERE reference = ?", (reference,))
            return found.fetchone() is not None

    def describe(self, reference: str, known: Traits) -> None:
        """Store a patient's demographics."""
        with self._write() as table:
            table.execute(
                "INSERT OR REPLACE INTO person VALUES (?, ?)", (reference, demographics.encode(known))
            )

    def forget(self, is_theirs: Callable[[str], bool]) -> None:
        """Durably erase the demographics and records whose references match `is_theirs`."""
        known = "SELECT reference FROM person UNION SELECT reference FROM standing"
        with self._locked():
            references = [one for (one,) in self._table.execute(known)]
        rows = [(one,) for one in references if is_theirs(one)]
        with self._write() as table:
            table.executemany("DELETE FROM person WHERE reference = ?", rows)
            table.executemany("DELETE FROM standing WHERE reference = ?", rows)
        with self._locked():  # The write-ahead log still holds the deleted rows.
            self._table.execute("PRAGMA wal_checkpoint(TRUNCATE)")

    @contextmanager
    def _write(self) -> Iterator[sqlite3.Connection]:
        with self._locked():
            self._table.execute("BEGIN IMMEDIATE")
            try:
                yield self._table
            except BaseException:
                self._table.execute("ROLLBACK")
                raise
            self._table.execute("COMMIT")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except (sqlite3.Error, OSError) as error:
                raise Refused("mllp.unusable", str(error)) from None
