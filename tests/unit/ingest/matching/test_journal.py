"""The journal of imports: one account is one person, a file is known again, a run that was cut off is no import."""

from __future__ import annotations

import contextlib
import sqlite3

import pytest

from consilium.appkit import plugins
from consilium.formats.person_matching.traits import read_traits
from consilium.ingest.matching import unread_files
from consilium.ingest.matching.duplicates import dismiss
from consilium.ingest.matching.journal import (
    Confirmation,
    IntakeJournal,
    KnownPerson,
    RecordFingerprint,
    StartedImport,
)
from consilium.ingest.matching.patient_index import add_recorded
from consilium.ingest.matching.tables import SCHEMA
from consilium.ingest.validation.patient_identifiers import PatientKey, RecordNumber
from consilium.ledger.errors import Refused
from tests.unit.ingest.journals import plaintext_in, rows_about

ADA, BOB = PatientKey("ab" * 32), PatientKey("cd" * 32)
ACCOUNT, OTHER = b"a" * 16, b"b" * 16
NORTHFIELD = read_traits(
    {"name": [{"family": "Northfield"}], "birthDate": "1951-02-03", "gender": "female"},
    b"a salt of its own"[:16],
)
FILE, BUNDLE = b"f" * 32, b"u" * 16


def test_an_account_cannot_be_reassigned_to_another_person(database) -> None:
    IntakeJournal(database).require_same_person(ACCOUNT, ADA)
    IntakeJournal(database).require_same_person(ACCOUNT, BOB)
    IntakeJournal(database).note_known(KnownPerson(ACCOUNT, ADA))
    journal = IntakeJournal(database)
    journal.note_known(KnownPerson(ACCOUNT, ADA))
    journal.note_known(KnownPerson(OTHER, BOB))
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        journal.require_same_person(ACCOUNT, BOB)
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        journal.note_known(KnownPerson(ACCOUNT, BOB))
    journal.require_same_person(ACCOUNT, ADA)


def test_the_journal_remembers_a_file_and_whether_its_import_finished(database) -> None:
    assert IntakeJournal(database).imports(FILE) == []
    IntakeJournal(database).begin(FILE, ACCOUNT, BUNDLE)
    assert IntakeJournal(database).imports(FILE) == [StartedImport(BUNDLE, ACCOUNT, is_done=False)]
    IntakeJournal(database).finish(BUNDLE)
    IntakeJournal(database).begin(FILE, ACCOUNT, OTHER)
    assert sorted(IntakeJournal(database).imports(FILE)) == sorted(
        [StartedImport(OTHER, ACCOUNT, is_done=False), StartedImport(BUNDLE, ACCOUNT, is_done=True)]
    )
    assert IntakeJournal(database).imports(b"g" * 32) == []


def test_a_bundles_closing_transaction_is_stored_until_the_import_finishes(database) -> None:
    IntakeJournal(database).begin(FILE, ACCOUNT, BUNDLE)
    IntakeJournal(database).close(BUNDLE, b"signed")
    IntakeJournal(database).begin(FILE, ACCOUNT, OTHER)
    assert {one.bundle: one.closing for one in IntakeJournal(database).imports(FILE)} == {
        BUNDLE: b"signed",
        OTHER: None,
    }
    IntakeJournal(database).finish(BUNDLE)
    assert [one.closing for one in IntakeJournal(database).imports(FILE)] == [None, None]


def fingerprint(record: bytes) -> RecordFingerprint:
    return RecordFingerprint(record, b"mark of its name", b"mark of the text", b"", 0, b"")


def test_fingerprints_and_corrections_are_returned_in_order_after_their_import(database) -> None:
    journal, records = IntakeJournal(database), [bytes([one]) * 16 for one in (9, 3, 7)]
    for bundle, some in ((BUNDLE, records[:2]), (OTHER, records[2:])):
        journal.begin(FILE, ACCOUNT, bundle)
        journal.note_recorded(
            ACCOUNT, bundle, map(fingerprint, some), {one: one[:1] + bytes(15) for one in some}
        )
    assert (journal.recorded(ACCOUNT), journal.corrections(ACCOUNT)) == ([], {})
    journal.finish(OTHER)
    journal.finish(BUNDLE)
    assert journal.recorded(ACCOUNT) == list(map(fingerprint, records))
    journal.corrected(records[1])
    assert list(journal.corrections(ACCOUNT).items()) == [(one, one[:1] + bytes(15)) for one in records[::2]]


