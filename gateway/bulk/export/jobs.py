"""Run bulk export jobs and delete their files.

    exports = Exports(folder, charts, clock_ms)
    export = exports.begin(asker, order)
    exports.find(asker, export.id).is_whole

Only the requester can download the files. They are deleted after an hour, on request, or when the process exits.
Files with other institutions' records are deleted as soon as the chart cache reports that a decision may have ended
(`Follower`).
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from secrets import token_urlsafe
from typing import Final

import structlog

from consilium.gateway.bulk.export.copies import ExportableEntry, ExportPolicy
from consilium.gateway.bulk.export.tables import Format
from consilium.gateway.bulk.export.writing import Files
from consilium.gateway.bulk.wards.list_charts import OPENED_AT_ONCE, open_readable_charts
from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.core.requester import FhirRequester
from consilium.ledger.errors import Refused

KEPT_MS: Final = 60 * 60 * 1000
"""How long finished files are kept."""
AT_ONCE_MAX: Final = 2
"""The number of exports that run concurrently. Others wait."""
EXPORTS_MAX: Final = 32
"""The maximum number of waiting, running and finished exports."""
ID_BYTES: Final = 16

_log = structlog.get_logger("gateway")


@dataclass(frozen=True, slots=True)
class ExportRequest:
    """An export request. Empty `types` means all types. `request` is the kick-off URL."""

    request: str
    patients: Sequence[bytes]
    format: Format
    types: Collection[str] = ()
    since_ms: int = 0


@dataclass(slots=True, eq=False)
class Export:
    """An export job. `done_ms` is None until it finishes, and `refusal` holds the error if it failed."""

    id: str
    asker: FhirRequester
    order: ExportRequest
    begun_ms: int
    files: Files
    asked: int = 0
    """The number of patients processed."""
    done_ms: int | None = None
    refusal: Refused | None = None
    others_of: set[bytes] = field(default_factory=set)
    """Patients for whom the files hold, or will hold, other institutions' records."""
    others_until_ms: int | None = None
    """The earliest expiry of the decisions that allowed other institutions' records."""
    others_ended: bool = False
    """Whether other institutions' records have been removed, or will be when the job finishes."""
    task: asyncio.Task[None] | None = None

    @property
    def is_whole(self) -> bool:
        """Whether the export finished successfully."""
        return self.done_ms is not None and self.refusal is None

    @property
    def ends_ms(self) -> int:
        """When the files are deleted. Files with other institutions' records may be deleted earlier."""
        return (self.done_ms or self.begun_ms) + KEPT_MS


