"""Combine open charts with the accepted writes that have not reached them yet.

A writer reads and finds their own writes immediately, at any gateway and also without a quorum. Version numbers count
everybody's accepted writes.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, cast

from consilium.gateway.charts.assembly import ChartRecord, assemble_chart, placeholder_patient
from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.charts.scoped_views import scoped
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester, UnrestrictedScopes, is_foreign
from consilium.gateway.gate.token_limits import covered_patients, covers_patient, require_patient
from consilium.gateway.writes.store import (
    OWN_ID,
    AcceptedVersion,
    Move,
    Name,
    NamedResource,
    WriteEffects,
    WriteStore,
)
from consilium.ingest.queue.api import AcceptedBatch, IngestionQueue, QueuedBatchStatus
from consilium.ledger.errors import Refused
from consilium.runtime.batching import Batcher

LEDGER_ID: Final = re.compile(r"[0-9a-f]{32}")
SAVED_AT_ONCE_MAX: Final = 256
_OF_ONE_PATIENT: Final = frozenset({"database.erased", "database.damaged"})
_NOT_OPENED: Final = frozenset({"gateway.denied", "gateway.unreachable"})
"""A new patient has no chart until their first records are on the ledger."""


@dataclass(frozen=True, slots=True)
class CurrentVersion:
    """A resource's newest version, which may be a deletion. `accepted` is set if no chart has it yet."""

    patient: bytes
    entry: Entry
    accepted: AcceptedVersion | None = None

    def is_visible_to(self, requester: FhirRequester) -> bool:
        """Return whether the requester may see the content. Until it is recorded, only its writer may."""
        return self.accepted is None or self.accepted.writer == requester.session.identity


