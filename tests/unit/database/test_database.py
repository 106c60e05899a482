"""Transactions, encryption, erasure, versions and the import of earlier files, on both engines."""

import shutil
import sqlite3
import sys
import threading
from contextlib import closing
from types import SimpleNamespace
from unittest import mock

import pytest
import sqlalchemy as sa

from consilium.client.wallet import Wallet
from consilium.database import (
    StoreSchema,
    backends,
    legacy,
    open_at,
    open_database,
    patient_column,
    read_sqlite,
)
from consilium.database.keys import PATIENT_KEYS
from consilium.database.schema import ERASURES, STORES, WRITTEN_ROWS
from consilium.ledger.errors import Refused
from tests.support.databases import institution_config, running_postgresql

ADA, BEA = b"a" * 16, b"b" * 16


def declare(*extra):
    schema = StoreSchema("notes", legacy="notes_legacy")
    columns = (sa.Column("number", sa.BigInteger, primary_key=True), sa.Column("text", sa.LargeBinary))
    return schema, schema.table("notes", *columns, patient_column(), *extra)


SCHEMA, NOTES = declare()


def add(database, patient, text):
    with database.write() as transaction:
        ref = database.patient_ref(patient)
        row = {
            "number": transaction.next_number("notes"),
            "patient": ref,
            "text": transaction.pack(ref, text),
        }
        transaction.insert(NOTES, row)


def texts(database):
    with database.read() as transaction:
        return [transaction.unpack(row.text, str) for page in transaction.pages(NOTES) for row in page]


def code_of(work, *arguments):
    with pytest.raises(Refused) as raised:
        work(*arguments)
    return raised.value.code


def reopened(database):
    return open_database(database.config, database.wallet)


def files_with(folder, needle):
    return [path.name for path in folder.rglob("*") if path.is_file() and needle in path.read_bytes()]


@pytest.fixture(autouse=True)
def legacy_module(monkeypatch):
    def load(transaction, path):
        with read_sqlite(path) as old:
            for row in old.execute("SELECT text FROM note"):
                add(transaction.database, ADA, row["text"])

    module = SimpleNamespace(paths=lambda config: [config.folder / "notes.sqlite"], load=load)
    monkeypatch.setitem(sys.modules, "notes_legacy", module)


def write_old_file(path):
    with closing(sqlite3.connect(path)) as old:
        old.executescript(
            "PRAGMA journal_mode = WAL; CREATE TABLE note (text); INSERT INTO note VALUES ('asthma')"
        )


def test_the_released_statement_add_written_rows_adds_to_the_stored_count(database):
    with database.write() as transaction:
        for count in (2, 3):
            transaction.execute(database.add_written_rows, {"source": "notes", "rows": count})
        query = sa.select(WRITTEN_ROWS.c.rows).where(WRITTEN_ROWS.c.source == "notes")
        assert transaction.execute(query).scalar_one() == 5


def test_a_failed_transaction_rolls_back_fully_and_a_failed_savepoint_only_itself(database):
    database.prepare(SCHEMA)

    def fail(text):
        with database.write():
            add(database, ADA, text)
            raise Refused("cli.bad_value")

    assert code_of(fail, "lost") == "cli.bad_value"
    with database.write():
        add(database, ADA, "first")
        code_of(fail, "lost too")
        add(database, BEA, "second")
    with reopened(database) as again:
        assert texts(again) == ["first", "second"]


def test_writers_of_several_processes_take_turns(database, monkeypatch):
    monkeypatch.setattr("consilium.database.transaction.STREAM_PAGE_ROWS", 7)
    database.prepare(SCHEMA)

    def work():
        with reopened(database) as own:
            for _ in range(10):
                add(own, ADA, "x")

    threads = [threading.Thread(target=work) for _ in range(3)]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
    assert texts(database) == ["x"] * 30


def test_a_reader_keeps_its_snapshot_and_cannot_write(database):
    database.prepare(SCHEMA)
    with database.read() as transaction, reopened(database) as other:
        assert transaction.execute(NOTES.select()).all() == []
        add(other, ADA, "later")
        assert transaction.execute(NOTES.select()).all() == []
        with pytest.raises(RuntimeError):
            transaction.execute(NOTES.delete())


