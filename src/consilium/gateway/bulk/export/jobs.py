"""Run bulk export jobs and delete their files.

    exports = Exports(database, charts, clock_ms)
    export = await exports.begin(asker, order, gate)
    (await exports.find(asker, export.id, gate)).files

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
from consilium.gateway.bulk.export.changes import ExportSeries
from consilium.gateway.bulk.export.copies import ExportableEntry
from consilium.gateway.bulk.export.reader import ExportReader
from consilium.gateway.bulk.export.store import KEPT_MS, Export, ExportRequest, ExportStore
from consilium.gateway.bulk.export.tables import format_of
from consilium.gateway.bulk.export.writing import DELETED, Files
from consilium.gateway.bulk.wards.list_charts import OPENED_AT_ONCE, open_readable_charts
from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.charts.provenance import Institutions
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.gate import Gate
from consilium.gateway.gate.token_limits import (
    covered_patients,
    may_read,
)
from consilium.ledger.errors import Refused

AT_ONCE_MAX: Final = 2
"""The number of exports that one gateway runs concurrently. Others wait."""
ID_BYTES: Final = 16
PENDING_EVICTIONS_MAX: Final = 10_000
"""If more evictions wait for the database, other institutions' records are removed from all exports."""
RELEASE_TIMEOUT_S: Final = 2.0

_log = structlog.get_logger("gateway")


