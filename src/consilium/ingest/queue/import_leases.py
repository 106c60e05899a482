"""Leases that keep a file import from changing a chart at the same time as the ingestion queue or another import.

Both compare their resources with the chart before they record them, so they would otherwise both record a new one. An
import takes its lease first, which keeps the queue from starting another group for the patient. It then waits for the
group that is in flight. A busy queue therefore cannot starve it. If the import dies, its lease expires.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator
from typing import Final

import sqlalchemy as sa

from consilium.database import Database
from consilium.ingest.queue.leases import HOLDER_BYTES, LEASE_MS, RENEW_EVERY_S
from consilium.ingest.queue.tables import IMPORT_LEASES, LEASES, PARTS, SCHEMA
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry

WAIT_MAX_S: Final = 120.0
POLLING: Final = Retry(first_s=0.1, max_s=0.5, within_s=WAIT_MAX_S)

_PATIENT: Final = sa.bindparam("of", type_=sa.LargeBinary)
_IS_OWN: Final = (IMPORT_LEASES.c.patient == _PATIENT) & (IMPORT_LEASES.c.holder == sa.bindparam("me"))
_LEASE: Final = IMPORT_LEASES.select().where(IMPORT_LEASES.c.patient == _PATIENT)
_RENEW: Final = IMPORT_LEASES.update().where(_IS_OWN)
_RELEASE: Final = IMPORT_LEASES.delete().where(_IS_OWN)
_IN_FLIGHT: Final = (
    sa.select(PARTS.c.number)
    .join(LEASES, LEASES.c.patient == PARTS.c.patient)
    .where(
        PARTS.c.patient == _PATIENT, PARTS.c.group_id.is_not(None), LEASES.c.until_ms > sa.bindparam("now_ms")
    )
    .limit(1)
)


@contextlib.asynccontextmanager
async def import_lease(database: Database, identity: bytes) -> AsyncIterator[None]:
    """Hold a patient's chart for an import. This is not reentrant.

    Raises:
        Refused: `database.locked` if another writer keeps the chart for WAIT_MAX_S, or another `database.*`.
    """
    lease = await asyncio.to_thread(_ImportLease, database, identity)
    try:
        if not await POLLING.poll(lambda: database.write_grouped(lease.acquire), bool):
            told = f"another import or the ingestion queue has been writing this chart for {WAIT_MAX_S:g} s"
            raise Refused("database.locked", told)
        renewing = asyncio.create_task(_keep_renewed(database, lease), name="import.lease")
        try:
            yield
        finally:
            renewing.cancel()
    finally:
        with contextlib.suppress(Refused):  # The lease then expires.
            await database.write_grouped(lease.release)


class _ImportLease:
    """One import's lease on a chart. The constructor and all methods block."""

    def __init__(self, database: Database, identity: bytes) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._patient = database.patient_ref(identity)
        self._holder = secrets.token_bytes(HOLDER_BYTES)
        self._own = {"of": self._patient, "me": self._holder}

    def acquire(self) -> bool:
        """Take the lease unless another import has it, and return whether the chart has no other writer now."""
        patient = self._patient
        with self._database.write() as transaction:
            now_ms = wall_ms()
            other = transaction.execute(_LEASE, {"of": patient}).first()
            if other is not None and other.holder != self._holder and other.until_ms > now_ms:
                return False
            row = {"patient": patient, "holder": self._holder, "until_ms": now_ms + LEASE_MS}
            transaction.upsert(IMPORT_LEASES, row)
            return transaction.execute(_IN_FLIGHT, {"of": patient, "now_ms": now_ms}).first() is None

    def renew(self) -> None:
        """Extend the lease."""
        with self._database.write() as transaction:
            transaction.execute(_RENEW, {**self._own, "until_ms": wall_ms() + LEASE_MS})

    def release(self) -> None:
        """Give up the lease, if this import has it."""
        with self._database.write() as transaction:
            transaction.execute(_RELEASE, self._own)


async def _keep_renewed(database: Database, lease: _ImportLease) -> None:
    while True:
        # All leases of a process are renewed at the same times, so that they share a commit.
        await asyncio.sleep(RENEW_EVERY_S - asyncio.get_running_loop().time() % RENEW_EVERY_S)
        with contextlib.suppress(Refused):  # The import's own writes report a failing database.
            await database.write_grouped(lease.renew)
