"""The node's HTTP server: JSON-RPC 2.0 at `/rpc` (POST or WebSocket), `/livez`, `/healthz` and `/metrics`.

All input is bounded before it is processed: connections (`entrance`, `clients`), time to the first headers, body
size and time, messages, and requests in flight. Three checks stop a web page in the institution's browser from
using the node. The body must be `application/json`, which a cross-site form cannot send. `Origin` must be this
node's or on the allowlist. `Host` must be an IP address, a loopback name or on the allowlist, which defeats DNS
rebinding. Privileged methods need the bearer token even on loopback, because other users share it. In strict mode,
every request from another machine, a proxy or another site's page needs the token, except for the health probes.

Source: fetch.spec.whatwg.org (CORS); RFC 9110 (HTTP), RFC 6455 (WebSocket), RFC 6750 (bearer tokens).
"""

from __future__ import annotations

import asyncio
import hmac
import ipaddress
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import cache, lru_cache
from typing import Any, Final

import msgspec
import structlog
from aiohttp import WSCloseCode, hdrs, web

from consilium.client.rpc.streaming import PARTIAL_HEADER, SIGNATURE_HEADER
from consilium.client.rpc.values import encode_json
from consilium.config.sections.node import RPC_RELOADABLE_KEYS, RpcSection
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.metrics.registry import CONTENT_TYPE, Metrics
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.clients import Client, Clients
from consilium.node.rpc.dispatch import (
    Caller,
    Dispatcher,
    Method,
)
from consilium.node.rpc.jsonrpc import refusal_response
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.openrpc import OPENRPC_PATH, openrpc_document
from consilium.node.rpc.outdated_clients import is_unversioned_package
from consilium.node.rpc.streams import Route
from consilium.node.rpc.subscriptions import (
    CLOSE_TIMEOUT_S,
    HEARTBEAT_S,
    Session,
)
from consilium.runtime.net.abort import abort_transport
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.http_headers import with_text_headers
from consilium.runtime.net.http_listener import HttpListener
from consilium.runtime.net.listener import PortListener, is_address
from consilium.runtime.retry import RetryLater

PATH: Final = "/rpc"
KEEPALIVE_TIMEOUT_S: Final = 60.0
BODY_TIMEOUT_S: Final = 60.0
COMPRESSED_BYTES_MIN: Final = 16 * 1024
COMPRESSED_BYTES_MAX: Final = 1024 * 1024
WRITE_TIMEOUT_S: Final = 60.0
SMALL_RESPONSE_BYTES_MAX: Final = 16 * 1024
"""A response of this size stays far below the limit at which a transport makes its writer wait."""
SHUTDOWN_TIMEOUT_S: Final = 5.0
BUSY_RETRY_MS: Final = 1_000
PREFLIGHT_AGE_S: Final = 600
ADDRESSES_CACHED_MAX: Final = 256
"""The number of client addresses and host names whose classification is cached, because parsing them is slow."""
ORIGIN: Final = web.RequestKey("origin", str)
"""The request key that holds an allowlisted cross-origin `Origin`."""
LOOPBACK_NAMES: Final = frozenset({"localhost", "ip6-localhost"})
PROBES: Final = frozenset({"/livez", "/healthz"})
"""The health probe paths, which bypass the host, origin and connection limit checks."""
FORWARDING_HEADERS: Final = (
    "Forwarded",
    "Via",
    "X-Forwarded-For",
    "X-Forwarded-Host",
    "X-Forwarded-Proto",
    "X-Real-IP",
)
"""The headers by which a proxy on this machine shows that a request came from elsewhere."""


_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
_log = structlog.get_logger("rpc")
_is_address = lru_cache(maxsize=ADDRESSES_CACHED_MAX)(is_address)


