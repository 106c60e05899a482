"""`consilium database`, and what `doctor` says about the database."""

import shutil
import sqlite3
from contextlib import closing

import pytest
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.applications.claims.database.schema import SCHEMA as CLAIMS_SCHEMA
from consilium.applications.claims.database.store import BOOK_FILE
from consilium.applications.claims.tests.store_fixtures import EARLIER_TABLES
from consilium.cli.doctor import database_checks
from consilium.cli.doctor.examined import ExaminedNode
from consilium.config.backup_status import RESTORED_FILE
from consilium.config.layout import node_config
from consilium.database import (
    account_links,
    backends,
    checking,
    copying,
    erased_patients,
    legacy,
    staff_merges,
    suspensions,
)
from consilium.database.keys import PATIENT_KEYS
from consilium.database.layout import DATA_FILE, KEYS_FILE
from consilium.database.schema import CORE, IDENTITY, STORES
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.directory import ENTRIES, SCHEMA, Directory
from tests.unit.cli.node.database_fixtures import ADA, diagnosed, new_node, opened, run
from tests.unit.ingest.review.review_store_fixtures import finding


@pytest.fixture
def few_stores(monkeypatch):
    """Leave out the stores that a test does not use. Checking or copying all of them takes a second each time."""
    claims_stores = [staff_merges.SCHEMA, account_links.SCHEMA, CLAIMS_SCHEMA]
    monkeypatch.setattr(plugins, "schemas", lambda: [CORE, erased_patients.SCHEMA, SCHEMA, *claims_stores])


@pytest.fixture
def node(tmp_path, database_url):
    return new_node(tmp_path / "node", database_url)


@pytest.mark.usefixtures("few_stores")
def test_check_finds_a_corrupt_value_and_a_lost_key(node):
    assert run("database", "check", node)["rows"]["discovery"] == 1
    with opened(node) as database:
        with database.write() as transaction:
            entry = transaction.execute(sa.select(ENTRIES.c.entry)).scalar_one()
            transaction.execute(ENTRIES.update().values(entry=entry[:-1] + bytes([entry[-1] ^ 1])))
        assert run("database", "check", node, status=1)["faults"] == [
            "discovery_entries: the column entry is corrupt in 1 of its rows"
        ]
        database.keys.destroy(database.patient_ref(ADA))
    assert "has no key" in run("database", "check", node, status=1)["faults"][0]


@pytest.mark.usefixtures("few_stores")
def test_check_finds_a_replaced_key_an_overwritten_value_and_a_missing_column(node):
    def faults():
        return run("database", "check", node, status=1)["faults"]

    with opened(node) as database:
        Directory(database).register(b"b" * 16, b"other", b"sealed", "patient", 1)
        ada = database.patient_ref(ADA)
        database.keys.destroy(ada)
        database.keys.create([ada])
        assert "discovery_entries: the column entry has no key in 1 of its rows" in faults()
        with database.write() as transaction:
            transaction.execute(ENTRIES.update().where(ENTRIES.c.patient == ada).values(entry=bytes(100)))
        assert "discovery_entries: the column entry is corrupt in 1 of its rows" in faults()
        with database.write() as transaction:
            transaction.execute(sa.text("ALTER TABLE discovery_entries RENAME COLUMN entry TO other"))
        assert "discovery_entries: the column entry is missing" in faults()


def test_check_ignores_a_patient_who_is_erased_while_it_runs(node, monkeypatch):
    check_table = checking._check_table
    with opened(node) as database:

        def erase_first(transaction, table):
            if table is ENTRIES:
                database.erase(ADA, [SCHEMA])
            return check_table(transaction, table)

        monkeypatch.setattr(checking, "_check_table", erase_first)
        result = checking.check(database, [CORE, SCHEMA])
    assert (result.rows["discovery"], result.faults) == (1, [])


def test_doctor_reports_an_empty_identity_table_and_a_missing_key_table(node):
    with opened(node) as database:
        with database.write() as transaction:
            transaction.execute(IDENTITY.delete())
        with pytest.raises(Refused, match="database_identity is empty"):
            checking.probe(database.config, [])
        with database.keys.backend.transaction(write=True) as connection:
            PATIENT_KEYS.drop(connection)
        with pytest.raises(Refused, match="has no table patient_keys"):
            checking.probe(database.config, [])


def test_doctor_reports_suspended_clients_a_locked_database_and_a_newer_schema(node, monkeypatch):
    assert diagnosed(node) == []
    with opened(node) as database:
        with database.write() as transaction:
            suspensions.suspend(transaction, "clients")
        assert diagnosed(node) == ["database.suspended"]
        assert (
            "Still suspended: clients"
            in run("database", "confirm", node, "client", status=2)["error"]["detail"]
        )
        assert run("database", "confirm", node, "clients")["suspended"] == []
        with monkeypatch.context() as patch, database.write() as transaction:
            patch.setattr(backends, "LOCK_TIMEOUT_S", 0.01)
            assert diagnosed(node) == ["database.locked"]
            transaction.execute(STORES.update().values(version=99))
    assert diagnosed(node) == ["database.newer_version"]


def test_doctor_reports_a_locked_key_store(node, monkeypatch):
    with opened(node) as database, database.keys.backend.transaction(write=True):
        monkeypatch.setattr(backends, "LOCK_TIMEOUT_S", 0.01)
        assert diagnosed(node) == ["database.locked"]


