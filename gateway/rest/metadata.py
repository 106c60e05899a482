"""The unauthenticated routes `/fhir/metadata`, `/livez` and `/healthz` (alias `/health`).

Process supervisors should use `/livez`, because restarting the endpoint does not help if its node is down.

Source: FHIR R4 http.html#capabilities.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.core.capability import DeclaredCapabilities, statement
from consilium.gateway.rest.addresses import ROOT, base_of
from consilium.gateway.rest.responses import fhir_response
from consilium.runtime.clock import wall_ms

ALIVE: Final = "/livez"
HEALTH: Final = ("/healthz", "/health")


def routes(
    parts: Sequence[DeclaredCapabilities], health: Callable[[], Awaitable[dict[str, Any]]]
) -> list[web.RouteDef]:
    """Return the metadata and health routes. `health` returns a status object with the key `healthy`."""
    started = instant(wall_ms())

    async def metadata(request: web.Request) -> web.StreamResponse:
        return await fhir_response(request, statement(parts, base_of(request), started))

    async def say(request: web.Request) -> web.StreamResponse:
        told = await health()
        return web.json_response(told, status=200 if told["healthy"] else 503)

    async def live(request: web.Request) -> web.StreamResponse:
        return web.json_response({"alive": True})

    return [
        web.get(f"{ROOT}/metadata", metadata),
        web.get(ALIVE, live),
        *(web.get(path, say) for path in HEALTH),
    ]
