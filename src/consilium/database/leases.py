"""Leases, which give a row's work to one process, and pass it to another if that process stops or freezes.

    JOBS = LeaseTable(SCHEMA.table("jobs", name, holder, until_ms), duration_ms=8_000)
    with database.write() as transaction:
        is_mine = JOBS.acquire(transaction, "webhooks", holder)

Each store keeps its leases in a table of its own, so that its rules for backups and erasures cover them. Expiry is
compared with each machine's clock. If the clocks differ by seconds, two processes may briefly believe that they hold a
lease, so the work must stay correct through its own transactions.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Final, TypeAlias

import sqlalchemy as sa

from consilium.database.connection import Database, DatabaseTransaction
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.periodic import Pause, Tolerance, periodically

RENEW_EVERY_S: Final = 2.0

Name: TypeAlias = str | bytes
"""A lease's key or holder, in the type of its column."""


def new_holder() -> str:
    """Return a random name for a holder of leases."""
    return secrets.token_hex(8)


class LeaseTable:
    """The leases in a table that has one primary key column and a column `holder`. Methods block.

    Args:
        until_column: The column with the lease's expiry, in Unix milliseconds.
        keeps_rows: Whether the rows have other data too. A release then clears the holder and keeps the row.

    Attributes:
        is_live: The SQL condition that a row's lease has not expired. It needs the values from `parameters`.
        is_available: The SQL condition that a row's lease has expired or is the caller's. It needs them too.
    """

    def __init__(
        self, table: sa.Table, duration_ms: int, *, until_column: str = "until_ms", keeps_rows: bool = False
    ) -> None:
        self._table = table
        self.duration_ms = duration_ms
        self._until_column = until_column
        (self._key,) = table.primary_key
        is_row, is_own = self._key == sa.bindparam("of"), table.c.holder == sa.bindparam("me")
        self.is_live = table.c[until_column] > sa.bindparam("now_ms", type_=sa.BigInteger)
        self.is_available = is_own | ~self.is_live
        self._select_holder = sa.select(table.c.holder).where(is_row, self.is_live)
        self._renew = table.update().where(is_row, is_own)
        released_values = {"holder": None if table.c.holder.nullable else "", until_column: 0}
        release = table.update().values(released_values) if keeps_rows else table.delete()
        self._release, self._release_all = release.where(is_row, is_own), release.where(is_own)

    def parameters(self, holder: Name) -> dict[str, object]:
        """Return the values for a statement that contains `is_live` or `is_available`."""
        return {"now_ms": wall_ms(), "me": holder}

    def columns(self, holder: Name) -> dict[str, object]:
        """Return the column values of a lease that starts now, for a store that writes the whole row itself."""
        return {"holder": holder, self._until_column: wall_ms() + self.duration_ms}

    def holder_of(self, transaction: DatabaseTransaction, key: Name) -> Name | None:
        """Return the holder of a lease, or None if it is free or has expired."""
        return transaction.execute(self._select_holder, {"of": key, "now_ms": wall_ms()}).scalar()

    def acquire(self, transaction: DatabaseTransaction, key: Name, holder: Name) -> bool:
        """Take or extend a lease, and create its row if necessary. Return False if another holder has it."""
        if self.holder_of(transaction, key) not in (None, holder):
            return False
        transaction.upsert(self._table, {self._key.name: key, **self.columns(holder)})
        return True

    def renew(self, database: Database, keys: Iterable[Name], holder: Name) -> None:
        """Extend those of the leases that no other holder has taken over."""
        with database.write() as transaction:
            values = {"me": holder, self._until_column: wall_ms() + self.duration_ms}
            transaction.execute(self._renew, [{"of": key, **values} for key in keys])

    def release(self, database: Database, key: Name, holder: Name) -> None:
        """Give up a lease, so that others need not wait for its expiry. Another holder's lease stays."""
        with database.write() as transaction:
            transaction.execute(self._release, {"of": key, "me": holder})

    def release_all(self, database: Database, holder: Name) -> None:
        """Give up all of a holder's leases."""
        with database.write() as transaction:
            transaction.execute(self._release_all, {"me": holder})

    @asynccontextmanager
    async def renewing(self, database: Database, key: Name, holder: Name) -> AsyncIterator[None]:
        """Renew a lease in the background. A failed renewal is not reported, because the holder's writes fail too."""

        async def renew() -> Pause:
            await database.write_grouped(self.renew, database, [key], holder)
            # All leases of a process fall due at the same times, so that their renewals share a commit.
            return Pause(RENEW_EVERY_S - monotonic_s() % RENEW_EVERY_S)

        renewals = periodically(RENEW_EVERY_S, renew, wait_first=True, tolerance=Tolerance((Refused,)))
        task = asyncio.create_task(renewals, name=f"{self._table.name}.lease")
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


class Lease:
    """One process's long-lived lease on a job for which several processes compete. `renew` and `release` block."""

    def __init__(self, database: Database, leases: LeaseTable, name: str) -> None:
        self._database = database
        self._leases = leases
        self._name = name
        self._holder = new_holder()
        self._renewed_s: float | None = None
        self._is_released = False

    @property
    def is_held(self) -> bool:
        """Whether this process holds the lease now. It does not read the database."""
        return self._renewed_within(self._leases.duration_ms / 1_000)

    def renew(self) -> None:
        """Take the lease if it is free, or extend it if that is due. Call this about once a second."""
        if self._renewed_within(RENEW_EVERY_S):
            return
        with self._database.read() as transaction:  # A process that only waits takes no write lock.
            if self._leases.holder_of(transaction, self._name) not in (None, self._holder):
                self._renewed_s = None
                return
        with self._database.write() as transaction:
            started_s = monotonic_s()
            if self._is_released or not self._leases.acquire(transaction, self._name, self._holder):
                return
        self._renewed_s = started_s

    def release(self) -> None:
        """Give up the lease permanently."""
        self._is_released, self._renewed_s = True, None
        self._leases.release(self._database, self._name, self._holder)

    def _renewed_within(self, duration_s: float) -> bool:
        return self._renewed_s is not None and monotonic_s() - self._renewed_s < duration_s
