"""The journal of imports: one account is one person, a file is known again, a run that was cut off is no import."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

import pytest

from consilium.ingest.matching.journal import (
    Confirmation,
    IntakeJournal,
    KnownPerson,
    RecordFingerprint,
    StartedImport,
)
from consilium.ingest.validation.demographics import read_traits
from consilium.ingest.validation.patient_identifiers import PatientKey, RecordNumber
from consilium.ledger.errors import Refused

ADA, BOB = PatientKey("ab" * 32), PatientKey("cd" * 32)
ACCOUNT, OTHER = b"a" * 16, b"b" * 16
NORTHFIELD = read_traits(
    {"name": [{"family": "Northfield"}], "birthDate": "1951-02-03", "gender": "female"},
    b"a salt of its own"[:16],
)
FILE, BUNDLE = b"f" * 32, b"u" * 16


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "intake.sqlite"


def test_an_account_is_one_persons_for_ever(path: Path) -> None:
    IntakeJournal(path).require_same_person(ACCOUNT, ADA)
    IntakeJournal(path).require_same_person(ACCOUNT, BOB)
    IntakeJournal(path).note_known(KnownPerson(ACCOUNT, ADA))
    journal = IntakeJournal(path)
    journal.note_known(KnownPerson(ACCOUNT, ADA))
    journal.note_known(KnownPerson(OTHER, BOB))
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        journal.require_same_person(ACCOUNT, BOB)
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        journal.note_known(KnownPerson(ACCOUNT, BOB))
    journal.require_same_person(ACCOUNT, ADA)


def test_a_file_is_known_again_and_whether_its_import_was_done(path: Path) -> None:
    assert IntakeJournal(path).imports(FILE) == []
    IntakeJournal(path).begin(FILE, ACCOUNT, BUNDLE)
    assert IntakeJournal(path).imports(FILE) == [StartedImport(BUNDLE, ACCOUNT, done=False)]
    IntakeJournal(path).finish(BUNDLE)
    IntakeJournal(path).begin(FILE, ACCOUNT, OTHER)
    assert sorted(IntakeJournal(path).imports(FILE)) == sorted(
        [StartedImport(OTHER, ACCOUNT, done=False), StartedImport(BUNDLE, ACCOUNT, done=True)]
    )
    assert IntakeJournal(path).imports(b"g" * 32) == []


def test_what_closes_a_bundle_is_kept_until_the_import_is_done(path: Path) -> None:
    IntakeJournal(path).begin(FILE, ACCOUNT, BUNDLE)
    IntakeJournal(path).close(BUNDLE, b"signed")
    IntakeJournal(path).begin(FILE, ACCOUNT, OTHER)
    assert {one.bundle: one.closing for one in IntakeJournal(path).imports(FILE)} == {
        BUNDLE: b"signed",
        OTHER: None,
    }
    IntakeJournal(path).finish(BUNDLE)
    assert [one.closing for one in IntakeJournal(path).imports(FILE)] == [None, None]


def test_what_is_forgotten_leaves_the_file(path: Path) -> None:
    journal = IntakeJournal(path)
    for account, person, file in ((ACCOUNT, ADA, FILE), (OTHER, BOB, b"g" * 32)):
        journal.note_known(KnownPerson(account, person))
        for number in range(40):  # many pages
            journal.begin(file, account, account[:1] + bytes(14) + bytes((number,)))
    journal.close(b"a" + bytes(15), b"what Ada signed" * 300)
    recorded = RecordFingerprint(b"a record's own id", b"mark of its name", b"mark of the text", b"", 0, b"")
    journal.note_recorded(
        ACCOUNT, ACCOUNT[:1] + bytes(15), [recorded], {recorded.record: b"what was before it"}
    )
    needles = [ADA.encode(), ACCOUNT, FILE, b"what Ada signed", *recorded[:3], b"what was before it"]
    assert all(needle in path.read_bytes() for needle in needles)
    assert (journal.person(ACCOUNT), journal.person(OTHER)) == (ADA, BOB)

    assert journal.forget(ACCOUNT) == 40
    assert [one.name for one in path.parent.iterdir()] == [path.name]
    raw = path.read_bytes()
    assert not [needle for needle in needles if needle in raw]
    assert journal.person(ACCOUNT) is None
    assert journal.imports(FILE) == []
    assert (journal.person(OTHER), len(journal.imports(b"g" * 32))) == (BOB, 40)
    assert journal.forget(ACCOUNT) == 0
    journal.note_known(KnownPerson(ACCOUNT, BOB))  # the same id for another one: nobody remembers


def test_only_its_owner_may_read_it(path: Path) -> None:
    IntakeJournal(path).note_known(KnownPerson(ACCOUNT, ADA))
    assert path.stat().st_mode & 0o777 == 0o600


def test_what_is_no_journal_is_refused(path: Path) -> None:
    path.write_bytes(b"this is no database" * 100)
    with pytest.raises(Refused, match=r"records\.journal_unusable"):
        IntakeJournal(path).imports(FILE)
    with pytest.raises(Refused, match=r"records\.journal_unusable"):
        IntakeJournal(path.parent / "nowhere" / "j").imports(FILE)


def test_what_the_released_program_wrote_stays_and_it_can_read_on(path: Path) -> None:
    """The tables and statements are those of commit 499cb9f."""
    tables = """
    CREATE TABLE account (identity BLOB PRIMARY KEY, person TEXT NOT NULL) STRICT;
    CREATE TABLE import (
        bundle BLOB PRIMARY KEY, file BLOB NOT NULL, identity BLOB NOT NULL, done INTEGER NOT NULL
    ) STRICT;
    CREATE TABLE closing (bundle BLOB PRIMARY KEY, raw BLOB NOT NULL) STRICT;
    CREATE INDEX import_file ON import (file);
    """
    with contextlib.closing(sqlite3.connect(path)) as old, old:
        old.executescript(tables)
        old.execute("INSERT INTO account VALUES (?, ?)", (ACCOUNT, ADA))
        old.execute("INSERT INTO import VALUES (?, ?, ?, 0)", (BUNDLE, FILE, ACCOUNT))
        old.execute("INSERT INTO closing VALUES (?, ?)", (BUNDLE, b"signed"))
    journal = IntakeJournal(path)
    assert journal.known(ACCOUNT) == KnownPerson(ACCOUNT, ADA)
    assert journal.known_by(ADA) == [KnownPerson(ACCOUNT, ADA)]
    assert journal.imports(FILE) == [StartedImport(BUNDLE, ACCOUNT, done=False, closing=b"signed")]
    journal.note_known(KnownPerson(ACCOUNT, ADA, (RecordNumber(BOB, "here"),), NORTHFIELD))
    with contextlib.closing(sqlite3.connect(path)) as old, old:
        assert old.execute("SELECT person FROM account WHERE identity = ?", (ACCOUNT,)).fetchone() == (ADA,)
        old.execute("INSERT OR IGNORE INTO account VALUES (?, ?)", (OTHER, BOB))
        old.execute("INSERT INTO import VALUES (?, ?, ?, 0)", (b"v" * 16, FILE, OTHER))
    assert {one.identity for one in journal.known_by(BOB)} == {ACCOUNT, OTHER}


def test_what_is_known_of_a_person_is_kept_blinded_and_forgotten(path: Path) -> None:
    journal = IntakeJournal(path)
    number = RecordNumber(BOB, "a system's mark")
    confirmed = Confirmation(FILE, "Patient.name", "the reason that somebody typed", 12)
    journal.note_known(KnownPerson(ACCOUNT, ADA, (number,), NORTHFIELD), confirmed)
    journal.note_known(KnownPerson(ACCOUNT, ADA, (number,), None))
    assert journal.known(ACCOUNT) == KnownPerson(ACCOUNT, ADA, (number,), NORTHFIELD)
    assert journal.known_by(BOB) == journal.known_by(ADA) == [journal.known(ACCOUNT)]
    assert journal.confirmations(ACCOUNT) == [confirmed]
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        journal.note_known(KnownPerson(ACCOUNT, BOB))
    raw = path.read_bytes()
    assert not [value for value in (b"Northfield", b"northfield", b"1951", b"female") if value in raw]
    needles = [BOB.encode(), NORTHFIELD.salt, b"a system's mark", b"somebody typed", ACCOUNT]
    assert all(needle in raw for needle in needles)
    journal.forget(ACCOUNT)
    assert not [needle for needle in needles if needle in path.read_bytes()]
    assert (journal.known(ACCOUNT), journal.known_by(BOB), journal.confirmations(ACCOUNT)) == (None, [], [])
