"""An institution's local inventory database (SQLite): serial numbers, cases, recorded events and pending transactions.

    async with Book(path) as book:
        known = await book.pack(Pack("09521001123457", "1001"))

The ledger records who holds a pack, but only this file maps it to its serial number, so keep backups.

Writers take turns through `changing`. A change that needs the ledger is committed locally with its signed
transaction (`keep`) before that is sent. `settle` then records the outcome, and undoes the change if the ledger
rejected it. After a crash, the file holds the transaction to resend.

SQLite runs on its own thread because it blocks.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, Literal, NamedTuple, TypeVar

from consilium.appkit import execute_all, open_book
from consilium.applications.supply.errors import ANOTHERS_BOOK, BOOK_UNUSABLE
from consilium.applications.supply.model import gs1_keys
from consilium.client import Outcome

BOOK_FILE: Final = "supply.sqlite"
"""The default name of the database file, in the wallet's folder."""
BOOK_VERSION: Final = 1
CACHE_KIB: Final = 32 * 1024
LOCK_TIMEOUT_S: Final = 30.0
"""How long a process waits for another process's write to finish."""

State = Literal[
    "aside",
    "coming",
    "destroyed",
    "held",
    "loose",
    "opened",
    "sent",
    "sold",
    "stolen",
    "suspect",
    "used",
    "void",
]
"""The status of a pack or case from this institution's point of view.

`aside`: here but not for dispensing. `coming`: in an incoming shipment. `loose`: tracked by quantity until sale,
here or elsewhere. `opened`: partly dispensed. `sent`: shipped, so only the ledger knows its current holder.
"""

Origin = Literal["made", "outside", "received"]
"""How a lot entered the network: this institution made it, took it in from a non-member, or received it from a member.
"""

_T = TypeVar("_T")


class Lot(NamedTuple):
    """A lot with its ledger `id`, its printed `lot` number (empty if unknown) and its expiry `until_ms`.

    If this institution commissioned it, `made` is its number of packs on the ledger.
    """

    id: bytes
    gtin: str
    lot: str
    until_ms: int
    told: str
    made: int
    origin: Origin


class Pack(NamedTuple):
    """A serialised pack, which is number `place` of its lot.

    `inside` is its case as `str(Case(…))` or empty, `shipment` its current or last shipment, and `at_ms` the block
    time of its sale.
    """

    gtin: str
    serial: str
    lot: bytes
    place: int
    state: State
    inside: str
    shipment: bytes
    at_ms: int


class Stock(NamedTuple):
    """The number of packs of a lot in one state, whether serialised or not."""

    lot: bytes
    state: State
    packs: int


class PendingTransaction(NamedTuple):
    """A signed transaction whose outcome is not yet known."""

    id: bytes
    transaction: bytes


class PendingPrivateData(NamedTuple):
    """Private data that must be delivered to the nodes.

    `kind` is `shipment` or `page`, and `place` is its object's id.
    """

    place: bytes
    kind: str
    text: bytes


