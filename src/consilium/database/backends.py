"""The two database engines: their connections, transactions, durability settings and errors.

Both run one write transaction at a time, so a store can read and then write without further locking. Readers see a
snapshot and never wait for the writer.

Sources: sqlite.org/pragma.html and sqlite.org/wal.html; PostgreSQL's manual, "Advisory Locks" and "Error Codes".
"""

from __future__ import annotations

import fcntl
import os
import sqlite3
import threading
import weakref
import zlib
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

import sqlalchemy as sa
from sqlalchemy.dialects import sqlite

from consilium.database import direct
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE, sync_folder

LOCK_TIMEOUT_S: Final = 10.0
BLOCKED_TIMEOUT_S: Final = 0.5
"""The shortened wait for the write lock after a writer has timed out.

The next writer still waits for the full timeout, but the writers queued behind it wait only this long.
"""
CONNECT_TIMEOUT_S: Final = 5
IDLE_WRITER_TIMEOUT_S: Final = 60
"""After this long, PostgreSQL ends the write transaction of a frozen process, so that others can continue."""
IDLE_CONNECTIONS_MAX: Final = 4
CONNECTIONS_MAX: Final = 16
KEYS_SCHEMA: Final = "consilium_keys"

_POOL: Final = {
    "isolation_level": "AUTOCOMMIT",  # `Backend.transaction` begins and ends transactions itself.
    "hide_parameters": True,
    "pool_size": IDLE_CONNECTIONS_MAX,
    "max_overflow": CONNECTIONS_MAX - IDLE_CONNECTIONS_MAX,
    "pool_timeout": LOCK_TIMEOUT_S,
    "pool_use_lifo": True,
}
_SQLITE_SETTINGS: Final = (
    "synchronous = FULL",
    "fullfsync = ON",
    "secure_delete = ON",
    "temp_store = MEMORY",
)
_SQLITE_CODES: Final = {
    sqlite3.SQLITE_BUSY: "database.locked",
    sqlite3.SQLITE_LOCKED: "database.locked",
    sqlite3.SQLITE_FULL: "database.full",
    sqlite3.SQLITE_CORRUPT: "database.damaged",
    sqlite3.SQLITE_NOTADB: "database.damaged",
    **dict.fromkeys(
        (sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_PERM, sqlite3.SQLITE_READONLY),
        "database.unreachable",
    ),
}
_POSTGRESQL_CODES: Final = {
    "53100": "database.full",
    "55P03": "database.locked",
    "40P01": "database.locked",
    "42P01": "database.missing",
    "XX001": "database.damaged",
    "XX002": "database.damaged",
    **dict.fromkeys(("25006", "25P03", "42501"), "database.unreachable"),
}
_ADVISORY_LOCKS: Final = {None: 0x636F6E73_00000001, KEYS_SCHEMA: 0x636F6E73_00000002}
_NAMED_LOCKS_FIRST: Final = 0x636F6E74_00000000


