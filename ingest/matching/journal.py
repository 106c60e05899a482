"""The import journal: the institution's local database of patients, imported files and records.

It must never leave the institution, because its patient keys can be brute-forced to medical record numbers.
Demographics are stored only as salted hashes (`ingest/validation/demographics.py`), but an operator's reason for
confirming a patient is stored as text. `forget` erases everything about a patient.

An import is journalled before its first transaction and again on completion. The completing transaction is saved
before it is sent, so that it can be resubmitted after a crash to learn its outcome.

Release 499cb9f wrote the tables `account`, `import` and `closing` in the same format. Its accounts have no
demographics.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from consilium.ingest.validation import demographics as traits
from consilium.ingest.validation.demographics import Traits
from consilium.ingest.validation.patient_identifiers import PatientKey, RecordNumber
from consilium.ledger.errors import Refused

JOURNAL_FILE: Final = "intake.sqlite"
JOURNAL_MODE: Final = 0o600
LOCK_TIMEOUT_S: Final = 10.0

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS account (identity BLOB PRIMARY KEY, person TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS import (
    bundle BLOB PRIMARY KEY, file BLOB NOT NULL, identity BLOB NOT NULL, done INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS closing (bundle BLOB PRIMARY KEY, raw BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS import_file ON import (file);
CREATE TABLE IF NOT EXISTS number (
    person TEXT NOT NULL, identity BLOB NOT NULL, system TEXT NOT NULL, PRIMARY KEY (person, identity)
);
CREATE TABLE IF NOT EXISTS traits (identity BLOB PRIMARY KEY, marks BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS confirmation (
    identity BLOB NOT NULL, file BLOB NOT NULL, differing TEXT NOT NULL, reason TEXT NOT NULL, at_ms INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS class_mark (
    identity BLOB NOT NULL, mark BLOB NOT NULL, PRIMARY KEY (identity, mark)
);
CREATE TABLE IF NOT EXISTS recorded (
    record BLOB PRIMARY KEY, name BLOB NOT NULL, content BLOB NOT NULL, version BLOB NOT NULL,
    updated_ms INTEGER NOT NULL, identifiers BLOB NOT NULL, identity BLOB NOT NULL, bundle BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS correction (
    record BLOB PRIMARY KEY, outdated BLOB NOT NULL, identity BLOB NOT NULL, bundle BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS recorded_identity ON recorded (identity);
CREATE INDEX IF NOT EXISTS account_person ON account (person);
CREATE INDEX IF NOT EXISTS number_identity ON number (identity);
"""


class StartedImport(NamedTuple):
    """A started import: its bundle and patient ids (16 bytes each), and whether it finished.

    `closing` is the signed transaction that completes the bundle, or None if it is unsent or the import finished.
    """

    bundle: bytes
    patient: bytes
    done: bool
    closing: bytes | None = None


class RecordFingerprint(NamedTuple):
    """A record's fingerprint for deduplication: keyed hashes of its name, content, version and identifiers.

    `marks` concatenates the identifier hashes. `updated_ms` is 0 if the source gave no time.
    """

    record: bytes
    name: bytes
    content: bytes
    version: bytes
    updated_ms: int
    marks: bytes

    @property
    def identifiers(self) -> list[bytes]:
        """The hashes of the record's identifiers."""
        return [self.marks[start : start + 16] for start in range(0, len(self.marks), 16)]


class KnownPerson(NamedTuple):
    """The patient behind an account.

    `person` is the key that names their wallet, and `traits` may be unknown (None).
    """

    identity: bytes
    person: PatientKey
    numbers: tuple[RecordNumber, ...] = ()
    traits: Traits | None = None


class Confirmation(NamedTuple):
    """An operator's confirmation that a file belongs to a patient despite differing demographics."""

    file: bytes
    differing: str
    reason: str
    at_ms: int


