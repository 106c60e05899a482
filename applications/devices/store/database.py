"""An institution's local SQLite database of devices, assignments, readings and pending work.

    async with Book(path) as book:
        outcomes = await book.take(readings, now_ms)

The ledger has only hashes and responders. This file has the patient data unencrypted, so protect it and back it up
like a chart. Every change is durable before it is acknowledged, so the gateway can resume after a crash, and
duplicates count once.

SQLite blocks, so it runs in its own thread. `ask` and `change` run functions there, such as those in `assignments`,
`minutes`, `days` and `alerts`.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import secrets
import sqlite3
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from consilium.appkit import SECRET_MODE, Retry, execute_all, open_book
from consilium.applications.devices.errors import ANOTHERS_BOOK, BOOK_UNUSABLE
from consilium.applications.devices.model.acceptance import Outcome
from consilium.applications.devices.model.readings import ClockNote, Reading
from consilium.applications.devices.store.ingestion import ReadingIngester

DATABASE_FILE: Final = "devices.sqlite"
"""The database's default file name."""
DATABASE_VERSION: Final = 1
CACHE_KIB: Final = 64 * 1024
LOCK_TIMEOUT_S: Final = 30.0
"""How long a process waits for another process's write to finish."""
LOCK_POLL: Final = Retry(first_s=0.1)
SECRET_BYTES: Final = 32

_T = TypeVar("_T")

_TABLES: Final = """
CREATE TABLE owner (who BLOB, secret BLOB, zone TEXT);
CREATE TABLE seen (subject BLOB PRIMARY KEY, cursor TEXT);
CREATE TABLE asked (look BLOB PRIMARY KEY);
CREATE TABLE people (id INTEGER PRIMARY KEY, who BLOB UNIQUE);
CREATE TABLE devices (id INTEGER PRIMARY KEY, name TEXT, revoked_ms INTEGER, moved_ms INTEGER, is_noted INTEGER,
    run INTEGER, heard_ms INTEGER);
CREATE TABLE called (name TEXT PRIMARY KEY, device INTEGER) WITHOUT ROWID;
CREATE INDEX called_of ON called (device);
CREATE TABLE bindings (device INTEGER, since_ms INTEGER, person INTEGER, until_ms INTEGER, is_cleared INTEGER,
    sensitivity INTEGER, PRIMARY KEY (device, since_ms)) WITHOUT ROWID;
CREATE INDEX bindings_of ON bindings (person);
CREATE TABLE runs (device INTEGER, run INTEGER, newest INTEGER, newest_ms INTEGER, moved_ms INTEGER, is_noted INTEGER,
    is_proven INTEGER, PRIMARY KEY (device, run)) WITHOUT ROWID;
CREATE TABLE entries (number INTEGER PRIMARY KEY, minute INTEGER, raw BLOB);
CREATE TABLE readings (device INTEGER, run INTEGER, number INTEGER, nth INTEGER, entry INTEGER, moment_ms INTEGER,
    person INTEGER, sensitivity INTEGER, marks INTEGER, moved_ms INTEGER, code TEXT, times INTEGER,
    PRIMARY KEY (device, run, number, nth)) WITHOUT ROWID;
CREATE INDEX readings_of ON readings (person, moment_ms) WHERE person IS NOT NULL;
CREATE TABLE gateways (id BLOB PRIMARY KEY, since INTEGER, last INTEGER, count INTEGER, peaks BLOB);
CREATE TABLE minutes (gateway BLOB, place INTEGER, first INTEGER, last INTEGER, root BLOB, begin INTEGER, end INTEGER,
    history BLOB, is_anchored INTEGER, PRIMARY KEY (gateway, place)) WITHOUT ROWID;
CREATE INDEX minutes_of ON minutes (end);
CREATE TABLE days (person INTEGER, day INTEGER, sensitivity INTEGER, due_ms INTEGER, version INTEGER, record BLOB,
    going BLOB, PRIMARY KEY (person, day, sensitivity)) WITHOUT ROWID;
CREATE INDEX days_due ON days (due_ms) WHERE due_ms IS NOT NULL;
CREATE TABLE plans (name TEXT PRIMARY KEY, id BLOB, salt BLOB, rules TEXT, responders BLOB, minutes INTEGER);
CREATE TABLE watches (person INTEGER, plan TEXT, since_ms INTEGER, PRIMARY KEY (person, plan)) WITHOUT ROWID;
CREATE TABLE looks (id BLOB PRIMARY KEY, person INTEGER, plan TEXT, rule TEXT, first_ms INTEGER, last_ms INTEGER,
    sensitivity INTEGER, state TEXT, flagged_ms INTEGER, answered_by BLOB, answered_ms INTEGER,
    closed_ms INTEGER, note TEXT);
CREATE INDEX looks_of ON looks (person, plan);
CREATE INDEX looks_due ON looks (state) WHERE state = 'due'
"""