def test_upsert_updates_existing_rows_and_insert_new_skips_them(database):
    database.prepare(SCHEMA)
    with database.write() as transaction:
        rows = [{"number": number, "patient": ADA, "text": b"old"} for number in (1, 2, 3)]
        assert transaction.insert_new(NOTES, rows[0]) == 1
        assert transaction.insert_new(NOTES, rows[0]) == 0
        assert transaction.insert_new(NOTES, rows) == 2
        transaction.upsert(NOTES, {**rows[1], "text": b"new"})
        assert [row.text for row in next(transaction.pages(NOTES))] == [b"old", b"new", b"old"]
        assert [transaction.next_number("n", 5), transaction.next_number("n")] == [1, 6]


def test_an_erasure_makes_every_copy_of_a_row_unreadable(database):
    database.prepare(SCHEMA)
    add(database, ADA, "asthma")
    add(database, BEA, "gout")
    with database.read() as transaction:
        copied = next(transaction.pages(NOTES))[0].text
    with database.keys.backend.connection() as connection:
        mine = PATIENT_KEYS.c.patient == database.patient_ref(ADA)
        wrapped = connection.execute(PATIENT_KEYS.select().where(mine)).one().wrapped
    with reopened(database) as other:
        assert texts(other) == ["asthma", "gout"]
        assert [database.erase(ADA, [SCHEMA]), database.erase(ADA, [SCHEMA])] == [1, 0]
        assert code_of(add, other, ADA, "a late note") == "database.erased"
        assert texts(other) == ["gout"]
        with other.read() as transaction:
            assert code_of(transaction.decrypt, copied) == "database.erased"
        for needle in (wrapped, copied, b"gout", BEA):
            assert files_with(database.folder, needle) == []


def test_an_erasure_with_retained_stores_fails_while_a_reader_pins_the_deleted_rows(tmp_path, monkeypatch):
    monkeypatch.setattr("consilium.database.connection.LOCK_TIMEOUT_S", 0.01)
    retained = StoreSchema("trial")
    entries = retained.table(
        "entries", sa.Column("number", sa.BigInteger, primary_key=True), patient_column()
    )
    with open_at(tmp_path / "notes.sqlite", SCHEMA) as database:
        database.prepare(retained)
        add(database, ADA, "asthma")
        with database.write() as transaction:
            transaction.insert(entries, {"number": 1, "patient": database.patient_ref(ADA)})
            deleted = next(transaction.pages(NOTES))[0].text
        with closing(sqlite3.connect(database.backend.path)) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM sqlite_master").fetchall()
            assert code_of(database.erase, ADA, [SCHEMA, retained], [retained]) == "database.locked"
        database.erase(ADA, [SCHEMA, retained], [retained])
        assert files_with(database.folder, deleted) == []


def test_a_store_is_upgraded_once_and_a_newer_one_is_refused_by_name(database):
    database.prepare(SCHEMA)
    add(database, ADA, "kept")
    newer, table = declare(sa.Column("pinned", sa.Boolean))
    newer.migration(lambda operations, _: operations.add_column(table.name, sa.Column("pinned", sa.Boolean)))
    for _ in range(2):
        with reopened(database) as again:
            again.prepare(newer)
            with again.read() as transaction:
                assert transaction.execute(sa.select(table.c.pinned)).all() == [(None,)]
    with (
        reopened(database) as again,
        pytest.raises(Refused, match=r"newer_version.*version 2 of the store notes"),
    ):
        again.prepare(SCHEMA)


def test_a_failed_migration_is_undone(database):
    database.prepare(SCHEMA)
    newer, table = declare()
    newer.migration(lambda operations, _: operations.drop_table(table.name))
    with reopened(database) as again:
        assert code_of(again.prepare, newer) == "database.missing"
        again.prepare(SCHEMA)


def test_a_missing_table_is_an_error(database):
    database.prepare(SCHEMA)
    with database.write() as transaction:
        NOTES.drop(transaction.connection)
    with reopened(database) as again:
        assert code_of(again.prepare, SCHEMA) == "database.missing"


@pytest.mark.parametrize("lost", ["database", "database/institution.sqlite", "database/patient-keys.sqlite"])
def test_a_missing_file_is_an_error_and_is_not_created(tmp_path, lost):
    config, wallet = institution_config(tmp_path), Wallet.create("")
    open_database(config, wallet).close()
    (shutil.rmtree if lost == "database" else type(tmp_path).unlink)(tmp_path / lost)
    assert code_of(open_database, config, wallet) == "database.missing"
    assert not (tmp_path / lost).exists()


