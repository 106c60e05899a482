"""Add to cached patient charts the writes that the gateway has accepted but that are not in those charts yet.

A writer reads and finds their own writes immediately, at any gateway and also without a quorum. Version numbers count
everybody's accepted writes. All of the institution's staff see what waits in its queue, and what its applications have
filed, as far as their roles and the patient's denials allow.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, cast

import msgspec

from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.protocols.writes.filed_entries import FiledEntries
from consilium.gateway.protocols.writes.filed_policy import FiledEntryPolicy
from consilium.gateway.protocols.writes.store import (
    OWN_ID,
    AcceptedVersion,
    Move,
    Name,
    NamedResource,
    WriteEffects,
    WriteStore,
)
from consilium.gateway.shared.charts.assembly import ChartRecord, assemble_chart, placeholder_patient
from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart, keep_open
from consilium.gateway.shared.charts.locating import not_found_error
from consilium.gateway.shared.charts.merged import without_blocked
from consilium.gateway.shared.charts.scoped_views import scoped
from consilium.gateway.shared.charts.shared import chart_holding
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes, is_foreign
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import covered_patients, covers_patient, require_patient
from consilium.gateway.shared.queued.access import QueuedAccess, hidden_among
from consilium.gateway.shared.queued.previews import NOTHING_QUEUED, Queued, QueuedRecord
from consilium.ingest.queue import pending_parts
from consilium.ingest.queue.api import AcceptedBatch, IngestionQueue, QueuedBatchStatus
from consilium.ledger.errors import Refused
from consilium.runtime.batching import Batcher
from consilium.runtime.transient_errors import is_outage

LEDGER_ID: Final = re.compile(r"[0-9a-f]{32}")
SAVED_AT_ONCE_MAX: Final = 256
_RECORDED_KEYS: Final = "recorded version keys"
_PER_PATIENT_ERRORS: Final = frozenset({"database.erased", "database.damaged"})
_NOT_OPENED: Final = frozenset({"gateway.denied", "gateway.unreachable"})
"""The errors that opening a new patient's chart raises until their first records are on the ledger."""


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
        gate: Gate | None = None,
    ) -> None:
        self.store: Final = store
        self.queue: Final = queue
        self.charts: Final = charts
        self.institution: Final = institution
        self.clock_ms: Final = clock_ms
        self.filed_entries: Final = FiledEntries(store, queue, clock_ms)
        self.filed_policy: FiledEntryPolicy | None = None
        """Without a policy, a filed entry is hidden until the ledger has it."""
        self.queued: QueuedAccess | None = None
        """Without it, only its writer sees a queued record."""
        self.content_reader: ContentReader | None = None
        self._database = store.database
        self._chain_id = chain_id
        self._gate = gate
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
            empty_chart = OpenChart(
                patient, [placeholder_patient(patient)], self.clock_ms(), is_incomplete=is_incomplete
            )
            chart = await self.with_writes(requester, empty_chart)
            if not _has_records(chart, empty_chart):
                raise
            report_unrecorded_chart(chart)
            return chart
        return await self.with_writes(requester, chart)

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts with the requester's accepted writes. Denied patients are omitted."""
        try:
            charts_by_patient = {
                chart.patient: chart for chart in await self.charts.open_many(requester, patients)
            }
        except Refused as refusal:
            if refusal.code != "gateway.unreachable":
                raise
            return await self._open_each(requester, patients)
        charts = []
        for patient in covered_patients(requester, patients):
            empty_chart = OpenChart(patient, [placeholder_patient(patient)], self.clock_ms())
            chart = await self.with_writes(requester, charts_by_patient.get(patient, empty_chart))
            if patient in charts_by_patient:
                charts.append(chart)
            elif _has_records(chart, empty_chart):
                charts.append(chart)
                report_unrecorded_chart(chart)
        return charts

    async def _open_each(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open charts during an outage, in which a patient may have only queued records."""
        charts = []
        for patient in dict.fromkeys(patients):
            try:
                charts.append(await self.open(requester, patient))
            except Refused as refusal:
                if refusal.code != "gateway.denied":
                    raise
        return charts

    async def keep(self, requester: FhirRequester, patient: bytes) -> OpenChart | None:
        """Apply `keep_open` to the cache, unless another account's block hides the whole chart."""
        if self._gate is not None and await self._gate.is_blocked_elsewhere(requester, patient):
            return None
        return await keep_open(self.charts, requester, patient)

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return the requester's cached charts without their pending writes, which `with_writes` adds."""
        return self.charts.opened(requester)

    async def with_writes(self, requester: FhirRequester, chart: OpenChart) -> OpenChart:
        """Return a chart with the requester's writes and the unrecorded entries, or the same chart if it lacks none."""
        return await self._with_versions(requester, chart, requester.session.identity)

    async def with_filed(self, requester: FhirRequester, chart: OpenChart) -> OpenChart:
        """Return a chart with the filed and the queued entries, or the same chart if it lacks none."""
        return await self._with_versions(requester, chart, None)

    async def _with_versions(
        self, requester: FhirRequester, chart: OpenChart, writer: bytes | None
    ) -> OpenChart:
        if self._gate is not None:
            chart = await without_blocked(self._gate, requester, chart)
        accepted_versions = await self._unrecorded_versions(chart)
        missing_versions = await self._missing_versions(
            chart, [version for version in accepted_versions if version.writer == writer]
        )
        if self.filed_policy is not None and not requester.is_patient_app:
            filed_versions = [version for version in accepted_versions if version.is_filed]
            if filed_versions := await self._missing_versions(chart, filed_versions):
                missing_versions += await self.filed_policy.readable(requester, chart, filed_versions)
        if missing_versions and self._gate is not None:
            # A chart also lacks the recorded versions that the patient has erased, or has denied their writer.
            record_ids = [version.record for version in missing_versions]
            forbidden_ids = await self._gate.forbidden_records(requester, chart.patient, record_ids)
            missing_versions = [
                version for version in missing_versions if version.record not in forbidden_ids
            ]
        queued, denied = await self._queued_for(requester, chart)
        if not missing_versions and queued is NOTHING_QUEUED:
            return chart
        key, inputs = ("accepted", writer), (missing_versions, queued, denied)
        cache_entry = chart.index.get(key)
        if cache_entry is None or cache_entry[0] != inputs:
            filed_ids = {version.record for version in accepted_versions if version.is_filed}
            cache_entry = chart.index[key] = (
                inputs,
                await asyncio.to_thread(
                    self._add_versions,
                    chart,
                    missing_versions,
                    queued,
                    denied,
                    requester.session.identity,
                    filed_ids,
                ),
            )
        combined_chart = await scoped(cache_entry[1], requester.scopes)
        if self.queued is not None and queued.records and any(entry.is_queued for entry in combined_chart):
            await self.queued.note_reader(requester, chart.patient, queued.last_part)
        return combined_chart

    async def _queued_for(self, requester: FhirRequester, chart: OpenChart) -> tuple[Queued, frozenset[int]]:
        """Return a patient's queued records, and the categories that she has denied to the requester."""
        if self.queued is None or requester.is_patient_app or is_foreign(chart.patient):
            return NOTHING_QUEUED, frozenset()
        try:
            queued = await self.queued.previews.of(
                chart.patient, only_patients=chart.only_types == {"Patient"}
            )
            if queued.is_complete and not queued.records:
                return NOTHING_QUEUED, frozenset()
            denied = await self.queued.denied(requester, chart.patient)
        except Refused as refusal:
            if not is_outage(refusal):
                raise
            return Queued(
                is_complete=False
            ), frozenset()  # The writer must see their own writes without the node.
        return (NOTHING_QUEUED if GENERAL in denied else queued), denied

    async def _unrecorded_versions(self, chart: OpenChart) -> list[AcceptedVersion]:
        """Return the patient's accepted versions that a chart does not have.

        The chart remembers a set of versions that it has completely. Another gateway may accept a write at any time, so
        every request still compares that set with the database.
        """
        if chart.only_types == {"Patient"}:  # A name must not cost more after many writes of other types.
            versions = await self._database.query_grouped(
                self.store.versions_of, "Patient", chart.patient.hex()
            )
            return [version for version in versions if not self._is_recorded(chart, version)]
        if (recorded_keys := chart.index.get(_RECORDED_KEYS)) is not None and recorded_keys.issuperset(
            await self._database.query_shared(self.store.version_keys_in, chart.patient)
        ):
            return []

        def look_up() -> list[AcceptedVersion]:
            keys, versions = self.store.keys_and_versions_in(chart.patient, chart.deferred)
            unrecorded_versions = [
                version
                for version in versions
                if _concerns(chart, version) and not self._is_recorded(chart, version)
            ]
            # A filed entry with a problem has a key but no version, and may be retried.
            is_complete = not unrecorded_versions and len(keys) == len(versions)
            chart.index[_RECORDED_KEYS] = keys if is_complete else None
            return unrecorded_versions

        return await self._database.query(look_up)

    def _add_versions(
        self,
        chart: OpenChart,
        missing_versions: Sequence[AcceptedVersion],
        queued: Queued,
        denied: frozenset[int],
        reader: bytes,
        filed_ids: Collection[bytes],
    ) -> OpenChart:
        """Apply the reader's own versions, the filed ones and the rest of the queue, in the order of acceptance."""
        entries_by_key = {(chart_entry.type, chart_entry.id): chart_entry for chart_entry in chart}
        older_by_key, recorded_entries = dict(chart.older), _by_record(chart)
        own_keys = {(version.kind, version.id, str(version.number)) for version in missing_versions}
        known_ids = {*recorded_entries, *filed_ids, *(version.record for version in missing_versions)}
        queued_records = [
            record
            for record in queued.records
            if (record.entry.record not in known_ids or record.entry.is_generated)
            and (record.entry.type, record.entry.id, record.entry.version) not in own_keys
        ]
        hidden_ids = hidden_among(queued_records, denied, reader, recorded_entries)
        versions: list[QueuedRecord | AcceptedVersion] = [*queued_records, *missing_versions]
        for version in sorted(versions, key=_acceptance_order):
            if isinstance(version, QueuedRecord):
                entry, key = version.entry, (version.entry.type, version.entry.id)
                # A chart names a resource after its oldest readable version, and shows one of several Patients.
                earlier = recorded_entries.get(version.earlier) if version.earlier else None
                if earlier is not None and earlier.id != entry.id:
                    entries_by_key.pop((earlier.type, earlier.id), None)
                elif entry.type == "Patient" and _is_lesser_patient(version, entries_by_key.get(key)):
                    continue
                previous_entry = entries_by_key.pop(key, None)
                if entry.record in hidden_ids:
                    older_by_key.pop(key, None)
                    continue
            else:
                key = (version.kind, version.id)
                previous_entry = entries_by_key.pop(key, None)
                # An application does not count the corrections that staff have made to its entry.
                number = (
                    int(previous_entry.version) + 1 if version.is_filed and previous_entry else version.number
                )
                entry = self.entry_of(msgspec.structs.replace(version, number=number))
            history = [
                *([previous_entry] if previous_entry is not None and previous_entry.record else []),
                *older_by_key.get(key, ()),
            ]
            older_by_key[key] = [entry, *history] if entry.deleted else history
            if not entry.deleted:
                entries_by_key[key] = entry
        entries_by_key.setdefault(("Patient", chart.patient.hex()), placeholder_patient(chart.patient))
        return OpenChart(
            chart.patient,
            list(entries_by_key.values()),
            chart.until_ms,
            older_by_key,
            is_incomplete=chart.is_incomplete or not queued.is_complete,
            is_loading=chart.is_loading,
            has_lost_records=chart.has_lost_records,
            only_types=chart.only_types,
            deferred=chart.deferred,
        )

    # --- single resources ---------------------------------------------------------------------------------------------

    async def versions(self, requester: FhirRequester, resource_type: str, resource_id: str) -> list[Entry]:
        """Return the versions of a resource that was written through the queue, newest first, or else an empty list."""
        patient = await self.patient_of(requester, resource_type, resource_id)
        if patient is None:
            return []
        try:
            chart = await self.open(requester.for_locating(), patient)
        except Refused as refusal:
            if refusal.code != "gateway.denied" or resource_type == "Patient" or requester.patient == patient:
                raise
            raise not_found_error(resource_type, resource_id) from None
        request_facts.report(patients=[patient])
        if versions := await self._versions_in(requester, chart, resource_type, resource_id):
            await self.keep(requester, patient)
        return versions

    async def recorded_newest(
        self, requester: FhirRequester, resource_type: str, resource_id: str
    ) -> Entry | None:
        """Return a resource's newest version if an open chart has it, and has every accepted version. Otherwise return
        None. This needs one lookup, however many writes the chart has had.
        """
        chart = chart_holding(self.charts, requester, resource_type, resource_id)
        if chart is None or not chart.versions(resource_type, resource_id):
            return None
        versions, has_queue = await self._database.query_grouped(
            self._versions_and_queue, chart.patient, resource_type, resource_id
        )
        if not all(self._is_recorded(chart, version) for version in versions):
            return None
        queued = (await self._queued_for(requester, chart))[0] if has_queue else NOTHING_QUEUED
        if any(record.entry.id == resource_id for record in queued.records):
            return None
        if resource_type in chart.only_types:
            requester = replace(requester, searched_types=frozenset({resource_type}))
        try:
            # The chart may have been closed meanwhile, or may have new records.
            chart = await self.charts.open(requester, chart.patient)
        except Refused as refusal:
            if refusal.code not in _NOT_OPENED or not versions:
                raise
            return None  # The writer can still read the accepted version.
        return next(iter(chart.versions(resource_type, resource_id)), None)

    def _versions_and_queue(
        self, patient: bytes, resource_type: str, resource_id: str
    ) -> tuple[list[AcceptedVersion], bool]:
        """Return a resource's accepted versions, and whether any of the patient's records are queued."""
        has_queue = (
            self.queued is not None and pending_parts.number_range(self._database, patient) is not None
        )
        return self.store.versions_of(resource_type, resource_id), has_queue

    async def own_newest(
        self, requester: FhirRequester, resource_type: str, resource_id: str
    ) -> Entry | None:
        """Return the requester's version of a resource if it is the newest and is still queued. This opens no chart."""
        queued_version = await self._queued_version(resource_type, resource_id)
        if (
            queued_version is None
            or not queued_version.is_visible_to(requester)
            or not covers_patient(requester, queued_version.patient)
            or not requester.scopes.covers(queued_version.entry)
        ):
            return None
        request_facts.report(patients=[queued_version.patient])
        return queued_version.entry

    async def patient_of(
        self, requester: FhirRequester, resource_type: str, resource_id: str
    ) -> bytes | None:
        """Return the patient id of a resource that is in an open chart or was written through the queue, or None."""
        if not LEDGER_ID.fullmatch(resource_id):
            return None
        chart = chart_holding(self.charts, requester, resource_type, resource_id)
        patient = None if chart is None else chart.patient
        if resource_type == "Patient":
            return patient or bytes.fromhex(resource_id)
        if patient is None:
            accepted_versions = await self._database.query_grouped(
                self.store.versions_of, resource_type, resource_id
            )
            patient = accepted_versions[0].patient if accepted_versions else None
        if (
            patient is None
            and (queued_record := await self.queue.find(bytes.fromhex(resource_id))) is not None
        ):
            patient = queued_record.patient
        return patient if covers_patient(requester, patient) else None

    async def newest(
        self, requester: FhirRequester, patient: bytes, resource_type: str, resource_id: str
    ) -> CurrentVersion | None:
        """Return a resource's newest version by any writer, or None. Raises the same errors as `Charts.open`."""
        require_patient(requester, patient)
        if (queued_version := await self._queued_version(resource_type, resource_id)) is not None:
            return queued_version
        accepted_versions = await self._database.query_grouped(
            self.store.versions_of, resource_type, resource_id
        )
        try:
            # A write must find its target even if a granular scope hides it from reads.
            chart = await self.charts.open(replace(requester, scopes=UnrestrictedScopes()), patient)
        except Refused as refusal:
            if refusal.code not in _NOT_OPENED or not accepted_versions:
                raise
            chart = OpenChart(patient, (), 0)
        if missing_versions := await self._missing_versions(chart, accepted_versions):
            return CurrentVersion(patient, self.entry_of(missing_versions[0]), missing_versions[0])
        chart_versions = await self._versions_in(requester, chart, resource_type, resource_id)
        return CurrentVersion(patient, chart_versions[0]) if chart_versions else None

    async def whole(self, requester: FhirRequester, entry: Entry) -> Entry:
        """Return an entry with its files inline, so that a new version can keep them."""
        return entry if self.content_reader is None else await self.content_reader.whole(requester, entry)

    async def _queued_version(self, resource_type: str, resource_id: str) -> CurrentVersion | None:
        accepted_versions = await self._database.query_grouped(
            self.store.versions_of, resource_type, resource_id
        )
        if accepted_versions and await self.status(accepted_versions[0]) is QueuedBatchStatus.PENDING:
            return CurrentVersion(
                accepted_versions[0].patient, self.entry_of(accepted_versions[0]), accepted_versions[0]
            )
        return None

    async def _versions_in(
        self, requester: FhirRequester, chart: OpenChart, resource_type: str, resource_id: str
    ) -> list[Entry]:
        """Return a resource's versions. If the pipeline found it to be a duplicate, return those of the original."""
        versions = chart.versions(resource_type, resource_id)
        if versions or not LEDGER_ID.fullmatch(resource_id):
            return versions
        entry = await self._recorded_as(chart, bytes.fromhex(resource_id))
        if entry is None or entry.type != resource_type:
            return versions
        await self.save(WriteEffects(moves=[_merge(requester.sender, chart.patient, resource_id, entry)]))
        return chart.versions(resource_type, entry.id)

    def entry_of(self, version: AcceptedVersion) -> Entry:
        """Return an accepted version as its chart will serve it."""
        record = ChartRecord(
            version.record,
            self.institution,
            version.accepted_ms,
            version.served or version.original,
            version.kind,
            first_record=bytes.fromhex(version.id),
            version_number=version.number,
            categories=frozenset(version.categories) or None,
        )
        assembled_chart = assemble_chart(self._chain_id, version.patient, self.institution, [record])
        entry = next(
            chart_entry for chart_entry in assembled_chart.entries if chart_entry.record == version.record
        )
        return replace(entry, original=version.original, deleted=version.deleted)

    async def _missing_versions(
        self, chart: OpenChart, accepted_versions: Sequence[AcceptedVersion]
    ) -> list[AcceptedVersion]:
        """Return the accepted versions that a chart lacks, except for those that the ledger has rejected."""
        missing_versions, moves = [], []
        statuses: dict[bytes, QueuedBatchStatus] = {}
        duplicate_ids: set[bytes] = chart.index.setdefault("duplicates", set())
        for version in accepted_versions:
            if self._is_recorded(chart, version) or version.record in duplicate_ids:
                continue
            if version.batch not in statuses:
                statuses[version.batch] = await self.status(version)
            is_anchored = statuses[version.batch] is QueuedBatchStatus.ANCHORED
            if (
                is_anchored
                and not version.deleted
                and (entry := await self._recorded_as(chart, version.record))
            ):
                duplicate_ids.add(version.record)
                if version.kind != "Patient" and entry.id != version.id:
                    moves.append(_merge(version.sender, version.patient, version.id, entry))
            elif statuses[version.batch] is not QueuedBatchStatus.REFUSED:
                missing_versions.append(version)
        if moves:
            await self.save(WriteEffects(moves=moves))
        return missing_versions

    def _is_recorded(self, chart: OpenChart, version: AcceptedVersion) -> bool:
        if version.is_filed:
            return version.record in _by_record(chart)
        chart_versions = chart.versions(version.kind, version.id)
        return (
            bool(chart_versions)
            and chart_versions[0].author == self.institution
            and int(chart_versions[0].version) >= version.number
        )

    async def _recorded_as(self, chart: OpenChart, record_id: bytes) -> Entry | None:
        """Return the chart entry for a record that the ingestion queue accepted. If the record was a duplicate, return
        the entry that it duplicates.
        """
        queued_record = await self.queue.find(record_id)
        return None if queued_record is None else _by_record(chart).get(queued_record.record)

    async def status(self, version: AcceptedVersion) -> QueuedBatchStatus:
        """Return the status of the ingestion batch that contains a resource version."""
        batch = await self.batch_of(version)
        return QueuedBatchStatus.ANCHORED if batch is None else batch.status

    async def batch_of(self, version: AcceptedVersion) -> AcceptedBatch | None:
        """Return the latest ingestion batch that contained a resource version, or None if the queue has pruned it.

        A version that waits for a shuffled batch or an automatic retry is still pending.
        """
        batch = await self.queue.status(version.batch)
        if batch is None and version.is_filed:
            return AcceptedBatch(version.batch, (version.record,))
        if batch is None or batch.status is not QueuedBatchStatus.REFUSED:
            return batch
        if version.record in await self.queue.held_records(version.patient):
            return replace(batch, status=QueuedBatchStatus.PENDING)
        retried_record = None if version.deleted else await self.queue.find(version.record)
        return batch if retried_record is None else retried_record.batch

    async def retry_held(self, versions: Iterable[AcceptedVersion]) -> None:
        """Queue those of these versions that wait for a batch or a retry, so that they precede later writes."""
        versions = list(versions)
        for resource in {(version.kind, version.id) for version in versions if version.is_filed}:
            await self.filed_entries.release_resource(*resource)
        for patient, batch_key in {(version.patient, version.batch) for version in versions}:
            accepted_batch = await self.queue.status(batch_key)
            if accepted_batch is not None and accepted_batch.status is QueuedBatchStatus.REFUSED:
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
            if len(effects) == 1 or (isinstance(error, Refused) and error.code not in _PER_PATIENT_ERRORS):
                raise
            separate_writes = (
                self._database.write_grouped(self.store.save, [request_effects])
                for request_effects in effects
            )
            return cast(
                "list[Exception | None]", await asyncio.gather(*separate_writes, return_exceptions=True)
            )
        return [None] * len(effects)

    async def sweep(self) -> None:
        """Delete the expired versions that are on the ledger or were rejected, and extend the expiry of the others."""
        now_ms = self.clock_ms()
        while expired_versions := await self._database.query(self.store.expired, now_ms):
            version_per_batch = {(version.patient, version.batch): version for version in expired_versions}
            statuses = {
                batch_key: await self.status(version) for batch_key, version in version_per_batch.items()
            }
            pending_versions = [
                version
                for version in expired_versions
                if statuses[version.patient, version.batch] is QueuedBatchStatus.PENDING
            ]
            settled_versions = [
                version
                for version in expired_versions
                if statuses[version.patient, version.batch] is not QueuedBatchStatus.PENDING
            ]
            await self._database.run(self.store.sweep, settled_versions, pending_versions, now_ms)


def report_unrecorded_chart(chart: OpenChart) -> None:
    """Report a chart that has only unrecorded entries. Its queued entries would open it, so it was not refused."""
    request_facts.report_chart(chart.patient, has_general_records=False)
    if any(entry.is_queued for entry in chart):
        request_facts.withdraw_refusal(chart.patient)


def _has_records(chart: OpenChart, empty_chart: OpenChart) -> bool:
    return chart is not empty_chart and (any(entry.record for entry in chart) or any(chart.older.values()))


def _acceptance_order(version: AcceptedVersion | QueuedRecord) -> tuple[int, int]:
    if isinstance(version, QueuedRecord):
        return version.entry.recorded_ms, int(version.entry.version)
    return 0 if version.is_filed else version.accepted_ms, version.number


def _is_lesser_patient(record: QueuedRecord, shown_patient: Entry | None) -> bool:
    """Return whether a new Patient resource has no name, so that the chart goes on showing one that has."""
    has_name = shown_patient is not None and "name" in shown_patient.resource
    return has_name and not record.earlier and "name" not in record.entry.resource


def _concerns(chart: OpenChart, version: AcceptedVersion) -> bool:
    """Return whether an accepted version can change what a chart serves, even if the chart has only some types.

    A filed entry of another type can, because an order inherits the sensitivity category of its reason.
    """
    return (
        not chart.only_types
        or version.kind in ("Patient", *chart.only_types)
        or (version.is_filed and version.record.hex() not in chart.deferred)
    )


def _merge(sender: bytes, patient: bytes, assigned_id: str, entry: Entry) -> Move:
    """Return a Move that keeps the sender's id valid for a resource that turned out to be in the chart already."""
    return Move(assigned_id, NamedResource(Name(entry.type, OWN_ID, assigned_id), sender, patient, entry.id))


def _by_record(chart: OpenChart) -> dict[bytes, Entry]:
    """Return every version in a chart by its ledger id."""
    entries_by_record: dict[bytes, Entry] | None = chart.index.get("records")
    if entries_by_record is None:
        older_versions = (entry for versions in chart.older.values() for entry in versions)
        entries_by_record = chart.index["records"] = {
            entry.record: entry for entry in (*chart.entries, *older_versions) if not entry.is_generated
        }
    return entries_by_record
