"""Limit a chart to the resources that a token's granular scopes allow.

Every route works on the limited chart, so that searches, counts, chains, includes, operations, exports and
subscriptions reveal nothing else. A view lives as long as its chart.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.core.requester import Scopes

VIEWS_PER_CHART_MAX: Final = 8
_VIEWS: Final = "scoped views"


async def scoped(chart: OpenChart, scopes: Scopes) -> OpenChart:
    """Return `scoped_view`, and compute it in a thread."""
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
        view = views[key] = _filtered(chart, scopes)
    return view


def _filtered(chart: OpenChart, scopes: Scopes) -> OpenChart:
    """Keep a resource if its newest content is allowed, with those older versions that are allowed too."""
    restricted = {kind for kind in {one.type for one in chart} if scopes.restricts(kind)}
    entries = [one for one in chart if one.type not in restricted or scopes.covers(one)]
    older = {}
    for key, versions in chart.older.items():
        newest = next((one for one in chart.versions(*key) if not one.deleted), None)
        if not scopes.restricts(key[0]) or (newest is not None and scopes.covers(newest)):
            older[key] = [one for one in versions if one.deleted or scopes.covers(one)]
    return OpenChart(chart.patient, entries, chart.until_ms, older, is_incomplete=chart.is_incomplete)