def test_another_institution_cannot_open_the_database(database):
    assert code_of(open_database, database.config, Wallet.create("")) == "database.foreign"


def test_a_write_fails_with_database_locked_while_another_writer_holds_the_lock(database, monkeypatch):
    monkeypatch.setattr(backends, "LOCK_TIMEOUT_S", 0.01)
    database.prepare(SCHEMA)
    with reopened(database) as other, database.write():
        assert code_of(add, other, ADA, "x") == "database.locked"
        assert texts(other) == []


def test_queued_writers_use_a_short_timeout_after_the_lock_has_timed_out(database, monkeypatch):
    monkeypatch.setattr(backends, "LOCK_TIMEOUT_S", 0.01)
    database.prepare(SCHEMA)
    with reopened(database) as other:
        lock = other.backend._write_lock = mock.Mock(wraps=other.backend._write_lock)
        with database.write():
            assert [code_of(add, other, ADA, "x") for _ in range(2)] == ["database.locked"] * 2
        add(other, ADA, "x")
        add(other, ADA, "y")
    full, short = backends.LOCK_TIMEOUT_S, backends.BLOCKED_TIMEOUT_S
    assert [one.kwargs["timeout"] for one in lock.acquire.call_args_list] == [full, short, short, full]


def test_a_full_database_file_is_reported_as_full(tmp_path):
    with open_database(institution_config(tmp_path), Wallet.create("")) as database:
        database.prepare(SCHEMA)
        with database.backend.connection() as connection:
            connection.exec_driver_sql("PRAGMA max_page_count = 1")
        assert code_of(add, database, ADA, "x" * 100_000) == "database.full"
        assert texts(database) == []


@pytest.mark.extended
@pytest.mark.integration
def test_a_process_continues_after_the_server_restarts(tmp_path):
    with running_postgresql() as server:
        config = institution_config(tmp_path, server.new_database().replace("@", ":secret@"))
        with open_database(config, Wallet.create("")) as database:
            database.prepare(SCHEMA)
            add(database, ADA, "before")
            server.stop()
            with pytest.raises(Refused, match=r"database\.unreachable") as raised:
                add(database, ADA, "refused")
            assert "secret" not in str(raised.value)
            server.start()
            add(database, ADA, "after")
            assert texts(database) == ["before", "after"]


@pytest.mark.parametrize("step", ["_import_errors", "destroy", "_overwrite", "sync_folder", None])
def test_a_legacy_file_is_imported_once_despite_a_crash(database, monkeypatch, step):
    write_old_file(database.folder / "notes.sqlite")
    if step:
        with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):  # noqa: PT012
            patch.setattr(legacy, step, lambda *_: 1 / 0)
            database.prepare(SCHEMA)
    with reopened(database) as again:
        again.prepare(SCHEMA)
        assert texts(again) == ["asthma"]
    assert files_with(database.folder, b"asthma") == []


def test_a_corrupt_or_open_legacy_file_is_neither_imported_nor_deleted(database):
    path = database.folder / "notes.sqlite"
    path.write_bytes(b"not a database" * 100)
    assert code_of(database.prepare, SCHEMA) == "database.not_migrated"
    assert path.read_bytes() == b"not a database" * 100
    path.unlink()
    write_old_file(path)
    with closing(sqlite3.connect(path)) as running:
        running.execute("SELECT * FROM note").fetchall()
        assert code_of(database.prepare, SCHEMA) == "database.not_migrated"


def test_a_path_outside_a_nodes_folder_has_its_own_database(tmp_path):
    write_old_file(tmp_path / "mine.sqlite")
    for _ in range(2):
        with open_at(tmp_path / "mine.sqlite", SCHEMA) as mine, open_at(tmp_path / "other", SCHEMA) as other:
            assert (texts(mine), texts(other)) == (["asthma"], [])


def test_a_database_without_the_list_of_erasures_is_upgraded(database):
    with database.write() as transaction:
        ERASURES.drop(transaction.connection)
        transaction.execute(STORES.update().values(version=1))
    with reopened(database) as upgraded:
        upgraded.erase(ADA, [SCHEMA])
        with upgraded.read() as transaction:
            assert transaction.decrypt(transaction.execute(ERASURES.select()).one().account) == ADA
