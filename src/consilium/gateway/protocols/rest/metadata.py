"""The unauthenticated routes `/fhir/metadata`, `/livez` and `/healthz` (alias `/health`).

Process supervisors should use `/livez`, because restarting the endpoint does not help if its node is down.

Source: FHIR R4 http.html#capabilities.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, Protocol

from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.protocols.rest.addresses import ROOT, base_of
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.rest.route_capabilities import capabilities_of
from consilium.gateway.shared.core.capability import Capability, DeclaredCapabilities, statement
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

ALIVE: Final = "/livez"
HEALTH: Final = ("/healthz", "/health")
MODES: Final = ("full", "normative")
WEBSOCKET_EXTENSION: Final = "http://hl7.org/fhir/StructureDefinition/capabilitystatement-websocket"


class Applications(Protocol):
    """The installed applications. The CapabilityStatement lists the operations of those that the network runs."""

    @property
    def capabilities(self) -> Mapping[str, DeclaredCapabilities]:
        """Each application's operations."""

    async def running(self) -> frozenset[str]:
        """Return the names of the applications that the network runs."""


def routes(
    declared_capabilities: Sequence[DeclaredCapabilities],
    other_routes: Iterable[web.RouteDef],
    health: Callable[[], Awaitable[dict[str, Any]]],
    applications: Applications | None = None,
) -> list[web.RouteDef]:
    """Return the metadata and health routes.

    The CapabilityStatement lists an interaction or operation of `declared_capabilities` only if one of the
    `other_routes` serves it. `health` returns a status object with the key `healthy`.
    """
    start_time = instant(wall_ms())
    routed_capabilities = {capability for route in other_routes for capability in capabilities_of(route)}
    served_capabilities = [
        component_capabilities.limited_to(routed_capabilities)
        for component_capabilities in declared_capabilities
    ]

    @lru_cache(maxsize=1)
    def statement_at(base: str, running_applications: frozenset[str]) -> dict[str, Any]:
        websocket = {"url": WEBSOCKET_EXTENSION, "valueUri": f"ws{base.removeprefix('http')}/notifications"}
        extensions = [websocket] if Capability("Subscription", "create") in routed_capabilities else []
        server_capabilities = DeclaredCapabilities(details={"": {"extension": extensions}})
        application_capabilities = (
            [applications.capabilities[name] for name in sorted(running_applications)] if applications else []
        )
        return statement(
            [*served_capabilities, *application_capabilities, server_capabilities], base, start_time
        )

    async def metadata(request: web.Request) -> web.StreamResponse:
        for mode in request.query.getall("mode", ()):
            if mode not in MODES:
                raise Refused("gateway.bad_request", f"mode={mode[:100]} is not supported; use mode=full")
        running_applications = await applications.running() if applications else frozenset()
        return await fhir_response(request, statement_at(base_of(request), running_applications))

    async def report_health(request: web.Request) -> web.StreamResponse:
        health_status = await health()
        return web.json_response(health_status, status=200 if health_status["healthy"] else 503)

    async def report_alive(request: web.Request) -> web.StreamResponse:
        return web.json_response({"alive": True})

    return [
        web.get(f"{ROOT}/metadata", metadata),
        web.get(ALIVE, report_alive),
        *(web.get(path, report_health) for path in HEALTH),
    ]