_TABLES: Final = {
    "lots": """id BLOB PRIMARY KEY, gtin TEXT NOT NULL, lot TEXT NOT NULL, until_ms INTEGER NOT NULL,
        told TEXT NOT NULL, made INTEGER NOT NULL, origin TEXT NOT NULL""",
    "packs": """gtin TEXT NOT NULL, serial TEXT NOT NULL, lot BLOB NOT NULL, place INTEGER NOT NULL,
        state TEXT NOT NULL, inside TEXT NOT NULL, shipment BLOB NOT NULL, at_ms INTEGER NOT NULL,
        PRIMARY KEY (gtin, serial)""",
    "cases": """name TEXT PRIMARY KEY, state TEXT NOT NULL, inside TEXT NOT NULL, shipment BLOB NOT NULL""",
    "amounts": """lot BLOB NOT NULL, state TEXT NOT NULL, inside TEXT NOT NULL, shipment BLOB NOT NULL,
        count INTEGER NOT NULL, PRIMARY KEY (lot, state, inside, shipment)""",
    "shipments": """id BLOB PRIMARY KEY, partner BLOB NOT NULL, is_mine INTEGER NOT NULL, is_return INTEGER NOT NULL,
        is_read INTEGER NOT NULL""",
    "trades": """shipment BLOB NOT NULL, lot BLOB NOT NULL, first INTEGER NOT NULL, count INTEGER NOT NULL,
        at_ms INTEGER NOT NULL, PRIMARY KEY (shipment, lot, first)""",
    "events": """id TEXT PRIMARY KEY, hash TEXT NOT NULL, document BLOB NOT NULL, number INTEGER NOT NULL,
        kind TEXT NOT NULL, at_ms INTEGER NOT NULL, is_void INTEGER NOT NULL""",
    "pages": """gtin TEXT NOT NULL, number INTEGER NOT NULL, lot BLOB NOT NULL, first INTEGER NOT NULL,
        count INTEGER NOT NULL, PRIMARY KEY (gtin, number, lot, first)""",
    "seen": """what TEXT PRIMARY KEY, place TEXT NOT NULL""",
    "letters": """place BLOB NOT NULL, kind TEXT NOT NULL, text BLOB NOT NULL, PRIMARY KEY (place, kind)""",
}
"""The tables whose changes `settle` can undo."""
_OWNER: Final = ""
"""The database's owner is stored in the partners table under this empty GLN."""
_OTHERS: Final = """
CREATE TABLE partners (gln TEXT PRIMARY KEY, who BLOB NOT NULL);
CREATE TABLE waiting (id BLOB PRIMARY KEY, raw BLOB NOT NULL);
CREATE INDEX packs_inside ON packs (inside, state);
CREATE INDEX packs_lot ON packs (lot, place);
CREATE INDEX cases_inside ON cases (inside, state);
CREATE INDEX packs_shipment ON packs (shipment, state);
CREATE INDEX cases_shipment ON cases (shipment);
CREATE INDEX lots_name ON lots (gtin, lot);
CREATE INDEX events_hash ON events (hash);
CREATE INDEX trades_lot ON trades (lot);
"""


