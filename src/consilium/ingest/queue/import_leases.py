"""Leases that keep a file import from changing a chart at the same time as the ingestion queue or another import.

Both compare their resources with the chart before they record them, so they would otherwise both record a new one. An
import takes its lease first, which keeps the queue from starting another group for the patient. It then waits for the
group that is in flight. A busy queue therefore cannot starve it. If the import dies, its lease expires.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

import sqlalchemy as sa

from consilium.database import Database, PatientRef
from consilium.database.leases import new_holder
from consilium.ingest.queue.leases import IMPORTS, RECORDERS
from consilium.ingest.queue.tables import LEASES, PARTS, SCHEMA
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

WAIT_MAX_S: Final = 120.0
POLLING: Final = Retry(first_s=0.1, max_s=0.5, within_s=WAIT_MAX_S)

_IN_FLIGHT: Final = (
    sa.select(PARTS.c.number)
    .join(LEASES, LEASES.c.patient == PARTS.c.patient)
    .where(PARTS.c.patient == sa.bindparam("of"), PARTS.c.group_id.is_not(None), RECORDERS.is_live)
    .limit(1)
)


@contextlib.asynccontextmanager
async def import_lease(database: Database, identity: bytes) -> AsyncIterator[None]:
    """Lock a patient's chart for an import. The lease is not reentrant.

    Raises:
        Refused: `database.locked` if another writer keeps the chart for WAIT_MAX_S, or another `database.*`.
    """
    patient, holder_id = await asyncio.to_thread(_patient_ref, database, identity), new_holder().encode()
    try:
        if not await POLLING.poll(lambda: database.write_grouped(_acquire, database, patient, holder_id)):
            detail = f"another import or the ingestion queue has been writing this chart for {WAIT_MAX_S:g} s"
            raise Refused("database.locked", detail)
        async with IMPORTS.renewing(database, patient, holder_id):
            yield
    finally:
        with contextlib.suppress(Refused):  # The lease then expires.
            await database.write_grouped(IMPORTS.release, database, patient, holder_id)


def _patient_ref(database: Database, identity: bytes) -> PatientRef:
    database.prepare(SCHEMA)
    return database.patient_ref(identity)


def _acquire(database: Database, patient: PatientRef, holder_id: bytes) -> bool:
    """Take the lease unless another import has it, and return whether the chart has no other writer now."""
    with database.write() as transaction:
        if not IMPORTS.acquire(transaction, patient, holder_id):
            return False
        return (
            transaction.execute(_IN_FLIGHT, {"of": patient, **RECORDERS.parameters(holder_id)}).first()
            is None
        )
