"""The store of devices, assignments, readings and pending work, in the institution's database.

    async with DeviceDatabase(database) as book:
        outcomes = await book.take(readings, now_ms)

The ledger has only hashes and responders. Every change is durable before it is acknowledged, so the gateway can
resume after a crash, and duplicates count once. No state is kept in memory, so several processes can share the store.

`ask` and `change` run functions in a transaction, such as those in `assignments`, `minutes`, `days` and `alerts`.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consilium.appkit import StoreLocation
from consilium.applications.devices.database import ingestion
from consilium.applications.devices.database.owner import Owner, claim, owner_of
from consilium.applications.devices.database.sql import tables
from consilium.applications.devices.errors import ANOTHERS_BOOK
from consilium.applications.devices.model.acceptance import Outcome
from consilium.applications.devices.model.readings import ClockNote, Reading

if TYPE_CHECKING:
    from consilium.database import Database, DatabaseTransaction

__all__ = ["DATABASE_FILE", "DeviceDatabase", "Owner"]

DATABASE_FILE: Final = "devices.sqlite"
"""The store's name in a node's folder, where earlier releases had a file."""
SECRET_BYTES: Final = 32
READINGS_PER_TRANSACTION: Final = 500
"""The maximum number of readings that one transaction stores, so that the institution's other writers do not wait long.
"""
LOCK_TIMEOUT_S: Final = 3_600.0
"""How long a process waits while another one anchors readings or writes daily records."""


class DeviceDatabase:
    """The store of the devices application. All methods raise Refused `database.*` if the database fails.

    Args:
        source: The institution's open database, or the location or path of the store.
    """

    database: Database

    def __init__(self, source: Database | StoreLocation | Path) -> None:
        self.source = StoreLocation(source) if isinstance(source, Path) else source

    async def __aenter__(self) -> DeviceDatabase:
        """Open the store, and import an earlier release's file."""
        self.database = await asyncio.to_thread(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        if isinstance(self.source, StoreLocation):
            await asyncio.to_thread(self.database.close)

    async def owner(self, institution: bytes, zone: str = "UTC") -> Owner:
        """Return the store's owner, claiming a new store for `institution`. Raises `devices.anothers_book`."""
        new_owner = Owner(institution, secrets.token_bytes(SECRET_BYTES), zone)
        stored_owner = await self.ask(owner_of)
        if stored_owner is None:
            stored_owner = await self.change(partial(claim, owner=new_owner))
        if stored_owner.who != institution:
            raise ANOTHERS_BOOK(f"{self.database.folder} belongs to {stored_owner.who.hex()}")
        return stored_owner

    async def take(self, messages: Sequence[Reading | ClockNote], now_ms: int) -> list[Outcome | None]:
        """Durably store received readings and clock comparisons in order.

        The outcome of a clock comparison is None. After an error, some of them may be stored, and a retry is safe.
        """
        outcomes: list[Outcome | None] = []
        for start in range(0, len(messages), READINGS_PER_TRANSACTION):
            batch = messages[start : start + READINGS_PER_TRANSACTION]
            outcomes += await self.change(partial(ingestion.take, messages=batch, now_ms=now_ms))
        return outcomes

    async def stored_entries(self, readings: Sequence[Reading], now_ms: int) -> list[int | None]:
        """Return each reading's log entry if it is already stored with this time, or else None."""
        entries: list[int | None] = []
        for start in range(0, len(readings), READINGS_PER_TRANSACTION):
            batch = readings[start : start + READINGS_PER_TRANSACTION]
            entries += await self.ask(partial(ingestion.stored_entries, readings=batch, now_ms=now_ms))
        return entries

    async def take_up(self, device_id: int) -> int:
        """Re-evaluate a device's unassigned readings against its assignments. Return how many were accepted."""
        entry_numbers = await self.ask(partial(ingestion.unassigned_entries, device_id=device_id))
        accepted_count = 0
        for start in range(0, len(entry_numbers), READINGS_PER_TRANSACTION):
            batch = entry_numbers[start : start + READINGS_PER_TRANSACTION]
            accepted_count += await self.change(
                partial(ingestion.take_up, device_id=device_id, entry_numbers=batch)
            )
        return accepted_count

    async def ask[T](self, work: Callable[[DatabaseTransaction], T]) -> T:
        """Run a function on a read-only snapshot and return its result."""
        return await self._run(self.database.read, work)

    async def change[T](self, change: Callable[[DatabaseTransaction], T]) -> T:
        """Run a function in one durable transaction, which is rolled back if the function raises an exception."""
        return await self._run(self.database.write, change)

    def exclusive(self) -> AbstractAsyncContextManager[None]:
        """Hold the cross-process lock for submitting to the ledger and recording the result."""
        return self.database.exclusive("devices", LOCK_TIMEOUT_S)

    async def _run[T](
        self,
        begin: Callable[[], AbstractContextManager[DatabaseTransaction]],
        work: Callable[[DatabaseTransaction], T],
    ) -> T:
        def run() -> T:
            with begin() as transaction:
                return work(transaction)

        return await self.database.run(run)

    def _open(self) -> Database:
        if isinstance(self.source, StoreLocation):
            return self.source.open(tables.SCHEMA)
        self.source.prepare(tables.SCHEMA)
        return self.source