@dataclass(slots=True, eq=False)
class _Run:
    """This gateway's attempt at a job. `others_of` are the patients whose charts have other institutions' records."""

    id: str
    asker: FhirRequester
    order: ExportRequest
    begun_ms: int
    others_of: set[bytes] = field(default_factory=set)
    others_until_ms: int | None = None
    others_ended: bool = False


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
        self._names = names
        self._database = database
        self._store = ExportStore(database, clock_ms)
        self._charts = charts
        self._clock_ms = clock_ms
        self._institution = institution
        self._runs: dict[_Run, asyncio.Task[None]] = {}
        self._room = asyncio.Semaphore(AT_ONCE_MAX)
        self._stored_others = False
        self._concerned: set[bytes] = set()
        """The patients and readers whose evictions the database does not have yet."""
        self._erased: set[bytes] = set()
        self._saving = asyncio.Lock()

    async def begin(self, asker: FhirRequester, order: ExportRequest, gate: Gate) -> Export:
        """Start an export. Raises Refused `gateway.too_often` if there are too many."""
        await self._save_evictions()
        now_ms = self._clock_ms()
        export = Export(
            id=token_urlsafe(ID_BYTES),
            requester=asker.whose,
            reach=self._reach(asker),
            request=order.request,
            format=order.format,
            patients=len(order.patients),
            begun_ms=await ExportSeries(self._database, asker, order.group).next_transaction_time(now_ms),
            ends_ms=now_ms + KEPT_MS,
            limits=await gate.fingerprint(asker, order.patients),
            warnings=order.warnings,
        )
        await self._database.run(self._store.add, export, order)
        self._start(_Run(export.run, asker, order, export.begun_ms))
        return export

    async def find(self, asker: FhirRequester, identifier: str, gate: Gate) -> Export:
        """Return one of the requester's exports, and restart it if it is abandoned.

        If an erasure or a personal denial has changed what the requester may read, this deletes the export.

        Raises Refused `gateway.not_found`.
        """
        await self._save_evictions()
        await self._database.run(self._store.expire)
        found = await self._database.query(self._store.find, identifier)
        is_limited = asker.patient is not None or bool(asker.scopes.restrictions)
        is_too_narrow = found is not None and is_limited and found.reach != self._reach(asker)
        if found is None or found.requester != asker.whose or is_too_narrow:
            raise Refused("gateway.not_found", "the export does not exist or has expired")
        patients = await self._database.query(self._store.patients_of, identifier)
        if found.limits != await gate.fingerprint(asker, patients):
            await self.remove(found)
            raise Refused("gateway.not_found", "the export does not exist or has expired")
        self._stored_others |= found.has_others
        is_running_here = any(run.id == found.run for run in self._runs)
        may_restart = found.is_abandoned and not is_running_here and found.reach == self._reach(asker)
        if may_restart and (restarted := await self._database.run(self._store.restart, identifier)):
            found, order = restarted
            self._start(_Run(found.run, asker, order, found.begun_ms))
        return found

    def may_fetch(self, asker: FhirRequester, export: Export, name: str) -> bool:
        """Return whether a token may read a file. The list of deletions may name any type that the export could."""
        if name == DELETED:
            return export.reach == self._reach(asker)
        return may_read(asker, export.files[name].type)

    async def read(self, export: Export, name: str, offset: int) -> bytes:
        """Return the next bytes of a file, or nothing if it has been deleted."""
        return await self._database.query(self._store.read, export.run, name, offset)

    async def remove(self, export: Export) -> None:
        """Cancel an export and discard its files. A run at another gateway ends at its next write."""
        await self._database.run(self._store.remove, export.id)
        for run, task in self._runs.items():
            if run.id == export.run:
                task.cancel()

    async def renew(self) -> None:
        """Renew the leases of this gateway's runs, and end those whose job is gone. Call this every second or two."""
        for run, task in list(self._runs.items()):
            try:
                await self._database.run(self._store.renew, run.id)
            except Refused as refusal:
                if refusal.code != "gateway.not_found":
                    raise
                task.cancel()

    async def sweep(self) -> None:
        """Apply the evictions, and delete expired and discarded files. Call this every second."""
        await self._save_evictions()
        await self._database.run(self._store.expire)
        self._stored_others = any(one.has_others for one in await self._database.query(self._store.all))
        while await self._database.run(self._store.purge):
            await self._save_evictions()

    async def close(self) -> None:
        """Stop this gateway's runs, and leave their jobs to the other gateways."""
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
        return self._stored_others or any(run.others_of and not run.others_ended for run in self._runs)

    def close_ended(self) -> None:
        """Do nothing. Expiry needs the database, so `find` and `sweep` apply it."""

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Remove other institutions' records from the exports that involve a patient, reader or institution.

        If the patient's records were `erased`, delete those exports completely.
        """
        if erased and len(self._erased) < PENDING_EVICTIONS_MAX:  # The node's erasure deletes them too.
            self._erased.add(concerned)
        is_full = len(self._concerned) >= PENDING_EVICTIONS_MAX
        self._concerned.add(self._institution if is_full else concerned)
        for run in self._runs:
            if run.others_of and concerned in (run.asker.session.identity, self._institution, *run.others_of):
                run.others_ended = True

    def close_others(self) -> None:
        """Remove other institutions' records from all exports, because revocations can no longer be detected."""
        self.close_of(self._institution)

    async def _save_evictions(self) -> None:
        async with self._saving:
            concerned, erased = self._concerned, self._erased
            if not concerned:
                return
            self._concerned, self._erased = set(), set()
            try:
                await self._database.run(
                    self._store.revoke, None if self._institution in concerned else concerned, erased
                )
            except BaseException:
                self._concerned |= concerned
                self._erased |= erased
                raise

    # --- running ------------------------------------------------------------------------------------------------------

    def _reach(self, asker: FhirRequester) -> bytes:
        readable = [one for one in sorted(definitions.resource_types()) if may_read(asker, one)]
        return self._database.lookup(
            "exports.reach", asker.patient or b"", *readable, *asker.scopes.restrictions
        )

    def _start(self, run: _Run) -> None:
        task = self._runs[run] = asyncio.create_task(self._run(run), name="gateway.export")
        task.add_done_callback(lambda _: self._runs.pop(run))

    async def _run(self, run: _Run) -> None:
        try:
            async with self._room:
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
            Files(format_of(run.order.format)),
            ExportReader(
                database, run.asker, run.order, run.begun_ms, Institutions(self._names, self._institution)
            ),
        )
        processed, is_incomplete = 0, False
        unopened = dict.fromkeys(covered_patients(run.asker, run.order.patients))
        async for some in open_readable_charts(self._charts, run.asker, run.order.patients):
            # Register the charts before any await, so that no revocation is missed.
            others_of = [chart.patient for chart in some if _note_others(run, chart)]
            if not await database.run(store.advance, run.id, processed, others_of, run.others_until_ms):
                run.others_ended = True
            for chart in some:
                unopened.pop(chart.patient, None)
                await self._append(
                    run,
                    files,
                    chart.patient,
                    *await reader.read(chart.patient, chart, with_others=not run.others_ended),
                )
            is_incomplete |= any(chart.is_incomplete for chart in some)
            processed += OPENED_AT_ONCE
        for patient in unopened:
            await self._append(run, files, patient, *await reader.read(patient, None))
        await database.run(store.append, run.id, await asyncio.to_thread(files.close))
        self._stored_others |= bool(run.others_of)
        await database.run(
            store.finish, run.id, files.listed, others_ended=run.others_ended, is_incomplete=is_incomplete
        )

    async def _append(
        self, run: _Run, files: Files, patient: bytes, copies: list[ExportableEntry], deleted: list[str]
    ) -> None:
        chunks = await asyncio.to_thread(
            lambda: files.add(copies, patient) + files.add_deleted(deleted, patient)
        )
        await self._database.run(self._store.append, run.id, chunks)


def _note_others(run: _Run, chart: OpenChart) -> bool:
    """Register a chart that has other institutions' records, and return whether it has any."""
    if not any(one.decision is not None for one in chart):
        return False
    run.others_of.add(chart.patient)
    run.others_until_ms = min(chart.until_ms, run.others_until_ms or chart.until_ms)
    return True