class IntakeJournal:
    """The import journal's database. Methods block on disk I/O and raise Refused `records.journal_unusable`."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def require_same_person(self, identity: bytes, person: PatientKey) -> None:
        """Raise Refused `bundle.another_patient` if the account is registered under a different patient key."""
        with self._open() as journal:
            found = journal.execute("SELECT person FROM account WHERE identity = ?", (identity,)).fetchone()
        if found is not None and found[0] != person:
            raise _another(identity)

    def person(self, identity: bytes) -> PatientKey | None:
        """Return an account's patient key, or None if the account is unknown."""
        with self._open() as journal:
            found = journal.execute("SELECT person FROM account WHERE identity = ?", (identity,)).fetchone()
        return None if found is None else PatientKey(found[0])

    def known(self, identity: bytes) -> KnownPerson | None:
        """Return the patient behind an account, or None if the account is unknown."""
        with self._open() as journal:
            return _known(journal, identity)

    def known_by(self, person: PatientKey) -> list[KnownPerson]:
        """Return the patients that have this key, as their main key or as a medical record number."""
        asked = (
            "SELECT identity FROM account WHERE person = ? UNION SELECT identity FROM number WHERE person = ?"
        )
        with self._open() as journal:
            rows = journal.execute(asked, (person, person)).fetchall()
            return [known for (identity,) in rows if (known := _known(journal, identity)) is not None]

    def note_known(self, known: KnownPerson, confirmed: Confirmation | None = None) -> None:
        """Durably store a patient's numbers, demographics and any confirmation.

        Raises the same errors as `require_same_person`.
        """
        with self._open() as journal:
            journal.execute("INSERT OR IGNORE INTO account VALUES (?, ?)", (known.identity, known.person))
            found = journal.execute(
                "SELECT person FROM account WHERE identity = ?", (known.identity,)
            ).fetchone()
            if found[0] != known.person:
                raise _another(known.identity)
            journal.executemany(
                "INSERT OR IGNORE INTO number VALUES (?, ?, ?)",
                [(number.key, known.identity, number.system) for number in known.numbers],
            )
            if known.traits is not None:
                marks = traits.encode(known.traits)
                journal.execute("INSERT OR REPLACE INTO traits VALUES (?, ?)", (known.identity, marks))
            if confirmed is not None:
                journal.execute(
                    "INSERT INTO confirmation VALUES (?, ?, ?, ?, ?)", (known.identity, *confirmed)
                )

    def confirmations(self, identity: bytes) -> list[Confirmation]:
        """Return an account's confirmations, oldest first."""
        asked = (
            "SELECT file, differing, reason, at_ms FROM confirmation WHERE identity = ? ORDER BY at_ms, rowid"
        )
        with self._open() as journal:
            return [Confirmation(*row) for row in journal.execute(asked, (identity,))]

    def marks(self, identity: bytes) -> frozenset[bytes]:
        """Return the category hashes of an account's records (`ingest/matching/earlier_records.py`)."""
        with self._open() as journal:
            rows = journal.execute("SELECT mark FROM class_mark WHERE identity = ?", (identity,))
            return frozenset(mark for (mark,) in rows)

    def mark(self, identity: bytes, marks: Iterable[bytes]) -> None:
        """Durably add category hashes for an account."""
        with self._open() as journal:
            journal.executemany(
                "INSERT OR IGNORE INTO class_mark VALUES (?, ?)", [(identity, one) for one in marks]
            )

    def recorded(self, identity: bytes) -> list[RecordFingerprint]:
        """Return the fingerprints of an account's records from finished imports, oldest first."""
        asked = (
            "SELECT record, name, content, version, updated_ms, identifiers FROM recorded JOIN import USING (bundle) "
            "WHERE recorded.identity = ? AND done = 1 ORDER BY recorded.rowid"
        )
        with self._open() as journal:
            return [RecordFingerprint(*row) for row in journal.execute(asked, (identity,))]

    def note_recorded(
        self,
        identity: bytes,
        bundle: bytes,
        noted: Iterable[RecordFingerprint],
        outdated: Mapping[bytes, bytes],
    ) -> None:
        """Durably store a bundle's fingerprints and version replacements.

        They take effect when the import finishes.
        """
        with self._open() as journal:
            journal.executemany(
                "INSERT OR REPLACE INTO recorded VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
                [(*one, identity, bundle) for one in noted],
            )
            journal.executemany(
                "INSERT OR REPLACE INTO correction VALUES (?, ?, ?, ?)",
                [(new, old, identity, bundle) for new, old in outdated.items()],
            )

    def corrections(self, identity: bytes) -> dict[bytes, bytes]:
        """Map each new version to the record that it must still replace, for finished imports, oldest first."""
        asked = (
            "SELECT record, outdated FROM correction JOIN import USING (bundle) WHERE correction.identity = ? "
            "AND done = 1 ORDER BY correction.rowid"
        )
        with self._open() as journal:
            return dict(journal.execute(asked, (identity,)).fetchall())

    def corrected(self, record: bytes) -> None:
        """Durably mark a version replacement as done."""
        with self._open() as journal:
            journal.execute("DELETE FROM correction WHERE record = ?", (record,))

    def forget(self, identity: bytes) -> int:
        """Erase everything about an account, and return the number of its imports.

        Deleted rows are overwritten, and the database is vacuumed.
        """
        with self._open() as journal:
            theirs = "SELECT bundle FROM import WHERE identity = ?"
            journal.execute(f"DELETE FROM closing WHERE bundle IN ({theirs})", (identity,))
            count = journal.execute("DELETE FROM import WHERE identity = ?", (identity,)).rowcount
            for table in (
                "account",
                "number",
                "traits",
                "confirmation",
                "class_mark",
                "recorded",
                "correction",
            ):
                journal.execute(f"DELETE FROM {table} WHERE identity = ?", (identity,))
        with self._open() as journal:
            journal.execute("VACUUM")
        return count

    def imports(self, file: bytes) -> list[StartedImport]:
        """Return the started imports of a file, given its SHA-256."""
        with self._open() as journal:
            rows = journal.execute(
                "SELECT bundle, identity, done, raw FROM import LEFT JOIN closing USING (bundle) WHERE file = ?",
                (file,),
            )
            return [StartedImport(bundle, identity, bool(done), raw) for bundle, identity, done, raw in rows]

    def begin(self, file: bytes, patient: bytes, bundle: bytes) -> None:
        """Durably record the start of an import."""
        with self._open() as journal:
            journal.execute("INSERT INTO import VALUES (?, ?, ?, 0)", (bundle, file, patient))

    def close(self, bundle: bytes, raw: bytes) -> None:
        """Durably save the signed transaction that completes a bundle, before it is sent."""
        with self._open() as journal:
            journal.execute("INSERT INTO closing VALUES (?, ?)", (bundle, raw))

    def abandon(self, bundle: bytes) -> None:
        """Remove the transaction that `close` saved, because it will never take effect. Durable on return."""
        with self._open() as journal:
            journal.execute("DELETE FROM closing WHERE bundle = ?", (bundle,))

    def finish(self, bundle: bytes) -> None:
        """Durably mark an import as finished."""
        with self._open() as journal:
            journal.execute("DELETE FROM closing WHERE bundle = ?", (bundle,))
            journal.execute("UPDATE import SET done = 1 WHERE bundle = ?", (bundle,))

    @contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        try:
            self._path.touch(JOURNAL_MODE)
            with contextlib.closing(sqlite3.connect(self._path, timeout=LOCK_TIMEOUT_S)) as journal:
                journal.execute("PRAGMA synchronous = FULL")
                journal.execute("PRAGMA secure_delete = ON")
                journal.executescript(_TABLES)
                with journal:
                    yield journal
        except (OSError, sqlite3.Error) as error:
            raise Refused("records.journal_unusable", f"{self._path}: {error}") from None


def _known(journal: sqlite3.Connection, identity: bytes) -> KnownPerson | None:
    found = journal.execute("SELECT person FROM account WHERE identity = ?", (identity,)).fetchone()
    if found is None:
        return None
    numbers = journal.execute("SELECT person, system FROM number WHERE identity = ?", (identity,))
    marks = journal.execute("SELECT marks FROM traits WHERE identity = ?", (identity,)).fetchone()
    return KnownPerson(
        identity,
        PatientKey(found[0]),
        tuple(RecordNumber(PatientKey(key), system) for key, system in numbers),
        None if marks is None else traits.decode(marks[0]),
    )


def _another(identity: bytes) -> Refused:
    return Refused("bundle.another_patient", f"the account {identity.hex()} belongs to another person")
