"""The institution's private SQLite patient index and lookup log.

A patient is stored under a *locator*, a hash of this institution and the tag of a national identifier. Two indexes
therefore cannot be correlated, and a stolen one cannot be searched without k members of the tag key. A match
returns a value that was encrypted at registration for holders of the tag.

Every lookup is logged before it is answered. Misses are kept for a year, and matches for the period of an
accounting of disclosures (45 CFR 164.528: six years).
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused

DIRECTORY_MODE: Final = 0o600
LOCK_TIMEOUT_S: Final = 10.0
QUESTIONS_KEPT_MS: Final = 366 * DAY_MS
HITS_KEPT_MS: Final = 6 * 366 * DAY_MS
LINES_MAX: Final = 10_000
"""The maximum number of lookups shown to a patient, newest first."""
NUMBERS_PER_PATIENT_MAX: Final = 16

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS person (
    locator BLOB PRIMARY KEY, patient BLOB NOT NULL, sealed BLOB NOT NULL, agreed TEXT NOT NULL,
    since_ms INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS question (
    digest BLOB PRIMARY KEY, at_ms INTEGER NOT NULL, kind TEXT NOT NULL, institution BLOB NOT NULL, asker BLOB NOT NULL,
    patient BLOB
);
CREATE INDEX IF NOT EXISTS person_patient ON person (patient);
CREATE INDEX IF NOT EXISTS question_rate ON question (institution, kind, at_ms);
CREATE INDEX IF NOT EXISTS question_patient ON question (patient, at_ms);
"""


class LookupLogEntry(NamedTuple):
    """A log entry for a lookup that matched a patient."""

    at_ms: int
    institution: bytes
    asker: bytes


class Directory:
    """The patient index. Methods block on disk I/O, and raise Refused `patients.directory_unusable`."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def register(self, patient: bytes, locator: bytes, sealed: bytes, agreed: str, now_ms: int) -> None:
        """Durably register a patient under a locator.

        Raises Refused `patients.number_taken` if it belongs to another patient, or `patients.too_many_numbers`.
        """
        with self._open() as table:
            found = table.execute("SELECT patient FROM person WHERE locator = ?", (locator,)).fetchone()
            if found is not None and found[0] != patient:
                raise Refused("patients.number_taken", found[0].hex())
            count = table.execute("SELECT count(*) FROM person WHERE patient = ?", (patient,)).fetchone()[0]
            if found is None and count >= NUMBERS_PER_PATIENT_MAX:
                raise Refused("patients.too_many_numbers", f"the limit is {NUMBERS_PER_PATIENT_MAX}")
            row = (locator, patient, sealed, agreed, now_ms)
            table.execute("INSERT OR REPLACE INTO person VALUES (?, ?, ?, ?, ?)", row)

    def note(
        self, digest: bytes, kind: str, institution: bytes, asker: bytes, now_ms: int, limit: int
    ) -> None:
        """Durably log a lookup request. Repeats of the same request are logged once.

        Raises Refused `patients.too_often` if the institution made `limit` requests of this kind within a day.
        """
        with self._open() as table:
            if table.execute("SELECT 1 FROM question WHERE digest = ?", (digest,)).fetchone():
                return
            # Ignore future-dated entries from a wrong clock, which would otherwise count for more than a day.
            recent = "SELECT count(*) FROM question WHERE institution = ? AND kind = ? AND at_ms > ? AND at_ms <= ?"
            count = table.execute(recent, (institution, kind, now_ms - DAY_MS, now_ms)).fetchone()[0]
            if count >= limit:
                raise Refused("patients.too_often", f"{count} lookups within a day; the limit is {limit}")
            row = (digest, now_ms, kind, institution, asker)
            table.execute("INSERT INTO question VALUES (?, ?, ?, ?, ?, NULL)", row)

    def look(self, digest: bytes, locator: bytes) -> tuple[bytes, bytes] | None:
        """Return the patient and encrypted id for a locator, and durably add the match to the access log entry."""
        with self._open() as table:
            find = "SELECT patient, sealed FROM person WHERE locator = ?"
            found = table.execute(find, (locator,)).fetchone()
            if found is not None:
                table.execute("UPDATE question SET patient = ? WHERE digest = ?", (found[0], digest))
        return None if found is None else (found[0], found[1])

    def lines(self, patient: bytes) -> list[LookupLogEntry]:
        """Return the lookups that matched the patient, newest first."""
        with self._open() as table:
            rows = table.execute(
                "SELECT at_ms, institution, asker FROM question WHERE patient = ? ORDER BY at_ms DESC LIMIT ?",
                (patient, LINES_MAX),
            )
            return [LookupLogEntry(*row) for row in rows]

    def numbers(self, patient: bytes) -> int:
        """Return how many identifiers the patient has in the index."""
        with self._open() as table:
            count = table.execute("SELECT count(*) FROM person WHERE patient = ?", (patient,))
            return int(count.fetchone()[0])

    def forget(self, patient: bytes) -> int:
        """Remove a patient's identifiers, overwriting them on disk, and return how many there were."""
        with self._open() as table:
            return table.execute("DELETE FROM person WHERE patient = ?", (patient,)).rowcount

    def clear(self) -> None:
        """Empty the index after the tag key has changed."""
        with self._open() as table:
            table.execute("DELETE FROM person")

    def sweep(self, is_erased: Callable[[bytes], bool], now_ms: int) -> int:
        """Remove erased patients from the index and log, and delete expired entries. Return the number of patients."""
        with self._open() as table:
            known = "SELECT patient FROM person UNION SELECT patient FROM question WHERE patient IS NOT NULL"
            patients = table.execute(known).fetchall()
        # Do not hold the database lock here, because there may be a million patients.
        erased = [patient for (patient,) in patients if is_erased(patient)]
        with self._open() as table:
            for patient in erased:
                table.execute("DELETE FROM person WHERE patient = ?", (patient,))
                table.execute("UPDATE question SET patient = NULL WHERE patient = ?", (patient,))
            table.execute(
                "DELETE FROM question WHERE at_ms < ? OR (patient IS NULL AND at_ms < ?)",
                (now_ms - HITS_KEPT_MS, now_ms - QUESTIONS_KEPT_MS),
            )
        return len(erased)

    @contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._path.touch(DIRECTORY_MODE)
            with contextlib.closing(sqlite3.connect(self._path, timeout=LOCK_TIMEOUT_S)) as table:
                table.execute("PRAGMA synchronous = FULL")
                table.execute("PRAGMA secure_delete = ON")
                table.executescript(_TABLES)
                with table:
                    table.execute("BEGIN IMMEDIATE")
                    yield table
        except (OSError, sqlite3.Error) as error:
            raise Refused("patients.directory_unusable", f"{self._path.name}: {error}") from None
