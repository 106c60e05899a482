"""Idempotent commands: a command takes effect once, even if the user repeats it after a lost response or by accident.

    retyped = IdempotentRunner(folder, report.when_told)
    done = await retyped.once(session, f"transfer {to.hex()} {amount}", lambda keep: client.transfer(…, keep=keep))

The command's text is the idempotency key of a stored outbox entry. Repeating the command reports that entry's
outcome and submits nothing new. The key becomes free only after the result has been printed. `beside` is stored with
the entry and returned on a repeat; use it for values that must not be lost, such as voucher codes.

If the entry committed long ago, the repeat fails once with `cli.done_before`, because the user probably means a new
operation, such as this month's rent. `however_late` returns the old result instead.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from consilium.appkit.cli.idempotency_entry import SENT, TOLD, OutboxEntry, read_entry
from consilium.appkit.cli.start_time import began_s
from consilium.appkit.cli.timestamps import when
from consilium.client.rpc import Committed
from consilium.client.session import Keep as Keep, Session
from consilium.client.transactions.outbox import Outbox, Outcome
from consilium.client.user_files import SECRET_MODE, private_folder, write_over
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.files import exclusive_folder_lock, exists

if TYPE_CHECKING:
    from consilium.appkit.cli.idempotency_table import EntryRow
    from consilium.appkit.cli.stores import LazyStore
    from consilium.database import DatabaseTransaction

RETYPED_MS: Final = 60 * 60_000
"""A command that is repeated within this period counts as a retry of the same operation."""


@dataclass(frozen=True, slots=True)
class Once:
    """The result of an idempotent command.

    `is_again` is true if an earlier run had already committed the transaction.
    """

    committed: Committed
    is_again: bool
    beside: tuple[str, ...]


class _ConcurrentEntry(Exception):
    """Signals that a concurrent command saved an entry with the same idempotency key first."""

    def __init__(self, entry: OutboxEntry) -> None:
        super().__init__()
        self.entry = entry


class IdempotentRunner:
    """Runs commands idempotently.

    Args:
        folder: Holds the outbox entries as files if there is no `store`. It is created on first use.
        when_told: Registers a callback to run after the result has been shown to the user. By default, a result
            counts as shown when `once` returns.
        store: Holds the outbox entries in a database. Its schema must call `idempotency_table.declare`.
    """

    def __init__(
        self,
        folder: Path,
        when_told: Callable[[Callable[[], None]], None] = lambda callback: callback(),
        store: LazyStore | None = None,
    ) -> None:
        self._store = store
        self.folder = folder
        self._after_report = when_told

    async def once(
        self,
        session: Session,
        typed: str,
        perform: Callable[[Keep], Awaitable[Committed]],
        beside: Sequence[str] = (),
        *,
        however_late: bool = False,
    ) -> Once:
        """Perform an operation, unless an earlier run committed it without reporting the result.

        Args:
            session: The session that submits the transaction.
            typed: The idempotency key. It must include everything that distinguishes two operations.
            perform: Submits the operation. It must pass its argument on as `keep`.
            beside: Values to store with the entry and return on a retry.
            however_late: Return an old result instead of raising `cli.done_before`.

        Raises:
            Refused: Any error of `perform`; the entry is kept if the outcome is unknown (`rpc.*`).
                `cli.done_before` if the operation committed more than RETYPED_MS ago.
        """
        digest = hashlib.sha256(typed.encode()).hexdigest()[:32]
        since_s = began_s()  # Read it once: outside a command, it is the current time.
        store: _EntryFile | _DatabaseEntry
        if self._store is None:
            store = _EntryFile(self.folder / f"{digest}{SENT}", self._after_report, since_s)
        else:
            store = _DatabaseEntry(self._store, digest, self._after_report, since_s)
        outbox = Outbox[OutboxEntry](session, store)
        entry = await store.load()
        while True:
            if entry is not None and (transaction := await _resume(outbox, store, entry)) is not None:
                if transaction.time_ms + RETYPED_MS < session.clock_ms and not however_late:
                    store.mark_reported(entry)  # This error is the report.
                    raise Refused(
                        "cli.done_before",
                        f"at {when(transaction.time_ms)}, by transaction {transaction.id.hex()}",
                    )
                await outbox.complete()
                return Once(transaction, is_again=True, beside=entry.beside)
            try:
                transaction = await outbox.run(perform, lambda raw: OutboxEntry(raw, tuple(beside)))
            except _ConcurrentEntry as conflict:
                entry = conflict.entry
            else:
                await outbox.complete()
                return Once(transaction, is_again=False, beside=tuple(beside))


Retyped = IdempotentRunner  # Earlier releases use this name.


@dataclass(frozen=True, slots=True)
class _EntryFile:
    """The outbox store of one idempotency key, in a file."""

    path: Path
    after_report: Callable[[Callable[[], None]], None]
    since_s: float

    async def load(self) -> OutboxEntry | None:
        """Return the entry, unless its result was reported before this command started."""
        return self._load()

    def _load(self) -> OutboxEntry | None:
        if exists(self.path):
            return read_entry(self.path)
        reported_path = self.path.with_suffix(TOLD)
        with suppress(FileNotFoundError):
            if reported_path.stat().st_mtime >= self.since_s:
                return read_entry(reported_path)
        return None

    async def save(self, kept: OutboxEntry) -> None:
        private_folder(self.path.parent)
        with exclusive_folder_lock(
            self.path.parent
        ):  # If two commands run at once, only one of them submits.
            if (existing_entry := self._load()) is not None:
                raise _ConcurrentEntry(existing_entry)
            write_over(self.path, msgspec.json.encode(kept), SECRET_MODE)

    async def settle(self, kept: OutboxEntry, outcome: Outcome) -> None:
        if outcome == "committed":
            self.after_report(partial(self.mark_reported, kept))
            return
        with exclusive_folder_lock(self.path.parent):
            if _holds_entry(self.path, kept):
                self.path.unlink()

    def mark_reported(self, entry: OutboxEntry) -> None:
        """Mark the entry as reported, and delete old reported entries.

        Only commands that have already started treat a reported entry as a retry.
        """
        with exclusive_folder_lock(self.path.parent):
            if _holds_entry(self.path, entry):
                self.path.replace(self.path.with_suffix(TOLD))
                # The file system's own clock can lag by milliseconds, so set the time explicitly.
                os.utime(self.path.with_suffix(TOLD), (now_s := wall_s(), now_s))
            for old_path in self.path.parent.glob(f"*{TOLD}"):
                if old_path.stat().st_mtime < self.since_s - RETYPED_MS / 1_000:
                    old_path.unlink()


@dataclass(frozen=True, slots=True)
class _DatabaseEntry:
    """The outbox store of one idempotency key, in a database. It behaves as `_EntryFile` does."""

    store: LazyStore
    digest: str
    after_report: Callable[[Callable[[], None]], None]
    since_s: float

    async def load(self) -> OutboxEntry | None:
        return await self.store.run(lambda transaction: self._row(transaction).get(self.since_s))

    async def save(self, kept: OutboxEntry) -> None:
        def save(transaction: DatabaseTransaction) -> None:
            if (existing_entry := self._row(transaction).get(self.since_s)) is not None:
                raise _ConcurrentEntry(existing_entry)
            self._row(transaction).put(kept)

        await self.store.run(save, write=True)

    async def settle(self, kept: OutboxEntry, outcome: Outcome) -> None:
        def delete(transaction: DatabaseTransaction) -> None:
            if self._row(transaction).get() == kept:
                self._row(transaction).delete()

        if outcome == "committed":
            self.after_report(partial(self.mark_reported, kept))
        else:
            await self.store.run(delete, write=True)

    def mark_reported(self, entry: OutboxEntry) -> None:
        def mark(transaction: DatabaseTransaction) -> None:
            row = self._row(transaction)
            if row.get() == entry:
                row.put(entry, wall_s())
            row.delete_reported_before(self.since_s - RETYPED_MS / 1_000)

        self.store.transact(mark, write=True)

    def _row(self, transaction: DatabaseTransaction) -> EntryRow:
        from consilium.appkit.cli.idempotency_table import EntryRow

        return EntryRow(transaction, self.store.schema, self.digest)


def _holds_entry(path: Path, entry: OutboxEntry) -> bool:
    """Return whether the file still holds this entry, and not one that another command has saved since."""
    return exists(path) and read_entry(path) == entry


async def _resume(
    outbox: Outbox[OutboxEntry], store: _EntryFile | _DatabaseEntry, entry: OutboxEntry
) -> Committed | None:
    """Resume a stored outbox entry, and return its committed transaction or None.

    An entry that was signed for a different network cannot be a retry of this command, so it is discarded.
    """
    try:
        return await outbox.resume(entry)
    except Refused as error:
        if error.code != "transaction.wrong_chain":
            raise
        await store.settle(entry, "rejected")
        return None
