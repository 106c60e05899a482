"""The middleware that passes every response through the authorization gate.

A route is closed by default: its response is withheld unless the gate admitted the request, or OPEN_ROUTES lists it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import structlog
from aiohttp import hdrs, web

from consilium.gateway.protocols.rest.addresses import ROOT, route_of
from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.gateway.shared.charts.locating import not_found_error
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate import disclosures
from consilium.gateway.shared.gate.gate import Gate
from consilium.ledger.errors import Refused

GATE: Final = web.AppKey("gate", Gate)
ADMITTED: Final = web.RequestKey("admitted", FhirRequester)
"""The request key that holds the requester once the authorization gate has admitted the request."""
HAS_NO_DATA: Final = web.RequestKey("has no data", bool)
"""Set for a response that needs no access token: that of an application's public route, or an error."""

_NO_DATA: Final = "It has no data about patients."
_LOGIN: Final = "It is a step of OAuth 2.0, which has its own authentication."
OPEN_ROUTES: Final[Mapping[str, str]] = {
    "/fhir/metadata": _NO_DATA,
    "/fhir/.well-known/smart-configuration": _NO_DATA,
    "/smart/.well-known/openid-configuration": _NO_DATA,
    "/smart/keys": _NO_DATA,
    "/smart/style": _NO_DATA,
    "/apps/openapi.json": _NO_DATA,
    "/cds-services": _NO_DATA,
    "/health": _NO_DATA,
    "/healthz": _NO_DATA,
    "/livez": _NO_DATA,
    "/metrics": _NO_DATA,
    "/smart/apps/requests/{request}": "It describes an application, and an approval has the patient's signature.",
    "/smart/apps/return": _LOGIN,
    "/smart/authorize": _LOGIN,
    "/smart/callback": _LOGIN,
    "/smart/demo": _LOGIN,
    "/smart/introspect": _LOGIN,
    "/smart/launch": _LOGIN,
    "/smart/logout": _LOGIN,
    "/smart/patient": _LOGIN,
    "/smart/revoke": _LOGIN,
    "/smart/token": _LOGIN,
    "/fhir/notifications": "A binding token authenticates the WebSocket, and the gate checks each notification.",
    "/staff/declarations/{code}": "The code authenticates the second clinician, who may work elsewhere.",
}
"""The routes that need no access token, each with the reason."""

_log = structlog.get_logger("gateway")


def is_read(request: web.Request) -> bool:
    """Return whether a request reads data: a GET, a search, an operation such as `$everything`, or a CDS hook."""
    if request.method in (hdrs.METH_GET, hdrs.METH_HEAD):
        return True
    parent_path, _, last_segment = request.path.rstrip("/").rpartition("/")
    return last_segment == "_search" or last_segment.startswith("$") or parent_path == "/cds-services"


@web.middleware
async def gate_middleware(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Check a response with the gate before sending it.

    If the gate withholds the response to a write, the write has already happened, so only the body is removed.
    """
    with disclosures.collecting() as declared_resources:
        response = await handler(request)
    request_facts.report(
        patients=sorted(disclosure.patient for disclosure in declared_resources if disclosure.patient)
    )
    requester = request.get(ADMITTED)
    if requester is None:
        if declared_resources or not (route_of(request) in OPEN_ROUTES or HAS_NO_DATA in request):
            _log.error("gateway.gate_bypassed", route=route_of(request))
            raise Refused("gateway.unauthorised", "the request did not pass the authorization gate")
        return response
    is_read_request = is_read(request)
    is_search = is_read_request and "id" not in request.match_info
    if not await request.app[GATE].withheld(
        requester, declared_resources, is_search=is_search, is_write=not is_read_request
    ):
        return response
    if is_read_request:
        resource_type = (
            "Binary" if request.path.startswith(f"{ROOT}/Binary/") else request.match_info.get("type")
        )
        if not is_search and resource_type and resource_type != "Patient":
            request_facts.report_refusal(
                disclosure.patient for disclosure in declared_resources if disclosure.patient
            )
            raise not_found_error(resource_type, request.match_info["id"])
        raise Refused("gateway.denied")
    retained_headers: dict[str, str] = {
        name: response.headers[name] for name in (hdrs.ETAG, hdrs.LOCATION) if name in response.headers
    }
    return web.Response(status=response.status, headers={**retained_headers, **PRIVATE})
