"""The two database engines: their connections, transactions, durability settings and errors.

Both run one write transaction at a time, so a store can read and then write without further locking. Readers see a
snapshot and never wait for the writer.

The package `database.postgresql` has the parts that let a process survive a failover.

Sources: sqlite.org/pragma.html and sqlite.org/wal.html; PostgreSQL's manual, "Advisory Locks".
"""

from __future__ import annotations

import fcntl
import os
import sqlite3
import threading
import weakref
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import sqlalchemy as sa
from sqlalchemy.dialects import sqlite

from consilium.database import catalog, direct
from consilium.ledger.errors import Refused
from consilium.runtime import held_locks
from consilium.runtime.files import SECRET_MODE, exists, sync_folder
from consilium.runtime.logging.throttle import LogThrottle

if TYPE_CHECKING:
    from consilium.database.postgresql.connections import Connector

LOCK_TIMEOUT_S: Final = 10.0
BLOCKED_TIMEOUT_S: Final = 0.5
"""The shortened wait for the write lock after a writer has timed out.

The next writer still waits for the full timeout, but the writers queued behind it wait only this long.
"""
IDLE_WRITER_TIMEOUT_S: Final = 45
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
_LOCK_POOL: Final = {**_POOL, "pool_size": 1, "max_overflow": -1}  # Each held lock needs one connection.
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
_SCHEMA_EXISTS: Final = "SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = %s"
_ADVISORY_LOCKS: Final = {None: 0x636F6E73_00000001, KEYS_SCHEMA: 0x636F6E73_00000002}


class Backend(ABC):
    """A pool of connections to one SQLite file or PostgreSQL schema. Its methods block and are thread-safe."""

    schema: str | None = None
    _kept_connections = 0
    """How many connections stay checked out of the pool, because a checkout costs more than a small query."""
    _begin_read: tuple[str, ...]
    _begin_write: tuple[str, ...]

    def __init__(self, engine: sa.Engine, name: str, on_close: Callable[[], None] = lambda: None) -> None:
        self.engine = engine
        self.name = name
        """The file or the server's address, without a password, for messages."""
        self._write_lock = threading.Lock()
        self._is_blocked = False
        self._idle: deque[sa.Connection] = deque()
        self.close = weakref.finalize(self, _dispose, engine, self._idle, on_close)

    @contextmanager
    def transaction(self, *, write: bool, commit: bool = True) -> Iterator[sa.Connection]:
        """Yield a connection in a transaction, which is durable when the block ends without an exception.

        Without `commit`, the transaction is always rolled back.
        """
        with self._only_writer() if write else nullcontext(), self.connection() as connection:
            try:
                for statement in self._begin_write if write else self._begin_read:
                    direct.control(connection, statement)
                if write:
                    self._is_blocked = False
                yield connection
                if write and commit:
                    self._commit(connection)
                else:
                    direct.control(connection, "COMMIT" if commit else "ROLLBACK")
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
            if (refusal := self._refusal_of(error)) is None:
                raise
            raise refusal from None

    def disconnect(self) -> None:
        """Close the idle connections. Later calls open new ones."""
        _dispose(self.engine, self._idle)

    def has_table(self, name: str) -> bool:
        """Return whether a table exists."""
        with self.connection() as connection:
            return bool(catalog.existing_tables(connection, [name], self.schema))

    def require_privileges(self, tables: list[str]) -> None:  # noqa: B027 (SQLite has no privileges)
        """Check that the user may read and change those of the tables that exist. Raises Refused `database.denied`."""

    def _commit(self, connection: sa.Connection) -> None:
        direct.control(connection, "COMMIT")

    def _busy_refusal(self) -> Refused:
        return Refused("database.locked", f"{self.name}: another write has not finished")

    @contextmanager
    def _only_writer(self) -> Iterator[None]:
        if not self._write_lock.acquire(timeout=BLOCKED_TIMEOUT_S if self._is_blocked else LOCK_TIMEOUT_S):
            raise self._busy_refusal()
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
    def _refusal_of(self, error: sa.exc.DBAPIError) -> Refused | None:
        """Return the error for a failure of the engine, or None for a fault in the statement."""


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
        if not exists(self.path):  # Closing a second descriptor would drop this process's locks on the file.
            self.path.touch(SECRET_MODE)
        with self.connection() as connection:
            connection.exec_driver_sql("PRAGMA journal_mode = WAL")
        sync_folder(self.path.parent)
        sync_folder(self.path.parent.parent)

    def has_table(self, name: str) -> bool:
        return exists(self.path) and super().has_table(name)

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

    def _refusal_of(self, error: sa.exc.DBAPIError) -> Refused | None:
        message = str(error.orig).partition("\n")[0]
        code = _SQLITE_CODES.get(getattr(error.orig, "sqlite_errorcode", 0) & 0xFF)
        if message.startswith("no such table"):
            code = "database.missing"
        return None if code is None else Refused(code, f"{self.name}: {message}")


