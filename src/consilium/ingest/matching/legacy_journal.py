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
from consilium.ingest.matching import legacy_traits
from consilium.ingest.matching.journal import Confirmation, IntakeJournal, KnownPerson, RecordFingerprint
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
    with read_sqlite(path) as connection:
        tables = {row["name"] for row in connection.execute("SELECT name FROM sqlite_master")}

        def rows(table: str, sql_suffix: str = "", *values: bytes) -> Iterator[sqlite3.Row]:
            return (
                connection.execute(f"SELECT * FROM {table} {sql_suffix}", values)
                if table in tables
                else iter(())
            )

        accounts = connection.execute("SELECT identity FROM account") if "account" in tables else None
        while accounts and (page := accounts.fetchmany(KEYS_PER_TRANSACTION)):
            database.keys.create(database.patient_ref(identity) for (identity,) in page)
        for identity, patient_key in rows("account"):
            numbers = rows("number", "WHERE identity = ? ORDER BY rowid", identity)
            traits = next(rows("traits", "WHERE identity = ?", identity), None)
            known_person = KnownPerson(
                identity,
                PatientKey(patient_key),
                tuple(RecordNumber(PatientKey(row["person"]), row["system"]) for row in numbers),
                None if traits is None else legacy_traits.decode(traits["marks"]),
            )
            journal.note_known(known_person)
        for identity, *confirmation_fields in rows("confirmation", "ORDER BY at_ms, rowid"):
            if (owner := journal.find_person(identity)) is not None:
                journal.note_known(owner, Confirmation(*confirmation_fields))
        for identity, mark_rows in groupby(
            rows("class_mark", "ORDER BY identity"), lambda row: row["identity"]
        ):
            journal.mark(identity, [row["mark"] for row in mark_rows])
        for bundle_id, file_digest, identity, is_done in rows("import"):
            journal.begin(file_digest, identity, bundle_id)
            if is_done:
                journal.finish(bundle_id)
            elif (closing := next(rows("closing", "WHERE bundle = ?", bundle_id), None)) is not None:
                journal.close(bundle_id, closing["raw"])
        for (identity, bundle), bundle_rows in groupby(
            rows("recorded", "ORDER BY identity, rowid"), _import_of
        ):
            journal.note_recorded(identity, bundle, [RecordFingerprint(*row[:6]) for row in bundle_rows], {})
        for (identity, bundle), bundle_rows in groupby(rows("correction", "ORDER BY rowid"), _import_of):
            journal.note_recorded(
                identity, bundle, (), {row["record"]: row["outdated"] for row in bundle_rows}
            )


def _import_of(row: sqlite3.Row) -> tuple[bytes, bytes]:
    return row["identity"], row["bundle"]
