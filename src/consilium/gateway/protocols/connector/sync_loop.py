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

from consilium.database import TRANSIENT
from consilium.gateway.protocols.connector import exclusions
from consilium.gateway.protocols.connector.bulk_export import FAILED, BulkExportClient, ExportUnavailable
from consilium.gateway.protocols.connector.capabilities import ServerCapabilities, fetch_capabilities
from consilium.gateway.protocols.connector.deletions import Deletions
from consilium.gateway.protocols.connector.http_client import BACKOFF, SourceClient
from consilium.gateway.protocols.connector.patients import Patients
from consilium.gateway.protocols.connector.polling import SearchPoller
from consilium.gateway.protocols.connector.reconciliation import LATER_S, SOON_S, Reconciler
from consilium.gateway.protocols.connector.refetch import ResourceRefetcher
from consilium.gateway.protocols.connector.state_store import SyncStateStore
from consilium.gateway.protocols.connector.status import StatusWriter
from consilium.gateway.protocols.connector.submission import ChangeSubmitter
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.periodic import Failure, Pause, Tolerance, periodically

DATABASE_RETRY_S: Final = 5.0
"""The pause after a failure of the database. It does not grow, so that the connector resumes soon after a failover."""
_TYPE_ERROR_CODES: Final = frozenset({"following.bad_answer", "following.denied", "following.many_gone"})
"""Errors that affect one resource type and do not stop the cycle."""
_log: Final = structlog.get_logger("gateway")


@dataclass(frozen=True, slots=True)
class SyncComponents:
    """The components that a sync cycle uses."""

    client: SourceClient
    state_store: SyncStateStore
    submitter: ChangeSubmitter
    patients: Patients
    refetcher: ResourceRefetcher
    poller: SearchPoller
    exporter: BulkExportClient
    deletions: Deletions
    reconciler: Reconciler
    status: StatusWriter


