"""Pass the entries that applications have filed (`appkit.filing`) to the ingestion queue.

An entry that followed its prescription or visit directly would link that anonymous transaction to the patient. Such
entries therefore leave together at fixed times, in random order, and the institution signs them.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Sequence
from typing import Final

import sqlalchemy as sa
import structlog

from consilium.database import chart_entries
from consilium.database.chart_entries import WAITING, WaitingEntry
from consilium.database.errors import is_database_failure
from consilium.database.jobs import ItemId, for_each
from consilium.database.jobs.attempts import ITEM_TIMEOUT_S, attempt, is_outage
from consilium.gateway.protocols.writes.store import (
    WriteEffects,
    WriteStore,
    application_client,
    filed_version,
)
from consilium.ingest.queue.api import Change, IngestionBatch, IngestionQueue, QueuedBatchStatus
from consilium.ingest.queue.contents import Item, Share
from consilium.ingest.queue.held_parts import HeldParts
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.conditions import Condition
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.transient_errors import is_transient_error

JOB: Final = "filing.releases"
POLL_INTERVAL_S: Final = 1.0
PATIENTS_AT_ONCE_MAX: Final = 64
WAITING_SHARE: Final = 14 / 15
"""The part of the permitted delay that lies between two batches. The rest is left for recording the batch."""

_log: Final = structlog.get_logger("gateway")
_OLDEST_MS: Final = sa.select(sa.func.min(WAITING.c.filed_ms))


def batch_start_ms(now_ms: int, delay_s: float) -> int:
    """Return the time of the latest batch. It depends only on the clock, so it reveals nothing about any entry."""
    interval_ms = int(delay_s * WAITING_SHARE * 1_000)
    return now_ms - now_ms % interval_ms if interval_ms else now_ms


class FiledEntries:
    """Releases waiting entries. Several gateways may do so concurrently, because a repeated release has no effect."""

    def __init__(self, store: WriteStore, queue: IngestionQueue, clock_ms: Callable[[], int]) -> None:
        self._store = store
        self._database = store.database
        self._queue = queue
        self._clock_ms = clock_ms
        self._last_batch_ms: int | None = None
        self._failed_owners: set[bytes] = set()
        self._may_have_failures = True

    async def release_due(self, delay_s: float) -> None:
        """Start a batch if its time has come, and release the entries that do not wait for a later one.

        A patient whose entries fail becomes a failed item. Raises Refused in an outage, and the entries keep waiting.
        """
        owners = await self._database.run(self._due_owners, delay_s)
        self._failed_owners.intersection_update(owners)
        owners = [owner for owner in owners if owner not in self._failed_owners]
        secrets.SystemRandom().shuffle(owners)
        # Concurrent releases share their commits, so only the failed ones run one after another.
        for start in range(0, len(owners), PATIENTS_AT_ONCE_MAX):
            group = owners[start : start + PATIENTS_AT_ONCE_MAX]
            errors = await asyncio.gather(
                *(attempt(self._release_of(owner), ITEM_TIMEOUT_S) for owner in group)
            )
            if outage := next(filter(is_outage, errors), None):
                raise outage
            self._failed_owners.update(owner for owner, error in zip(group, errors, strict=True) if error)
        if self._failed_owners or self._may_have_failures:
            await for_each(
                self._database,
                JOB,
                await self._database.query(self._patients_of, list(self._failed_owners)),
                lambda patient: self._release_of(self._database.patient_ref(patient)),
                identify=lambda patient: ItemId(patient, patient),
                clock_ms=self._clock_ms,
            )
            self._may_have_failures = bool(self._failed_owners)

    async def _release_of(self, owner: bytes) -> None:
        await self._release(~WAITING.c.is_batched, WAITING.c.patient == owner)
        self._failed_owners.discard(owner)

    def _patients_of(self, owners: Sequence[bytes]) -> list[bytes]:
        return [
            entry.name.patient for owner in owners for entry in self._entries(WAITING.c.patient == owner)[:1]
        ]

    async def release_resource(self, resource_type: str, chart_id: str) -> None:
        """Release a resource's versions ahead of their batch, so that they precede a correction."""
        is_resource = WAITING.c.resource == chart_entries.resource_key(
            self._database, resource_type, chart_id
        )
        await self._database.run(self._end_wait, is_resource)
        await self._release(is_resource, ~WAITING.c.is_batched)

    def _end_wait(self, condition: sa.ColumnElement[bool]) -> None:
        """Make entries due. From now on, a patient who declines no longer deletes them."""
        with self._database.write() as transaction:
            transaction.execute(WAITING.update().where(condition).values(is_batched=False))

    def _due_owners(self, delay_s: float) -> list[bytes]:
        now_ms = self._clock_ms()
        batch_ms, last_batch_ms = batch_start_ms(now_ms, delay_s), self._last_batch_ms
        with self._database.read() as transaction:
            oldest_ms = transaction.execute(_OLDEST_MS).scalar()
        if oldest_ms is not None:
            if last_batch_ms is None:  # A batch's time may have passed while no gateway was running.
                last_batch_ms = batch_start_ms(now_ms - (wall_ms() - oldest_ms), delay_s)
            if batch_ms != last_batch_ms or not delay_s:
                self._end_wait(WAITING.c.is_batched)
        self._last_batch_ms = batch_ms
        if oldest_ms is None:
            return []
        with self._database.read() as transaction:
            query = sa.select(WAITING.c.patient).where(~WAITING.c.is_batched).distinct()
            return list(transaction.execute(query).scalars())

    def _entries(self, *conditions: sa.ColumnElement[bool]) -> list[WaitingEntry]:
        with self._database.read() as transaction:
            return chart_entries.waiting(transaction, *conditions)

    async def _release(self, *conditions: sa.ColumnElement[bool]) -> None:
        for entry in await self._database.query_grouped(self._entries, *conditions):
            version = filed_version(entry)
            change = Change(
                version.address,
                entry.content,
                record=entry.record,
                condition=Condition(is_update=True, record=await self._predecessor(entry)),
                patient=f"Patient/{version.patient.hex()}",
            )
            try:
                await self._queue.take(IngestionBatch(version.batch, _source(entry), (change,)))
            except Refused as refusal:
                # A damaged database says nothing about the entry, which must wait for the repair.
                if is_transient_error(refusal) or is_database_failure(refusal):
                    raise
                await asyncio.to_thread(self._hold, entry, change, refusal)
            else:
                await self._database.write_grouped(self._finish, entry)

    async def _predecessor(self, entry: WaitingEntry) -> bytes:
        """Return the record that an entry replaces, or nothing if that version was never recorded."""
        previous = await self._queue.find(entry.previous_record) if entry.previous_record else None
        return (
            b""
            if previous is None or previous.batch.status is QueuedBatchStatus.REFUSED
            else entry.previous_record
        )

    def _finish(self, entry: WaitingEntry) -> None:
        """Move an entry to the accepted writes, which staff see until their cached charts have the record."""
        with self._database.write() as transaction:
            if chart_entries.remove(transaction, entry):
                self._store.save([WriteEffects([filed_version(entry, wall_ms())])])

    def _hold(self, entry: WaitingEntry, change: Change, refusal: Refused) -> None:
        """Move an entry that cannot be recorded to the review queue."""
        name, held_parts = entry.name, HeldParts(ReviewQueue(self._database))
        item = Item(
            entry.record, name.resource_type, entry.content, change.reference, name.id, change.condition
        )
        with self._database.write() as transaction:
            if chart_entries.remove(transaction, entry) and refusal.code not in (
                "erasure.erased",
                "database.erased",
            ):
                held_parts.hold(name.patient, Share(_source(entry), b"", None, [item]), refusal)
                _log.error("receiving.refused", code=refusal.code, source=_source(entry))


def _source(entry: WaitingEntry) -> str:
    return application_client(entry.name.application)