def test_nothing_is_in_plaintext_and_an_erasure_removes_only_its_patient(database) -> None:
    journal = IntakeJournal(database)
    number = RecordNumber(BOB, "a system's mark")
    confirmed = Confirmation(FILE, "Patient.name", "the reason that somebody typed", 12)
    journal.note_known(
        KnownPerson(ACCOUNT, ADA, (number,), NORTHFIELD), confirmed, b'{"name": [{"family": "Northfield"}]}'
    )
    journal.note_known(KnownPerson(ACCOUNT, ADA, (number,), None))
    journal.note_known(KnownPerson(OTHER, PatientKey("ef" * 32)))
    journal.begin(FILE, ACCOUNT, BUNDLE)
    journal.begin(b"g" * 32, OTHER, b"v" * 16)
    journal.close(BUNDLE, b"what Ada signed")
    journal.mark(ACCOUNT, [b"m" * 16])
    recorded = fingerprint(b"a record's own id")
    journal.note_recorded(ACCOUNT, BUNDLE, [recorded], {recorded.record: b"what was before it"})
    journal.place(ACCOUNT, {"https://ehr.example/Observation/7": 1})
    with database.write() as transaction:
        for hook in SCHEMA.restore_hooks[:1]:
            hook(transaction, True)
    assert set(journal.restored(b"", 10)) == {ACCOUNT, OTHER}
    journal.note_compared(OTHER)
    assert journal.restored(b"", 10) == [ACCOUNT]
    dismiss(database, ACCOUNT, OTHER)
    add_recorded(database, ACCOUNT, {recorded.record: b'{"name": [{"family": "Northfield"}]}'})
    assert journal.find_person(ACCOUNT) == KnownPerson(ACCOUNT, ADA, (number,), NORTHFIELD)
    assert journal.known_by(BOB) == journal.known_by(ADA) == [journal.find_person(ACCOUNT)]
    assert (journal.confirmations(ACCOUNT), journal.marks(ACCOUNT, [b"m" * 16, b"n" * 16])) == (
        [confirmed],
        {b"m" * 16},
    )

    personal = [ADA.encode(), BOB.encode(), ACCOUNT, FILE, BUNDLE, b"what Ada signed", *recorded[:3]]
    personal += [
        b"orthfield",
        NORTHFIELD.salt,
        *NORTHFIELD.born,
        b"a system's mark",
        b"somebody typed",
        b"ehr.example",
        b"what was before it",
    ]
    assert plaintext_in(database, personal) == []
    journal.note_dependencies(ACCOUNT, ["ServiceRequest/1"])
    journal.queue_reclassification(ACCOUNT)
    unread_files.queue(database, [unread_files.UnreadFile(ACCOUNT, FILE)])
    assert rows_about(database, ACCOUNT) == {table.name for table in SCHEMA.tables} - {"intake_bookmarks"}

    database.erase(ACCOUNT, plugins.schemas())
    assert rows_about(database, ACCOUNT) == set()
    assert (journal.find_person(ACCOUNT), journal.known_by(BOB), journal.imports(FILE)) == (None, [], [])
    assert (journal.person(OTHER), journal.count_imports(OTHER)) == ("ef" * 32, 1)
    with pytest.raises(Refused, match=r"database\.erased"):
        journal.close(BUNDLE, b"signed during the erasure")


def test_a_damaged_journal_of_an_earlier_release_is_refused_and_kept(database) -> None:
    path = database.folder / "intake.sqlite"
    path.write_bytes(b"this is no database" * 100)
    with pytest.raises(Refused, match=r"database\.not_migrated"):
        IntakeJournal(database)
    assert path.read_bytes() == b"this is no database" * 100


def test_the_journal_of_the_first_release_is_imported(database) -> None:
    """The tables and statements are those of commit 499cb9f."""
    tables = """
    CREATE TABLE account (identity BLOB PRIMARY KEY, person TEXT NOT NULL);
    CREATE TABLE import (bundle BLOB PRIMARY KEY, file BLOB NOT NULL, identity BLOB NOT NULL, done INTEGER NOT NULL);
    CREATE TABLE closing (bundle BLOB PRIMARY KEY, raw BLOB NOT NULL);
    CREATE INDEX import_file ON import (file);
    """
    path = database.folder / "intake.sqlite"
    with contextlib.closing(sqlite3.connect(path)) as old, old:
        old.executescript(tables)
        old.execute("INSERT INTO account VALUES (?, ?)", (ACCOUNT, ADA))
        old.execute("INSERT INTO import VALUES (?, ?, ?, 0)", (BUNDLE, FILE, ACCOUNT))
        old.execute("INSERT INTO closing VALUES (?, ?)", (BUNDLE, b"signed"))
    journal = IntakeJournal(database)
    assert journal.known_by(ADA) == [journal.find_person(ACCOUNT)] == [KnownPerson(ACCOUNT, ADA)]
    assert journal.imports(FILE) == [StartedImport(BUNDLE, ACCOUNT, is_done=False, closing=b"signed")]
    assert not path.exists()
    assert plaintext_in(database, [ADA.encode(), ACCOUNT, FILE]) == []
