"""Add generated Provenance resources and the member institutions' Organization resources to the charts of a search that
needs them.

The additions last for one request. For an include, the gateway generates only the Provenances of the matches on the
current page.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from consilium.gateway.protocols.search.index import TypeIndex, index_of
from consilium.gateway.protocols.search.query import Query, types_of
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.provenance import ORGANIZATION, PROVENANCE, Provenances


def for_matching(charts: Sequence[OpenChart], query: Query, provenances: Provenances) -> list[OpenChart]:
    """Return the charts to match against, with derived Provenances and Organizations added if the query needs them."""
    types = types_of(query)
    if PROVENANCE in types:
        # Chained parameters need the institutions. A search for Organizations must not find them once per chart.
        member_organizations = [] if query.type == ORGANIZATION else provenances.institutions.organizations()
        charts = [
            _extend_chart(chart, [*provenances.of_entries(chart), *member_organizations], types)
            for chart in charts
        ]
    if query.type == ORGANIZATION:
        return [*charts, OpenChart(b"", provenances.institutions.organizations(), 0)]
    return list(charts)


def for_including(
    chart: OpenChart, matches: Sequence[Entry], query: Query, provenances: Provenances
) -> OpenChart:
    """Return the chart in which to resolve `_include` and `_revinclude`, with generated Provenances and Organizations
    added if the query needs them.

    `chart` is one of those that `for_matching` returned.
    """
    types = {rule.type for rule in query.including}
    if PROVENANCE not in types or PROVENANCE in types_of(query):
        return chart
    rules = [rule for rule in query.including if rule.type == PROVENANCE and rule.reverse]
    needs_all = any(
        rule.iterate or any(parameter.name != "target" for parameter in rule.parameters) for rule in rules
    )
    derived_provenances = provenances.of_entries(chart if needs_all else matches)
    return _extend_chart(chart, [*derived_provenances, *provenances.institutions.organizations()], types)


def _extend_chart(chart: OpenChart, added_entries: Sequence[Entry], types: Iterable[str]) -> OpenChart:
    """Return a chart with more entries. It shares the original's indexes for those `types` that are unchanged."""
    shared_indexes = {
        (TypeIndex, resource_type): index_of(chart, resource_type)
        for resource_type in types
        if resource_type not in (PROVENANCE, ORGANIZATION)
    }
    return OpenChart(chart.patient, [*chart, *added_entries], chart.until_ms, chart.older, shared_indexes)
