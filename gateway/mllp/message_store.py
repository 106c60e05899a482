"""What senders have said so far, by what it is about: an order's results, a patient's allergies, a document.

A message that corrects or takes back names an order or a document, and lists that are repeated just leave out what
stands no more. So it is kept which records came of what. The file has marks and names that say nothing to who has no
wallet of the institution: neither numbers of patients nor anything of their health.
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


class Said(NamedTuple):
    """That a record (`Observation/v2-…`) is part of a topic."""

    topic: bytes
    reference: str


class Standing:
    """See the module. Methods block for the disk, and may be called from any thread. They raise Refused
    `mllp.unusable`."""

    def __init__(self, path: Path) -> None:
        self._lock = threading.Lock()
        with self._told():
            path.touch(SECRET_MODE)
            self._table = sqlite3.connect(
                path, timeout=LOCK_TIMEOUT_S, check_same_thread=False, isolation_level=None
            )
            for said in ("journal_mode = WAL", "synchronous = FULL", "secure_delete = ON"):
                self._table.execute(f"PRAGMA {said}")
            self._table.executescript(_TABLES)

    def close(self) -> None:
        """Give the file back."""
        with self._lock:
            self._table.close()

    def of(self, topic: bytes) -> set[str]:
        """What stands under a topic."""
        with self._told():
            found = self._table.execute("SELECT reference FROM standing WHERE topic = ?", (topic,))
            return {str(reference) for (reference,) in found}

    def person(self, reference: str) -> Traits | None:
        """How a patient was described; None where nobody did."""
        with self._told():
            found = self._table.execute("SELECT traits FROM person WHERE reference = ?", (reference,))
            row = found.fetchone()
        return None if row is None else demographics.decode(row[0])

    def begin(self, delivery: bytes, said: Iterable[Said], over: Iterable[str]) -> list[Said]:
        """What is `said` is about to be recorded, and what is `over` to end. Returns what was not there. Durable on
        return."""
        with self._write() as table:
            rows = [(delivery, one) for one in over]
            table.executemany("INSERT OR IGNORE INTO ending VALUES (?, ?)", rows)
            return [
                one
                for one in said
                if table.execute("INSERT OR IGNORE INTO standing VALUES (?, ?)", one).rowcount
            ]

    def undo(self, delivery: bytes, begun: Iterable[Said]) -> None:
        """The delivery was refused."""
        with self._write() as table:
            table.execute("DELETE FROM ending WHERE delivery = ?", (delivery,))
            table.executemany("DELETE FROM standing WHERE topic = ? AND reference = ?", list(begun))

    def finish(self, delivery: bytes) -> None:
        """The road has it: what was to end stands no more, and its names are spent. Doing it again changes nothing."""
        over = "SELECT reference FROM ending WHERE delivery = ?"
        with self._write() as table:
            table.execute(f"DELETE FROM standing WHERE reference IN ({over})", (delivery,))
            table.execute(f"INSERT OR IGNORE INTO spent {over}", (delivery,))
            table.execute("DELETE FROM ending WHERE delivery = ?", (delivery,))

    def is_spent(self, reference: str) -> bool:
        """Whether what had this name was taken back. What is said anew is another record: the old one may be erased."""
        with self._told():
            found = self._table.execute("SELECT 1 FROM spent WHERE reference = ?", (reference,))
            return found.fetchone() is not None

    def describe(self, reference: str, known: Traits) -> None:
        """The patient is taken in under this description."""
        with self._write() as table:
            table.execute(
                "INSERT OR REPLACE INTO person VALUES (?, ?)", (reference, demographics.encode(known))
            )

    def forget(self, is_theirs: Callable[[str], bool]) -> None:
        """Destroy what is known of a patient, and of the records whose names are theirs. Durable on return."""
        known = "SELECT reference FROM person UNION SELECT reference FROM standing"
        with self._told():
            references = [one for (one,) in self._table.execute(known)]
        rows = [(one,) for one in references if is_theirs(one)]
        with self._write() as table:
            table.executemany("DELETE FROM person WHERE reference = ?", rows)
            table.executemany("DELETE FROM standing WHERE reference = ?", rows)
        with self._told():  # the log beside the file keeps what was deleted for a while
            self._table.execute("PRAGMA wal_checkpoint(TRUNCATE)")

    @contextmanager
    def _write(self) -> Iterator[sqlite3.Connection]:
        with self._told():
            self._table.execute("BEGIN IMMEDIATE")
            try:
                yield self._table
            except BaseException:
                self._table.execute("ROLLBACK")
                raise
            self._table.execute("COMMIT")

    @contextmanager
    def _told(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except (sqlite3.Error, OSError) as error:
                raise Refused("mllp.unusable", str(error)) from None
