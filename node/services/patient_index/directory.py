"""Who can be found here, and who looked: one SQLite file of the institution's, which never leaves it.

A person stands under a *locator*, a hash of the tag of an official number and of this institution: two directories
have nothing in common, and whoever takes one cannot look for a number without k members of the tag key. What is handed
out on a hit was sealed by whoever registered the person, and opens for whoever knows the tag.

Every question is a line, written before it is answered. Lines that found nobody are kept for a year, the others for as
long as an accounting of disclosures goes back (45 CFR 164.528: six years).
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
"""That a patient is shown at a time, the newest."""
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


class Line(NamedTuple):
    """That somebody looked for a patient, and found them here."""

    at_ms: int
    institution: bytes
    asker: bytes


class Directory:
    """See the module. Methods block for the disk, and raise Refused `patients.directory_unusable`."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def register(self, patient: bytes, locator: bytes, sealed: bytes, agreed: str, now_ms: int) -> None:
        """From now on the patient is found by this number. Durable on return.

        Raises Refused `patients.number_taken` where it finds somebody else, `patients.too_many_numbers`.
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
        """Write a question down, once however often it is sent. Durable on return.

        Raises Refused `patients.too_often` where the institution asked `limit` questions of the kind within a day.
        """
        with self._open() as table:
            if table.execute("SELECT 1 FROM question WHERE digest = ?", (digest,)).fetchone():
                return
            # Lines of a time to come were written by a clock that was wrong: they would count for longer than a day.
            recent = "SELECT count(*) FROM question WHERE institution = ? AND kind = ? AND at_ms > ? AND at_ms <= ?"
            count = table.execute(recent, (institution, kind, now_ms - DAY_MS, now_ms)).fetchone()[0]
            if count >= limit:
                raise Refused("patients.too_often", f"{count} questions within a day; the limit is {limit}")
            row = (digest, now_ms, kind, institution, asker)
            table.execute("INSERT INTO question VALUES (?, ?, ?, ?, ?, NULL)", row)

    def look(self, digest: bytes, locator: bytes) -> tuple[bytes, bytes] | None:
        """Whom a locator finds, and what is handed out; the question's line then says so. Durable on return."""
        with self._open() as table:
            find = "SELECT patient, sealed FROM person WHERE locator = ?"
            found = table.execute(find, (locator,)).fetchone()
            if found is not None:
                table.execute("UPDATE question SET patient = ? WHERE digest = ?", (found[0], digest))
        return None if found is None else (found[0], found[1])

    def lines(self, patient: bytes) -> list[Line]:
        """Who looked for the patient and found them, the newest first."""
        with self._open() as table:
            rows = table.execute(
                "SELECT at_ms, institution, asker FROM question WHERE patient = ? ORDER BY at_ms DESC LIMIT ?",
                (patient, LINES_MAX),
            )
            return [Line(*row) for row in rows]

    def numbers(self, patient: bytes) -> int:
        """By how many numbers the patient is found here."""
        with self._open() as table:
            count = table.execute("SELECT count(*) FROM person WHERE patient = ?", (patient,))
            return int(count.fetchone()[0])

    def forget(self, patient: bytes) -> int:
        """The patient is found here no more. Returns by how many numbers they were. What is deleted is overwritten."""
        with self._open() as table:
            return table.execute("DELETE FROM person WHERE patient = ?", (patient,)).rowcount

    def clear(self) -> None:
        """Nobody is found here any more: the numbers have other tags."""
        with self._open() as table:
            table.execute("DELETE FROM person")

    def sweep(self, is_erased: Callable[[bytes], bool], now_ms: int) -> int:
        """Forget erased patients, in the lines too, and lines that are too old. Returns how many patients."""
        with self._open() as table:
            known = "SELECT patient FROM person UNION SELECT patient FROM question WHERE patient IS NOT NULL"
            patients = table.execute(known).fetchall()
        # Nobody waits for the file meanwhile: there may be a million of them.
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
