"""The patient index: retention, rate limits, encryption, and the import of the earlier file."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.directory import (
    MATCH_RETENTION_MS,
    REQUEST_RETENTION_MS,
    SCHEMA,
    Directory,
)

ADA, BEA, SOUTH = (bytes([n]) * 16 for n in range(3))
KEY = bytes(32)


def asked(directory: Directory, number: int, at_ms: int, locator: bytes = b"") -> None:
    digest = bytes([number]) * 32
    directory.note(digest, "look", SOUTH, SOUTH, at_ms, 10)
    directory.look(digest, locator)


def test_old_log_entries_are_deleted(database) -> None:
    directory = Directory(database)
    directory.register(ADA, KEY, b"sealed", "patient", 0)
    asked(directory, 1, 0, KEY)
    asked(directory, 2, 0)
    directory.expire(REQUEST_RETENTION_MS + 1)
    assert len(directory.lines(ADA)) == 1
    asked(directory, 2, DAY_MS)  # its first line is gone, so it counts as new
    directory.expire(MATCH_RETENTION_MS + 1)
    assert directory.lines(ADA) == []
    assert directory.numbers(ADA) == 1


def test_the_rate_limit_applies_per_day_and_per_kind_of_request(database) -> None:
    directory = Directory(database)
    for number in range(10):
        asked(directory, number, number)
    with pytest.raises(Refused) as refused:
        asked(directory, 11, 10)
    assert refused.value.code == "patients.too_often"
    directory.note(KEY, "part", SOUTH, SOUTH, 10, 10)
    directory.note(b"other", "look", ADA, ADA, 10, 10)
    asked(directory, 11, DAY_MS)


def test_no_registration_is_readable_and_a_withdrawn_one_is_deleted(database) -> None:
    directory = Directory(database)
    patient, sealed = b"the patient's id", b"sealed for whoever knows the tag"
    directory.register(patient, b"the locator", sealed, "patient", 0)
    asked(directory, 1, 0, b"the locator")
    with database.read() as transaction:
        stored = repr([transaction.execute(table.select()).all() for table in SCHEMA.tables])
    assert [text for text in ("patient's id", "whoever knows", "the locator") if text in stored] == []
    assert directory.forget(patient) == 1
    assert (directory.numbers(patient), len(directory.lines(patient))) == (0, 1)
    directory.erase(patient)
    assert directory.lines(patient) == []


def test_the_legacy_index_file_is_imported_completely(database) -> None:
    path = database.config.data_dir / "patients" / "directory.sqlite"
    path.parent.mkdir(parents=True)
    with closing(sqlite3.connect(path)) as old, old:
        old.execute("CREATE TABLE person (locator, patient, sealed, agreed, since_ms)")
        old.execute("CREATE TABLE question (digest, at_ms, kind, institution, asker, patient)")
        old.execute("INSERT INTO person VALUES (?, ?, ?, 'patient', 1)", (KEY, ADA, b"sealed"))
        rows = [(b"hit", 5, SOUTH, BEA, ADA), (b"miss", 6, SOUTH, BEA, None)]
        old.executemany("INSERT INTO question VALUES (?, ?, 'look', ?, ?, ?)", rows)
    directory = Directory(database)
    assert not path.exists()
    assert directory.lines(ADA) == [(5, SOUTH, BEA)]
    assert directory.look(b"hit", KEY) == (ADA, b"sealed")
    with pytest.raises(Refused, match="2 lookups"):
        directory.note(b"third", "look", SOUTH, BEA, 7, 2)


def test_future_dated_requests_count_towards_the_limit_once_their_time_arrives(database) -> None:
    directory = Directory(database)
    for number in range(10):
        asked(directory, number, DAY_MS + number)
    asked(directory, 10, 0)
    with pytest.raises(Refused):
        asked(directory, 11, DAY_MS + 10)