class InventoryDatabase:
    """An open inventory database.

    All methods raise Refused `supply.book_unusable`, and `codec.newer_version` if a newer release wrote the file.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._thread = ThreadPoolExecutor(1, "supply-book")
        self._turn = asyncio.Lock()
        self._file: sqlite3.Connection
        self._is_trying = False

    async def __aenter__(self) -> InventoryDatabase:
        """Open the database, creating it with owner-only permissions if it does not exist."""
        self._file = await self._run(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._run(self._file.close)
        self._thread.shutdown(wait=False)

    async def ask(self, question: Callable[[sqlite3.Connection], _T]) -> _T:
        """Run a query function on the database thread and return its result."""
        return await self._run(lambda: question(self._file))

    # --- queries ------------------------------------------------------------------------------------------------------

    async def pack(self, key: gs1_keys.Pack) -> Pack | None:
        """Return a pack by serial number, or None if this institution has never held or expected it."""
        return await self.ask(lambda file: pack_of(file, key))

    async def lot(self, lot: bytes) -> Lot | None:
        """Return the lot with this ledger id, or None."""
        found = await self.ask(lambda file: lots_of(file, "id = ?", lot))
        return found[0] if found else None

    async def lots(self, gtin: str, lot: str | None = None) -> list[Lot]:
        """Return a product's lots, or those with this printed lot number, which manufacturers may reuse."""
        if lot is None:
            return await self.ask(lambda file: lots_of(file, "gtin = ?", gtin))
        return await self.ask(lambda file: lots_of(file, "gtin = ? AND lot = ?", gtin, lot))

    async def packs(self, lot: bytes, state: State = "held") -> list[Pack]:
        """Return a lot's packs in one state, ordered by number."""
        asked = "SELECT * FROM packs WHERE lot = ? AND state = ? ORDER BY place"
        return await self.ask(lambda file: [Pack(*row) for row in file.execute(asked, (lot, state))])

    async def stock(self) -> list[Stock]:
        """Return the number of packs of each lot in each state."""
        asked = """SELECT lot, state, SUM(n) FROM (
            SELECT lot, state, COUNT(*) AS n FROM packs WHERE state != 'loose' GROUP BY lot, state
            UNION ALL SELECT lot, state, count AS n FROM amounts) GROUP BY lot, state ORDER BY lot, state"""
        return await self.ask(lambda file: [Stock(*row) for row in file.execute(asked)])

    async def partner(self, gln: str) -> bytes | None:
        """Return the institution that a GLN has been mapped to, or None."""
        asked = "SELECT who FROM partners WHERE gln = ?"
        found = await self.ask(lambda file: file.execute(asked, (gln,)).fetchone())
        return None if found is None else bytes(found[0])

    async def introduce(self, gln: str, who: bytes) -> None:
        """Map a location's or company's GLN to an institution."""
        said = "INSERT INTO partners VALUES (?, ?) ON CONFLICT (gln) DO UPDATE SET who = excluded.who"
        await self.ask(lambda file: file.execute(said, (gln, who)).close())

    async def require_owner(self, institution: bytes) -> None:
        """Check that the database belongs to this institution, claiming it if it is new.

        Raises Refused `supply.anothers_book`.
        """

        def owner(file: sqlite3.Connection) -> bytes:
            asked = "SELECT who FROM partners WHERE gln = ?"
            found = file.execute(asked, (_OWNER,)).fetchone()
            if found is None:
                file.execute(
                    "INSERT INTO partners VALUES (?, ?) ON CONFLICT DO NOTHING", (_OWNER, institution)
                )
                found = file.execute(asked, (_OWNER,)).fetchone()
            return bytes(found[0])

        if (known := await self.ask(owner)) != institution:
            raise ANOTHERS_BOOK(f"{self.path} belongs to {known.hex()}")

    # --- changes ------------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def changing(self) -> AsyncIterator[None]:
        """Open an exclusive database transaction that commits on exit or rolls back on error.

        `keep` commits it early.
        """
        async with self._turn:
            try:
                await self._run(self._begin)
                yield
                await self._run(self._commit)
            except BaseException:
                await self._run(self._roll_back)
                raise

    async def trying(self, change: Callable[[sqlite3.Connection], _T]) -> _T:
        """Run a change in a savepoint within `changing`. It is undone if it raises or if `take_back` follows."""

        def attempt() -> _T:
            if self._is_trying:
                self._file.execute("RELEASE trying")
            self._file.execute("SAVEPOINT trying")
            self._is_trying = True
            try:
                return change(self._file)
            except BaseException:
                self._file.execute("ROLLBACK TO trying")
                raise

        return await self._run(attempt)

    async def take_back(self) -> None:
        """Undo the last change that `trying` made."""
        await self._run(lambda: self._file.execute("ROLLBACK TO trying"))

    async def keep(self, waiting: PendingTransaction, letters: Sequence[PendingPrivateData] = ()) -> None:
        """Durably commit the changes in `changing` with their ledger transaction, before that is sent.

        `settle` later confirms or undoes them.
        """

        def write() -> None:
            self._file.execute("INSERT INTO waiting VALUES (?, ?)", waiting)
            self._file.executemany(
                "INSERT INTO letters VALUES (?, ?, ?) ON CONFLICT (place, kind) DO UPDATE SET text = excluded.text",
                letters,
            )
            self._file.execute("COMMIT")

        await self._run(write)

    async def settle(self, waiting: bytes, *, is_taken: bool) -> None:
        """Record the outcome of the pending transaction, undoing its changes unless `is_taken`. This is idempotent."""

        def write() -> None:
            self._file.execute("BEGIN IMMEDIATE")
            try:
                if self._file.execute("DELETE FROM waiting WHERE id = ?", (waiting,)).rowcount:
                    if not is_taken:
                        self._undo()
                    self._forget()
            except BaseException:
                self._file.execute("ROLLBACK")
                raise
            self._file.execute("COMMIT")

        await self._run(write)

    async def waiting(self) -> PendingTransaction | None:
        """Return the pending transaction, or None."""
        found = await self.ask(lambda file: file.execute("SELECT * FROM waiting").fetchone())
        return None if found is None else PendingTransaction(*found)

    async def letters(self) -> list[PendingPrivateData]:
        """Return the undelivered private data.

        Return none while a transaction is pending, since it may depend on that.
        """
        asked = "SELECT * FROM letters WHERE NOT EXISTS (SELECT 1 FROM waiting)"
        return await self.ask(lambda file: [PendingPrivateData(*row) for row in file.execute(asked)])

    async def left(self, letter: PendingPrivateData) -> None:
        """Remove private data from the queue after a node has stored it."""
        said = "DELETE FROM letters WHERE place = ? AND kind = ? AND text = ?"
        await self.ask(lambda file: file.execute(said, letter).close())

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _run(self, do: Callable[[], _T]) -> _T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, do)
        except (OSError, sqlite3.Error) as error:
            raise BOOK_UNUSABLE(f"{self.path}: {error}") from None

    def _open(self) -> sqlite3.Connection:
        settings = (
            "PRAGMA temp_store = MEMORY",  # savepoint journals are kept there
            f"PRAGMA cache_size = -{CACHE_KIB}",
            "CREATE TEMP TABLE named (gtin TEXT, serial TEXT, inside TEXT)",
        )
        return open_book(self.path, BOOK_VERSION, self._create, timeout_s=LOCK_TIMEOUT_S, settings=settings)

    @staticmethod
    def _create(file: sqlite3.Connection) -> None:
        for name, columns in _TABLES.items():
            file.execute(f"CREATE TABLE {name} ({columns})")
        execute_all(file, _OTHERS)
        for name in _TABLES:
            columns = ", ".join(row[1] for row in file.execute(f"PRAGMA table_info({name})"))
            for statement in _noting(name, columns):
                file.execute(statement)

    def _begin(self) -> None:
        self._file.execute("BEGIN IMMEDIATE")
        self._is_trying = False

    def _commit(self) -> None:
        if self._file.in_transaction:
            if self._file.execute("SELECT 1 FROM waiting").fetchone() is None:
                self._forget()
            self._file.execute("COMMIT")

    def _roll_back(self) -> None:
        if self._file.in_transaction:
            self._file.execute("ROLLBACK")

    def _undo(self) -> None:
        """Restore each changed row from the undo log, newest change first."""
        for name in _TABLES:
            for _, row, is_new, *before in self._file.execute(
                f"SELECT * FROM undo_{name} ORDER BY change DESC"
            ).fetchall():
                self._file.execute(f"DELETE FROM {name} WHERE rowid = ?", (row,))
                if not is_new:
                    columns = ", ".join(one[1] for one in self._file.execute(f"PRAGMA table_info({name})"))
                    marks = ", ?" * len(before)
                    self._file.execute(
                        f"INSERT INTO {name} (rowid, {columns}) VALUES (?{marks})", (row, *before)
                    )

    def _forget(self) -> None:
        """Clear the undo log."""
        for name in _TABLES:
            self._file.execute(f"DELETE FROM undo_{name}")