class Exports:
    """The export jobs of one endpoint. Leftover files in `folder` are deleted at start-up."""

    def __init__(
        self, folder: Path, charts: Charts, clock_ms: Callable[[], int], institution: bytes = b""
    ) -> None:
        self._folder = folder
        self._charts = charts
        self._clock_ms = clock_ms
        self._institution = institution
        self._exports: dict[str, Export] = {}
        self._room = asyncio.Semaphore(AT_ONCE_MAX)
        self._removing: set[asyncio.Task[None]] = set()
        shutil.rmtree(folder, ignore_errors=True)

    def begin(self, asker: FhirRequester, order: ExportRequest) -> Export:
        """Start an export. Raises Refused `gateway.too_often` if EXPORTS_MAX is reached."""
        self.close_ended()
        if len(self._exports) >= EXPORTS_MAX:
            told = f"the limit of {EXPORTS_MAX} exports is reached: delete one, or try again later"
            raise Refused("gateway.too_often", told)
        identifier = token_urlsafe(ID_BYTES)
        files = Files(self._folder / identifier, order.format)
        export = Export(identifier, asker, order, self._clock_ms(), files)
        self._exports[identifier] = export
        export.task = asyncio.create_task(self._run(export), name="gateway.export")
        export.task.add_done_callback(partial(_ended, export=export))
        return export

    def find(self, asker: FhirRequester, identifier: str) -> Export:
        """Return one of the requester's exports. Raises Refused `gateway.not_found`."""
        self.close_ended()
        found = self._exports.get(identifier)
        if found is None or found.asker.whose != asker.whose:
            raise Refused("gateway.not_found", "the export does not exist or has expired")
        return found

    async def remove(self, export: Export) -> None:
        """Cancel an export and delete its files."""
        self._exports.pop(export.id, None)
        if export.task is not None:
            export.task.cancel()
            await asyncio.wait([export.task])
        await asyncio.to_thread(export.files.remove)

    async def close(self) -> None:
        """Cancel all exports and delete their files."""
        for export in list(self._exports.values()):
            await self.remove(export)
        await asyncio.gather(*self._removing, return_exceptions=True)

    @property
    def has_others(self) -> bool:
        """Whether any export holds other institutions' records."""
        return any(one.others_of and not one.others_ended for one in self._exports.values())

    # --- ending -----------------------------------------------------------------------------------------------------

    def close_ended(self) -> None:
        """Delete expired exports and files. Call this every second."""
        now_ms = self._clock_ms()
        for export in list(self._exports.values()):
            if export.done_ms is None:
                continue
            if export.others_until_ms is not None and export.others_until_ms <= now_ms:
                self._end_others(export)
            if export.ends_ms <= now_ms:
                self._forget(export)

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Remove other institutions' records from the exports that involve a patient, reader or institution.

        If the patient's records were `erased`, delete those exports completely.
        """
        for export in list(self._exports.values()):
            if erased and concerned in export.order.patients:
                self._forget(export)
                continue
            readers = (export.asker.session.identity, self._institution)
            if concerned in readers or concerned in export.others_of:
                self._end_others(export)

    def close_others(self) -> None:
        """Remove other institutions' records from all exports, because revocations can no longer be detected."""
        for export in self._exports.values():
            self._end_others(export)

    def _forget(self, export: Export) -> None:
        """Cancel an export and delete its files in the background."""
        del self._exports[export.id]
        if export.task is not None:
            export.task.cancel()
        self._later(export.files.remove)

    def _end_others(self, export: Export) -> None:
        """Remove other institutions' records from an export now, or when it finishes."""
        if export.done_ms is None:
            export.others_ended = export.others_ended or bool(export.others_of)
        elif export.files.hide_others():
            export.others_ended = True
            self._later(export.files.remove_hidden)

    def _later(self, remove: Callable[[], None]) -> None:
        """Run a deletion in a worker thread, because large files take time to delete."""
        removing = asyncio.create_task(asyncio.to_thread(remove))
        self._removing.add(removing)
        removing.add_done_callback(self._removing.discard)

    # --- running ----------------------------------------------------------------------------------------------------

    async def _run(self, export: Export) -> None:
        try:
            async with self._room:
                await self._write(export)
            await asyncio.to_thread(export.files.close)
        except Refused as refusal:
            _log.warning("gateway.export_refused", code=refusal.code, detail=refusal.detail)
            export.refusal = refusal
            self._later(export.files.remove)
        export.done_ms = self._clock_ms()
        if export.others_ended and export.files.hide_others():
            self._later(export.files.remove_hidden)

    async def _write(self, export: Export) -> None:
        order, copies = export.order, ExportPolicy(export.asker, export.begun_ms)
        async for some in open_readable_charts(self._charts, export.asker, order.patients):
            for chart in some:  # Register the charts before any await, so that no revocation is missed.
                _note_others(export, chart)
            for chart in some:
                taken = [one for one in await copies.of(chart) if _takes(export, one)]
                await asyncio.to_thread(export.files.add, taken, chart.patient)
            export.asked = min(export.asked + OPENED_AT_ONCE, len(order.patients))


def _ended(task: asyncio.Task[None], export: Export) -> None:
    """Mark a crashed export as failed, so that its client stops polling."""
    if not task.cancelled() and (error := task.exception()) is not None:
        _log.error("gateway.export_failed", exc_info=error)
        export.refusal = Refused("cli.internal", type(error).__name__)
        export.done_ms = export.begun_ms


def _note_others(export: Export, chart: OpenChart) -> None:
    if any(one.decision is not None for one in chart):
        export.others_of.add(chart.patient)
        export.others_until_ms = min(chart.until_ms, export.others_until_ms or chart.until_ms)


def _takes(export: Export, copy: ExportableEntry) -> bool:
    entry, order = copy.entry, export.order
    if export.others_ended and entry.decision is not None:
        return False
    is_wanted = not order.types or entry.type in order.types
    is_new = copy.since_ms >= order.since_ms
    return is_wanted and is_new and export.asker.scopes.may("r", entry.type)