class SyncLoop:
    """Runs the sync cycles for one source server."""

    def __init__(self, components: SyncComponents) -> None:
        self._components = components
        self.status = components.status
        self._capabilities: ServerCapabilities | None = None
        self._has_saved_lists = False
        self._handled_merges: set[str] = set()
        self._errors_by_type: dict[str, Refused] = {}

    async def run(self) -> None:
        """Run sync cycles until cancelled. Raises Refused `database.lock_lost` if the source's lock has been lost."""
        tolerance = Tolerance((Refused,), self._report, BACKOFF._replace(jitter=None))
        # Exports are expensive, so let the server rest for at least as long as the cycle took.
        await periodically(
            self._components.client.source.every_s, self._run_round, rest_factor=1, tolerance=tolerance
        )

    async def _run_round(self) -> Pause | None:
        try:
            await self.run_cycle()
        except Refused as refusal:
            if refusal.code not in TRANSIENT or refusal.code == "database.lock_lost":
                raise
            await self._report(Failure(refusal, is_new=True, pause_s=DATABASE_RETRY_S))
            return Pause(DATABASE_RETRY_S)
        return None

    async def _report(self, failure: Failure) -> None:
        refusal, pause_s = failure.error, failure.pause_s
        if refusal.code == "database.lock_lost":
            raise refusal
        _log.warning("following.waits", code=refusal.code, detail=refusal.detail, pause_s=pause_s)
        await asyncio.to_thread(self._components.status.record_retry, refusal, pause_s)
        self._capabilities = None

    async def run_once(self) -> int:
        """Run one cycle, wait for the ledger, and return the number of changes. An error is also stored in the status.

        Raises:
            Refused: As `run_cycle` and `settle`.
        """
        try:
            change_count = await self.run_cycle()
        except Refused as refusal:
            await asyncio.to_thread(self._components.status.record_retry, refusal, 0.0)
            if refusal.code == FAILED:  # Record the part of the export that arrived.
                await self._components.submitter.settle()
            raise
        await self.settle()
        return change_count

    def open_items(self) -> int:
        """Return the number of the server's open items in the review queue. This blocks."""
        return self._components.submitter.skipped.open_items()

    async def run_cycle(self) -> int:
        """Run one cycle and return the number of changes. Raises Refused if the server, queue or disk fails."""
        components, failure = self._components, None
        if self._capabilities is None:
            self._capabilities = await fetch_capabilities(components.client)
        capabilities, self._errors_by_type = self._capabilities, {}
        await components.submitter.check_pending()
        have_lists_changed = await self._read_lists()
        change_count = await self._for_each_type(
            ["_history"], lambda _: components.deletions.sync(capabilities)
        )
        try:
            change_count += await self._fetch_changes(capabilities)
        except Refused as refusal:
            if refusal.code != FAILED:
                raise
            failure = (
                refusal  # The remaining steps do not depend on the export, and may find what it left out.
            )
        change_count += await self._refetch_merged()
        if have_lists_changed or wall_s() >= await asyncio.to_thread(
            components.state_store.get_value, "again", 0.0
        ):
            change_count += await components.refetcher.retry_unsettled()
            await asyncio.to_thread(components.state_store.set_value, "again", wall_s() + SOON_S)
        due_types = [
            resource_type
            for resource_type in capabilities.types
            if resource_type not in self._errors_by_type and await components.reconciler.is_due(resource_type)
        ]
        change_count += await self._for_each_type(
            due_types,
            lambda resource_type: components.reconciler.compare(
                resource_type, LATER_S if capabilities.reports_deletions(resource_type) else SOON_S
            ),
        )
        if failure is not None:
            raise failure
        await asyncio.to_thread(components.status.record_cycle, self._errors_by_type)
        return change_count

    async def _read_lists(self) -> bool:
        """Read the patient lists, store them for the reviewers' replays, and return whether they changed."""
        patients, state_store = self._components.patients, self._components.state_store
        try:
            have_changed = await patients.read()
        except Refused as refusal:
            if refusal.code == "following.bad_list":
                self._has_saved_lists = False
                await asyncio.to_thread(exclusions.forget_lists, state_store)
            raise
        self._has_saved_lists &= not have_changed
        if not self._has_saved_lists:
            await asyncio.to_thread(exclusions.save_lists, state_store, *patients.lists)
            self._has_saved_lists = True
        return have_changed

    async def _fetch_changes(self, capabilities: ServerCapabilities) -> int:
        """Fetch the changes by export, or by searches if the server does not offer the export after all."""
        components, source = self._components, self._components.client.source
        if source.by == "export" or (source.by == "auto" and capabilities.has_export):
            try:
                return await components.exporter.sync(source.types)
            except ExportUnavailable as refusal:
                if source.by == "export":
                    raise
                if not capabilities.types:
                    advice = "" if source.group else "; if it exports only Groups, name one with --group"
                    raise Refused(
                        refusal.code, f"{refusal.detail}, and the server has no search{advice}"
                    ) from None
                _log.warning("following.searches_instead", detail=refusal.detail)
                self._capabilities = replace(capabilities, has_export=False)
        if not capabilities.types:
            raise Refused("following.unsuited", "the server supports neither $export nor search")
        return await self._for_each_type(capabilities.types, components.poller.poll, raise_if_all_fail=True)

    async def settle(self) -> None:
        """Wait until the ledger has recorded or rejected every submitted batch.

        Raises:
            Refused: As `ChangeSubmitter.settle`. The error is also stored in the status.
        """
        try:
            await self._components.submitter.settle()
        except Refused as refusal:
            await asyncio.to_thread(self._components.status.record_retry, refusal, 0.0)
            raise
        await asyncio.to_thread(self._components.status.record_cycle, self._errors_by_type)

    async def _for_each_type(
        self,
        resource_types: Iterable[str],
        sync_type: Callable[[str], Awaitable[int]],
        *,
        raise_if_all_fail: bool = False,
    ) -> int:
        change_count, success_count, last_error = 0, 0, None
        for resource_type in resource_types:
            try:
                change_count += await sync_type(resource_type)
                success_count += 1
            except Refused as refusal:
                if refusal.code not in _TYPE_ERROR_CODES:
                    raise
                last_error = self._errors_by_type[resource_type] = refusal
                _log.warning(
                    "following.type_left_out", type=resource_type, code=refusal.code, detail=refusal.detail
                )
        if raise_if_all_fail and not success_count and last_error is not None:
            raise last_error
        return change_count

    async def _refetch_merged(self) -> int:
        """Re-read the resources of merged patients, which may now belong to the surviving patient."""
        new_merges = [
            patient
            for patient in self._components.submitter.stats.merged
            if patient not in self._handled_merges
        ]
        change_count = sum(
            [await self._components.refetcher.refetch_patient(patient) for patient in new_merges]
        )
        self._handled_merges.update(new_merges)
        return change_count