class RpcServer:
    """A node's RPC server. `start` listens and returns the port, and `stop` gives running calls time to finish."""

    def __init__(
        self,
        api: NodeApi,
        section: RpcSection,
        token: str,
        *,
        metrics: Metrics,
        on_broken: Callable[[InvariantBroken], None],
        methods: Mapping[str, Method] = METHODS,
        streams: Sequence[Route] = (),
        serves_metrics: bool = True,
        refuses_outdated: bool = False,
        requires_remote_token: bool = False,
    ) -> None:
        self._requires_remote_token = requires_remote_token
        self._serves_metrics = serves_metrics
        self._api = api
        self._streams = (*streams, Route("GET", OPENRPC_PATH, self._openrpc, is_public=True))
        self._encoded_openrpc = cache(lambda: encode_json(openrpc_document(methods)))
        self._section = section
        self._refuses_outdated = refuses_outdated
        self._token = token.encode()
        self._metrics = metrics
        self._dispatcher = Dispatcher(
            api,
            methods,
            metrics=metrics,
            in_flight_max=section.in_flight_max,
            batch_requests_max=section.batch_requests_max,
            on_broken=on_broken,
        )
        self._sessions: dict[Session, None] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._clients = Clients(section.connections_max)
        self._runner: web.AppRunner | None = None
        self._listener: HttpListener | None = None
        self._certificate: Certificate | None = None
        self._certificate_watch: asyncio.Task[None] | None = None
        self.port = 0

    async def start(self) -> int:
        """Start listening, and return the port.

        Raises OSError if the address is in use, or Refused if the TLS files are invalid.
        """
        app = web.Application(middlewares=[self._guard], client_max_size=self._section.body_bytes_max)
        app.router.add_post(PATH, self._post)
        app.router.add_get(PATH, self._socket, allow_head=False)
        app.router.add_options(PATH, self._preflight)
        app.router.add_get("/livez", self._alive)
        app.router.add_get("/healthz", self._health)
        if self._serves_metrics:
            is_private = self._section.require_token
            app.router.add_get(
                "/metrics", self._require_token(self._exposition) if is_private else self._exposition
            )
        for route in self._streams:
            handler = route.handler if route.is_public else self._require_token(route.handler)
            app.router.add_route(route.method, route.path, handler)
        for path in dict.fromkeys(route.path for route in self._streams if route.is_public):
            app.router.add_options(path, self._preflight)
        app.on_response_prepare.append(_add_cors_headers)
        self._runner = web.AppRunner(
            app,
            access_log=None,
            keepalive_timeout=KEEPALIVE_TIMEOUT_S,
            shutdown_timeout=SHUTDOWN_TIMEOUT_S,
            auto_decompress=False,
        )
        await self._runner.setup()
        server = self._runner.server
        if server is None:
            raise RuntimeError("aiohttp did not create a server")
        section = self._section
        if section.tls_certificate:
            self._use_certificate(Certificate(section.tls_certificate, section.tls_key))
        self._listener = HttpListener(
            server, PortListener("rpc", section.host, section.port), self._certificate
        )
        self._listener.open()
        self.port = self._listener.port
        return self.port

    async def take(self, section: RpcSection) -> None:
        """Apply the keys in `RPC_RELOADABLE_KEYS` without closing open connections. If the new certificate does not
        load, the server keeps the current one (see `Certificate`), or stays on plain HTTP."""
        chain_file, key_file = section.tls_certificate, section.tls_key
        if not chain_file:
            self._use_certificate(None)
        elif self._certificate is not None:
            await asyncio.to_thread(self._certificate.take, chain_file, key_file)
        else:
            try:
                self._use_certificate(await asyncio.to_thread(Certificate, chain_file, key_file))
            except Refused as refusal:
                _log.warning(
                    "rpc.certificate_not_taken", files=(chain_file, key_file), problem=refusal.detail
                )
                chain_file, key_file = "", ""
        reloaded_settings = {name: getattr(section, name) for name in RPC_RELOADABLE_KEYS}
        self._section = msgspec.structs.replace(
            self._section, **{**reloaded_settings, "tls_certificate": chain_file, "tls_key": key_file}
        )
        self._clients.clients_max = section.connections_max
        self._dispatcher.in_flight_max = section.in_flight_max
        self._dispatcher.batch_requests_max = section.batch_requests_max

    def _use_certificate(self, certificate: Certificate | None) -> None:
        """Use this certificate for new connections, or plain HTTP if it is None."""
        if self._certificate_watch is not None:
            self._certificate_watch.cancel()
        self._certificate, self._certificate_watch = certificate, None
        if certificate is not None:
            self._certificate_watch = asyncio.create_task(certificate.watch(), name="rpc.certificate")
        if self._listener is not None:
            self._listener.certificate = certificate

    def status(self) -> dict[str, Any]:
        """Return the number of `connections`, and in `certificate` any reason why the certificate files are not in
        use.
        """
        server = self._runner.server if self._runner is not None else None
        return {
            "connections": len(server.connections) if server is not None else 0,
            "certificate": self._certificate.problem if self._certificate is not None else "",
        }

    async def stop(self) -> None:
        """Stop accepting connections, notify subscribers, and close once running calls end or SHUTDOWN_TIMEOUT_S
        passes.
        """
        listener, self._listener = self._listener, None
        if listener is not None:
            await listener.close()
        if self._certificate_watch is not None:
            self._certificate_watch.cancel()
        close_calls = [
            session.close("rpc.shutting_down", "", WSCloseCode.GOING_AWAY) for session in self._sessions
        ]
        await asyncio.gather(*close_calls, return_exceptions=True)
        if self._runner is not None:
            await self._runner.cleanup()
        self._runner = None

    @web.middleware
    async def _guard(self, request: web.Request, handler: _Handler) -> web.StreamResponse:
        """Apply the connection limit and the host and origin checks to every request."""
        request = with_text_headers(request)
        if self._listener is not None:
            self._listener.record_request(request.protocol)
        server = self._runner.server if self._runner is not None else None
        if self._serves_metrics:
            self._metrics.rpc_connections(len(server.connections) if server is not None else 0)
        client = self._client(request)
        if client is None:
            response = await handler(request) if request.path in PROBES else _too_many_connections()
            response.force_close()
            return response
        with client:
            return await self._check_and_handle(request, handler)

    def _client(self, request: web.Request) -> Client | None:
        """Return the request's client, or None if no connection slot is available."""
        protocol, transport = request.protocol, request.transport
        return self._clients.enter(
            protocol,
            transport.close if transport is not None else lambda: None,
            is_own=_is_loopback(request.remote) or self._privileged(request),
            is_socket=hdrs.UPGRADE in request.headers,
        )

    async def _check_and_handle(self, request: web.Request, handler: _Handler) -> web.StreamResponse:
        if request.path in PROBES:
            return await handler(request)
        try:
            self._check_host(request)
            if (origin := self._check_origin(request)) is not None:
                request[ORIGIN] = origin
        except Refused as refusal:
            return _refusal(refusal, 403)
        if self._lacks_remote_token(request):
            detail = "this node is in strict mode: send its token, or use its portal listener"
            return _refusal(Refused("rpc.unauthorised", detail), 401)
        return await self._write_response(request, await handler(request))

    async def _write_response(self, request: web.Request, response: web.StreamResponse) -> web.StreamResponse:
        """Write the response with a timeout, so that a client that does not read cannot hold memory."""
        if isinstance(response, web.WebSocketResponse):
            return response
        try:
            async with nullcontext() if _fits_buffer(request, response) else asyncio.timeout(WRITE_TIMEOUT_S):
                await response.prepare(request)
                await response.write_eof()
        except TimeoutError:
            abort_transport(request.transport)
        except ConnectionError:  # The client has disconnected.
            pass
        return response

    def _check_host(self, request: web.Request) -> None:
        host = request.host.strip().lower()
        name = host[1 : host.find("]")] if host.startswith("[") else host.rsplit(":", 1)[0]
        if name in LOOPBACK_NAMES or name in self._section.hosts or "*" in self._section.hosts:
            return
        if not _is_address(name):
            raise Refused("rpc.forbidden_host", f"Host: {name[:100]}; see rpc.hosts")

    def _check_origin(self, request: web.Request) -> str | None:
        origin = request.headers.get(hdrs.ORIGIN)
        if origin is None or "*" in self._section.cors_origins or origin in self._section.cors_origins:
            return origin
        if origin in self._own_origins(request):
            return None  # A same-origin page needs no CORS headers.
        raise Refused("rpc.forbidden_host", f"Origin: {origin[:100]}; see rpc.cors_origins")

    def _own_origins(self, request: web.Request) -> set[str]:
        """Return the origins of this node's own pages for the validated host. A TLS proxy may front plain HTTP."""
        schemes = ("https",) if self._section.tls_certificate else ("http", "https")
        return {f"{scheme}://{request.host.strip().lower()}" for scheme in schemes}

    def _privileged(self, request: web.Request) -> bool:
        scheme, _, presented_token = request.headers.get(hdrs.AUTHORIZATION, "").partition(" ")
        return scheme.lower() == "bearer" and hmac.compare_digest(
            presented_token.strip().encode(), self._token
        )

    def _lacks_remote_token(self, request: web.Request) -> bool:
        """Return whether strict mode rejects the request. A browser cannot send a token with a CORS preflight."""
        if not self._requires_remote_token or request.method == hdrs.METH_OPTIONS:
            return False
        is_local = _is_loopback(request.remote) and request.get(ORIGIN) in (None, *self._own_origins(request))
        is_forwarded = any(header in request.headers for header in FORWARDING_HEADERS)
        return (is_forwarded or not is_local) and not self._privileged(request)

    def _require_token(self, handler: _Handler) -> _Handler:
        async def guarded_handler(request: web.Request) -> web.StreamResponse:
            if not self._privileged(request):
                return _refusal(Refused("rpc.unauthorised", f"{request.path} needs the node's token"), 401)
            return await handler(request)

        return guarded_handler

    async def _post(self, request: web.Request) -> web.StreamResponse:
        if request.content_type != "application/json" or hdrs.CONTENT_ENCODING in request.headers:
            return _refusal(Refused("rpc.unsupported_media", f"Content-Type: {request.content_type}"), 415)
        try:
            async with nullcontext() if request.content.is_eof() else asyncio.timeout(BODY_TIMEOUT_S):
                raw = await request.read()
        except web.HTTPRequestEntityTooLarge:
            detail = f"at most {self._section.body_bytes_max} bytes"
            return _refusal(Refused("rpc.request_too_large", detail), 413)
        except TimeoutError:
            return _refusal(
                Refused("rpc.timeout", f"the body did not arrive within {BODY_TIMEOUT_S:g} s"), 408
            )
        except ConnectionError:
            # The client disconnected mid-body. Do not log a stack trace.
            return web.Response(status=400)
        is_outdated = self._refuses_outdated and is_unversioned_package(request.headers)
        response_body = await self._dispatcher.answer(
            raw, Caller(self._privileged(request), is_outdated=is_outdated)
        )
        if response_body is None:
            return web.Response(status=204)
        response = web.Response(
            body=response_body, content_type="application/json", zlib_executor_size=COMPRESSED_BYTES_MIN
        )
        # Only browsers send an origin. They may be on a slow connection, and other clients would only lose time.
        if (
            hdrs.ORIGIN in request.headers
            and COMPRESSED_BYTES_MIN < len(response_body) <= COMPRESSED_BYTES_MAX
        ):
            response.enable_compression()
        return response

    async def _socket(self, request: web.Request) -> web.StreamResponse:
        socket = web.WebSocketResponse(
            timeout=CLOSE_TIMEOUT_S,
            heartbeat=HEARTBEAT_S,
            max_msg_size=self._section.body_bytes_max,
            decode_text=False,
        )
        if not socket.can_prepare(request):
            upgrade_response = _refusal(
                Refused("rpc.websocket_needed", "GET /rpc is for WebSockets; POST JSON instead"), 426
            )
            upgrade_response.headers[hdrs.UPGRADE] = "websocket"
            return upgrade_response
        transport = request.transport
        if self._listener is None or transport is None:
            return _refusal(RetryLater("rpc.shutting_down", "", BUSY_RETRY_MS), 503)
        await socket.prepare(request)
        session = Session(
            socket,
            transport,
            self._dispatcher,
            self._api,
            self._metrics,
            privileged=self._privileged(request),
            in_flight_max=self._section.connection_in_flight_max,
            subscriptions_max=self._section.subscriptions_max,
            slow_timeout_s=self._section.slow_subscriber_timeout_ms / 1_000,
        )
        self._sessions[session] = None
        self._clients.follow(
            request.protocol, lambda: session.quiet_since_s, lambda: self._close_idle(session)
        )
        try:
            await session.run()
        finally:
            del self._sessions[session]
        return socket

    def _close_idle(self, session: Session) -> None:
        """Close an idle WebSocket to free its slot."""
        close_task = asyncio.create_task(
            session.close(
                "rpc.busy", "the idle connection was closed to free its slot", WSCloseCode.TRY_AGAIN_LATER
            )
        )
        self._closing.add(close_task)
        close_task.add_done_callback(self._closing.discard)

    async def _preflight(self, request: web.Request) -> web.StreamResponse:
        headers = {
            "Access-Control-Allow-Methods": "GET, POST",
            "Access-Control-Allow-Headers": f"authorization, content-type, range, {SIGNATURE_HEADER.lower()}",
            "Access-Control-Max-Age": str(PREFLIGHT_AGE_S),
        }
        return web.Response(status=204, headers=headers)

    async def _alive(self, request: web.Request) -> web.StreamResponse:
        """Report only that the process responds, so that an orchestrator does not restart a node that is merely
        unhealthy.
        """
        return web.json_response({"alive": True})

    async def _health(self, request: web.Request) -> web.StreamResponse:
        healthy, reason = self._api.healthy()
        body = msgspec.json.encode({"healthy": healthy, "reason": reason})
        return web.Response(status=200 if healthy else 503, body=body, content_type="application/json")

    async def _openrpc(self, request: web.Request) -> web.StreamResponse:
        document = await asyncio.to_thread(self._encoded_openrpc)
        return web.Response(body=document, content_type="application/json")

    async def _exposition(self, request: web.Request) -> web.StreamResponse:
        return web.Response(body=self._metrics.exposition(), headers={hdrs.CONTENT_TYPE: CONTENT_TYPE})