@pytest.mark.parametrize("file", [DATA_FILE, KEYS_FILE])
def test_doctor_reports_a_full_database_file(tmp_path, monkeypatch, file):
    node = new_node(tmp_path / "node")
    monkeypatch.setattr(backends, "_SQLITE_SETTINGS", ("max_page_count = 1",))
    for other in {DATA_FILE, KEYS_FILE} - {file}:  # Only this file has free pages.
        with closing(sqlite3.connect(node / "database" / other)) as connection:
            connection.executescript("CREATE TABLE room AS SELECT zeroblob(1000000); DROP TABLE room")
    with pytest.raises(Refused, match=rf"database\.full.*{file}"):
        checking.probe(node_config(node), [])


def test_doctor_reports_a_missing_database(tmp_path):
    node = new_node(tmp_path / "node")
    shutil.rmtree(node / "database")
    assert diagnosed(node) == ["database.missing"]
    assert not (node / "database").exists()


@pytest.mark.parametrize("to", ["mysql://db/x", "postgresql://me:secret@db/x", "postgres", "sqlite"])
@pytest.mark.usefixtures("few_stores")
def test_copy_refuses_a_wrong_destination(tmp_path, to):
    node = new_node(tmp_path / "node")
    error = run("database", "copy", node, "--to", to, status=1 if to == "sqlite" else 2)["error"]
    assert "secret" not in error["detail"]
    assert run("database", "check", node)["rows"]["discovery"] == 1


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize("crash", [None, "pages_of", "activate", "retire"])
def test_copy_moves_everything_to_postgresql_and_back(tmp_path, postgresql, monkeypatch, request, crash):
    if crash:
        request.getfixturevalue("few_stores")
    node, url = new_node(tmp_path / "node"), postgresql.new_database()
    before = run("database", "check", node)["rows"]
    for to in (url, "sqlite"):
        with opened(node) as running:
            index = Directory(running)
            if crash:
                with monkeypatch.context() as patch:
                    patch.setattr(copying, crash, lambda *_: 1 / 0)
                    run("database", "copy", node, "--to", to, status=4)
            run("database", "copy", node, "--to", to)
            with pytest.raises(Refused, match="restart this process"):
                index.forget(ADA)
            with pytest.raises(Refused, match="restart this process"), running.read() as transaction:
                transaction.execute(ENTRIES.select())
            assert not running.backend.has_table(ENTRIES.name)
            with running.keys.backend.connection() as connection:
                assert connection.execute(PATIENT_KEYS.select()).all() == []
        assert node_config(node).database.url == ("" if to == "sqlite" else url)
        assert run("database", "check", node)["rows"] == before
    other = new_node(tmp_path / "other", postgresql.new_database())
    refused = run("database", "copy", node, "--to", node_config(other).database.url, status=1)
    assert refused["error"]["code"] == "database.not_empty"


@pytest.mark.integration
@pytest.mark.usefixtures("few_stores")
def test_copy_refuses_to_overwrite_an_existing_table_and_accepts_an_sql_ascii_database(tmp_path, postgresql):
    postgresql.execute("CREATE DATABASE without_encoding ENCODING 'SQL_ASCII' TEMPLATE template0")
    node, url = new_node(tmp_path / "node"), postgresql.url("without_encoding")
    other = backends.PostgresqlBackend(url)
    with other.connection() as connection:
        connection.exec_driver_sql("CREATE TABLE claims_claims (amount integer)")
        assert "claims_claims" in run("database", "copy", node, "--to", url, status=1)["error"]["detail"]
        connection.exec_driver_sql("DROP TABLE claims_claims")
    other.close()
    run("database", "copy", node, "--to", url)
    assert run("database", "check", node)["rows"]["discovery"] == 1


def test_a_legacy_file_is_reported_and_importing_it_reapplies_erasures(tmp_path):
    folder = new_node(tmp_path / "node")
    config = node_config(folder)
    config.data_dir.mkdir(exist_ok=True)
    with closing(sqlite3.connect(folder / BOOK_FILE)) as file:
        file.executescript(EARLIER_TABLES)
    assert [one.code for one in database_checks.earlier_files(ExaminedNode(folder))] == [
        "database.earlier_files"
    ]
    with opened(folder) as database:
        database.prepare(CLAIMS_SCHEMA)
    assert not list(database_checks.earlier_files(ExaminedNode(folder)))
    assert (config.data_dir / RESTORED_FILE).exists()


def test_the_request_to_reapply_erasures_survives_a_crash_after_the_import(tmp_path, monkeypatch):
    folder = new_node(tmp_path / "node")
    request = node_config(folder).data_dir / RESTORED_FILE
    request.parent.mkdir(exist_ok=True)
    with closing(sqlite3.connect(folder / BOOK_FILE)) as file:
        file.executescript(EARLIER_TABLES)
    mark = legacy._mark_imported

    def answer_the_first_request(*arguments):
        request.unlink()
        return mark(*arguments)

    monkeypatch.setattr(legacy, "_mark_imported", answer_the_first_request)
    monkeypatch.setattr(legacy, "sync_folder", lambda _: 1 / 0)
    with opened(folder) as database, pytest.raises(ZeroDivisionError):
        database.prepare(CLAIMS_SCHEMA)
    assert not (folder / BOOK_FILE).exists()
    assert request.exists()


@pytest.mark.integration
def test_review_items_stay_readable_and_erasable_after_a_database_copy(tmp_path, postgresql):
    node = new_node(tmp_path / "node")
    with opened(node) as database:
        queue = ReviewQueue(database)
        hers, other = (queue.get(queue.hold(one)) for one in (finding(b"1", accounts=[ADA]), finding(b"2")))
    run("database", "copy", node, "--to", postgresql.new_database())
    with opened(node) as database:
        queue = ReviewQueue(database)
        assert queue.page() == [hers, other]
        assert queue.original(hers.number) == queue.original(other.number) == b"canary-original"
        database.erase(ADA, plugins.schemas())
        assert queue.page() == [other]