def pack_of(file: sqlite3.Connection, key: gs1_keys.Pack) -> Pack | None:
    """Return a pack by serial number, or None. For use in functions that `Book.ask` runs."""
    found = file.execute(
        "SELECT * FROM packs WHERE gtin = ? AND serial = ?", (key.gtin, key.serial)
    ).fetchone()
    return None if found is None else Pack(*found)


def lots_of(file: sqlite3.Connection, condition: str, *values: object) -> list[Lot]:
    """Return the lots that meet an SQL condition, oldest first. For use in functions that `Book.ask` runs."""
    rows = file.execute(f"SELECT * FROM lots WHERE {condition} ORDER BY rowid", values)
    return [Lot(*row) for row in rows]


def _noting(table: str, columns: str) -> list[str]:
    """Return the statements that create a table's undo log and the triggers that record each row's previous value."""
    before = ", ".join(f"old.{one}" for one in columns.split(", "))
    known = f"INSERT INTO undo_{table} (changed, is_new, {columns}) VALUES (old.rowid, 0, {before});"
    return [
        f"CREATE TABLE undo_{table} (change INTEGER PRIMARY KEY, changed INTEGER, is_new INTEGER, {columns})",
        f"CREATE TRIGGER {table}_insert AFTER INSERT ON {table} "
        f"BEGIN INSERT INTO undo_{table} (changed, is_new) VALUES (new.rowid, 1); END",
        f"CREATE TRIGGER {table}_update AFTER UPDATE ON {table} BEGIN {known} END",
        f"CREATE TRIGGER {table}_delete AFTER DELETE ON {table} BEGIN {known} END",
    ]


class DatabaseOutbox(NamedTuple):
    """The outbox store of a database. `letters` is the private data that is saved with a new entry."""

    book: InventoryDatabase
    letters: Sequence[PendingPrivateData] = ()

    async def save(self, entry: PendingTransaction) -> None:
        """Commit the open database transaction together with the entry."""
        await self.book.keep(entry, self.letters)

    async def settle(self, entry: PendingTransaction, outcome: Outcome) -> None:
        """Remove the entry, and undo its changes to the stock unless it has committed."""
        await self.book.settle(entry.id, is_taken=outcome == "committed")
