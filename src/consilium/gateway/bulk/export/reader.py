"""Find what one export must contain of each chart: the selected changes, their Provenances, and the deletions."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial

from consilium.database import Database
from consilium.gateway.bulk.export.changes import Baseline, ExportSeries, reference
from consilium.gateway.bulk.export.copies import ExportableEntry, ExportPolicy
from consilium.gateway.bulk.export.deletions import DeletionTracker
from consilium.gateway.bulk.export.selection import Selection
from consilium.gateway.bulk.export.store import ExportRequest
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.provenance import Institutions, Provenances
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import may_read


class ExportReader:
    """Reads the charts of one export, whose `transactionTime` is `transaction_ms`."""

    def __init__(
        self,
        database: Database,
        requester: FhirRequester,
        order: ExportRequest,
        transaction_ms: int,
        institutions: Institutions,
    ) -> None:
        self._may_read = partial(may_read, requester)
        self._scopes = requester.scopes
        self._since_ms, self._transaction_ms = order.since_ms, transaction_ms
        self._policy = ExportPolicy(requester, transaction_ms)
        self._series = ExportSeries(database, requester, order.group)
        self._tracker = DeletionTracker(database, requester, transaction_ms)
        self._selection = Selection(order.types, order.filters, order.elements, order.base, transaction_ms)
        self._provenances = Provenances(institutions, order.base, self._may_read)
        self._institutions = institutions
        self._unsent = set() if order.since_ms else set(institutions.names)
        """The institutions whose Organization the export must add once a Provenance names them."""
        self._is_chained: bool | None = None

    async def read(
        self, patient: bytes, chart: OpenChart | None, *, with_others: bool = True
    ) -> tuple[list[ExportableEntry], list[str]]:
        """Return the entries to export and the references to list as deleted. `chart` is None if it did not open."""
        current = (
            [] if chart is None else [*await self._policy.of(chart), *await self._policy.deletions(chart)]
        )
        current = [one for one in current if with_others or one.entry.decision is None]
        baseline = await self._series.baseline(patient, current, self._since_ms, self._transaction_ms)
        changed = await self._changed(current, baseline)
        readable = [one for one in changed if not one.entry.deleted and self._may_read(one.entry.type)]
        taken = [] if chart is None else await asyncio.to_thread(self._selection.of, chart, readable)
        deletions = [one for one in changed if one.entry.deleted] if self._since_ms else []
        deleted = await self._tracker.update(patient, chart, taken, deletions, baseline.since_ms)
        if absent := set(deleted).difference(reference(one.entry) for one in current):
            await self._series.forget(patient, absent)

        def complete() -> list[ExportableEntry]:
            derived = self._derived(patient, readable if self._selection.has_only_provenance else taken)
            return [self._selection.reduced(one) for one in (*taken, *derived)]

        return await asyncio.to_thread(complete), deleted

    async def _changed(self, current: list[ExportableEntry], baseline: Baseline) -> list[ExportableEntry]:
        since_ms = self._since_ms
        if self._is_chained is None:
            self._is_chained = await self._series.has_transaction_time(since_ms)
        if self._is_chained:
            return [one for one in current if baseline.found_ms[reference(one.entry)] > baseline.since_ms]
        return [one for one in current if not since_ms or one.since_ms > since_ms]

    def _derived(self, patient: bytes, targets: list[ExportableEntry]) -> list[ExportableEntry]:
        """Return the selected Provenances and Organizations. A Provenance has its target's file and deadline."""

        def selected(copies: list[ExportableEntry]) -> list[ExportableEntry]:
            copies = [
                one for one in copies if self._may_read(one.entry.type) and self._scopes.covers(one.entry)
            ]
            return self._selection.of(OpenChart(patient, [one.entry for one in copies], 0), copies)

        provenances = selected(
            [
                replace(target, entry=replace(one, decision=target.entry.decision))
                for target in targets
                for one in self._provenances.of_entries([target.entry])
            ]
        )
        named = self._unsent & {
            each for one in provenances for each in (one.entry.author, self._institutions.own)
        }
        self._unsent -= named
        organizations = [ExportableEntry(self._institutions.organization(one), 0) for one in sorted(named)]
        return provenances + selected(organizations)
