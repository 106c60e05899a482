"""The endpoint's aiohttp application, with middleware for timeouts, CORS, errors and authorization.

Every `Refused` error becomes an OperationOutcome. Browser applications may call the endpoint from listed origins.

Source: FHIR R4 http.html; fetch.spec.whatwg.org (CORS).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Container, Iterable
from typing import Final, Protocol, runtime_checkable

import structlog
from aiohttp import hdrs, web
from aiohttp.typedefs import Middleware

from consilium.client.rpc.quorum import Quorum
from consilium.formats.input_limits import is_overflow
from consilium.gateway.protocols.rest.addresses import BASE, route_of
from consilium.gateway.protocols.rest.enforcement import GATE, gate_middleware
from consilium.gateway.protocols.rest.files import DEADLINE
from consilium.gateway.protocols.rest.outcomes import (
    RETRY_AFTER_S,
    kind_of,
    outcome,
    outcome_of,
    reportable,
)
from consilium.gateway.protocols.rest.request_limits import check_texts
from consilium.gateway.protocols.rest.responses import (
    BODY_BYTES_MAX,
    encode,
    fhir_response,
    require_readable_body,
)
from consilium.gateway.protocols.rest.route_options import options_of
from consilium.gateway.shared.charts.polling import REQUEST_KEY
from consilium.gateway.shared.gate.gate import Gate
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from consilium.runtime.net.abort import abort_transport
from consilium.runtime.net.http_headers import with_text_headers

HANDLER_TIMEOUT_S: Final = 60.0
"""The timeout for handling a request, including reading its body and waiting for access decisions."""
WRITE_TIMEOUT_S: Final = 60.0
PREFLIGHT_AGE_S: Final = 600
OUTAGE_HEADER: Final = "Outage-Since"
"""The response header that says since when the institution has been cut off, in milliseconds since 1970."""
EXPOSED_HEADERS: Final = (
    "ETag, Last-Modified, Location, Content-Location, Retry-After, WWW-Authenticate, Idempotent-Replayed, "
    f"{OUTAGE_HEADER}"
)
DISCOVERY: Final = frozenset(
    {
        "/fhir/metadata",
        "/fhir/.well-known/smart-configuration",
        "/smart/.well-known/openid-configuration",
        "/smart/keys",
        "/smart/style",
        "/apps/openapi.json",
        "/cds-services",
    }
)
"""The public documents that every origin may read, as SMART requires."""

VARYING_PARAMETERS: Final = frozenset({"_count", "_format", "_lastUpdated", "_since"})
"""Parameters that vary between repeats of the same polling request."""

SLASH: Final = "{slash:/?}"
"""An optional trailing slash for every route. Some clients send `[type]/?query`."""
_PROBES: Final = ("/health", "/healthz", "/livez", "/metrics")
_PATIENT_PATH: Final = re.compile(r"/fhir/Patient/(?:[0-9a-f]{32}){1,2}")
_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
OriginCheck = Callable[[str], Awaitable[bool]]
_ALLOWS_ORIGIN: Final = web.AppKey[OriginCheck]("allows origin")
_log = structlog.get_logger("gateway")


@runtime_checkable
class SlowResponse(Protocol):
    """A response that needs a longer write timeout."""

    def written_s(self, at_least_s: float) -> float:
        """Return the write timeout in seconds."""
        ...


def application(
    routes: Iterable[web.RouteDef],
    *,
    base: str = "",
    origins: Container[str] = (),
    is_registered_origin: OriginCheck | None = None,
    on_request: Callable[[object], object] = lambda protocol: None,
    routing: Middleware | None = None,
    audit: Middleware | None = None,
    gate: Gate | None = None,
    quorum: Quorum | None = None,
) -> web.Application:
    """Build the HTTP application.

    Args:
        routes: The routes of all components.
        base: The public base URL, with `/fhir` and no trailing slash. If empty, it is derived from each request.
        origins: The web origins that CORS allows.
        is_registered_origin: Decides about any other origin.
        on_request: Called with the connection of each request.
        routing: A middleware that may pass a request to another process.
        audit: A middleware that sees each response before it is written.
        gate: The authorization gate. The default checks only tokens.
        quorum: Tells whether the node is cut off. A request then waits for no block, and its response says so.
    """

    async def allows_origin(origin: str) -> bool:
        if origin in origins or "*" in origins:
            return True
        return is_registered_origin is not None and await is_registered_origin(origin)

    @web.middleware
    async def tracing_middleware(request: web.Request, handler: _Handler) -> web.StreamResponse:
        on_request(request.protocol)
        request = with_text_headers(request)
        route = route_of(request)
        method = request.method if route and request.method in hdrs.METH_ALL else "HTTP"
        with tracing.span(f"{method} {route}".strip(), headers=request.headers) as attributes:
            response = await _handle_and_write(request, handler)
            attributes |= {"http.route": route, "http.response.status_code": response.status}
            if response.status >= 500:
                attributes["error.type"] = str(response.status)
            return response

    @web.middleware
    async def outage_middleware(request: web.Request, handler: _Handler) -> web.StreamResponse:
        if quorum is None or route_of(request) in (*DISCOVERY, *_PROBES):
            return await handler(request)
        async with quorum.without_waiting():
            response = await handler(request)
        if (since_ms := quorum.outage_since_ms) is not None and not response.prepared:
            response.headers[OUTAGE_HEADER] = str(since_ms)
        return response

    app = web.Application(
        middlewares=[
            tracing_middleware,
            *filter(None, [routing, audit]),
            _cors_middleware,
            outage_middleware,
            _error_middleware,
            gate_middleware,
        ],
        client_max_size=BODY_BYTES_MAX,
    )
    app[BASE] = base
    app[GATE] = gate or Gate()
    app[_ALLOWS_ORIGIN] = allows_origin
    app.add_routes(
        [
            web.RouteDef(route_def.method, route_def.path + SLASH, route_def.handler, route_def.kwargs)
            for route_def in routes
        ]
    )
    return app


async def _handle_and_write(request: web.Request, handler: _Handler) -> web.StreamResponse:
    """Handle a request and write its response, each with a timeout, so that a stalled client cannot hold resources."""
    timeout_s = options_of(request).timeout_s or HANDLER_TIMEOUT_S
    try:
        async with asyncio.timeout(timeout_s) as deadline:
            DEADLINE.set(deadline)
            response = await handler(request)
    except TimeoutError:
        response = _json_response(
            503, outcome_of("error", "timeout", f"The request timed out after {timeout_s:g} s.")
        )
        response.headers[hdrs.RETRY_AFTER] = str(RETRY_AFTER_S)
        response.force_close()
    write_timeout_s = WRITE_TIMEOUT_S
    if type(response) is not web.Response and isinstance(response, SlowResponse):  # The second check is slow.
        write_timeout_s = response.written_s(WRITE_TIMEOUT_S)
    try:
        async with asyncio.timeout(write_timeout_s):
            await response.prepare(request)
            await response.write_eof()
    except TimeoutError:
        abort_transport(request.transport)
    except ConnectionError:  # The client has disconnected.
        pass
    return response


def polling_key(request: web.Request) -> str:
    """Return a key that identifies repeats of a request, which `polling` uses to detect automated requests."""
    path = request.path.rstrip("/")
    if request.method != hdrs.METH_GET or _PATIENT_PATH.fullmatch(path):
        return ""
    query_pairs = sorted(
        f"{name}={value}" for name, value in request.query.items() if name not in VARYING_PARAMETERS
    )
    return f"{path}?{'&'.join(query_pairs)}"


@web.middleware
async def _error_middleware(request: web.Request, handler: _Handler) -> web.StreamResponse:
    """Check the URL, and convert `Refused` errors and aiohttp's own errors to OperationOutcomes."""
    try:
        check_texts([("the path", request.path), *request.query.items()])
        REQUEST_KEY.set(polling_key(request))
        require_readable_body(request)
        return await handler(request)
    except Refused as refusal:
        return await _error_response(request, refusal)
    except (ArithmeticError, ValueError) as error:
        if not is_overflow(error):
            raise
        _log.warning("gateway.out_of_range", route=route_of(request), error=type(error).__name__)
        reason = "a date or a number is outside the range that this route supports"
        return await _error_response(request, Refused("gateway.bad_request", reason))
    except web.RequestPayloadError:
        reason = "the body does not match its Content-Encoding or Transfer-Encoding"
        response = await _error_response(request, Refused("gateway.bad_request", reason))
        response.force_close()
        return response
    except ConnectionError:
        if request.transport is not None:
            raise
        return await _error_response(request, Refused("gateway.bad_request", "the client has disconnected"))
    except web.HTTPNotFound:
        return await _error_response(
            request, Refused("gateway.not_found", f"nothing is served at {request.path[:200]}")
        )
    except web.HTTPRequestEntityTooLarge:
        error_outcome = outcome_of("error", "too-long", f"The body has more than {BODY_BYTES_MAX} bytes.")
        return _json_response(413, error_outcome)
    except web.HTTPMethodNotAllowed as error:
        allowed_methods = ", ".join(sorted(error.allowed_methods))
        error_outcome = outcome_of(
            "error",
            "not-supported",
            f"The method {request.method} is not allowed at this URL. Use {allowed_methods}.",
        )
        return _json_response(405, error_outcome, {hdrs.ALLOW: allowed_methods})