class Backend(ABC):
    """A pool of connections to one SQLite file or PostgreSQL schema. Its methods block and are thread-safe."""

    schema: str | None = None
    _kept_connections = 0
    """How many connections stay checked out of the pool, because a checkout costs more than a small query."""
    _begin_read: tuple[str, ...]
    _begin_write: tuple[str, ...]

    def __init__(self, engine: sa.Engine, name: str) -> None:
        self.engine = engine
        self.name = name
        """The file or the server's address, without a password, for messages."""
        self._write_lock = threading.Lock()
        self._is_blocked = False
        self._idle: deque[sa.Connection] = deque()
        self.close = weakref.finalize(self, _dispose, engine, self._idle)

    @contextmanager
    def transaction(self, *, write: bool) -> Iterator[sa.Connection]:
        """Yield a connection in a transaction, which is durable when the block ends without an exception."""
        with self._only_writer() if write else nullcontext(), self.connection() as connection:
            try:
                for statement in self._begin_write if write else self._begin_read:
                    direct.control(connection, statement)
                if write:
                    self._is_blocked = False
                yield connection
                direct.control(connection, "COMMIT")
            except BaseException:
                with suppress(sa.exc.SQLAlchemyError):  # The engine may have rolled back or disconnected.
                    connection.exec_driver_sql("ROLLBACK")
                raise

    @contextmanager
    def connection(self) -> Iterator[sa.Connection]:
        """Yield a connection outside a transaction. Failures of the engine become Refused `database.*`."""
        pool = self.engine.pool
        try:
            with self._engine_errors():
                try:
                    connection = self._idle.pop()
                except IndexError:
                    connection = self.engine.connect()
                try:
                    yield connection
                    is_kept = len(self._idle) < self._kept_connections and not connection.closed
                    if is_kept and connection.in_transaction():
                        connection.rollback()  # This resets the connection, as the pool would.
                except BaseException:
                    connection.close()
                    raise
                if is_kept:
                    self._idle.append(connection)
                else:
                    connection.close()
        finally:
            if not self.close.alive:  # A cancelled task's thread has returned its connection after `close`.
                self.disconnect()
                pool.dispose()

    @contextmanager
    def _engine_errors(self) -> Iterator[None]:
        try:
            yield
        except sa.exc.TimeoutError:
            raise Refused(
                "database.locked", f"{self.name}: all {CONNECTIONS_MAX} connections are busy"
            ) from None
        except sa.exc.PendingRollbackError:
            # A grouped call has caught the error of a lost connection, and the others or the commit have continued.
            raise Refused("database.unreachable", f"{self.name}: the connection was lost") from None
        except sa.exc.DBAPIError as error:
            if (code := self._code_of(error)) is None:
                raise
            raise Refused(code, f"{self.name}: {str(error.orig).splitlines()[0]}") from None

    def disconnect(self) -> None:
        """Close the idle connections. Later calls open new ones."""
        _dispose(self.engine, self._idle)

    def has_table(self, name: str) -> bool:
        """Return whether a table exists."""
        with self.connection() as connection:
            return sa.inspect(connection).has_table(name, self.schema)

    @contextmanager
    def _only_writer(self) -> Iterator[None]:
        if not self._write_lock.acquire(timeout=BLOCKED_TIMEOUT_S if self._is_blocked else LOCK_TIMEOUT_S):
            raise Refused("database.locked", f"{self.name}: another write has not finished")
        try:
            yield
        except Refused as refusal:
            self._is_blocked = refusal.code == "database.locked"
            raise
        finally:
            self._write_lock.release()

    @abstractmethod
    def create(self) -> None:
        """Create the file or schema if it does not exist."""

    @staticmethod
    @abstractmethod
    def insert(table: sa.Table) -> sqlite.Insert:
        """Return an INSERT statement that supports ON CONFLICT."""

    @abstractmethod
    def scrub(self, timeout_s: float) -> bool:
        """Remove deleted rows from the write-ahead log. Return False if a reader prevents that."""

    @abstractmethod
    def try_lock(self, name: str) -> Callable[[], None] | None:
        """Take a named lock that ends with the process. Return its release function, or None if the lock is held."""

    @abstractmethod
    def _code_of(self, error: sa.exc.DBAPIError) -> str | None:
        """Return the code for a failure of the engine, or None for a fault in the statement."""


class SqliteBackend(Backend):
    """An SQLite file in WAL mode that is synced on each commit. Only `create` creates the file."""

    _kept_connections = IDLE_CONNECTIONS_MAX
    _begin_read = ("BEGIN",)
    _begin_write = ("BEGIN IMMEDIATE",)

    def __init__(self, path: Path) -> None:
        self.path = path
        address = f"{path.resolve().as_uri()}?mode=rw"

        def connect() -> sqlite3.Connection:
            connection = sqlite3.connect(address, uri=True, timeout=LOCK_TIMEOUT_S, check_same_thread=False)
            try:
                for setting in _SQLITE_SETTINGS:
                    connection.execute(f"PRAGMA {setting}")
            except BaseException:
                connection.close()
                raise
            return connection

        super().__init__(
            sa.create_engine("sqlite://", creator=connect, poolclass=sa.QueuePool, **_POOL), str(path)
        )

    def create(self) -> None:
        self.path.parent.mkdir(0o700, parents=True, exist_ok=True)
        if not self.path.exists():  # Closing a second descriptor would drop this process's locks on the file.
            self.path.touch(SECRET_MODE)
        with self.connection() as connection:
            connection.exec_driver_sql("PRAGMA journal_mode = WAL")
        sync_folder(self.path.parent)
        sync_folder(self.path.parent.parent)

    def has_table(self, name: str) -> bool:
        return self.path.exists() and super().has_table(name)

    @staticmethod
    def insert(table: sa.Table) -> sqlite.Insert:
        return sqlite.insert(table)

    def scrub(self, timeout_s: float) -> bool:
        with self.connection() as connection:
            connection.exec_driver_sql(f"PRAGMA busy_timeout = {int(timeout_s * 1_000)}")
            try:
                return not connection.exec_driver_sql("PRAGMA wal_checkpoint(TRUNCATE)").scalar()
            finally:
                connection.exec_driver_sql(f"PRAGMA busy_timeout = {int(LOCK_TIMEOUT_S * 1_000)}")

    def try_lock(self, name: str) -> Callable[[], None] | None:
        path = self.path.with_name(f"{name}.lock")
        try:
            with ExitStack() as stack:
                descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, SECRET_MODE)
                stack.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return stack.pop_all().close
        except BlockingIOError:
            return None
        except OSError as error:
            raise Refused("database.unreachable", f"{path}: {error.strerror}") from None

    def _code_of(self, error: sa.exc.DBAPIError) -> str | None:
        if str(error.orig).startswith("no such table"):
            return "database.missing"
        return _SQLITE_CODES.get(getattr(error.orig, "sqlite_errorcode", 0) & 0xFF)


