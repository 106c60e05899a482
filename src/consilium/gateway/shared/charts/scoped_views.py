"""Limit a chart to the resources that a token's granular scopes allow, or that a search for a patient needs.

Every route works on the limited chart, so that searches, counts, chains, includes, operations, exports and
subscriptions reveal nothing else. A view lives as long as its chart.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Final

from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.links import LINK_TYPE
from consilium.gateway.shared.core.requester import Scopes

VIEWS_PER_CHART_MAX: Final = 8
_VIEWS: Final = "scoped views"
_DEMOGRAPHICS: Final = "demographics"


async def scoped(chart: OpenChart, scopes: Scopes) -> OpenChart:
    """Return the same chart as `scoped_view`, but compute it in a thread."""
    return await asyncio.to_thread(scoped_view, chart, scopes) if scopes.restrictions else chart


def scoped_view(chart: OpenChart, scopes: Scopes) -> OpenChart:
    """Return the part of a chart that the scopes allow, or the chart itself if they are not granular."""
    if not (restrictions := scopes.restrictions):
        return chart
    key = (restrictions, chart.is_incomplete)  # A chart shares its index with its incomplete copy.
    views: dict[object, OpenChart] = chart.index.setdefault(_VIEWS, {})
    if (view := views.get(key)) is None:
        if len(views) >= VIEWS_PER_CHART_MAX:
            views.clear()
        view = views[key] = _filter_chart(chart, scopes)
    return view


def demographics_view(chart: OpenChart) -> OpenChart:
    """Return a chart with only its Patients and its links, so that no queued record of another type is added to it."""
    key = (_DEMOGRAPHICS, chart.is_incomplete)
    view: OpenChart | None = chart.index.get(key)
    if view is None:
        view = chart.index[key] = replace(
            chart,
            entries=chart.of_types(["Patient", LINK_TYPE]),
            older={name: versions for name, versions in chart.older.items() if name[0] == "Patient"},
            index={},
            only_types=frozenset({"Patient"}),
        )
    return view


def _filter_chart(chart: OpenChart, scopes: Scopes) -> OpenChart:
    """Return a chart with only the resources whose newest content the scopes allow, and their allowed older
    versions.
    """
    restricted_types = {
        resource_type for resource_type in {entry.type for entry in chart} if scopes.restricts(resource_type)
    }
    entries = [entry for entry in chart if entry.type not in restricted_types or scopes.covers(entry)]
    older_versions = {}
    for key, versions in chart.older.items():
        newest_version = next((version for version in chart.versions(*key) if not version.deleted), None)
        if not scopes.restricts(key[0]) or (newest_version is not None and scopes.covers(newest_version)):
            older_versions[key] = [
                version for version in versions if version.deleted or scopes.covers(version)
            ]
    return OpenChart(
        chart.patient,
        entries,
        chart.until_ms,
        older_versions,
        is_incomplete=chart.is_incomplete,
        is_loading=chart.is_loading,
        has_lost_records=chart.has_lost_records,
        only_types=chart.only_types,
        deferred=chart.deferred,
    )
