"""What one institution knows of its devices, in one file of its own: who has which, what came in, and what is to be
anchored, recorded and looked at.

    async with Book(path) as book:
        outcomes = await book.take(readings, now_ms)

The ledger has roots and turns; what they are about stands here, in the clear. So keep the file like a chart, and back
it up like one. Everything is written before anybody relies on it: killed at any moment, the file says how to go on,
and what comes a second time counts once.

SQLite blocks, and waits for disks: it has a thread of its own. `ask` and `change` run functions there; those of each
subject stand in its module (`holding`, `minutes`, `days`, `looks`).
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
from consilium.applications.devices.store.ingestion import Taking

BOOK_FILE: Final = "devices.sqlite"
"""How the file is called beside a wallet."""
BOOK_VERSION: Final = 1
CACHE_KIB: Final = 64 * 1024
LOCK_TIMEOUT_S: Final = 30.0
"""So long a second program waits until the first has written what it is at."""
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
    """Whose book it is; `secret` is behind all salts, and days are those of `zone`."""

    who: bytes
    secret: bytes
    zone: str


class Book:
    """See the module. All methods raise Refused `devices.book_unusable`, and `codec.newer_version` where a newer
    program wrote the file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock = path.with_name(
            f"{path.name}.lock"
        )  # closing the file itself would end SQLite's own locks
        self._thread = ThreadPoolExecutor(1, "devices-book")
        self._file: sqlite3.Connection
        self._taking: Taking

    async def __aenter__(self) -> Book:
        """Open the file, or begin a new one that its owner alone may read."""
        self._file = await self._run(self._open)
        self._taking = Taking(self._file)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._run(self._file.close)
        self._thread.shutdown(wait=False)

    async def owner(self, institution: bytes, zone: str = "UTC") -> Owner:
        """Whose book it is: this institution's, if it is new. Raises Refused `devices.anothers_book`."""

        def owned(file: sqlite3.Connection) -> Owner:
            found = file.execute("SELECT who, secret, zone FROM owner").fetchone()
            if found is None:
                found = (institution, secrets.token_bytes(SECRET_BYTES), zone)
                file.execute("INSERT INTO owner VALUES (?, ?, ?)", found)
            return Owner._make(found)

        known = await self.ask(owned) if await self.ask(_is_owned) else await self.change(owned)
        if known.who != institution:
            raise ANOTHERS_BOOK(f"{self.path} is the book of {known.who.hex()}")
        return known

    async def take(self, came: Sequence[Reading | ClockNote], now_ms: int) -> list[Outcome | None]:
        """Take in what a gateway was sent, in the order in which it came. Durable on return. A clock note has no
        outcome."""
        return await self._run(lambda: self._within(lambda: self._taking.take(came, now_ms)))

    async def take_up(self, device: int) -> int:
        """Take in what a device sent while nobody had it, as far as somebody is known to have had it by now. Returns
        how many readings."""

        def taken() -> int:
            self._taking.forget()
            return self._within(lambda: self._taking.take_up(device))

        return await self._run(taken)

    async def ask(self, question: Callable[[sqlite3.Connection], _T]) -> _T:
        """What a function finds in the file, which it does not change."""
        return await self._run(lambda: question(self._file))

    async def change(self, change: Callable[[sqlite3.Connection], _T], *, of_devices: bool = False) -> _T:
        """What a function writes into the file counts as a whole, or not at all where it raises. Durable on return.
        `of_devices` says that it may change what becomes of readings."""

        def changed() -> _T:
            self._taking.forget(days_alone=not of_devices)
            return self._within(lambda: change(self._file))

        return await self._run(changed)

    @asynccontextmanager
    async def alone(self) -> AsyncIterator[None]:
        """Wait until nobody else, here or in another program, does what one alone may do: telling the ledger what the
        book has, and noting what became of that. Whoever is killed gives it free."""
        opened = await self._run(
            lambda: os.open(self._lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, SECRET_MODE)
        )
        try:
            await _hold(opened)
            yield
        finally:
            os.close(opened)

    # --- inside -------------------------------------------------------------------------------------------------------

    def _within(self, write: Callable[[], _T]) -> _T:
        self._file.execute("BEGIN IMMEDIATE")
        try:
            written = write()
            self._file.execute("COMMIT")
        except BaseException:
            self._taking.forget()
            if self._file.in_transaction:  # a full disk may have ended it already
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
            BOOK_VERSION,
            lambda file: execute_all(file, _TABLES),
            timeout_s=LOCK_TIMEOUT_S,
            settings=[f"PRAGMA cache_size = -{CACHE_KIB}"],
        )


async def _hold(opened: int) -> None:
    """Wait until an opened file is this holder's alone."""
    async for _ in LOCK_POLL.schedule():
        with suppress(BlockingIOError):
            fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return


def _is_owned(file: sqlite3.Connection) -> bool:
    return file.execute("SELECT 1 FROM owner").fetchone() is not None
