"""Add derived Provenances and member institutions to the charts of a search that can reach them.

The additions last for one request. An include derives only the Provenances of the page's matches.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.charts.provenance import ORGANIZATION, PROVENANCE, Provenances
from consilium.gateway.search.index import TypeIndex, index_of
from consilium.gateway.search.query import Query, types_of


def for_matching(charts: Sequence[OpenChart], query: Query, provenances: Provenances) -> list[OpenChart]:
    """Return the charts in which to look for matches."""
    types = types_of(query)
    if PROVENANCE in types:
        # The institutions are here for chains. They must not match once for each chart.
        members = [] if query.type == ORGANIZATION else provenances.institutions.organizations()
        charts = [_extended(one, [*provenances.of_entries(one), *members], types) for one in charts]
    if query.type == ORGANIZATION:
        return [*charts, OpenChart(b"", provenances.institutions.organizations(), 0)]
    return list(charts)


def for_including(
    chart: OpenChart, matched: Sequence[Entry], query: Query, provenances: Provenances
) -> OpenChart:
    """Return the chart in which to resolve includes. `chart` is one of those that `for_matching` returned."""
    types = {rule.type for rule in query.including}
    if PROVENANCE not in types or PROVENANCE in types_of(query):
        return chart
    rules = [rule for rule in query.including if rule.type == PROVENANCE and rule.reverse]
    needs_all = any(rule.again or any(one.name != "target" for one in rule.parameters) for rule in rules)
    derived = provenances.of_entries(chart if needs_all else matched)
    return _extended(chart, [*derived, *provenances.institutions.organizations()], types)


def _extended(chart: OpenChart, added: Sequence[Entry], types: Iterable[str]) -> OpenChart:
    """Return a chart with more entries. It shares the original's indexes for those `types` that are unchanged."""
    shared = {
        (TypeIndex, one): index_of(chart, one) for one in types if one not in (PROVENANCE, ORGANIZATION)
    }
    return OpenChart(chart.patient, [*chart, *added], chart.until_ms, chart.older, shared)