async def _error_response(request: web.Request, refusal: Refused) -> web.StreamResponse:
    error_status = kind_of(refusal)
    refusal, headers = reportable(refusal)
    if refusal.code == "gateway.no_format":
        return _json_response(error_status.status, outcome(refusal), headers)
    try:
        return await fhir_response(request, outcome(refusal), status=error_status.status, headers=headers)
    except Refused:  # The client accepts none of the supported formats.
        return _json_response(error_status.status, outcome(refusal), headers)


def _json_response(status: int, body: object, headers: dict[str, str] | None = None) -> web.Response:
    """Return a JSON response, ignoring the Accept header."""
    return web.Response(
        status=status, body=encode(body), content_type="application/fhir+json", headers=headers
    )


@web.middleware
async def _cors_middleware(request: web.Request, handler: _Handler) -> web.StreamResponse:
    origin = request.headers.get(hdrs.ORIGIN)
    is_public = route_of(request) in DISCOVERY or options_of(request).allows_any_origin
    if origin is None or not (is_public or await request.app[_ALLOWS_ORIGIN](origin)):
        return await handler(request)
    is_routed = request.match_info.http_exception is None
    if request.method == hdrs.METH_OPTIONS and (
        hdrs.ACCESS_CONTROL_REQUEST_METHOD in request.headers or not is_routed
    ):
        requested_headers = request.headers.get(
            hdrs.ACCESS_CONTROL_REQUEST_HEADERS, "authorization, content-type"
        )
        response: web.StreamResponse = web.Response(status=204)
        response.headers[hdrs.ACCESS_CONTROL_ALLOW_METHODS] = "GET, POST, PUT, PATCH, DELETE"
        response.headers[hdrs.ACCESS_CONTROL_ALLOW_HEADERS] = requested_headers
        response.headers[hdrs.ACCESS_CONTROL_MAX_AGE] = str(PREFLIGHT_AGE_S)
    else:
        response = await handler(request)
    response.headers[hdrs.ACCESS_CONTROL_ALLOW_ORIGIN] = origin
    response.headers[hdrs.ACCESS_CONTROL_EXPOSE_HEADERS] = EXPOSED_HEADERS
    response.headers.add(hdrs.VARY, hdrs.ORIGIN)
    return response
