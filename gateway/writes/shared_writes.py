"""The accepted writes that an institution's gateways share, so that a writer reads them back at any gateway."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database import Database
from consilium.gateway.shared import locks, rows
from consilium.gateway.shared.schema import PENDING_WRITES, SCHEMA
from consilium.ingest.queue.api import IngestionQueue, QueuedBatchStatus

KEPT_MS: Final = 5 * 60 * 1_000
"""How long a write is kept. The time starts again if the write is still not on the ledger."""
SWEPT_AT_ONCE: Final = 200


class AcceptedWrite(msgspec.Struct, frozen=True):
    """An accepted version of a resource. `first` is the record of version 1, and `delivery` the key of its batch."""

    patient: bytes
    record: bytes
    first: bytes
    number: int
    kind: str
    raw: bytes
    accepted_ms: int
    delivery: bytes


class SharedWrites:
    """Each writer's newest version of each recently written resource. The constructor blocks."""

    def __init__(self, database: Database, queue: IngestionQueue, clock_ms: Callable[[], int]) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._queue = queue
        self._clock_ms = clock_ms

    def exclusive(self, kind: str, identifier: str) -> AbstractAsyncContextManager[None]:
        """Return the lock that serialises the updates of one resource among all gateways."""
        return locks.exclusive(self._database, "resources", f"{kind}/{identifier}".encode())

    async def put(self, writer: bytes, identifier: str, write: AcceptedWrite) -> None:
        """Store a write, unless the same writer has already stored a later version."""

        def save() -> None:
            key, ref = self._key(writer, write.kind, identifier), self._database.patient_ref(write.patient)
            with self._database.write() as transaction:
                if (known := self._read(key)) is None or known.number <= write.number:
                    value, until_ms = transaction.pack(ref, write), self._clock_ms() + KEPT_MS
                    transaction.upsert(
                        PENDING_WRITES,
                        {"resource": key, "patient": ref, "value": value, "until_ms": until_ms},
                    )

        await self._database.run(save)

    async def find(self, writer: bytes, kind: str, identifier: str) -> AcceptedWrite | None:
        """Return a writer's recent version of a resource, or None."""
        return await self._database.query(self._read, self._key(writer, kind, identifier))

    async def sweep(self) -> None:
        """Delete the expired writes that are on the ledger or were rejected, and keep the others for longer."""
        now_ms = self._clock_ms()
        is_expired = PENDING_WRITES.c.until_ms <= now_ms

        def expired() -> dict[bytes, bytes]:
            with self._database.read() as transaction:
                found = transaction.execute(
                    PENDING_WRITES.select().where(is_expired).limit(SWEPT_AT_ONCE)
                ).all()
                transaction.load_keys([row.patient for row in found])
                return {row.resource: transaction.unpack(row.value, AcceptedWrite).delivery for row in found}

        def settle(keys: list[bytes], pending: list[bytes]) -> None:
            def among(some: list[bytes]) -> sa.ColumnElement[bool]:
                return PENDING_WRITES.c.resource.in_(some) & is_expired

            with self._database.write() as transaction:
                transaction.execute(
                    PENDING_WRITES.update().where(among(pending)).values(until_ms=now_ms + KEPT_MS)
                )
                transaction.execute(PENDING_WRITES.delete().where(among(keys)))

        while deliveries := await self._database.query(expired):
            pending = [key for key, delivery in deliveries.items() if await self._is_pending(delivery)]
            await self._database.run(settle, list(deliveries), pending)

    async def _is_pending(self, delivery: bytes) -> bool:
        batch = await self._queue.standing(delivery)
        return batch is not None and batch.standing is QueuedBatchStatus.PENDING

    def _read(self, key: bytes) -> AcceptedWrite | None:
        with self._database.read() as transaction:
            row = rows.first(transaction, PENDING_WRITES, PENDING_WRITES.c.resource == key)
            return None if row is None else transaction.unpack(row.value, AcceptedWrite)

    def _key(self, writer: bytes, kind: str, identifier: str) -> bytes:
        return self._database.lookup("gateway.write", writer, kind, identifier)
