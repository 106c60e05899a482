"""Import `intake.sqlite`, the import journal of earlier releases.

Release 499cb9f wrote only the tables `account`, `import` and `closing`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.ingest.matching.journal import Confirmation, IntakeJournal, KnownPerson, RecordFingerprint
from consilium.ingest.validation import demographics
from consilium.ingest.validation.patient_identifiers import PatientKey, RecordNumber

JOURNAL_FILE: Final = "intake.sqlite"
KEYS_PER_TRANSACTION: Final = 10_000


def paths(config: Config) -> list[Path]:
    """Return the journal's path."""
    return [config.folder / JOURNAL_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the journal's patients, imports and records."""
    database = transaction.database
    journal = IntakeJournal(database, is_prepared=True)
    with read_sqlite(path) as old:
        tables = {row["name"] for row in old.execute("SELECT name FROM sqlite_master")}

        def rows(table: str, rest: str = "", *values: bytes) -> Iterator[sqlite3.Row]:
            return old.execute(f"SELECT * FROM {table} {rest}", values) if table in tables else iter(())

        accounts = old.execute("SELECT identity FROM account") if "account" in tables else None
        while accounts and (page := accounts.fetchmany(KEYS_PER_TRANSACTION)):
            database.keys.create(database.patient_ref(identity) for (identity,) in page)
        for identity, person in rows("account"):
            numbers = rows("number", "WHERE identity = ? ORDER BY rowid", identity)
            traits = next(rows("traits", "WHERE identity = ?", identity), None)
            known = KnownPerson(
                identity,
                PatientKey(person),
                tuple(RecordNumber(PatientKey(one["person"]), one["system"]) for one in numbers),
                None if traits is None else demographics.decode(traits["marks"]),
            )
            journal.note_known(known)
        for identity, *confirmed in rows("confirmation", "ORDER BY at_ms, rowid"):
            if (owner := journal.known(identity)) is not None:
                journal.note_known(owner, Confirmation(*confirmed))
        for identity, marks in groupby(rows("class_mark", "ORDER BY identity"), lambda one: one["identity"]):
            journal.mark(identity, [one["mark"] for one in marks])
        for bundle, file, identity, is_done in rows("import"):
            journal.begin(file, identity, bundle)
            if is_done:
                journal.finish(bundle)
            elif (closing := next(rows("closing", "WHERE bundle = ?", bundle), None)) is not None:
                journal.close(bundle, closing["raw"])
        for (identity, bundle), some in groupby(rows("recorded", "ORDER BY identity, rowid"), _import_of):
            journal.note_recorded(identity, bundle, [RecordFingerprint(*one[:6]) for one in some], {})
        for (identity, bundle), some in groupby(rows("correction", "ORDER BY rowid"), _import_of):
            journal.note_recorded(identity, bundle, (), {one["record"]: one["outdated"] for one in some})


def _import_of(row: sqlite3.Row) -> tuple[bytes, bytes]:
    return row["identity"], row["bundle"]
