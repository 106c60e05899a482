"""Run bulk export jobs and delete their files.

    exports = Exports(database, charts, clock_ms)
    export = await exports.begin(requester, export_request, gate)
    (await exports.find(requester, export.id, gate)).files

Jobs and files are in the database, so any gateway can report on a job and serve its files. If a job's gateway stops,
the next gateway that the requester polls restarts the job, with that request's authority.

Only the requester can download the files. They are deleted after an hour, or on request. Files with other institutions'
records are deleted as soon as any gateway's chart cache reports that a decision may have ended (`EvictionListener`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field
from secrets import token_urlsafe
from typing import Final

import structlog

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.database import Database, errors
from consilium.formats.fhir import definitions
from consilium.gateway.protocols.bulk.export.changes import ExportSeries
from consilium.gateway.protocols.bulk.export.copies import ExportableEntry
from consilium.gateway.protocols.bulk.export.reader import ExportReader
from consilium.gateway.protocols.bulk.export.store import RETENTION_MS, Export, ExportRequest, ExportStore
from consilium.gateway.protocols.bulk.export.tables import format_of
from consilium.gateway.protocols.bulk.export.writing import DELETED, Files
from consilium.gateway.protocols.bulk.wards.list_charts import OPENED_AT_ONCE, open_readable_charts
from consilium.gateway.shared.charts.chart import Charts, OpenChart
from consilium.gateway.shared.charts.links import LinkedAccounts
from consilium.gateway.shared.charts.provenance import Institutions
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import (
    covered_patients,
    may_read,
)
from consilium.ledger.errors import Refused

CONCURRENT_EXPORTS_MAX: Final = 2
"""The number of exports that one gateway runs concurrently. Others wait."""
ID_BYTES: Final = 16
PENDING_EVICTIONS_MAX: Final = 10_000
"""The limit on chart cache evictions that wait to be written to the database. Above it, the gateway removes other
institutions' records from all exports.
"""
RELEASE_TIMEOUT_S: Final = 2.0

_log = structlog.get_logger("gateway")


@dataclass(slots=True, eq=False)
class _Run:
    """This gateway's attempt at a job.

    `external_patients` are the patients whose charts have other institutions' records.
    """

    id: str
    requester: FhirRequester
    export_request: ExportRequest
    begun_ms: int
    gate: Gate
    external_patients: set[bytes] = field(default_factory=set)
    external_until_ms: int | None = None
    is_external_revoked: bool = False


class Exports:
    """An institution's export jobs, as one gateway runs and serves them. The constructor blocks."""

    def __init__(
        self,
        database: Database,
        charts: Charts,
        clock_ms: Callable[[], int],
        institution: bytes = b"",
        names: Names = NO_NAMES,
    ) -> None:
        self.content_reader: ContentReader | None = None
        self._names = names
        self._database = database
        self._store = ExportStore(database, clock_ms)
        self._charts = charts
        self._clock_ms = clock_ms
        self._institution = institution
        self._runs: dict[_Run, asyncio.Task[None]] = {}
        self._run_slots = asyncio.Semaphore(CONCURRENT_EXPORTS_MAX)
        self._has_stored_external = False
        self._evicted_ids: set[bytes] = set()
        """The ids of the patients and readers whose charts were evicted from the cache, until the database has recorded
        those evictions.
        """
        self._erased_patients: set[bytes] = set()
        self._eviction_lock = asyncio.Lock()

    async def begin(self, requester: FhirRequester, export_request: ExportRequest, gate: Gate) -> Export:
        """Start an export. Raises Refused `gateway.too_often` if there are too many."""
        await self._save_evictions()
        now_ms = self._clock_ms()
        export = Export(
            id=token_urlsafe(ID_BYTES),
            requester=requester.cache_key,
            reach=self._scope_digest(requester),
            request=export_request.request,
            format=export_request.format,
            patients=len(export_request.patients),
            begun_ms=await ExportSeries(
                self._database, requester, export_request.group
            ).next_transaction_time(now_ms),
            ends_ms=now_ms + RETENTION_MS,
            limits=await gate.fingerprint(requester, export_request.patients),
            warnings=export_request.warnings,
        )
        await self._database.run(self._store.add, export, export_request)
        self._start(_Run(export.run, requester, export_request, export.begun_ms, gate))
        return export

    async def find(self, requester: FhirRequester, export_id: str, gate: Gate) -> Export:
        """Return one of the requester's exports, and restart it if it is abandoned.

        If an erasure or a personal denial has changed what the requester may read, this deletes the export.

        Raises Refused `gateway.not_found`.
        """
        await self._save_evictions()
        await self._database.run(self._store.expire)
        export = await self._database.query(self._store.find, export_id)
        is_limited = requester.patient is not None or bool(requester.scopes.restrictions)
        is_too_narrow = export is not None and is_limited and export.reach != self._scope_digest(requester)
        if export is None or export.requester != requester.cache_key or is_too_narrow:
            raise Refused("gateway.not_found", "the export does not exist or has expired")
        patients = await self._database.query(self._store.patients_of, export_id)
        if export.limits != await gate.fingerprint(requester, patients):
            await self.remove(export)
            raise Refused("gateway.not_found", "the export does not exist or has expired")
        self._has_stored_external |= export.has_others
        is_running_here = any(run.id == export.run for run in self._runs)
        may_restart = (
            export.is_abandoned and not is_running_here and export.reach == self._scope_digest(requester)
        )
        if may_restart and (restarted_job := await self._database.run(self._store.restart, export_id)):
            export, export_request = restarted_job
            self._start(_Run(export.run, requester, export_request, export.begun_ms, gate))
        return export

    def may_fetch(self, requester: FhirRequester, export: Export, file_name: str) -> bool:
        """Return whether a token may read an export file.

        The list of deletions can name any exported type, so it needs a token with the same access as the export.
        """
        if file_name == DELETED:
            return export.reach == self._scope_digest(requester)
        return may_read(requester, export.files[file_name].type)

    async def read(self, export: Export, file_name: str, offset: int) -> bytes:
        """Return the next bytes of a file, or nothing if it has been deleted."""
        return await self._database.query(self._store.read, export.run, file_name, offset)

    async def remove(self, export: Export) -> None:
        """Cancel an export and discard its files. A run at another gateway ends at its next write."""
        await self._database.run(self._store.remove, export.id)
        for run, task in self._runs.items():
            if run.id == export.run:
                task.cancel()

    async def renew(self) -> None:
        """Renew the leases of the export jobs that this gateway is running, and stop those that were deleted. Call this
        every second or two.
        """
        for run, task in list(self._runs.items()):
            try:
                await self._database.run(self._store.renew, run.id)
            except Refused as refusal:
                if refusal.code != "gateway.not_found":
                    raise
                task.cancel()

    async def sweep(self) -> None:
        """Apply the pending chart cache evictions to the exports, and delete expired and discarded files. Call this
        every second.
        """
        await self._save_evictions()
        if await self._database.query_grouped(self._store.is_empty):
            self._has_stored_external = False
            return
        await self._database.run(self._store.expire)
        self._has_stored_external = any(
            export.has_others for export in await self._database.query(self._store.all)
        )
        while await self._database.run(self._store.purge):
            await self._save_evictions()

    async def close(self) -> None:
        """Stop the export jobs that this gateway is running, so that another gateway can restart them."""
        runs = dict(self._runs)
        for task in runs.values():
            task.cancel()
        await asyncio.gather(*runs.values(), return_exceptions=True)
        with contextlib.suppress(Refused, TimeoutError):  # Otherwise the leases expire.
            async with asyncio.timeout(RELEASE_TIMEOUT_S):
                await self._save_evictions()
                for run in runs:
                    await self._database.run(self._store.renew, run.id, release=True)

    # --- evictions ----------------------------------------------------------------------------------------------------

    @property
    def has_others(self) -> bool:
        """Whether any export holds other institutions' records."""
        return self._has_stored_external or any(
            run.external_patients and not run.is_external_revoked for run in self._runs
        )

    def close_ended(self) -> None:
        """Do nothing. Expiry needs the database, so `find` and `sweep` apply it."""

    def close_of(self, ledger_id: bytes, *, erased: bool = False) -> None:
        """Remove other institutions' records from the exports that involve a patient, reader or institution.

        If the patient's records were `erased`, delete those exports completely.
        """
        if (
            erased and len(self._erased_patients) < PENDING_EVICTIONS_MAX
        ):  # The node's erasure deletes them too.
            self._erased_patients.add(ledger_id)
        is_full = len(self._evicted_ids) >= PENDING_EVICTIONS_MAX
        self._evicted_ids.add(self._institution if is_full else ledger_id)
        for run in self._runs:
            if run.external_patients and ledger_id in (
                run.requester.session.identity,
                self._institution,
                *run.external_patients,
            ):
                run.is_external_revoked = True

    def close_others(self) -> None:
        """Remove other institutions' records from all exports, because revocations can no longer be detected."""
        self.close_of(self._institution)

    async def _save_evictions(self) -> None:
        async with self._eviction_lock:
            evicted_ids, erased_patients = self._evicted_ids, self._erased_patients
            if not evicted_ids:
                return
            self._evicted_ids, self._erased_patients = set(), set()
            try:
                await self._database.run(
                    self._store.revoke,
                    None if self._institution in evicted_ids else evicted_ids,
                    erased_patients,
                )
            except BaseException:
                self._evicted_ids |= evicted_ids
                self._erased_patients |= erased_patients
                raise

    # --- running ------------------------------------------------------------------------------------------------------

    def _scope_digest(self, requester: FhirRequester) -> bytes:
        readable_types = [
            resource_type
            for resource_type in sorted(definitions.resource_types())
            if may_read(requester, resource_type)
        ]
        return self._database.lookup(
            "exports.reach", requester.patient or b"", *readable_types, *requester.scopes.restrictions
        )

    def _start(self, run: _Run) -> None:
        task = self._runs[run] = asyncio.create_task(self._run(run), name="gateway.export")
        task.add_done_callback(lambda _: self._runs.pop(run))

    async def _run(self, run: _Run) -> None:
        try:
            async with self._run_slots:
                await self._write(run)
            return
        except Refused as refusal:
            _log.warning("gateway.export_refused", code=refusal.code, detail=refusal.detail)
            failure = refusal
        except Exception as error:  # noqa: BLE001
            # A crashed export must fail too, so that its client stops polling.
            _log.exception("gateway.export_failed")
            failure = Refused("cli.internal", type(error).__name__)
        # After an outage, the lease expires and a poll restarts the job.
        if failure.code not in errors.TRANSIENT:
            with contextlib.suppress(Refused):
                await self._database.run(self._store.fail, run.id, failure)

    async def _write(self, run: _Run) -> None:
        database, store = self._database, self._store
        files, reader = (
            Files(format_of(run.export_request.format)),
            ExportReader(
                database,
                run.requester,
                run.export_request,
                run.begun_ms,
                Institutions(self._names, self._institution),
                self.content_reader,
            ),
        )
        processed_count, is_incomplete = 0, False
        linked_accounts = LinkedAccounts(run.gate, run.requester)
        unopened_patients = dict.fromkeys(covered_patients(run.requester, run.export_request.patients))
        async for chart_batch in open_readable_charts(
            self._charts, run.gate, run.requester, run.export_request.patients
        ):
            # Register the charts before any await, so that no revocation is missed.
            external_patients = [chart.patient for chart in chart_batch if _register_external(run, chart)]
            if not await database.run(
                store.advance, run.id, processed_count, external_patients, run.external_until_ms
            ):
                run.is_external_revoked = True
            for chart in chart_batch:
                unopened_patients.pop(chart.patient, None)
                await self._append(
                    run,
                    files,
                    chart.patient,
                    *await reader.read(chart.patient, chart, with_others=not run.is_external_revoked),
                )
            is_incomplete |= any(chart.is_incomplete for chart in chart_batch)
            await linked_accounts.add(chart_batch)
            processed_count += OPENED_AT_ONCE
        for patient in unopened_patients:
            await self._append(run, files, patient, *await reader.read(patient, None))
        await database.run(store.append, run.id, await asyncio.to_thread(files.close))
        self._has_stored_external |= bool(run.external_patients)
        await database.run(
            store.finish,
            run.id,
            files.files_by_name,
            others_ended=run.is_external_revoked,
            is_incomplete=is_incomplete,
            linked_accounts=linked_accounts.unopened(),
        )

    async def _append(
        self,
        run: _Run,
        files: Files,
        patient: bytes,
        copies: list[ExportableEntry],
        deleted_references: list[str],
    ) -> None:
        chunks = await asyncio.to_thread(
            lambda: files.add(copies, patient) + files.add_deleted(deleted_references, patient)
        )
        await self._database.run(self._store.append, run.id, chunks)


def _register_external(run: _Run, chart: OpenChart) -> bool:
    """If a chart has other institutions' records, add its patient and expiry to the export run and return True."""
    if not any(chart_entry.decision is not None for chart_entry in chart):
        return False
    run.external_patients.add(chart.patient)
    run.external_until_ms = min(chart.until_ms, run.external_until_ms or chart.until_ms)
    return True
