"""An institution's open database."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Collection, Hashable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import lru_cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final, Literal, Self

import sqlalchemy as sa

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.database import direct, erased_patients, legacy, retained_rows, versions
from consilium.database.backends import LOCK_TIMEOUT_S, Backend
from consilium.database.erased_patients import ACCOUNT_BYTES
from consilium.database.keys import KeyStore, PatientRef
from consilium.database.schema import ERASURES, IDENTITY, PATIENT, RETIRED_KEYS, WRITTEN_ROWS, StoreSchema
from consilium.database.store_keys import store_of
from consilium.database.transaction import BaseTransaction, insert_or_add
from consilium.ledger.errors import Refused
from consilium.runtime import held_locks
from consilium.runtime.batching import Batcher
from consilium.runtime.retry import Retry
from consilium.runtime.shared_lookups import wait_shared
from consilium.runtime.threads import Bulkhead

CALL_TIMEOUT_S: Final = 30.0
GROUPED_CALLS_MAX: Final = 128
"""The number of grouped calls in one transaction, which bounds how long other writers wait."""
DATA_SCRUB_TIMEOUT_S: Final = 1.0
"""How long readers may delay emptying the write-ahead log of deleted rows. Writers wait too, so it is short.

After a longer read, the next erasure or checkpoint empties the log.
"""
PATIENT_REFS_CACHED_MAX: Final = 1_024
LOCK_POLL: Final = Retry(first_s=0.005, max_s=0.1)

_MOVED_TO: Final = IDENTITY.select().with_only_columns(IDENTITY.c.moved_to)


@dataclass(frozen=True, slots=True)
class _SharedCall:
    """A call that equals any other with the same function and arguments."""

    work: Callable[..., Any]
    args: tuple[Hashable, ...]

    def __call__(self) -> Any:
        return self.work(*self.args)


class DatabaseTransaction(BaseTransaction):
    """A transaction from `Database.read` or `Database.write`. Use it in one thread, and never await inside it."""

    database: Database


class Database:
    """The database and key store of an institution, from `open_database` or `open_at`.

    All methods are thread-safe, and all except the coroutines, `lookup` and `patient_ref` block. Those that block
    raise Refused `database.*` if the engine fails.

    Attributes:
        folder: The folder of the process that opened the database.
        config: The configuration in that folder, or None for a database outside a node's folder.
        wallet: The wallet that opened the database, or None if a key file did.
        imported_files: The number of an earlier release's files and folders that this object has imported.
    """

    def __init__(
        self, backend: Backend, keys: KeyStore, folder: Path, config: Config | None, wallet: Wallet | None
    ) -> None:
        self.backend = backend
        self.keys = keys
        self.folder = folder
        self.config = config
        self.wallet = wallet
        self.imported_files = 0
        self._prepared: set[str] = set()
        self._thread = threading.local()
        self._patient_hash = lru_cache(PATIENT_REFS_CACHED_MAX)(partial(keys.lookup, PATIENT))
        self._calls = Bulkhead("database", "database.locked", timeout_s=CALL_TIMEOUT_S)
        self.add_written_rows = insert_or_add(type(self.backend), WRITTEN_ROWS.c.rows)
        self._queries = Bulkhead("database readers", "database.locked", timeout_s=CALL_TIMEOUT_S)

    @property
    def has_several_gateways(self) -> bool:
        """Whether one client's requests may reach several gateway processes: on PostgreSQL, or with several workers."""
        return self.config is not None and (bool(self.config.database.url) or self.config.gateway.workers > 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections."""
        self.backend.close()
        self.keys.backend.close()

    def prepare(self, schema: StoreSchema, legacy_paths: Iterable[Path] | None = None) -> None:
        """Create or upgrade a store's tables, and import an earlier release's files. Call it before using the store.

        Args:
            schema: The store.
            legacy_paths: Where those files may be. By default, the store's legacy module finds them.
        """
        if schema.name in self._prepared and legacy_paths is None:
            return
        if self._current is not None:
            raise RuntimeError(f"prepare the store {schema.name} before a transaction begins")
        for name in schema.after:
            self.prepare(import_module(name).SCHEMA)
        versions.upgrade(self, schema)
        self.imported_files += legacy.import_files(self, schema, legacy_paths)
        self._prepared.add(schema.name)

    @contextmanager
    def read(self) -> Iterator[DatabaseTransaction]:
        """Yield a read-only snapshot. Inside this thread's write transaction, yield that transaction."""
        if (transaction := self._current) is not None:
            yield transaction
            return
        try:
            if (shared_snapshot := getattr(self._thread, "snapshot", None)) is not None:
                yield shared_snapshot
                return
            with self.backend.transaction(write=False) as connection:
                yield DatabaseTransaction(self, connection, is_write=False)
        except Refused as refusal:
            if refusal.code in (
                "database.missing",
                "database.erased",
            ):  # A copy may have emptied this database.
                with self.backend.connection() as connection:
                    _require_not_moved(connection)
            raise

    @contextmanager
    def write(self) -> Iterator[DatabaseTransaction]:
        """Yield the database's only write transaction, which is durable when the block ends without an exception.

        Inside this thread's write transaction, the block is a savepoint of that transaction.
        """
        if (outer_transaction := self._current) is not None:
            with outer_transaction.savepoint():
                yield outer_transaction
            return
        self._thread.snapshot = None  # Later reads must see this write.
        with self.backend.transaction(write=True) as connection:
            _require_not_moved(connection)
            self._thread.transaction = transaction = DatabaseTransaction(self, connection, is_write=True)
            try:
                yield transaction
                transaction.store_written_rows()
            finally:
                self._thread.transaction = None
        if transaction.scrubs_log:
            self.backend.scrub(DATA_SCRUB_TIMEOUT_S)

    async def run[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a blocking function in the database's threads.

        Raises Refused `database.locked` after CALL_TIMEOUT_S, although the function may still finish.
        """
        return await self._calls.run(work, *args, **kwargs)

    async def query[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function that only reads, as `run` does, but in threads that writers cannot occupy while they wait."""
        return await self._queries.run(work, *args, **kwargs)

    async def query_grouped[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a lookup of a few rows, as `query` does. Concurrent calls share one thread switch and snapshot."""
        result: T = await self._batcher("lookups").call(partial(work, *args, **kwargs))
        return result

    async def query_shared[T](self, work: Callable[..., T], *args: Hashable) -> T:
        """Run a lookup as `query_grouped` does, but only once for all equal calls in its batch.

        For example, concurrent requests with one token need one lookup. Their callers must not change the result.
        """
        result: T = await self._batcher("lookups").call(_SharedCall(work, args))
        return result

    async def read_grouped[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a read that also computes for about a millisecond.

        Calls are batched as in `query_grouped`, but separately, so that they do not delay lookups.
        """
        result: T = await self._batcher("reads").call(partial(work, *args, **kwargs))
        return result

    async def compute_grouped[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a background computation that only reads.

        Calls are batched as in `read_grouped`, but separately and without a time limit, so that they do not delay
        requests.
        """
        result: T = await self._batcher("computations").call(partial(work, *args, **kwargs))
        return result

    async def write_grouped[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a short function in a write transaction that concurrent calls share, and return once that is durable.

        If the function raises an exception, only its own changes are undone. The timeout is that of `run`.
        """
        result: T = await self._batcher("writes").call(partial(work, *args, **kwargs))
        return result

    def _batcher(
        self, batcher_name: Literal["lookups", "reads", "computations", "writes"]
    ) -> Batcher[Callable[[], Any], Any]:
        """Return a batcher for this thread's event loop."""
        batcher: Batcher[Callable[[], Any], Any] | None = getattr(self._thread, batcher_name, None)
        if batcher is None:

            async def work(calls: list[Callable[[], Any]]) -> list[Any]:
                if batcher_name == "writes":
                    return await self.run(self._write_all, calls)
                if batcher_name == "computations":
                    return await asyncio.to_thread(self._read_all, calls)
                return await self.query(self._read_all, calls)

            batcher = Batcher(work, GROUPED_CALLS_MAX, "database.locked")
            setattr(self._thread, batcher_name, batcher)
        return batcher

    def _read_all(self, calls: list[Callable[[], Any]]) -> list[Any]:
        with self.read() as self._thread.snapshot:
            try:
                outcomes = {call: _outcome(call) for call in dict.fromkeys(calls)}
                return [outcomes[call] for call in calls]
            finally:
                self._thread.snapshot = None

    def _write_all(self, calls: list[Callable[[], Any]]) -> list[Any]:
        with self.write() as transaction:

            def atomically(call: Callable[[], Any]) -> Any:
                with transaction.savepoint():
                    return call()

            return [_outcome(partial(atomically, call)) for call in calls]

    @asynccontextmanager
    async def exclusive(self, name: str, timeout_s: float) -> AsyncIterator[None]:
        """Hold a named lock across awaits, against all tasks and processes. It does not delay any transaction.

        The lock is released if its holder is killed or loses its connection to the server. A write under a lost lock
        raises Refused `database.lock_lost`, and stores nothing.

        Raises:
            Refused: `database.locked` if another holder keeps the lock for `timeout_s`.
        """
        release = await LOCK_POLL._replace(within_s=timeout_s).poll(lambda: self._try_lock(name))
        if release is None:
            raise Refused("database.locked", f"another task has held the lock `{name}` for {timeout_s:g} s")
        with held_locks.holding(release):
            yield

    async def _try_lock(self, name: str) -> Callable[[], None] | None:
        # This is a future and not a task, because an event loop that ends cancels its tasks, which would lose the lock.
        attempt = asyncio.get_running_loop().run_in_executor(None, self.backend.try_lock, name)
        try:
            return await wait_shared(attempt)
        except asyncio.CancelledError:
            attempt.add_done_callback(_release_abandoned)
            raise

    def lookup(self, purpose: str, *parts: bytes | str | int) -> bytes:
        """Return the 16-byte keyed hash that stands for a personal value in a lookup column."""
        return self.keys.lookup(purpose, *parts)

    def patient_ref(self, patient: bytes) -> PatientRef:
        """Return the value of the patient column for a patient's id on the ledger."""
        return PatientRef(self._patient_hash(patient))

    def erase(
        self, patient: bytes, schemas: Iterable[StoreSchema], retained: Collection[StoreSchema] = ()
    ) -> int:
        """Delete a patient's rows in the stores, and destroy their keys. Return the number of rows. It is idempotent.

        Pass all stores (`appkit.plugins.schemas`), because any remaining row of the patient becomes unreadable.
        The applications' stores in `retained` keep their rows and their store keys. If the backups have those rows only
        under the patient's own key, the next backup destroys that key (`database.retained_rows`). All other tables
        refuse the patient's rows from now on (`database.erased_patients`).

        Raises:
            Refused: `database.locked` if a reader keeps a key or readable rows in the write-ahead log.
        """
        stores, patient_ref = list(schemas), self.patient_ref(patient)
        for schema in (erased_patients.SCHEMA, *stores):
            self.prepare(schema)
        with self.write() as transaction:
            deleted_count = _delete_rows(transaction, patient, stores, retained)
            with transaction.admitting_erased():
                kept_owners = retained_rows.keys_to_keep(transaction, patient_ref, retained)
        # The rows are gone before the key is, so a crash leaves no unreadable row.
        with self.write() as transaction:
            deleted_count += _delete_rows(transaction, patient, stores, retained)
            store_owners = [self.keys.owner_in(schema.name, patient_ref) for schema in retained]
            self.keys.destroy(patient_ref, [*kept_owners, *store_owners])
        self.destroy_retired_keys()
        if not kept_owners:
            self.backend.scrub(DATA_SCRUB_TIMEOUT_S)
        elif not self.backend.scrub(LOCK_TIMEOUT_S):  # A remaining key may decrypt deleted rows in the log.
            raise Refused("database.locked", f"{self.backend.name}: a reader prevents the rows' destruction")
        return deleted_count

    def repeat_erasure(self, entry: bytes, schemas: Sequence[StoreSchema]) -> None:
        """Repeat an erasure during a restore. `entry` is the decrypted `account` of its row in ERASURES.

        If the erasure retained some stores, the patient's keys remain until the node repeats it from the ledger,
        because later segments of the journal may bring the store keys of the retained rows.
        """
        patient, names = entry[:ACCOUNT_BYTES], entry[ACCOUNT_BYTES:].decode().split()
        if not names:
            self.erase(patient, schemas)
            return
        self.prepare(erased_patients.SCHEMA)
        with self.write() as transaction:
            _delete_rows(
                transaction, patient, list(schemas), [schema for schema in schemas if schema.name in names]
            )
        self.destroy_retired_keys()

    def destroy_retired_keys(self) -> None:
        """Destroy the keys that committed transactions have retired. Call it outside a transaction."""
        with self.write() as transaction:
            transaction.counts_rows = False
            for patient_ref in transaction.execute(RETIRED_KEYS.select()).scalars().all():
                self.keys.destroy(patient_ref)
            transaction.execute(RETIRED_KEYS.delete())

    @property
    def _current(self) -> DatabaseTransaction | None:
        return getattr(self._thread, "transaction", None)


def _outcome(call: Callable[[], Any]) -> Any:
    """Return a call's result or exception. An error of the engine ends the whole transaction."""
    try:
        return call()
    except sa.exc.SQLAlchemyError:
        raise
    except Exception as error:  # noqa: BLE001 (its caller raises it)
        return error


def _require_not_moved(connection: sa.Connection) -> None:
    if moved_to := direct.execute(connection, _MOVED_TO).scalar():
        raise Refused("database.unreachable", f"the database has moved to {moved_to}; restart this process")


def _release_abandoned(attempt: asyncio.Future[Callable[[], None] | None]) -> None:
    if not attempt.cancelled() and attempt.exception() is None and (release := attempt.result()):
        release()


def _delete_rows(
    transaction: DatabaseTransaction,
    patient: bytes,
    schemas: list[StoreSchema],
    retained: Collection[StoreSchema],
) -> int:
    database = transaction.database
    patient_ref = database.patient_ref(patient)
    transaction.counts_rows = False  # A restore repeats an erasure, so it loses none of these changes.
    names = sorted(schema.name for schema in retained)
    mark = database.lookup("erasure", patient, *names)
    account = transaction.encrypt(None, patient + " ".join(names).encode())
    with transaction.admitting_erased():
        transaction.insert_new(ERASURES, {"mark": mark, "account": account})
        erased_patients.add(transaction, mark, patient, names)
        for schema in schemas:
            conditional_hooks = () if schema in retained else schema.erasure_hooks
            for hook in (*conditional_hooks, *schema.unconditional_erasure_hooks):
                hook(transaction, patient)
    retained_tables = [table for table in _patient_tables(retained) if store_of(table)]
    tables = [table for table in _patient_tables(schemas) if table not in retained_tables]
    return _delete_from(transaction.connection, tables, patient_ref)


def _delete_from(connection: sa.Connection, tables: list[sa.Table], patient_ref: PatientRef) -> int:
    """Delete a patient's rows and count them. Compiling a statement for each table would take most of the time."""
    quote = connection.dialect.identifier_preparer.quote
    deletions = [f"DELETE FROM {quote(table.name)} WHERE {PATIENT} =" for table in tables]
    if connection.dialect.name == "sqlite" or not deletions:
        return sum(
            connection.exec_driver_sql(f"{deletion} ?", (patient_ref,)).rowcount for deletion in deletions
        )
    # PostgreSQL gets a single statement, which needs only one exchange with the server.
    steps = ", ".join(
        f"d{index} AS ({deletion} %(patient)s RETURNING 1)" for index, deletion in enumerate(deletions)
    )
    total = " + ".join(f"(SELECT count(*) FROM d{index})" for index in range(len(deletions)))
    return int(
        connection.exec_driver_sql(f"WITH {steps} SELECT {total}", {"patient": patient_ref}).scalar_one()
    )


def _patient_tables(schemas: Iterable[StoreSchema]) -> list[sa.Table]:
    return [table for schema in schemas for table in schema.tables if PATIENT in table.c]
