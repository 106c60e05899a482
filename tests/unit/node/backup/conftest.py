"""A stopped institution with a store of notes, whose backups the tests take in this process."""

import shutil
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.config.editor import change_config
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import CONFIG_FILE, node_config
from consilium.database import (
    StoreSchema,
    erased_patients,
    journal,
    open_database,
    patient_column,
    suspensions,
)
from consilium.database.schema import CORE
from consilium.node.backup import create, owners, restore
from consilium.node.backup.baseline import BackupMemory
from consilium.node.backup.journal import Shipper
from consilium.node.backup.keys import load_recovery_key
from consilium.node.backup.repository import Repository, open_repository
from consilium.node.backup.targets import open_target
from consilium.node.backup.verify import verify_backups
from consilium.node.stores import disk
from consilium.node.stores.promises import promise_owner
from consilium.runtime.files import load_node_key
from consilium.testkit.cluster import folder as cluster


def ward_schema():
    schema = StoreSchema("ward")
    schema.table(
        "notes",
        sa.Column("number", sa.BigInteger, primary_key=True),
        patient_column(),
        sa.Column("note", sa.LargeBinary, nullable=False),
        journaled=False,
    )
    schema.table(
        "wallets", patient_column(primary_key=True), sa.Column("wallet", sa.LargeBinary), journaled=True
    )
    schema.table(
        "clients",
        sa.Column("name", sa.Text, primary_key=True),
        sa.Column("edition", sa.Integer, primary_key=True),
        sa.Column("alias", sa.Text, unique=True),
        sa.Column("is_active", sa.Boolean, nullable=False, server_default=sa.true()),
        sa.Column("since", sa.Date, index=True),
        journaled=True,
    )
    schema.table(
        "visits",
        sa.Column("number", sa.BigInteger, primary_key=True),
        patient_column(),
        cache="The ward derives them from the ledger.",
    )
    schema.table("tokens", sa.Column("token", sa.Text, primary_key=True), backed_up=False)

    @schema.after_restore
    def suspend_clients(transaction, is_complete):
        if is_complete:
            return []
        suspensions.suspend(transaction, "clients")
        return ["Clients are suspended."]

    return schema


class Institution:
    """A node's folder with its open stores and database."""

    def __init__(self, folder, root, new_url):
        self.folder, self.root, self.new_url = folder, root, new_url
        self.target, self.recovery_key = root / "target", root / "recovery.key"
        self.ward = ward_schema()
        self.schemas = [CORE, erased_patients.SCHEMA, journal.SCHEMA, owners.SCHEMA, self.ward]
        self.now_ms = 1_800_000_000_000
        self.stack = ExitStack()

    @property
    def config(self):
        return node_config(self.folder)

    def open(self):
        config = self.config
        self.memory = BackupMemory()
        owner = promise_owner(disk.read_genesis(config).chain_id, load_node_key(config.key_path).public)
        self.stores = disk.open_stores(config, owner, self.stack)
        self.database = self.stack.enter_context(open_database(config, open_wallet(config)))
        for schema in self.schemas:
            self.database.prepare(schema)

    def table(self, name):
        return self.ward.metadata.tables[f"ward_{name}"]

    def insert(self, table, **values):
        with self.database.write() as transaction:
            transaction.insert(self.table(table), values)

    def execute(self, statement):
        with self.database.write() as transaction:
            transaction.execute(statement)

    def rows(self, table):
        with self.database.read() as transaction:
            return [tuple(row) for page in transaction.pages(self.table(table)) for row in page]

    def admit(self, patient, note):
        ref = self.database.patient_ref(patient)
        with self.database.write() as transaction:
            row = {
                "number": transaction.next_number("notes"),
                "patient": ref,
                "note": transaction.pack(ref, note),
            }
            transaction.insert(self.table("notes"), row)
            transaction.insert_new(
                self.table("wallets"), {"patient": ref, "wallet": transaction.pack(ref, note)}
            )

    def texts(self, table):
        with self.database.read() as transaction:
            return sorted(transaction.unpack(row[-1], str) for row in self.rows(table))

    def back_up(self, progress=lambda done: None, **options):
        return create.create_backup(
            self.config, self.database, self.stores, lambda: self.now_ms, progress, self.memory, **options
        )

    def verify(self, recovery=None):
        return verify_backups(self.config, lambda done: None, recovery)

    def ship(self):
        with open_repository(self.config) as repository:
            return Shipper(repository, self.database, self.schemas, lambda: self.now_ms, self.memory).ship()

    def destroy(self):
        self.section = self.config.backup
        self.stack.close()
        shutil.rmtree(self.folder)

    def restorer(self, backup=None, **options):
        repository = Repository(open_target(self.section, self.root), load_recovery_key(self.recovery_key))
        self.stack.callback(repository.target.close)
        return restore.Restore(repository, backup, lambda done: None, **options)

    def lose_and_restore(self, backup=None, **options):
        self.destroy()
        return self.restore(backup, **options)

    def restore(self, backup=None, **options):
        report = self.restorer(backup, **options).restore_all(self.folder, {"database.url": self.new_url()})
        self.open()
        return report


@pytest.fixture(scope="session")
def template(tmp_path_factory):
    return cluster.create_cluster(tmp_path_factory.mktemp("backup") / "cluster", 1)[0].path


@pytest.fixture
def new_institution(template, monkeypatch):
    """Return a context manager that creates an institution with SQLite, for each example of a property test."""

    @contextmanager
    def create_institution():
        with tempfile.TemporaryDirectory() as root:
            created = Institution(shutil.copytree(template, Path(root, "node")), Path(root), lambda: "")
            monkeypatch.setattr(plugins, "schemas", lambda: created.schemas)
            with created.stack:
                created.open()
                create.set_up(created.config, created.database, str(created.target), created.recovery_key)
                yield created

    return create_institution


@pytest.fixture
def institution(template, tmp_path, database_url, request, monkeypatch):
    urls = []

    def new_url():
        if not database_url:
            return ""
        urls.append(request.getfixturevalue("postgresql").new_database())
        return urls[-1]

    folder = shutil.copytree(template, tmp_path / "node")
    change_config(folder / CONFIG_FILE, {"database.url": database_url})
    made = Institution(folder, tmp_path, new_url)
    monkeypatch.setattr(plugins, "schemas", lambda: made.schemas)
    with made.stack:
        made.open()
        create.set_up(made.config, made.database, str(made.target), made.recovery_key)
        yield made
    for url in urls:
        request.getfixturevalue("postgresql").recycle_database(url)
