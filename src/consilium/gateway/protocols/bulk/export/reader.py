"""Determine what an export contains for each chart: the selected changes, their Provenances, and the deletions."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial

from consilium.database import Database
from consilium.gateway.protocols.bulk.export.changes import Baseline, ExportSeries, reference
from consilium.gateway.protocols.bulk.export.copies import ExportableEntry, ExportPolicy
from consilium.gateway.protocols.bulk.export.deletions import DeletionTracker
from consilium.gateway.protocols.bulk.export.selection import Selection
from consilium.gateway.protocols.bulk.export.store import ExportRequest
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.provenance import Institutions, Provenances
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.gate.token_limits import may_read


class ExportReader:
    """Reads the charts of one export, whose `transactionTime` is `transaction_ms`."""

    def __init__(
        self,
        database: Database,
        requester: FhirRequester,
        export_request: ExportRequest,
        transaction_ms: int,
        institutions: Institutions,
        content_reader: ContentReader | None = None,
    ) -> None:
        self._requester, self._content_reader = requester, content_reader
        self._may_read = partial(may_read, requester)
        self._scopes = requester.scopes
        self._since_ms, self._transaction_ms = export_request.since_ms, transaction_ms
        self._policy = ExportPolicy(requester, transaction_ms)
        self._series = ExportSeries(database, requester, export_request.group)
        self._tracker = DeletionTracker(database, requester, transaction_ms)
        self._selection = Selection(
            export_request.types,
            export_request.filters,
            export_request.elements,
            export_request.base,
            transaction_ms,
        )
        self._provenances = Provenances(institutions, export_request.base, self._may_read)
        self._institutions = institutions
        self._unsent_institutions = set() if export_request.since_ms else set(institutions.names)
        """The institutions whose Organization the export must add once a Provenance names them."""
        self._is_chained: bool | None = None

    async def read(
        self, patient: bytes, chart: OpenChart | None, *, with_others: bool = True
    ) -> tuple[list[ExportableEntry], list[str]]:
        """Return the entries to export and the references to list as deleted. `chart` is None if it did not open."""
        current_copies = (
            [] if chart is None else [*await self._policy.of(chart), *await self._policy.deletions(chart)]
        )
        current_copies = [copy for copy in current_copies if with_others or copy.entry.decision is None]
        baseline = await self._series.baseline(patient, current_copies, self._since_ms, self._transaction_ms)
        changed_copies = await self._select_changed(current_copies, baseline)
        readable_copies = [
            copy for copy in changed_copies if not copy.entry.deleted and self._may_read(copy.entry.type)
        ]
        selected_copies = (
            [] if chart is None else await asyncio.to_thread(self._selection.of, chart, readable_copies)
        )
        selected_copies = [await self._with_own_files(copy) for copy in selected_copies]
        deletions = [copy for copy in changed_copies if copy.entry.deleted] if self._since_ms else []
        deleted_references = await self._tracker.update(
            patient, chart, selected_copies, deletions, baseline.since_ms
        )
        if absent_references := set(deleted_references).difference(
            reference(copy.entry) for copy in current_copies
        ):
            await self._series.forget(patient, absent_references)

        def build_output() -> list[ExportableEntry]:
            derived_copies = self._derive_entries(
                patient, readable_copies if self._selection.has_only_provenance else selected_copies
            )
            return [
                self._selection.with_requested_elements(copy) for copy in (*selected_copies, *derived_copies)
            ]

        return await asyncio.to_thread(build_output), deleted_references

    async def _with_own_files(self, copy: ExportableEntry) -> ExportableEntry:
        """Put the files back into one of the institution's own resources, because an export outlives the open chart."""
        if self._content_reader is None or not copy.entry.is_listed or copy.entry.decision is not None:
            return copy
        return replace(copy, entry=await self._content_reader.whole(self._requester, copy.entry))

    async def _select_changed(
        self, current_copies: list[ExportableEntry], baseline: Baseline
    ) -> list[ExportableEntry]:
        since_ms = self._since_ms
        if self._is_chained is None:
            self._is_chained = await self._series.has_transaction_time(since_ms)
        if self._is_chained:
            return [
                copy
                for copy in current_copies
                if baseline.found_ms[reference(copy.entry)] > baseline.since_ms
            ]
        return [copy for copy in current_copies if not since_ms or copy.since_ms > since_ms]

    def _derive_entries(self, patient: bytes, targets: list[ExportableEntry]) -> list[ExportableEntry]:
        """Return the requested Provenances and Organizations for exported resources. A Provenance inherits the deletion
        deadline of its target, and whether it goes into the file of other institutions' records.
        """

        def select_readable(copies: list[ExportableEntry]) -> list[ExportableEntry]:
            copies = [
                copy for copy in copies if self._may_read(copy.entry.type) and self._scopes.covers(copy.entry)
            ]
            return self._selection.of(OpenChart(patient, [copy.entry for copy in copies], 0), copies)

        provenances = select_readable(
            [
                replace(target, entry=replace(provenance, decision=target.entry.decision))
                for target in targets
                for provenance in self._provenances.of_entries([target.entry])
            ]
        )
        named_institutions = self._unsent_institutions & {
            institution
            for provenance in provenances
            for institution in (provenance.entry.author, self._institutions.own_id)
        }
        self._unsent_institutions -= named_institutions
        organizations = [
            ExportableEntry(self._institutions.organization(institution), 0)
            for institution in sorted(named_institutions)
        ]
        return provenances + select_readable(organizations)
