"""Whether what somebody has on their screen may still be read, over HTTP, for the portal's pages.

GET    /staff/charts/PATIENT             a mark of what the asker has open; empty where the chart is closed

Asking decides nothing and opens nothing: the patient's log gets no line.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from aiohttp import web

from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.rest.authentication import Askers
from consilium.gateway.rest.values import answered
from consilium.gateway.staff.routes import ROOT, person

MARK_BYTES: Final = 16


def routes(askers: Askers, charts: Charts) -> list[web.RouteDef]:
    """All of these."""

    async def handle(request: web.Request) -> web.Response:
        asker = await person(request, askers)
        patient = bytes.fromhex(request.match_info["patient"])
        found = next((one for one in charts.opened(asker) if one.patient == patient), None)
        return answered({"mark": mark_of(found) if found else ""})

    return [web.get(f"{ROOT}/charts/{{patient:[0-9a-f]{{32}}}}", handle)]


def mark_of(chart: OpenChart) -> str:
    """The same as long as the same records are in the chart, whichever decision opened them."""
    digest = blake2b(digest_size=MARK_BYTES)
    for entry in sorted(f"{one.type}/{one.id}/{one.version}\n" for one in chart):
        digest.update(entry.encode())
    return digest.hexdigest()
