"""Run the connector's sync cycles: opt-out lists, deletions, changes and periodic reconciliation.

An error ends the cycle, and the next one resumes from the same position after a backoff. A type that the server
denies is skipped and reported.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, replace
from typing import Final

import structlog

from consilium.gateway.connector.bulk_export import FAILED, BulkExportClient, ExportUnavailable
from consilium.gateway.connector.capabilities import ServerCapabilities, fetch_capabilities
from consilium.gateway.connector.deletions import Deletions
from consilium.gateway.connector.http_client import BACKOFF, SourceClient
from consilium.gateway.connector.patients import Patients
from consilium.gateway.connector.polling import SearchPoller
from consilium.gateway.connector.reconciliation import LATER_S, SOON_S, Comparing
from consilium.gateway.connector.refetch import ResourceRefetcher
from consilium.gateway.connector.state_store import SyncStateStore
from consilium.gateway.connector.status import StatusWriter
from consilium.gateway.connector.submission import ChangeSubmitter
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.periodic import Failure, Tolerance, periodically

_OF_TYPE: Final = frozenset({"following.bad_answer", "following.denied", "following.many_gone"})
"""Errors that affect one resource type and do not stop the cycle."""
_log: Final = structlog.get_logger("gateway")


@dataclass(frozen=True, slots=True)
class SyncComponents:
    """The components that a sync cycle uses."""

    asking: SourceClient
    known: SyncStateStore
    handing: ChangeSubmitter
    patients: Patients
    again: ResourceRefetcher
    polling: SearchPoller
    exporting: BulkExportClient
    deletions: Deletions
    comparing: Comparing
    status: StatusWriter


class SyncLoop:
    """Runs the sync cycles for one source server."""

    def __init__(self, parts: SyncComponents) -> None:
        self._parts = parts
        self.status = parts.status
        self._served: ServerCapabilities | None = None
        self._merged: set[str] = set()
        self._left_out: dict[str, Refused] = {}

    async def run(self) -> None:
        """Run sync cycles until cancelled."""
        tolerance = Tolerance((Refused,), self._report, BACKOFF._replace(jitter=None))
        # Exports are expensive, so let the server rest for at least as long as the cycle took.
        await periodically(self._parts.asking.source.every_s, self.once, rest_factor=1, tolerance=tolerance)

    async def _report(self, failure: Failure) -> None:
        refusal, pause_s = failure.error, failure.pause_s
        _log.warning("following.waits", code=refusal.code, detail=refusal.detail, pause_s=pause_s)
        await asyncio.to_thread(self._parts.status.waits, refusal, pause_s)
        self._served = None

    async def run_once(self) -> int:
        """Run one cycle, wait for the ledger, and return the number of changes. An error is also stored in the status.

        Raises:
            Refused: As `once` and `settle`.
        """
        try:
            changed = await self.once()
        except Refused as refusal:
            await asyncio.to_thread(self._parts.status.waits, refusal, 0.0)
            if refusal.code == FAILED:  # Record the part of the export that arrived.
                await self._parts.handing.settle()
            raise
        await self.settle()
        return changed

    def open_items(self) -> int:
        """Return the number of the server's open items in the review queue. This blocks."""
        return self._parts.handing.skipped.open_items()

    async def once(self) -> int:
        """Run one cycle and return the number of changes. Raises Refused if the server, queue or disk fails."""
        parts, failure = self._parts, None
        if self._served is None:
            self._served = await fetch_capabilities(parts.asking)
        can, self._left_out = self._served, {}
        await parts.handing.look_back()
        came_back = await parts.patients.read()
        changed = await self._each(["_history"], lambda _: parts.deletions.follow(can))
        try:
            changed += await self._changes(can)
        except Refused as refusal:
            if refusal.code != FAILED:
                raise
            failure = (
                refusal  # The remaining steps do not depend on the export, and may find what it left out.
            )
        changed += await self._merges()
        if came_back or wall_s() >= await asyncio.to_thread(parts.known.said, "again", 0.0):
            changed += await parts.again.unsettled()
            await asyncio.to_thread(parts.known.say, "again", wall_s() + SOON_S)
        due = [
            kind for kind in can.types if kind not in self._left_out and await parts.comparing.is_due(kind)
        ]
        changed += await self._each(
            due, lambda kind: parts.comparing.compare(kind, LATER_S if can.tells_deletions(kind) else SOON_S)
        )
        if failure is not None:
            raise failure
        await asyncio.to_thread(parts.status.whole, self._left_out)
        return changed

    async def _changes(self, can: ServerCapabilities) -> int:
        """Fetch the changes by export, or by searches if the server does not offer the export after all."""
        parts, source = self._parts, self._parts.asking.source
        if source.by == "export" or (source.by == "auto" and can.has_export):
            try:
                return await parts.exporting.follow(source.types)
            except ExportUnavailable as refusal:
                if source.by == "export":
                    raise
                if not can.types:
                    advice = "" if source.group else "; if it exports only Groups, name one with --group"
                    raise Refused(
                        refusal.code, f"{refusal.detail}, and the server has no search{advice}"
                    ) from None
                _log.warning("following.searches_instead", detail=refusal.detail)
                self._served = replace(can, has_export=False)
        if not can.types:
            raise Refused("following.unsuited", "the server supports neither $export nor search")
        return await self._each(can.types, parts.polling.poll, all_fail=True)

    async def settle(self) -> None:
        """Wait until the ledger has recorded or rejected every submitted batch.

        Raises:
            Refused: As `ChangeSubmitter.settle`. The error is also stored in the status.
        """
        try:
            await self._parts.handing.settle()
        except Refused as refusal:
            await asyncio.to_thread(self._parts.status.waits, refusal, 0.0)
            raise
        await asyncio.to_thread(self._parts.status.whole, self._left_out)

    async def _each(
        self, kinds: Iterable[str], what: Callable[[str], Awaitable[int]], *, all_fail: bool = False
    ) -> int:
        changed, done, last = 0, 0, None
        for kind in kinds:
            try:
                changed += await what(kind)
                done += 1
            except Refused as refusal:
                if refusal.code not in _OF_TYPE:
                    raise
                last = self._left_out[kind] = refusal
                _log.warning("following.type_left_out", type=kind, code=refusal.code, detail=refusal.detail)
        if all_fail and not done and last is not None:
            raise last
        return changed

    async def _merges(self) -> int:
        """Re-read the resources of merged patients, which may now belong to the surviving patient."""
        fresh = [one for one in self._parts.handing.told.merged if one not in self._merged]
        changed = sum([await self._parts.again.of(patient) for patient in fresh])
        self._merged.update(fresh)
        return changed
