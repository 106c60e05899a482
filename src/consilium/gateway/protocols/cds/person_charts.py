"""Open charts for applications in the way that decision support does (`appkit.person_chart`)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import replace

from consilium.appkit import deaths
from consilium.appkit.person_chart import PersonChart
from consilium.contracts.kernel import classes
from consilium.formats.decision_support import Chart
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.cds.charts import ChartSource, ReadableChart
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused


class PersonCharts:
    """Reads charts with their linked accounts. It keeps one chart source for each set of resource types."""

    def __init__(self, services: Services, cache: OpenCharts) -> None:
        self._services = services
        self._cache = cache
        self._sources: dict[tuple[str, ...], ChartSource] = {}

    async def read(
        self, requester: FhirRequester, patient: bytes, types: Collection[str], with_merged: bool
    ) -> PersonChart:
        """Return a person's records of some types. Raises Refused `gateway.denied` or `gateway.unreachable`."""
        resource_types = tuple(sorted({"Patient", *types}))
        if resource_types not in self._sources:
            source = await asyncio.to_thread(ChartSource, self._services, self._cache, resource_types)
            self._sources[resource_types] = source
        try:
            chart = await self._sources[resource_types].read(requester, patient)
        except TimeoutError:
            raise Refused("gateway.unreachable", "the chart is still being opened") from None
        entries = chart.entries.values()
        request_facts.report(records=[entry.record for entry in entries if entry.record])
        request_facts.report_access(read={patient, *(entry.patient for entry in entries)})
        if chart.merged_only and not with_merged:
            records = [
                record for record, entry in chart.entries.items() if entry.patient not in chart.merged_only
            ]
            own_chart = await asyncio.to_thread(Chart, records, chart.chart.rules, chart.chart.today)
            chart = replace(chart, chart=own_chart)
        return await person_chart_of(self._services, requester, patient, chart, types)


async def person_chart_of(
    services: Services, requester: FhirRequester, patient: bytes, chart: ReadableChart, types: Collection[str]
) -> PersonChart:
    """Add the person's accounts and vital status, and the limits of the requester's roles, to an open chart."""
    accounts = {patient, *(entry.patient for entry in chart.entries.values())}
    accounts |= await services.gate.linked_accounts(patient)
    has_died = await deaths.has_died(
        services.session, services.database, [*accounts, *chart.linked], is_in_chart=chart.is_deceased
    )
    has_all_sensitive = chart.has_all_sensitive and all(
        requester.access.may_read(resource_type, [category])
        for resource_type in set(types) - {"Patient"}
        for category in classes.CLASSES
    )
    return PersonChart(
        chart.chart, frozenset(accounts), tuple(chart.general_gaps), has_all_sensitive, has_died
    )
