"""The connector's sync state: one SQLite database per source server.

It holds resource references, their patients and keyed hashes of their versions, but no content. A version counts as
submitted only after the queue has stored it. Its reference is written beforehand, so that a deletion is still
detected if the process crashes in between.
"""

from __future__ import annotations

import json
import sqlite3
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from enum import IntEnum
from pathlib import Path
from typing import Any, Final, NamedTuple

from consilium.ledger.errors import Refused

FOLDER: Final = "following"
"""The folder inside the node's `data` folder that has a subfolder for each server."""
KNOWN_FILE: Final = "known.sqlite"
KNOWN_MODE: Final = 0o600
LOCK_TIMEOUT_S: Final = 10.0
ASKED_AT_ONCE: Final = 500

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS thing (
    name TEXT PRIMARY KEY, patient TEXT NOT NULL, mark BLOB NOT NULL, fate INTEGER NOT NULL, times INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS said (what TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS handed (delivery BLOB PRIMARY KEY, names TEXT NOT NULL) WITHOUT ROWID;
DROP INDEX IF EXISTS thing_unsettled;
CREATE INDEX IF NOT EXISTS thing_again ON thing (name) WHERE fate IN (1, 2, 4);
CREATE INDEX IF NOT EXISTS thing_patient ON thing (patient);
CREATE TEMP TABLE met (name TEXT PRIMARY KEY) WITHOUT ROWID;
"""
_STANDS: Final = "name > ? AND name < ? AND fate <> 3 AND (times > 0 OR fate = 4)"
_UNMET: Final = "name NOT IN (SELECT name FROM met)"


class SyncStatus(IntEnum):
    """The sync status of a resource."""

    TAKEN = 0
    HELD = 1
    """The patient is excluded, for example by an opt-out."""
    REFUSED = 2
    GONE = 3
    LEAVING = 4
    """Submission has started, and the queue may or may not have the resource."""


class ResourceState(NamedTuple):
    """The state of one source resource.

    `mark` is the hash of its latest version, and `times` counts its submissions.
    """

    name: str
    patient: str
    mark: bytes
    fate: SyncStatus
    times: int

    @property
    def is_there(self) -> bool:
        """Whether the queue may hold an active version of the resource."""
        return self.fate is SyncStatus.LEAVING or (self.times > 0 and self.fate is not SyncStatus.GONE)


class SyncStateStore:
    """The sync state database. Methods are thread-safe, block, and raise Refused `following.unusable`."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / KNOWN_FILE
        self._lock = threading.Lock()
        with self._mapped_errors():
            self._path.touch(KNOWN_MODE)
            self._table = sqlite3.connect(
                self._path, timeout=LOCK_TIMEOUT_S, check_same_thread=False, isolation_level=None
            )
            # A power failure can lose only the latest writes, and their resources are then fetched again.
            for said in ("journal_mode = WAL", "synchronous = NORMAL"):
                self._table.execute(f"PRAGMA {said}")
            self._table.executescript(_TABLES)

    def close(self) -> None:
        """Close the database."""
        with self._lock:
            self._table.close()

    def find(self, names: Iterable[str]) -> dict[str, ResourceState]:
        """Return the stored state of the given references, omitting unknown ones."""
        asked, found = list(names), {}
        with self._open() as table:
            for start in range(0, len(asked), ASKED_AT_ONCE):
                some = asked[start : start + ASKED_AT_ONCE]
                marks = ",".join("?" * len(some))
                for row in table.execute(f"SELECT * FROM thing WHERE name IN ({marks})", some):
                    found[row[0]] = _thing(row)
        return found

    def note(self, things: Sequence[ResourceState], delivery: bytes = b"") -> None:
        """Store resource states. If `delivery` is given, also track that batch as pending."""
        with self._open() as table:
            table.execute("BEGIN IMMEDIATE")
            table.executemany("INSERT OR REPLACE INTO thing VALUES (?, ?, ?, ?, ?)", things)
            if delivery:
                names = json.dumps([one.name for one in things])
                table.execute("INSERT OR REPLACE INTO handed VALUES (?, ?)", (delivery, names))
            table.execute("COMMIT")

    def note_durably(self, things: Sequence[ResourceState]) -> None:
        """Store resource states with fsync, for data that would not be fetched again after a power failure."""
        with self._open() as table:
            table.execute("PRAGMA synchronous = FULL")
        try:
            self.note(things)
        finally:
            with self._open() as table:
                table.execute("PRAGMA synchronous = NORMAL")

    def handed(self, after: bytes, most: int) -> list[tuple[bytes, list[str]]]:
        """Return up to `most` pending batches with keys after `after`, each with its references."""
        asked = "SELECT delivery, names FROM handed WHERE delivery > ? ORDER BY delivery LIMIT ?"
        with self._open() as table:
            return [(delivery, json.loads(names)) for delivery, names in table.execute(asked, (after, most))]

    def decided(self, deliveries: Iterable[bytes]) -> None:
        """Stop tracking batches that the ledger has recorded or rejected."""
        with self._open() as table:
            table.execute("BEGIN")
            table.executemany("DELETE FROM handed WHERE delivery = ?", ((one,) for one in deliveries))
            table.execute("COMMIT")

    def unsettled(self, after: str, most: int) -> list[ResourceState]:
        """Return a page of held, rejected or possibly unsubmitted resources, ordered by reference."""
        asked = "SELECT * FROM thing WHERE fate IN (1, 2, 4) AND name > ? ORDER BY name LIMIT ?"
        with self._open() as table:
            return [_thing(row) for row in table.execute(asked, (after, most))]

    def of(self, patient: str, after: str, most: int) -> list[ResourceState]:
        """Return a page of a patient's resources, ordered by reference."""
        asked = "SELECT * FROM thing WHERE patient = ? AND fate <> 3 AND name > ? ORDER BY name LIMIT ?"
        with self._open() as table:
            return [_thing(row) for row in table.execute(asked, (patient, after, most))]

    def counts(self) -> dict[SyncStatus, int]:
        """Return the number of resources with each status."""
        with self._open() as table:
            rows = table.execute("SELECT fate, count(*) FROM thing GROUP BY fate")
            return {SyncStatus(fate): count for fate, count in rows}

    # --- reconciliation -----------------------------------------------------------------------------------------------

    def meet(self, names: Iterable[str]) -> None:
        """Mark references as present on the server."""
        with self._open() as table:
            table.execute("BEGIN")
            table.executemany("INSERT OR IGNORE INTO met VALUES (?)", ((one,) for one in names))
            table.execute("COMMIT")

    def meet_anew(self) -> None:
        """Clear the marks of the previous reconciliation."""
        with self._open() as table:
            table.execute("DELETE FROM met")

    def unmet(self, kind: str) -> tuple[int, int]:
        """Return how many submitted resources of a type are missing from the server, and the type's total."""
        asked = f"SELECT count(*) FROM thing WHERE {_STANDS}"
        with self._open() as table:
            (missing,) = table.execute(f"{asked} AND {_UNMET}", _within(kind)).fetchone()
            (there,) = table.execute(asked, _within(kind)).fetchone()
        return missing, there

    def unmet_names(self, kind: str, after: str, most: int) -> list[str]:
        """Return a page of the submitted references that are missing from the server."""
        _, end = _within(kind)
        asked = f"SELECT name FROM thing WHERE {_STANDS} AND {_UNMET} ORDER BY name LIMIT ?"
        with self._open() as table:
            return [name for (name,) in table.execute(asked, (after or f"{kind}/", end, most))]

    # --- key-value state ----------------------------------------------------------------------------------------------

    def said(self, what: str, default: Any = None) -> Any:
        """Return a stored value, such as a sync position or the URL of a running export."""
        with self._open() as table:
            row = table.execute("SELECT value FROM said WHERE what = ?", (what,)).fetchone()
        return default if row is None else json.loads(row[0])

    def say(self, what: str, value: Any) -> None:
        """Store a JSON value under a key."""
        with self._open() as table:
            table.execute("INSERT OR REPLACE INTO said VALUES (?, ?)", (what, json.dumps(value)))

    @contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        with self._lock, self._mapped_errors():
            try:
                yield self._table
            finally:
                if self._table.in_transaction:
                    self._table.execute("ROLLBACK")

    @contextmanager
    def _mapped_errors(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            raise Refused("following.unusable", f"{self._path}: {error}") from None


def _within(kind: str) -> tuple[str, str]:
    """Return the bounds of all references of a type. `0` is the character after `/`."""
    return f"{kind}/", f"{kind}0"


def _thing(row: Sequence[Any]) -> ResourceState:
    name, patient, mark, fate, times = row
    return ResourceState(name, patient, mark, SyncStatus(fate), times)