class Owner(NamedTuple):
    """The institution that owns the database, the secret from which all salts derive, and the time zone for days."""

    who: bytes
    secret: bytes
    zone: str


class DeviceDatabase:
    """The local database of the devices application.

    All methods raise `devices.book_unusable` on a storage error, and `codec.newer_version` if a newer release wrote
    the file.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock = path.with_name(
            f"{path.name}.lock"
        )  # use a separate file, because closing the database file would release SQLite's own locks
        self._thread = ThreadPoolExecutor(1, "devices-book")
        self._file: sqlite3.Connection
        self._taking: ReadingIngester

    async def __aenter__(self) -> DeviceDatabase:
        """Open the database, or create one that only its owner can read."""
        self._file = await self._run(self._open)
        self._taking = ReadingIngester(self._file)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._run(self._file.close)
        self._thread.shutdown(wait=False)

    async def owner(self, institution: bytes, zone: str = "UTC") -> Owner:
        """Return the database's owner, claiming a new database for `institution`. Raises `devices.anothers_book`."""

        def owned(file: sqlite3.Connection) -> Owner:
            found = file.execute("SELECT who, secret, zone FROM owner").fetchone()
            if found is None:
                found = (institution, secrets.token_bytes(SECRET_BYTES), zone)
                file.execute("INSERT INTO owner VALUES (?, ?, ?)", found)
            return Owner._make(found)

        known = await self.ask(owned) if await self.ask(_is_owned) else await self.change(owned)
        if known.who != institution:
            raise ANOTHERS_BOOK(f"{self.path} belongs to {known.who.hex()}")
        return known

    async def take(self, came: Sequence[Reading | ClockNote], now_ms: int) -> list[Outcome | None]:
        """Durably store received readings and clock comparisons in order.

        The outcome of a clock comparison is None.
        """
        return await self._run(lambda: self._within(lambda: self._taking.take(came, now_ms)))

    async def take_up(self, device: int) -> int:
        """Re-evaluate a device's unassigned readings against its current assignments, and return how many were
        accepted.
        """

        def taken() -> int:
            self._taking.forget()
            return self._within(lambda: self._taking.take_up(device))

        return await self._run(taken)

    async def ask(self, question: Callable[[sqlite3.Connection], _T]) -> _T:
        """Run a read-only function in the database thread and return its result."""
        return await self._run(lambda: question(self._file))

    async def change(self, change: Callable[[sqlite3.Connection], _T], *, of_devices: bool = False) -> _T:
        """Run a function in one durable transaction, which is rolled back if it raises.

        Set `of_devices` if it can affect how readings are processed, so that the ingestion cache is cleared.
        """

        def changed() -> _T:
            self._taking.forget(days_alone=not of_devices)
            return self._within(lambda: change(self._file))

        return await self._run(changed)

    @asynccontextmanager
    async def alone(self) -> AsyncIterator[None]:
        """Hold the cross-process lock for submitting to the ledger and recording the result.

        The lock is released if its holder is killed.
        """
        opened = await self._run(
            lambda: os.open(self._lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, SECRET_MODE)
        )
        try:
            await _hold(opened)
            yield
        finally:
            os.close(opened)

    # --- internal -----------------------------------------------------------------------------------------------------

    def _within(self, write: Callable[[], _T]) -> _T:
        self._file.execute("BEGIN IMMEDIATE")
        try:
            written = write()
            self._file.execute("COMMIT")
        except BaseException:
            self._taking.forget()
            if self._file.in_transaction:  # a full disk may already have rolled it back
                self._file.execute("ROLLBACK")
            raise
        return written

    async def _run(self, do: Callable[[], _T]) -> _T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, do)
        except (OSError, sqlite3.Error) as error:
            raise BOOK_UNUSABLE(f"{self.path}: {error}") from None

    def _open(self) -> sqlite3.Connection:
        return open_book(
            self.path,
            DATABASE_VERSION,
            lambda file: execute_all(file, _TABLES),
            timeout_s=LOCK_TIMEOUT_S,
            settings=[f"PRAGMA cache_size = -{CACHE_KIB}"],
        )


async def _hold(opened: int) -> None:
    """Wait for an exclusive lock on an open file."""
    async for _ in LOCK_POLL.schedule():
        with suppress(BlockingIOError):
            fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return


def _is_owned(file: sqlite3.Connection) -> bool:
    return file.execute("SELECT 1 FROM owner").fetchone() is not None