def _fits_buffer(request: web.Request, response: web.StreamResponse) -> bool:
    """Return whether a response can be written without waiting for the client, so that it needs no timer."""
    body, transport = response.body if isinstance(response, web.Response) else None, request.transport
    is_small = isinstance(body, bytes) and len(body) <= SMALL_RESPONSE_BYTES_MAX
    return is_small and transport is not None and not transport.get_write_buffer_size()


def _too_many_connections() -> web.Response:
    """Return the response for a client beyond the connection limit."""
    return web.Response(status=503, text="too many connections\n", headers={hdrs.RETRY_AFTER: "1"})


@lru_cache(maxsize=ADDRESSES_CACHED_MAX)
def _is_loopback(address: str | None) -> bool:
    """Return whether the caller is a program on this machine."""
    return address is not None and ipaddress.ip_address(address.partition("%")[0]).is_loopback


def _refusal(refusal: Refused, status: int) -> web.Response:
    """Return a JSON-RPC error with a null id, for a request that was rejected before parsing."""
    return web.Response(
        status=status, body=encode_json(refusal_response(refusal, None)), content_type="application/json"
    )


async def _add_cors_headers(request: web.Request, response: web.StreamResponse) -> None:
    """Add CORS headers for an allowlisted origin, including on streamed responses."""
    origin = request.get(ORIGIN)
    if origin is not None:
        response.headers["Access-Control-Allow-Origin"] = origin
        response.headers["Access-Control-Expose-Headers"] = f"{PARTIAL_HEADER}, {hdrs.CONTENT_RANGE}"
        response.headers["Vary"] = hdrs.ORIGIN
