"""The ingestion queue's SQLite file, in WAL mode with fsync on each commit. Several processes may open it."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from consilium.ledger.errors import Refused

INBOX_FILE: Final = "receiving.sqlite"
INBOX_MODE: Final = 0o600
LOCK_TIMEOUT_S: Final = 10.0

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS delivery (
    number INTEGER PRIMARY KEY AUTOINCREMENT, key BLOB NOT NULL UNIQUE, records BLOB NOT NULL, waiting INTEGER NOT NULL,
    height INTEGER NOT NULL, code TEXT NOT NULL, at_ms INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS share (
    number INTEGER PRIMARY KEY AUTOINCREMENT, delivery INTEGER NOT NULL, person BLOB NOT NULL, batch BLOB,
    sealed BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS queue (person BLOB PRIMARY KEY, after_ms INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS person (identity BLOB PRIMARY KEY, sealed BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS name (mark BLOB PRIMARY KEY, person BLOB NOT NULL, record BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS record (
    record BLOB PRIMARY KEY, person BLOB NOT NULL, delivery INTEGER NOT NULL, stands BLOB NOT NULL, before BLOB
);
CREATE TABLE IF NOT EXISTS run (
    digest BLOB PRIMARY KEY, person BLOB NOT NULL, same BLOB NOT NULL, is_done INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS ordered (erasure BLOB PRIMARY KEY, due_ms INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS unlinked (mark BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS room (one INTEGER PRIMARY KEY CHECK (one = 1), bytes INTEGER NOT NULL);
INSERT OR IGNORE INTO room VALUES (1, 0);
CREATE INDEX IF NOT EXISTS share_person ON share (person, number);
CREATE INDEX IF NOT EXISTS queue_after ON queue (after_ms);
CREATE INDEX IF NOT EXISTS delivery_at ON delivery (at_ms);
"""


class InboxFile:
    """The queue's connections.

    Methods are thread-safe, block, and raise Refused `receiving.full`, `receiving.unusable`.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock, self._reading = threading.Lock(), threading.Lock()
        with self._mapped_errors():
            path.touch(INBOX_MODE)
            self._table = _connected(path)
            self._table.executescript(_TABLES)
            self._read_table = _connected(path)
            """A separate connection, so that readers do not wait for a writer's fsync."""

    def close(self) -> None:
        """Close both connections."""
        with self._lock, self._reading:
            self._table.close()
            self._read_table.close()

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """Yield the read connection."""
        with self._reading, self._mapped_errors():
            yield self._read_table

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """Yield the write connection inside a transaction, which is durable when the block ends."""
        with self._lock, self._mapped_errors():
            self._table.execute("BEGIN IMMEDIATE")  # Another process may also be writing.
            try:
                yield self._table
            except BaseException:
                self._table.execute("ROLLBACK")
                raise
            self._table.execute("COMMIT")

    def scrub(self) -> None:
        """Truncate the write-ahead log, which may still hold deleted data."""
        with self._lock, self._mapped_errors():
            is_busy, _, _ = self._table.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        if is_busy:
            raise Refused("receiving.unusable", f"{self._path}: other readers are blocking the checkpoint")

    @contextmanager
    def _mapped_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            code = "receiving.full" if "full" in str(error) else "receiving.unusable"
            raise Refused(code, f"{self._path}: {error}") from None
        except OSError as error:
            raise Refused("receiving.unusable", f"{self._path}: {error.strerror}") from None


def _connected(path: Path) -> sqlite3.Connection:
    table = sqlite3.connect(path, timeout=LOCK_TIMEOUT_S, check_same_thread=False, isolation_level=None)
    for said in ("journal_mode = WAL", "synchronous = FULL", "secure_delete = ON"):
        table.execute(f"PRAGMA {said}")
    return table
