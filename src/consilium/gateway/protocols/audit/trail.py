"""Store audit entries durably: in the SIEM's outbox, in the privacy officers' log, and in the patients' log of reads.

If the database fails or is slow, the entries go to the spool, from which `drain` later moves them.
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Iterable, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, Final, cast

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Counter

from consilium.client.rpc.disclosure_log import StaffRead
from consilium.database import Database, staff_reads
from consilium.gateway.protocols.audit import spool, syslog
from consilium.gateway.protocols.audit.events import INSPECTION, Activity, activity_events, patient_in
from consilium.gateway.protocols.audit.log import AuditLog
from consilium.gateway.protocols.audit.outbox import AuditOutbox
from consilium.gateway.protocols.audit.reads import activity_reads
from consilium.gateway.protocols.audit.requests import without_query
from consilium.gateway.protocols.audit.spool import RECEIPTS, Parcel, Spool
from consilium.ledger.errors import Refused
from consilium.runtime.batching import Batcher
from consilium.runtime.clock import wall_ms
from consilium.runtime.rate_limit import RateLimiter

STORE_WAIT_S: Final = 1.0
"""How long the audited work waits for the database. After that, its entries go to the spool."""
ANONYMOUS_PER_MINUTE_MAX: Final = 120
"""The log and the spool take at most this many requests per minute that lack a valid token, so that such requests
cannot fill them.
"""
REMEMBERED_READS_MAX: Final = 100_000
FILES_PER_COMMIT: Final = 100
REQUESTS_PER_COMMIT_MAX: Final = 128
RECEIPT_LIFE_MS: Final = 3_600_000
_PER_PATIENT_ERRORS: Final = frozenset({"database.erased", "database.damaged"})

_log: Final = structlog.get_logger("gateway")


class AuditTrail:
    """Stores one process's audit entries. Creating it blocks on the database.

    `has_feed` and `has_log` say whether AuditEvents go to the outbox and to the privacy officers' log. Staff's reads
    always go to the patients' log.
    """

    def __init__(
        self, database: Database, institution: bytes, *, has_feed: bool = True, has_log: bool = False
    ) -> None:
        database.prepare(staff_reads.SCHEMA)
        database.prepare(spool.SCHEMA)
        self._has_feed = has_feed
        self._log = AuditLog(database) if has_log else None
        self._anonymous_limiter = RateLimiter(ANONYMOUS_PER_MINUTE_MAX, name="anonymous requests")
        self.outbox = AuditOutbox(database)
        self.spool = Spool(database)
        self.institution = institution
        self.metrics = CollectorRegistry()
        self._database = database
        self._commits = Batcher(self._commit_all, REQUESTS_PER_COMMIT_MAX, "database.locked")
        self._stored_reads: set[bytes] = set()
        """The keys of reads that are already durable, so that a repeated read needs no commit."""
        self._store_tasks: set[asyncio.Task[bool]] = set()
        """The tasks that are storing entries. The database's own queue and timeout limit the size of this set."""
        self._lost_counter = Counter(
            "consilium_gateway_audit_lost", "Audit events that were not stored.", registry=self.metrics
        )

    async def record(self, activity: Activity) -> None:
        """Store the entries for an activity. Raises Refused `gateway.not_logged` if an inspection cannot be logged."""
        now_ms = wall_ms()
        is_stored = await self.store(
            activity_events(activity, self.institution, now_ms),
            reads=activity_reads(activity, self.institution, now_ms),
        )
        if not is_stored and activity.kind == INSPECTION:
            raise Refused("gateway.not_logged")

    async def store(
        self,
        events: Iterable[dict[str, Any]],
        *,
        reads: Iterable[tuple[bytes, StaffRead]] = (),
        is_anonymous: bool = False,
    ) -> bool:
        """Store AuditEvents and reads in the database, or else in the spool. Return whether they are durable."""
        new_reads = {
            key: (patient, read)
            for patient, read in reads
            if (key := staff_reads.key_of(self._database, patient, read)) not in self._stored_reads
        }
        is_excess = is_anonymous and bool(self._anonymous_limiter.take())
        if is_excess and self._log is not None:
            self._report_loss("a request", "there are too many requests without a valid token")
        parcels = self._parcels(events, new_reads.values(), is_anonymous=is_anonymous, is_excess=is_excess)
        if not parcels:
            return True
        task = asyncio.create_task(self._commit(parcels), name="gateway.audit_event")
        self._store_tasks.add(task)
        task.add_done_callback(self._store_tasks.discard)
        await asyncio.wait([task], timeout=STORE_WAIT_S)
        if not (task.done() and task.result()):
            problem = "the database is unavailable" if is_excess else await self._add_to_spool(parcels)
            if problem and not await asyncio.shield(task):
                self._report_loss("a request or an activity", problem)
                return False
        if len(self._stored_reads) > REMEMBERED_READS_MAX:
            self._stored_reads.clear()
        self._stored_reads.update(new_reads)
        return True

    async def drain(self) -> None:
        """Move the spool's entries into the database. Raises Refused `database.*` or OSError."""
        paths = await asyncio.to_thread(self.spool.waiting_files)
        for start in range(0, len(paths), FILES_PER_COMMIT):
            await self._database.run(self._drain_files, paths[start : start + FILES_PER_COMMIT])
        if paths:
            await asyncio.to_thread(self.spool.waiting_files)
        elif self._has_feed:
            await self._database.run(self._delete_old_receipts)

    def _parcels(
        self,
        events: Iterable[dict[str, Any]],
        reads: Iterable[tuple[bytes, StaffRead]],
        *,
        is_anonymous: bool,
        is_excess: bool,
    ) -> list[Parcel]:
        parcels: dict[bytes | None, Parcel] = {}

        def parcel_of(patient: bytes | None) -> Parcel:
            if patient not in parcels:
                parcels[patient] = Parcel(uuid.uuid4().hex, patient)
            return parcels[patient]

        for number, event in enumerate(events if self._has_feed or self._log is not None else ()):
            if self._has_feed:
                parcel_of(patient_in(event)).feed_events.append(without_query(event))
            if self._log is not None and not is_anonymous:
                parcel_of(patient_in(event)).log_events.append(event)
            elif self._log is not None and number == 0 and not is_excess:
                # Such a request can name any id, and each patient in the log gets a key.
                parcel_of(None).log_events.append({name: event[name] for name in event if name != "entity"})
        for patient, read in reads:
            parcel_of(patient).reads.append(read)
        return list(parcels.values())

    async def _commit(self, parcels: Sequence[Parcel]) -> bool:
        try:
            await self._commits.call(parcels)
        except Refused:
            return False
        return True

    async def _commit_all(self, parcel_lists: list[Sequence[Parcel]]) -> Sequence[Exception | None]:
        """Store several requests' parcels with one statement for each table, or separately if one is rejected."""
        try:
            await self._database.write_grouped(self._save, list(chain.from_iterable(parcel_lists)))
        except Exception as error:
            if len(parcel_lists) == 1 or (
                isinstance(error, Refused) and error.code not in _PER_PATIENT_ERRORS
            ):
                raise
            writes = (self._database.write_grouped(self._save, parcels) for parcels in parcel_lists)
            return cast("list[Exception | None]", await asyncio.gather(*writes, return_exceptions=True))
        return [None] * len(parcel_lists)

    async def _add_to_spool(self, parcels: Sequence[Parcel]) -> str:
        """Write parcels to the spool. Return the reason for a failure, or an empty string."""
        try:
            await asyncio.to_thread(self.spool.add, parcels)
        except (OSError, Refused) as error:
            return f"the database is unavailable, and the spool failed: {error}"
        return ""

    def _save(self, parcels: Sequence[Parcel]) -> None:
        """Store parcels in the current write transaction. Storing a parcel again has no effect."""
        if feed_parcels := [parcel for parcel in parcels if parcel.feed_events]:
            self._add_to_outbox(feed_parcels)
        if log_events := [event for parcel in parcels for event in parcel.log_events]:
            (self._log or AuditLog(self._database)).add(log_events)
        if reads := [(parcel.patient, read) for parcel in parcels if parcel.patient for read in parcel.reads]:
            staff_reads.add(self._database, reads)

    def _add_to_outbox(self, parcels: Sequence[Parcel]) -> None:
        with self._database.write() as transaction:
            new_parcels = [
                parcel
                for parcel in parcels
                if transaction.insert_new(RECEIPTS, {"id": parcel.id, "stored_ms": wall_ms()})
            ]
            messages = [
                syslog.message(event["recorded"], msgspec.json.encode(event))
                for parcel in new_parcels
                for event in parcel.feed_events
            ]
            if messages and not self.outbox.add(messages):
                for parcel in new_parcels:
                    self._report_loss(parcel.feed_events[0]["outcomeDesc"], "the queue is full")

    def _drain_files(self, paths: Sequence[Path]) -> None:
        parcels = list(self.spool.read(paths))
        if any(parcel.log_events for parcel in parcels):
            AuditLog(
                self._database
            )  # The process that wrote the files may have had a log. This prepares its store.
        with self._database.write() as transaction:
            patients = {parcel.patient for parcel in parcels if parcel.patient}
            erased_patients = patients - {*transaction.without_erased(staff_reads.ENTRIES, patients)}
            self._save([parcel for parcel in parcels if parcel.patient not in erased_patients])
        for path in paths:
            path.unlink(missing_ok=True)

    def _delete_old_receipts(self) -> None:
        with self._database.write() as transaction:
            transaction.execute(RECEIPTS.delete().where(RECEIPTS.c.stored_ms < wall_ms() - RECEIPT_LIFE_MS))

    def _report_loss(self, activity: str, reason: str) -> None:
        self._lost_counter.inc()
        _log.warning("gateway.audit_lost", activity=activity, reason=reason)