class PostgresqlBackend(Backend):
    """A schema of a PostgreSQL database. Writers take an advisory lock, as SQLite's writers lock the file."""

    _begin_read = ("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",)

    def __init__(self, url: str, password: str = "", schema: str | None = None) -> None:
        """Configure the connection pool.

        Raises Refused `config.invalid_value` if the URL is invalid or the driver is not installed.
        """
        address = _postgresql_url(url)
        name = address.set(query={}).render_as_string(hide_password=True)
        defaults = {
            "connect_timeout": CONNECT_TIMEOUT_S,
            "tcp_user_timeout": IDLE_WRITER_TIMEOUT_S * 1_000,
            "client_encoding": "utf8",  # Without it, the driver returns bytes for the text of an SQL_ASCII database.
        }
        try:
            engine = sa.create_engine(
                address.set(drivername="postgresql+psycopg", password=password or address.password),
                connect_args={key: value for key, value in defaults.items() if key not in address.query},
                execution_options={"schema_translate_map": {None: schema}} if schema else {},
                pool_pre_ping=True,
                **_POOL,
            )
        except ImportError:
            raise Refused(
                "config.invalid_value",
                "[database] url needs the PostgreSQL driver: install Consilium with the extra `postgresql`",
            ) from None
        super().__init__(engine, name)
        self.schema = schema
        self._begin_write = (
            "BEGIN ISOLATION LEVEL READ COMMITTED;"
            f"SET LOCAL lock_timeout = {int(LOCK_TIMEOUT_S * 1_000)};"
            f"SET LOCAL idle_in_transaction_session_timeout = {IDLE_WRITER_TIMEOUT_S * 1_000};"
            f"SELECT pg_advisory_xact_lock({_ADVISORY_LOCKS[schema]})",
        )

    def create(self) -> None:
        if self.schema:
            with self.transaction(write=True) as connection:
                if not sa.inspect(connection).has_schema(self.schema):
                    connection.execute(sa.schema.CreateSchema(self.schema))

    @staticmethod
    def insert(table: sa.Table) -> sqlite.Insert:
        from sqlalchemy.dialects import postgresql

        return postgresql.insert(table)  # type: ignore[return-value]  # Both dialects have the same methods.

    def scrub(self, timeout_s: float) -> bool:
        return True  # The server reclaims deleted rows in its own time.

    def try_lock(self, name: str) -> Callable[[], None] | None:
        lock_id = _NAMED_LOCKS_FIRST + zlib.crc32(name.encode())
        with self._engine_errors(), ExitStack() as stack:
            connection = stack.enter_context(self.engine.connect())
            if not connection.exec_driver_sql(f"SELECT pg_try_advisory_lock({lock_id})").scalar():
                return None
            connection.detach()  # Closing it now ends the session, and with it the lock.
            return stack.pop_all().close

    def _code_of(self, error: sa.exc.DBAPIError) -> str | None:
        if code := _POSTGRESQL_CODES.get(getattr(error.orig, "sqlstate", None) or ""):
            return code
        is_outage = error.connection_invalidated or isinstance(error, sa.exc.OperationalError)
        return "database.unreachable" if is_outage else None


def _dispose(engine: sa.Engine, idle_connections: deque[sa.Connection]) -> None:
    with suppress(IndexError):
        while True:
            idle_connections.pop().close()
    engine.dispose()


def _postgresql_url(url: str) -> sa.URL:
    with suppress(sa.exc.ArgumentError, ValueError):
        address = sa.make_url(url)
        if address.drivername in ("postgresql", "postgres"):
            return address.set(drivername="postgresql")
    raise Refused("config.invalid_value", "[database] url: expected postgresql://USER@HOST:PORT/DATABASE")