class PostgresqlBackend(Backend):
    """A schema of a PostgreSQL database. Writers take an advisory lock, as SQLite's writers lock the file."""

    _begin_read = ("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",)

    def __init__(self, url: str, password: str = "", schema: str | None = None) -> None:
        """Configure the connection pool.

        Raises Refused `config.invalid_value` if libpq does not accept `url`, or the driver is not installed.
        """
        require_postgresql_driver()
        from consilium.database.postgresql.commits import Committer
        from consilium.database.postgresql.connections import Connector

        self._connector = connector = Connector(url, password)
        self._committer = Committer(connector, schema, _ADVISORY_LOCKS[schema])
        self._log_throttle, self._log_lock = LogThrottle(), threading.Lock()
        engine = _postgresql_engine(connector, schema, _POOL)
        # A lock occupies its connection for long, so locks have their own pool and cannot exhaust that of transactions.
        self._lock_engine = lock_engine = _postgresql_engine(connector, None, _LOCK_POOL)
        sa.event.listen(engine, "handle_error", partial(_discard_outdated_connections, lock_engine))
        sa.event.listen(engine, "engine_disposed", lambda _engine: lock_engine.dispose())
        super().__init__(engine, connector.name, self._committer.stop)
        self.schema = schema
        self._begin_write = (
            "BEGIN ISOLATION LEVEL READ COMMITTED;"
            "SET LOCAL client_min_messages = warning;"  # Only a warning reveals that a commit was not replicated.
            f"SET LOCAL lock_timeout = {int(LOCK_TIMEOUT_S * 1_000)};"
            f"SET LOCAL idle_in_transaction_session_timeout = {IDLE_WRITER_TIMEOUT_S * 1_000};"
            f"SELECT pg_advisory_xact_lock({_ADVISORY_LOCKS[schema]})",
        )

    def create(self) -> None:
        if self.schema:
            with self.transaction(write=True) as connection:
                if not connection.exec_driver_sql(_SCHEMA_EXISTS, (self.schema,)).first():
                    connection.execute(sa.schema.CreateSchema(self.schema))

    @staticmethod
    def insert(table: sa.Table) -> sqlite.Insert:
        from sqlalchemy.dialects import postgresql

        return postgresql.insert(table)  # type: ignore[return-value]  # Both dialects have the same methods.

    def scrub(self, timeout_s: float) -> bool:
        return True  # The server reclaims deleted rows in its own time.

    def has_table(self, name: str) -> bool:
        from consilium.database.postgresql import privileges

        if super().has_table(name):
            return True
        with self.connection() as connection:
            if cause := privileges.hidden_table(connection, name):
                raise Refused("database.denied", f"{self.name}: {cause}")
        return False

    def require_privileges(self, tables: list[str]) -> None:
        from consilium.database.postgresql import privileges

        with self.connection() as connection:
            if cause := privileges.missing_privilege(connection, tables):
                raise Refused("database.denied", f"{self.name}: {cause}")

    def try_lock(self, name: str) -> Callable[[], None] | None:
        from consilium.database.postgresql.locks import SessionLock

        lock = SessionLock(self, name)
        with self._engine_errors(), ExitStack() as stack:
            stack.callback(_dispose_if_replaced, self._lock_engine, self._lock_engine.pool)
            connection = stack.enter_context(self._lock_engine.connect())
            if not lock.try_acquire(connection):
                return None
            lock.keep_alive(connection, stack.pop_all())
        return lock

    @contextmanager
    def _only_writer(self) -> Iterator[None]:
        with held_locks.kept(), super()._only_writer():
            yield

    def _commit(self, connection: sa.Connection) -> None:
        from consilium.database.postgresql.locks import SessionLock

        for hold in held_locks.current():
            if isinstance(hold.release, SessionLock) and hold.release.owner is self:
                hold.release.require(connection)
        self._committer.commit(connection)

    def _busy_refusal(self) -> Refused:
        if self._committer.is_inquiring:
            return Refused("database.unreachable", f"{self.name}: an earlier COMMIT has not been confirmed")
        return super()._busy_refusal()

    def _refusal_of(self, error: sa.exc.DBAPIError) -> Refused | None:
        import psycopg

        from consilium.database.postgresql import causes

        if (code := causes.code_of(error)) is None:
            return None
        cause = causes.describe(error.orig)
        if causes.sqlstate_of(error.orig) == causes.LOCK_TIMEOUT:
            with suppress(psycopg.Error), closing(self._connector.connect_briefly()) as connection:
                cause = causes.describe_lock_holder(connection, _ADVISORY_LOCKS[self.schema]) or cause
        # Callers throttle their logs by error code, which several causes share. A command has no log.
        with self._log_lock:
            import structlog  # Commands start faster without it.

            if structlog.is_configured() and self._log_throttle.due(cause) is not None:
                structlog.get_logger("database").warning("database.failed", code=code, detail=cause)
        return Refused(code, f"{self.name}: {cause}")


