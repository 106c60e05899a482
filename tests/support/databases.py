"""Fixtures that run a test against SQLite (default tier) and a real PostgreSQL server (integration tier)."""

from __future__ import annotations

import itertools
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

START_TIMEOUT_S = 60
STATEMENTS_MAX = 3_000
SETTINGS = (
    "max_connections=300",
    "shared_buffers=32MB",
    # The tests kill the server but never the machine, and most use no standby.
    "fsync=off",
    "full_page_writes=off",
    "wal_level=minimal",
    "max_wal_senders=0",
    "wal_init_zero=off",
    "autovacuum=off",
    "jit=off",
)
REPLICATION_SETTINGS = (
    "wal_level=replica",
    "max_wal_senders=4",
    "wal_keep_size=256MB",
    "wal_retrieve_retry_interval=100ms",
    "synchronous_standby_names=standby",
)
ENGINES = ["sqlite", pytest.param("postgresql", marks=pytest.mark.integration)]


class PostgresqlServer:
    """A private server on loopback. It runs as `nobody` if the tests run as root.

    Attributes:
        process_options: The arguments of `subprocess.run` that select the server's user.
    """

    def __init__(self, programs: Path, folder: Path, settings: tuple[str, ...] = ()) -> None:
        self._programs, self.folder, self._numbers = programs, folder, itertools.count()
        self._settings, self.process_options, self._spare_urls = (*SETTINGS, *settings), {}, []
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
            self.process_options = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        self.port = 0
        self._recycled_databases, self._reserved_url = {}, None

    def initialise(self) -> None:
        self._run(
            "initdb", "--no-sync", "--auth=trust", "--username=consilium", "--encoding=UTF8", "--no-locale"
        )

    def start_as_standby(self, primary: PostgresqlServer, *, is_copied: bool) -> None:
        """Start to stream from a primary. A server that has crashed, or has no data yet, needs `is_copied`."""
        data = self.folder / "data"
        if is_copied:
            shutil.rmtree(data, ignore_errors=True)
            options = ("--no-sync", "--checkpoint=fast", "--no-manifest")
            self._run("pg_basebackup", "--dbname", primary.url("postgres"), "--pgdata", str(data), *options)
        (data / "standby.signal").touch()
        source = f"{primary.url('postgres')}?application_name=standby"
        (data / "postgresql.auto.conf").write_text(f"primary_conninfo = '{source}'\n")
        self.start()

    def promote(self) -> None:
        self._run("pg_ctl", "promote", "--wait")

    def start(self) -> None:
        """Start the server, on its earlier port if it ran before."""
        if not self.port:
            self.port = port_outside_the_ephemeral_range()
        options = f"-h 127.0.0.1 -p {self.port} -k ''" + "".join(
            f" -c {setting}" for setting in self._settings
        )
        self._run("pg_ctl", "start", "--wait", "--log", str(self.folder / "log"), "--options", options)

    def stop(self, *, is_crash: bool = True) -> None:
        """Stop the server as a crash would, or else as a switchover does."""
        for database in self._recycled_databases.values():
            database.close()
        pid_file = self.folder / "data" / "postmaster.pid"
        if pid_file.exists():
            server = psutil.Process(int(pid_file.read_text().split()[0]))
            server.send_signal(signal.SIGQUIT if is_crash else signal.SIGINT)
            server.wait(START_TIMEOUT_S)

    def new_database(self) -> str:
        """Return the URL of an empty database."""
        from tests.support.recycled_databases import RecycledDatabase

        if self._spare_urls:
            return self._spare_urls.pop()
        name = f"institution_{next(self._numbers)}"
        self.execute(f"CREATE DATABASE {name}")
        self._recycled_databases[self.url(name)] = RecycledDatabase(self.url(name))
        return self.url(name)

    @contextmanager
    def borrowed_database(self):
        """Yield the URL of an empty database. `new_database` never returns this one, so it keeps its spare tables."""
        url, self._reserved_url = self._reserved_url or self.new_database(), None
        yield url
        self._recycled_databases[url].empty()
        self._reserved_url = url

    def drop_database(self, url: str) -> None:
        """Destroy a database, and disconnect its users."""
        if database := self._recycled_databases.pop(url, None):
            database.close()
        self.execute(f"DROP DATABASE IF EXISTS {url.rsplit('/', 1)[1]} WITH (FORCE)")

    def recycle_database(self, url: str) -> None:
        """Disconnect a database's users, and empty it for another test. That is faster than creating a new one."""
        self._recycled_databases[url].empty()
        self._spare_urls.append(url)

    def connect(self, connect, connector, **options):
        """Act as `connect`, which is `Connector.connect`, but reuse the sessions of earlier tests on this server."""
        is_plain = connector._parameters.keys() == {"user", "host", "port", "dbname"}
        if is_plain and (database := self._recycled_databases.get(connector.name)):
            return database.connect(connect, connector, **options)
        return connect(connector, **options)

    def create_tables(self, create, connection, metadata, schema=None) -> None:
        """Act as `create`, which is `catalog.create_tables`, but reuse the tables of earlier tests on this server."""
        if connection.dialect.name == "postgresql":
            info = connection.connection.dbapi_connection.info
            url = f"postgresql://{info.user}@{info.host}:{info.port}/{info.dbname}"
            if url in self._recycled_databases and not info.options:
                self._recycled_databases[url].create_tables(create, connection, metadata, schema)
                return
        create(connection, metadata, schema)

    def url(self, name: str) -> str:
        return f"postgresql://consilium@127.0.0.1:{self.port}/{name}"

    def execute(self, statement: str) -> None:
        import psycopg

        with psycopg.connect(self.url("postgres"), autocommit=True) as connection:
            connection.execute(statement)

    def _run(self, program: str, *arguments: str) -> None:
        done = subprocess.run(
            [self._programs / program, *arguments],
            env={"PGDATA": str(self.folder / "data"), "PATH": os.defpath},
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=START_TIMEOUT_S,
            check=False,
            **self.process_options,
        )
        assert done.returncode == 0, done.stdout + done.stderr


