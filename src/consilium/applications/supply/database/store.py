"""An institution's inventory in its database: serial numbers, cases, recorded events and pending transactions.

    async with InventoryDatabase(database) as inventory:
        pack = await inventory.pack(Pack("09521001123457", "1001"))

The ledger records who holds a pack, but only this store maps it to its serial number.

Writers take turns through `changing`, which collects changes in memory and holds no database transaction. A change
that needs the ledger is committed with its signed transaction (`keep`) before that is sent. `settle` then records the
outcome, and undoes the change if the ledger rejected it. After a crash, the store holds the transaction to resend.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.appkit import StoreLocation, lazy_module
from consilium.applications.supply.database.records import (
    EpcisExport,
    Lot,
    Pack,
    PendingPrivateData,
    PendingTransaction,
    State,
    Stock,
)
from consilium.applications.supply.database.stock import lots_of
from consilium.applications.supply.errors import ANOTHERS_BOOK
from consilium.applications.supply.model import gs1_keys
from consilium.client import Outcome

if TYPE_CHECKING:
    from consilium.applications.supply.database import event_search, names, queries, schema, unit_of_work
    from consilium.applications.supply.database.unit_of_work import Inventory
    from consilium.database import Database, DatabaseTransaction
else:  # These modules import SQLAlchemy, which commands without a database do not need.
    event_search = lazy_module("consilium.applications.supply.database.event_search")
    names = lazy_module("consilium.applications.supply.database.names")
    queries = lazy_module("consilium.applications.supply.database.queries")
    schema = lazy_module("consilium.applications.supply.database.schema")
    unit_of_work = lazy_module("consilium.applications.supply.database.unit_of_work")

BOOK_FILE: Final = "supply.sqlite"
"""The store's name in a node's folder, where earlier releases had a file."""
LOCK_TIMEOUT_S: Final = 30.0
"""How long a process waits while another one changes the inventory."""


@dataclass(slots=True)
class _Change:
    """A change in progress. `store` is None once it has been committed or abandoned."""

    store: Inventory | None
    lock: AsyncExitStack


class InventoryDatabase:
    """An institution's inventory. All methods raise Refused `database.*` if the database fails.

    Args:
        source: The institution's open database, or the location or path of the store.
    """

    database: Database

    def __init__(self, source: Database | StoreLocation | Path) -> None:
        self.source = StoreLocation(source) if isinstance(source, Path) else source
        self._writer_lock = asyncio.Lock()
        self._latest_change: _Change | None = None
        self._change: ContextVar[_Change | None] = ContextVar("inventory change", default=None)

    async def __aenter__(self) -> InventoryDatabase:
        """Open the store, and import an earlier release's file."""
        self.database = await asyncio.to_thread(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        if isinstance(self.source, StoreLocation):
            await asyncio.to_thread(self.database.close)

    async def ask[T](self, function: Callable[[Inventory], T]) -> T:
        """Run a function on the inventory and return its result. Only within `changing` may it make changes."""
        change = self._change.get()
        store = change.store if change and change.store else unit_of_work.Inventory(self.database)
        return await self.database.run(store.run, function)

    async def wait_for_losses(self) -> None:
        """Just after a restore, wait until the node has found what the inventory lacks (`lost_lots`)."""
        from consilium.database import lost_operations

        await lost_operations.wait_until_known(self.database)

    # --- queries ------------------------------------------------------------------------------------------------------

    async def pack(self, key: gs1_keys.Pack) -> Pack | None:
        """Return a pack by serial number, or None if this institution has never held or expected it."""
        return await self.ask(lambda store: store.packs.get(key.gtin, key.serial))

    async def lot(self, lot_id: bytes) -> Lot | None:
        """Return the lot with this ledger id, or None."""
        return await self.ask(lambda store: store.lots.get(lot_id))

    async def lots(self, gtin: str, lot_number: str | None = None) -> list[Lot]:
        """Return a product's lots, or those with this printed lot number, which manufacturers may reuse."""
        return await self.ask(lambda store: lots_of(store, gtin, lot_number))

    async def packs(self, lot_id: bytes, state: State = "held") -> list[Pack]:
        """Return a lot's packs in one state, ordered by number."""
        packs = await self.ask(lambda store: store.packs.where(lot=lot_id, state=state))
        return sorted(packs, key=lambda pack: pack.place)

    async def stock(self) -> list[Stock]:
        """Return the number of packs of each lot in each state."""
        return await self.ask(queries.stock)

    async def partner(self, gln: str) -> bytes | None:
        """Return the institution that a GLN has been mapped to, or None."""
        return await self.ask(lambda store: queries.partner(store.transaction(), gln))

    async def gln_of(self, institution: bytes) -> str | None:
        """Return a GLN that has been mapped to an institution, or None."""
        return await self.ask(lambda store: queries.gln_of(store.transaction(), institution))

    async def introduce(self, gln: str, institution: bytes) -> None:
        """Map a location's or company's GLN to an institution."""
        await self._write(partial(queries.introduce, gln=gln, institution=institution))

    async def names(self, codes: Iterable[str]) -> dict[str, str]:
        """Return the names of the products and outside suppliers with these GTINs and GLNs, if they are known."""
        return await self.ask(lambda store: names.find(store.transaction(), codes))

    async def set_names(self, names_by_code: Mapping[str, str], *, replace: bool = True) -> None:
        """Store the names of products and outside suppliers by GTIN or GLN. Overwrite existing ones only if
        `replace`.
        """
        if names_by_code:
            await self._write(partial(names.save, names_by_code=names_by_code, replace=replace))

    async def export(self, since_ms: int | None = None, until_ms: int | None = None) -> EpcisExport:
        """Return the logged events of a period as an EPCIS document."""
        return await self.ask(lambda store: event_search.export(store.transaction(), since_ms, until_ms))

    async def require_owner(self, institution: bytes) -> None:
        """Check that the store belongs to this institution, claiming it if it is new.

        Raises Refused `supply.anothers_book`.
        """
        owner = await self.ask(unit_of_work.Inventory.owner)
        if owner is None:
            owner = await self._write(partial(queries.claim, institution=institution))
        if owner != institution:
            raise ANOTHERS_BOOK(f"{self.database.folder} belongs to {owner.hex()}")

    # --- changes ------------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def changing(self, *, discard: bool = False) -> AsyncIterator[None]:
        """Exclude other writers, and collect this task's changes. Commit them on exit, or discard them on error.

        `keep` commits them early. With `discard`, they are never committed.
        """
        await self.wait_for_losses()
        async with self._writer_lock, AsyncExitStack() as lock:
            await lock.enter_async_context(self.database.exclusive("supply", LOCK_TIMEOUT_S))
            change = self._latest_change = _Change(unit_of_work.Inventory(self.database), lock)
            token = self._change.set(change)
            try:
                yield
                if change.store is not None and not discard:
                    await self.database.run(change.store.commit)
            finally:
                change.store = None
                self._change.reset(token)

    async def try_change[T](self, change: Callable[[Inventory], T]) -> T:
        """Apply a change within `changing`. It is undone if it raises, or if the caller then calls
        `undo_last_change`.
        """

        def attempt(store: Inventory) -> T:
            store.savepoint()
            try:
                return change(store)
            except BaseException:
                store.roll_back()
                raise

        return await self.ask(attempt)

    async def undo_last_change(self) -> None:
        """Undo the last change that `try_change` made."""
        await self.ask(unit_of_work.Inventory.roll_back)

    async def keep(
        self, pending_transaction: PendingTransaction, private_data: Sequence[PendingPrivateData] = ()
    ) -> None:
        """Durably commit the changes in `changing` with their ledger transaction, before that is sent.

        This releases the lock. `settle` later confirms or undoes the changes.
        """
        change = self._latest_change  # A joint transaction calls this from another task.
        if change is None or change.store is None:
            raise RuntimeError("call `keep` once within `changing`")
        await self.database.run(change.store.run, lambda store: store.letters.put_many(private_data))
        await self.database.run(
            change.store.commit, partial(queries.save_pending, pending_transaction=pending_transaction)
        )
        change.store = None
        await change.lock.aclose()

    async def settle(self, transaction_id: bytes, *, is_committed: bool) -> None:
        """Record the outcome of the pending transaction, undoing its changes unless `is_committed`. This is
        idempotent.
        """
        remove = partial(queries.remove_pending, transaction_id=transaction_id)
        if is_committed:
            await self._write(remove)
            return
        async with self.database.exclusive("supply", LOCK_TIMEOUT_S):
            pending_transaction = await self.pending_transaction()
            if pending_transaction is not None and pending_transaction.id == transaction_id:
                store = unit_of_work.Inventory(self.database)
                await self.database.run(store.run, unit_of_work.Inventory.undo)
                await self.database.run(store.commit, remove)

    async def pending_transaction(self) -> PendingTransaction | None:
        """Return the pending transaction, or None."""
        return await self.ask(lambda store: queries.pending(store.transaction()))

    async def letters(self) -> list[PendingPrivateData]:
        """Return the private data that has not been delivered to the nodes yet.

        The list is empty while a transaction is pending, because the data may depend on that transaction.
        """
        return await self.ask(
            lambda store: [] if queries.pending(store.transaction()) else store.letters.where()
        )

    async def mark_delivered(self, private_data: PendingPrivateData) -> None:
        """Remove private data from the queue after a node has stored it."""
        await self._write(partial(queries.remove_letter, private_data=private_data))

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _write[T](self, work: Callable[[DatabaseTransaction], T]) -> T:
        def write() -> T:
            with self.database.write() as transaction:
                return work(transaction)

        return await self.database.run(write)

    def _open(self) -> Database:
        from consilium.database import lost_operations

        database = self.source.open(schema.SCHEMA) if isinstance(self.source, StoreLocation) else self.source
        for store_schema in (schema.SCHEMA, lost_operations.SCHEMA):
            database.prepare(store_schema)
        return database


class DatabaseOutbox(NamedTuple):
    """The outbox store of a database. `letters` is the private data that is saved with a new entry."""

    inventory_database: InventoryDatabase
    letters: Sequence[PendingPrivateData] = ()

    async def save(self, entry: PendingTransaction) -> None:
        """Commit the changes in progress together with the entry."""
        await self.inventory_database.keep(entry, self.letters)

    async def settle(self, entry: PendingTransaction, outcome: Outcome) -> None:
        """Remove the entry, and undo its changes to the stock unless it has committed."""
        await self.inventory_database.settle(entry.id, is_committed=outcome == "committed")
