"""Runs exports, and takes their files away: after an hour, when the client deletes them, when a decision behind them
ends, and when this process does.

    exports = Exports(folder, charts, clock_ms)
    export = exports.begin(asker, order)
    exports.find(asker, export.id).state          # until it is done, or failed

Files are read by who asked for them. What others recorded goes at once where something happened that may have ended a
decision, as an open chart does: the charts tell (`charts.keeping.Follower`).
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

from consilium.gateway.bulk.export.copies import Copies, Copy
from consilium.gateway.bulk.export.tables import Format
from consilium.gateway.bulk.export.writing import Files
from consilium.gateway.bulk.wards.together import OPENED_AT_ONCE, opened
from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.core.requester import Asker
from consilium.ledger.errors import Refused

KEPT_MS: Final = 60 * 60 * 1000
"""So long files stay once they are whole."""
AT_ONCE_MAX: Final = 2
"""Exports that are written at the same time; others wait."""
EXPORTS_MAX: Final = 32
"""That wait, run or are kept."""
ID_BYTES: Final = 16

_log = structlog.get_logger("gateway")


@dataclass(frozen=True, slots=True)
class Order:
    """What is to be exported: of these patients what may be copied since `since_ms`, of `types` or, without any, of
    all. `request` is the address that was asked."""

    request: str
    patients: Sequence[bytes]
    format: Format
    types: Collection[str] = ()
    since_ms: int = 0


@dataclass(slots=True, eq=False)
class Export:
    """An export. `done_ms` is None until its files are whole; `refusal` says why there are none."""

    id: str
    asker: Asker
    order: Order
    begun_ms: int
    files: Files
    asked: int = 0
    """Patients who have been asked for."""
    done_ms: int | None = None
    refusal: Refused | None = None
    others_of: set[bytes] = field(default_factory=set)
    """Patients of whom others' records are, or are about to be, in the files."""
    others_until_ms: int | None = None
    """When the first decision on others' records ends."""
    others_ended: bool = False
    """Whether others' records were taken away, or will be once the files are whole."""
    task: asyncio.Task[None] | None = None

    @property
    def is_whole(self) -> bool:
        """Whether there are files to be read."""
        return self.done_ms is not None and self.refusal is None

    @property
    def ends_ms(self) -> int:
        """When the files are taken away; of others' records maybe sooner."""
        return (self.done_ms or self.begun_ms) + KEPT_MS


class Exports:
    """See the module. `folder` is this class's own: what an earlier process left there goes."""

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

    def begin(self, asker: Asker, order: Order) -> Export:
        """Begin an export. Raises Refused `gateway.too_often` where there are as many as there may be."""
        self.close_ended()
        if len(self._exports) >= EXPORTS_MAX:
            told = f"{EXPORTS_MAX} exports wait, run or are kept: delete one, or wait"
            raise Refused("gateway.too_often", told)
        identifier = token_urlsafe(ID_BYTES)
        files = Files(self._folder / identifier, order.format)
        export = Export(identifier, asker, order, self._clock_ms(), files)
        self._exports[identifier] = export
        export.task = asyncio.create_task(self._run(export), name="gateway.export")
        export.task.add_done_callback(partial(_ended, export=export))
        return export

    def find(self, asker: Asker, identifier: str) -> Export:
        """An export of this asker's. Raises Refused `gateway.not_found`."""
        self.close_ended()
        found = self._exports.get(identifier)
        if found is None or found.asker.whose != asker.whose:
            raise Refused("gateway.not_found", "there is no such export, or its files are gone")
        return found

    async def remove(self, export: Export) -> None:
        """End an export, and take its files away."""
        self._exports.pop(export.id, None)
        if export.task is not None:
            export.task.cancel()
            await asyncio.wait([export.task])
        await asyncio.to_thread(export.files.remove)

    async def close(self) -> None:
        """End all of them."""
        for export in list(self._exports.values()):
            await self.remove(export)
        await asyncio.gather(*self._removing, return_exceptions=True)

    @property
    def has_others(self) -> bool:
        """Whether there is anything that a decision opened."""
        return any(one.others_of and not one.others_ended for one in self._exports.values())

    # --- ending -----------------------------------------------------------------------------------------------------

    def close_ended(self) -> None:
        """Take away what is over. To be called every second."""
        now_ms = self._clock_ms()
        for export in list(self._exports.values()):
            if export.done_ms is None:
                continue
            if export.others_until_ms is not None and export.others_until_ms <= now_ms:
                self._end_others(export)
            if export.ends_ms <= now_ms:
                self._forget(export)

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Something happened that may have ended decisions about this patient, or of this reader or institution. Where
        records of the patient were `erased`, no copy of them outlives that, not even the institution's own."""
        for export in list(self._exports.values()):
            if erased and concerned in export.order.patients:
                self._forget(export)
                continue
            readers = (export.asker.session.identity, self._institution)
            if concerned in readers or concerned in export.others_of:
                self._end_others(export)

    def close_others(self) -> None:
        """Nobody tells whether decisions stand."""
        for export in self._exports.values():
            self._end_others(export)

    def _forget(self, export: Export) -> None:
        """Without waiting until it has ended."""
        del self._exports[export.id]
        if export.task is not None:
            export.task.cancel()
        self._later(export.files.remove)

    def _end_others(self, export: Export) -> None:
        """Others' records go: at once where the files are whole, else as soon as they are."""
        if export.done_ms is None:
            export.others_ended = export.others_ended or bool(export.others_of)
        elif export.files.hide_others():
            export.others_ended = True
            self._later(export.files.remove_hidden)

    def _later(self, remove: Callable[[], None]) -> None:
        """Large files take a moment to go."""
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
        order, copies = export.order, Copies(export.asker, export.begun_ms)
        async for some in opened(self._charts, export.asker, order.patients):
            for chart in some:  # before anything is waited for: from here on an event must find them
                _note_others(export, chart)
            for chart in some:
                taken = [one for one in await copies.of(chart) if _takes(export, one)]
                await asyncio.to_thread(export.files.add, taken, chart.patient)
            export.asked = min(export.asked + OPENED_AT_ONCE, len(order.patients))


def _ended(task: asyncio.Task[None], export: Export) -> None:
    """A bug in an export must not leave its client waiting."""
    if not task.cancelled() and (error := task.exception()) is not None:
        _log.error("gateway.export_failed", exc_info=error)
        export.refusal = Refused("cli.internal", type(error).__name__)
        export.done_ms = export.begun_ms


def _note_others(export: Export, chart: OpenChart) -> None:
    if any(one.decision is not None for one in chart):
        export.others_of.add(chart.patient)
        export.others_until_ms = min(chart.until_ms, export.others_until_ms or chart.until_ms)


def _takes(export: Export, copy: Copy) -> bool:
    entry, order = copy.entry, export.order
    if export.others_ended and entry.decision is not None:
        return False
    is_wanted = not order.types or entry.type in order.types
    is_new = copy.since_ms >= order.since_ms
    return is_wanted and is_new and export.asker.scopes.may("r", entry.type)