class SharedStatementCache(dict):
    """Compiled statements for all engines. SQLAlchemy's keys begin with one engine's dialect, so use its type."""

    def get(self, key, default=None):
        return super().get((type(key[0]), *key[1:]), default)

    def __setitem__(self, key, compiled):
        if len(self) >= STATEMENTS_MAX:
            self.clear()
        super().__setitem__((type(key[0]), *key[1:]), compiled)


def port_outside_the_ephemeral_range() -> int:
    """Return a free port that no other socket is assigned while the server is stopped."""
    for offset in range(10_000):
        port = 20_000 + (os.getpid() * 7 + offset) % 10_000
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port
    raise AssertionError("no port is free")


@contextmanager
def running_postgresql(settings: tuple[str, ...] = (), *, standby_of: PostgresqlServer | None = None):
    """Yield a running server, or skip the test if PostgreSQL is not installed."""
    found = [*Path("/usr/lib/postgresql").glob("*/bin/initdb"), *filter(None, [shutil.which("initdb")])]
    if not found:
        pytest.skip("PostgreSQL's initdb is not installed")
    # The user `nobody` may be unable to enter the usual temporary folder, so use the public one on the same device.
    parent = "/dev/shm" if Path(tempfile.gettempdir()).is_relative_to("/dev/shm") else "/tmp"
    with tempfile.TemporaryDirectory(prefix="postgresql-", dir=parent) as folder:
        server = PostgresqlServer(Path(found[0]).resolve().parent, Path(folder), settings)
        try:
            if standby_of is None:
                server.initialise()
                server.start()
            else:
                server.start_as_standby(standby_of, is_copied=True)
            yield server
        finally:
            server.stop()


@pytest.fixture(scope="session")
def postgresql():
    """Provide the server that a worker's tests share. A test that stops a server uses `running_postgresql`."""
    from consilium.database import catalog
    from consilium.database.postgresql.connections import Connector

    connect = Connector.connect
    with running_postgresql() as server, pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalog, "create_tables", partial(server.create_tables, catalog.create_tables))
        patch.setattr(
            Connector, "connect", lambda connector, **options: server.connect(connect, connector, **options)
        )
        yield server


@pytest.fixture(scope="session", autouse=True)
def _compile_statements_once():
    """Hundreds of tests open a new database, and each would otherwise compile the same statements again."""
    import sqlalchemy as sa

    from consilium.database import catalog

    create_engine, append_column = sa.create_engine, sa.Table.append_column
    statements = SharedStatementCache()

    def create_sharing_engine(*arguments, **options):
        engine = create_engine(*arguments, **options)
        engine.update_execution_options(compiled_cache=statements)
        return engine

    def append_column_and_forget_statements(*arguments, **options):
        """A test of a migration changes a table in place, whereas a real upgrade starts a new process."""
        statements.clear()
        catalog.definition.cache_clear()
        append_column(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sa, "create_engine", create_sharing_engine)
        patch.setattr(sa.Table, "append_column", append_column_and_forget_statements)
        yield


@pytest.fixture(params=ENGINES)
def database_url(request):
    """Provide the value of `[database] url`: empty for SQLite, and then the URL of an empty PostgreSQL database."""
    if request.param == "sqlite":
        yield ""
        return
    server = request.getfixturevalue("postgresql")
    if request.node.get_closest_marker("cluster"):
        # Such a test may destroy the database, or leave a node running.
        url = server.new_database()
        yield url
        server.drop_database(url)
    else:
        with server.borrowed_database() as url:
            yield url


def institution_config(folder: Path, url: str = ""):
    """Write and load a minimal configuration that selects a database."""
    from consilium.config.layout import CONFIG_FILE
    from consilium.config.loader import load_config

    folder.mkdir(parents=True, exist_ok=True)
    (folder / CONFIG_FILE).write_text(f'[database]\nurl = "{url}"\n')
    return load_config(folder / CONFIG_FILE, {})


@pytest.fixture
def database(database_url, tmp_path):
    """Provide a new institution's open database, on each engine. It has a `config` and a `wallet`."""
    from consilium.client.wallet import Wallet
    from consilium.database import open_database

    with open_database(
        institution_config(tmp_path / "institution", database_url), Wallet.create("")
    ) as opened:
        yield opened


def store_location(database, name: str):
    """Return the location with which a command of the database's institution opens an application's store."""
    from consilium.appkit import StoreLocation

    node = SimpleNamespace(folder=database.folder, institution=lambda: database.wallet)
    return StoreLocation(database.folder / name, node)


def leaked(database, schema, *canaries: bytes) -> list[bytes]:
    """Return the canaries that appear in a store's rows, or in a file in the institution's folder."""
    with database.read() as transaction:
        values = [
            value for table in schema.tables for row in transaction.execute(table.select()) for value in row
        ]
    assert values
    found = [value if isinstance(value, bytes) else str(value).encode() for value in values]
    found += [path.name.encode() + path.read_bytes() for path in database.folder.rglob("*") if path.is_file()]
    return [one for one in canaries if any(one in value or one.hex().encode() in value for value in found)]
