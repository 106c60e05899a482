"""A route that lets the portal check whether a displayed chart is still accessible.

    GET    /staff/charts/PATIENT             a hash of the open chart, or empty if it is closed

The check opens no chart and adds nothing to the patient's access log.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from aiohttp import web

from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.rest.authentication import TokenResolver
from consilium.gateway.rest.values import private_json_response
from consilium.gateway.staff.routes import ROOT, person

MARK_BYTES: Final = 16


def routes(askers: TokenResolver, charts: Charts) -> list[web.RouteDef]:
    """Return the chart status route."""

    async def handle(request: web.Request) -> web.Response:
        asker = await person(request, askers)
        patient = bytes.fromhex(request.match_info["patient"])
        found = next((one for one in charts.opened(asker) if one.patient == patient), None)
        return private_json_response({"mark": chart_fingerprint(found) if found else ""})

    return [web.get(f"{ROOT}/charts/{{patient:[0-9a-f]{{32}}}}", handle)]


def chart_fingerprint(chart: OpenChart) -> str:
    """Return a hash of a chart's resource versions, independent of the decisions that allowed them."""
    digest = blake2b(digest_size=MARK_BYTES)
    for entry in sorted(f"{one.type}/{one.id}/{one.version}\n" for one in chart):
        digest.update(entry.encode())
    return digest.hexdigest()