class PendingWrites:
    """Implements `Charts` with the requester's accepted writes added, and finds a resource's newest version."""

    def __init__(
        self,
        store: WriteStore,
        queue: IngestionQueue,
        charts: Charts,
        chain_id: bytes,
        institution: bytes,
        clock_ms: Callable[[], int],
    ) -> None:
        self.store: Final = store
        self.queue: Final = queue
        self.charts: Final = charts
        self.institution: Final = institution
        self.clock_ms: Final = clock_ms
        self._database = store.database
        self._chain_id = chain_id
        self._saving = Batcher(self._save_all, SAVED_AT_ONCE_MAX, "database.locked")

    # --- charts -------------------------------------------------------------------------------------------------------

    async def open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Open a chart with the requester's accepted writes. Raises the same errors as `Charts.open`."""
        try:
            chart = await self.charts.open(requester, patient)
        except Refused as refusal:
            if refusal.code not in _NOT_OPENED or not covers_patient(requester, patient):
                raise
            is_incomplete = refusal.code == "gateway.unreachable"
            empty = OpenChart(
                patient, [placeholder_patient(patient)], self.clock_ms(), is_incomplete=is_incomplete
            )
            chart = await self.with_writes(requester, empty)
            if chart is empty:
                raise
            return chart
        return await self.with_writes(requester, chart)

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts with the requester's accepted writes. Denied patients are omitted."""
        opened = {one.patient: one for one in await self.charts.open_many(requester, patients)}
        found = []
        for patient in covered_patients(requester, patients):
            empty = OpenChart(patient, [placeholder_patient(patient)], self.clock_ms())
            if (chart := await self.with_writes(requester, opened.get(patient, empty))) is not empty:
                found.append(chart)
        return found

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return the requester's cached charts as they are. `with_writes` completes them."""
        return self.charts.opened(requester)

    async def with_writes(self, requester: FhirRequester, chart: OpenChart) -> OpenChart:
        """Return a chart with the requester's accepted writes, or the same chart if it lacks none."""
        accepted = await self._database.query(self.store.versions_in, chart.patient)
        missing = await self._missing(
            chart, [one for one in accepted if one.writer == requester.session.identity]
        )
        if not missing:
            return chart
        key = ("accepted", requester.session.identity)
        known = chart.index.get(key)
        if known is None or known[0] != missing:
            known = chart.index[key] = (missing, await asyncio.to_thread(self._combined, chart, missing))
        combined: OpenChart = known[1]
        return await scoped(combined, requester.scopes)

    def _combined(self, chart: OpenChart, missing: Sequence[AcceptedVersion]) -> OpenChart:
        current = {(one.type, one.id): one for one in chart}
        older = dict(chart.older)
        for one in sorted(missing, key=lambda one: (one.accepted_ms, one.number)):
            key, entry = (one.kind, one.id), self.entry_of(one)
            before = current.pop(key, None)
            earlier = [*([before] if before is not None and before.record else []), *older.get(key, ())]
            older[key] = [entry, *earlier] if entry.deleted else earlier
            if not entry.deleted:
                current[key] = entry
        return OpenChart(
            chart.patient, list(current.values()), chart.until_ms, older, is_incomplete=chart.is_incomplete
        )

    # --- single resources ---------------------------------------------------------------------------------------------

    async def versions(self, requester: FhirRequester, kind: str, identifier: str) -> list[Entry]:
        """Return the versions of a resource that came through the queue, newest first. Others yield an empty list."""
        patient = await self.patient_of(requester, kind, identifier)
        if patient is None:
            return []
        chart = await self.open(requester, patient)
        request_facts.report(patients=[patient])
        return await self._versions_in(requester, chart, kind, identifier)

    async def own_newest(self, requester: FhirRequester, kind: str, identifier: str) -> Entry | None:
        """Return the requester's version of a resource if it is the newest and is still queued. This opens no chart."""
        found = await self._queued(kind, identifier)
        if (
            found is None
            or not found.is_visible_to(requester)
            or not covers_patient(requester, found.patient)
            or not requester.scopes.covers(found.entry)
        ):
            return None
        request_facts.report(patients=[found.patient])
        return found.entry

    async def patient_of(self, requester: FhirRequester, kind: str, identifier: str) -> bytes | None:
        """Return the patient of a resource that the requester has open or that came through the queue, or None."""
        if not LEDGER_ID.fullmatch(identifier):
            return None
        found = next(
            (
                one.patient
                for one in self.charts.opened(requester)
                if one.versions(kind, identifier) and not is_foreign(one.patient)
            ),
            None,
        )
        if kind == "Patient":
            return found or bytes.fromhex(identifier)
        if found is None:
            accepted = await self._database.query_grouped(self.store.versions_of, kind, identifier)
            found = accepted[0].patient if accepted else None
        if found is None and (kept := await self.queue.find(bytes.fromhex(identifier))) is not None:
            found = kept.patient
        return found if covers_patient(requester, found) else None

    async def newest(
        self, requester: FhirRequester, patient: bytes, kind: str, identifier: str
    ) -> CurrentVersion | None:
        """Return a resource's newest version by any writer, or None. Raises the same errors as `Charts.open`."""
        require_patient(requester, patient)
        if (queued := await self._queued(kind, identifier)) is not None:
            return queued
        accepted = await self._database.query_grouped(self.store.versions_of, kind, identifier)
        try:
            # A write must find its target even if a granular scope hides it from reads.
            chart = await self.charts.open(replace(requester, scopes=UnrestrictedScopes()), patient)
        except Refused as refusal:
            if refusal.code not in _NOT_OPENED or not accepted:
                raise
            chart = OpenChart(patient, (), 0)
        if missing := await self._missing(chart, accepted):
            return CurrentVersion(patient, self.entry_of(missing[0]), missing[0])
        found = await self._versions_in(requester, chart, kind, identifier)
        return CurrentVersion(patient, found[0]) if found else None

    async def _queued(self, kind: str, identifier: str) -> CurrentVersion | None:
        accepted = await self._database.query_grouped(self.store.versions_of, kind, identifier)
        if accepted and await self.status(accepted[0]) is QueuedBatchStatus.PENDING:
            return CurrentVersion(accepted[0].patient, self.entry_of(accepted[0]), accepted[0])
        return None

    async def _versions_in(
        self, requester: FhirRequester, chart: OpenChart, kind: str, identifier: str
    ) -> list[Entry]:
        """Return a resource's versions, also if the pipeline found it to be a duplicate of another resource."""
        found = chart.versions(kind, identifier)
        entry = None if found else await self._recorded_as(chart, bytes.fromhex(identifier))
        if entry is None or entry.type != kind:
            return found
        await self.save(WriteEffects(moves=[_merge(requester.sender, chart.patient, identifier, entry)]))
        return chart.versions(kind, entry.id)

    def entry_of(self, version: AcceptedVersion) -> Entry:
        """Return an accepted version as its chart will serve it."""
        record = ChartRecord(
            version.record,
            self.institution,
            version.accepted_ms,
            version.served or version.original,
            version.kind,
            first=bytes.fromhex(version.id),
            number=version.number,
        )
        assembled = assemble_chart(self._chain_id, version.patient, self.institution, [record])
        entry = next(one for one in assembled.entries if one.record == version.record)
        return replace(entry, original=version.original, deleted=version.deleted)

    async def _missing(self, chart: OpenChart, accepted: Sequence[AcceptedVersion]) -> list[AcceptedVersion]:
        """Return the accepted versions that a chart lacks, except for those that the ledger has rejected."""
        missing, moves = [], []
        statuses: dict[bytes, QueuedBatchStatus] = {}
        duplicates: set[bytes] = chart.index.setdefault("duplicates", set())
        for one in accepted:
            known = chart.versions(one.kind, one.id)
            is_recorded = (
                known and known[0].author == self.institution and int(known[0].version) >= one.number
            )
            if is_recorded or one.record in duplicates:
                continue
            if one.batch not in statuses:
                statuses[one.batch] = await self.status(one)
            is_anchored = statuses[one.batch] is QueuedBatchStatus.ANCHORED
            if is_anchored and not one.deleted and (entry := await self._recorded_as(chart, one.record)):
                duplicates.add(one.record)
                if one.kind != "Patient" and entry.id != one.id:
                    moves.append(_merge(one.sender, one.patient, one.id, entry))
            elif statuses[one.batch] is not QueuedBatchStatus.REFUSED:
                missing.append(one)
        if moves:
            await self.save(WriteEffects(moves=moves))
        return missing

    async def _recorded_as(self, chart: OpenChart, record: bytes) -> Entry | None:
        """Return the version in a chart that stands for an accepted record, which may have been a duplicate."""
        kept = await self.queue.find(record)
        return None if kept is None else _by_record(chart).get(kept.record)

    async def status(self, version: AcceptedVersion) -> QueuedBatchStatus:
        """Return the status of a version's batch."""
        found = await self.batch_of(version)
        return QueuedBatchStatus.ANCHORED if found is None else found.standing

    async def batch_of(self, version: AcceptedVersion) -> AcceptedBatch | None:
        """Return the batch that last carried a version, or None if the queue has pruned it.

        A version that is held for an automatic retry is still pending.
        """
        found = await self.queue.standing(version.batch)
        if found is None or found.standing is not QueuedBatchStatus.REFUSED:
            return found
        if version.record in await self.queue.held_records(version.patient):
            return replace(found, standing=QueuedBatchStatus.PENDING)
        retried = None if version.deleted else await self.queue.find(version.record)
        return found if retried is None else retried.taken

    async def retry_held(self, versions: Iterable[AcceptedVersion]) -> None:
        """Queue those of the versions again that are held, so that they are recorded before whatever follows them."""
        for patient, batch in {(one.patient, one.batch) for one in versions}:
            found = await self.queue.standing(batch)
            if found is not None and found.standing is QueuedBatchStatus.REFUSED:
                await self.queue.retry_held(patient)

    # --- storing ------------------------------------------------------------------------------------------------------

    async def save(self, effects: WriteEffects) -> None:
        """Store a request's effects durably. Concurrent requests share one commit."""
        await asyncio.shield(self._saving.call(effects))

    async def _save_all(self, effects: list[WriteEffects]) -> Sequence[Exception | None]:
        """Store several requests' effects together, or separately if one of them is rejected."""
        try:
            await self._database.write_grouped(self.store.save, effects)
        except Exception as error:
            if len(effects) == 1 or (isinstance(error, Refused) and error.code not in _OF_ONE_PATIENT):
                raise
            separate = (self._database.write_grouped(self.store.save, [one]) for one in effects)
            return cast("list[Exception | None]", await asyncio.gather(*separate, return_exceptions=True))
        return [None] * len(effects)

    async def sweep(self) -> None:
        """Delete the expired versions that are on the ledger or were rejected, and keep the others for longer."""
        now_ms = self.clock_ms()
        while expired := await self._database.query(self.store.expired, now_ms):
            samples = {(one.patient, one.batch): one for one in expired}
            statuses = {part: await self.status(one) for part, one in samples.items()}
            pending = [
                one for one in expired if statuses[one.patient, one.batch] is QueuedBatchStatus.PENDING
            ]
            done = [
                one for one in expired if statuses[one.patient, one.batch] is not QueuedBatchStatus.PENDING
            ]
            await self._database.run(self.store.sweep, done, pending, now_ms)


def _merge(sender: bytes, patient: bytes, assigned: str, entry: Entry) -> Move:
    """Let a sender keep the id that it was given for a resource that the chart already had."""
    return Move(assigned, NamedResource(Name(entry.type, OWN_ID, assigned), sender, patient, entry.id))


def _by_record(chart: OpenChart) -> dict[bytes, Entry]:
    """Return every version in a chart by its ledger id."""
    found: dict[bytes, Entry] | None = chart.index.get("records")
    if found is None:
        older = (one for versions in chart.older.values() for one in versions)
        found = chart.index["records"] = {one.record: one for one in (*chart.entries, *older)}
    return found