def require_postgresql_driver() -> None:
    """Raise Refused `config.invalid_value` if the optional driver is not installed."""
    try:
        import psycopg  # noqa: F401
    except ImportError:
        raise Refused(
            "config.invalid_value",
            "[database] url needs the PostgreSQL driver: install Consilium with the extra `postgresql`",
        ) from None


def _postgresql_engine(
    connector: Connector, schema: str | None, pool_options: Mapping[str, Any]
) -> sa.Engine:
    from consilium.database.postgresql.pool import LingeringPool

    engine = sa.create_engine(
        "postgresql+psycopg://",
        execution_options={"schema_translate_map": {None: schema}} if schema else {},
        poolclass=LingeringPool,
        pool_pre_ping=True,
        use_native_hstore=False,
        **pool_options,
    )
    sa.event.listen(
        engine, "do_connect", lambda _dialect, _record, _args, options: connector.connect(**options)
    )
    return engine


def _discard_outdated_connections(lock_engine: sa.Engine, context: sa.engine.ExceptionContext) -> None:
    """Empty both pools if a server is lost or refuses writes, because its address may now lead to a new primary."""
    from consilium.database.postgresql import causes

    if causes.sqlstate_of(context.original_exception) == causes.READ_ONLY:
        context.is_disconnect = True
    if context.is_disconnect:
        lock_engine.dispose()


def _dispose_if_replaced(engine: sa.Engine, pool: sa.Pool) -> None:
    """Close a connection that has returned to a pool which its engine had already discarded."""
    if engine.pool is not pool:
        pool.dispose()


def _dispose(
    engine: sa.Engine, idle_connections: deque[sa.Connection], on_close: Callable[[], None] = lambda: None
) -> None:
    on_close()
    with suppress(IndexError):
        while True:
            idle_connections.pop().close()
    engine.dispose()
