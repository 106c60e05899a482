"""Make the workers answer as one gateway: forward writes, and combine all workers' health and metrics."""

from __future__ import annotations

import asyncio
import io
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import aiohttp
from aiohttp import hdrs, web
from aiohttp.typedefs import Middleware
from multidict import CIMultiDict, MultiMapping
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from yarl import URL

from consilium.appkit.policy.operations import OperationClass
from consilium.gateway.app.workers.messages import WorkerAddress
from consilium.gateway.app.workers.reports import combined_health, combined_metrics
from consilium.gateway.protocols.rest.addresses import is_from_worker, route_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, bearer
from consilium.gateway.protocols.rest.metadata import HEALTH
from consilium.gateway.protocols.rest.outcomes import RETRY_AFTER_S, outcome
from consilium.gateway.protocols.rest.responses import CONTENT_CODINGS, JSON
from consilium.gateway.protocols.rest.route_classes import route_class
from consilium.gateway.protocols.rest.route_options import options_of
from consilium.gateway.protocols.writes.incoming import BODY_BYTES_MAX
from consilium.gateway.protocols.writes.uploads import is_raw_upload
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

CLIENT_ADDRESS: Final = "Consilium-Client-Address"
"""The header with the address of a forwarded request's client. Only a request from another worker is trusted."""
SMALL_BODY_BYTES: Final = 64 * 1024
"""A larger body is read only if the request has a valid token."""
FORWARDED_AT_ONCE_MAX: Final = 256
"""The number of connections to each other worker. Further requests wait, until the handler's timeout."""
RECONNECT: Final = Retry(first_s=0.05, max_s=0.5, within_s=20.0)
"""How long a write waits for a write worker that is being replaced."""
REPORT_TIMEOUT_S: Final = 6.0
KEEPALIVE_S: Final = 30.0
"""It is shorter than the server's, so that a worker never reuses a connection that the other is closing."""
FORWARDED_CLASSES: Final = (OperationClass.WRITE, OperationClass.DELETE)
_READ_METHODS: Final = (hdrs.METH_GET, hdrs.METH_HEAD)
_CONNECTION_HEADERS: Final = frozenset(
    {"connection", "content-length", "expect", "keep-alive", "te", "transfer-encoding", "upgrade"}
)

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class WorkerRouter:
    """One worker's connections to all workers of its gateway. Create it on the event loop."""

    def __init__(self, own_address: WorkerAddress, workers: Sequence[WorkerAddress]) -> None:
        self._own_address = own_address
        self._sessions = {
            worker: aiohttp.ClientSession(
                connector=aiohttp.UnixConnector(
                    worker.socket_path, keepalive_timeout=KEEPALIVE_S, limit=FORWARDED_AT_ONCE_MAX
                ),
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(),
                auto_decompress=False,
                skip_auto_headers=(hdrs.ACCEPT, hdrs.ACCEPT_ENCODING, hdrs.CONTENT_TYPE, hdrs.USER_AGENT),
            )
            for worker in workers
        }
        self._write_sessions = deque(self._sessions[worker] for worker in workers if worker.is_write_worker)

    async def close(self) -> None:
        """Close all connections."""
        for session in self._sessions.values():
            await session.close()

    def middleware(self, token_resolver: TokenResolver) -> Middleware:
        """Return the middleware, which must come before the audit log's. The worker that handles a request logs it."""

        @web.middleware
        async def route(request: web.Request, handler: _Handler) -> web.StreamResponse:
            if is_from_worker(request):
                return await handler(request.clone(remote=request.headers.get(CLIENT_ADDRESS, "")))
            if request.method in _READ_METHODS:
                if (path := route_of(request)) in ("/metrics", *HEALTH):
                    return await self._report(path)
            elif not self._own_address.is_write_worker and _is_forwarded(request):
                # If the body cannot be read, the handler meets the same problem, and reports it as usual.
                body = await _read_body(request, token_resolver)
                return await (handler(request) if body is None else self._forward(request, body))
            return await handler(request)

        return route

    async def _forward(self, request: web.Request, body: io.BytesIO) -> web.Response:
        headers = _end_to_end(request.headers)
        headers.popall(hdrs.CONTENT_ENCODING, None)  # The server has decoded the body.
        headers[CLIENT_ADDRESS] = request.remote or "unknown"
        url = URL(f"http://worker{request.rel_url.raw_path_qs}", encoded=True)
        is_small = body.tell() <= SMALL_BODY_BYTES

        async def attempt() -> web.Response | None:
            for session in self._next_write_sessions():
                body.seek(0)
                try:
                    async with session.request(
                        request.method,
                        url,
                        headers=headers,
                        data=body.getvalue() if is_small else body,
                        allow_redirects=False,
                    ) as response:
                        content = await response.read()
                except aiohttp.ClientConnectorError:
                    continue
                except (
                    aiohttp.ClientError
                ):  # The write may have been stored, so only the client may repeat it.
                    return _worker_lost()
                return web.Response(
                    status=response.status, headers=_end_to_end(response.headers), body=content
                )
            return None

        response = await RECONNECT.poll(attempt, lambda result: result is not None)
        return _worker_lost() if response is None else response

    def _next_write_sessions(self) -> list[aiohttp.ClientSession]:
        self._write_sessions.rotate()
        return list(self._write_sessions)

    async def _report(self, path: str) -> web.Response:
        statuses = (200, 503) if path in HEALTH else (200,)

        async def fetch(session: aiohttp.ClientSession) -> bytes | None:
            try:
                async with asyncio.timeout(REPORT_TIMEOUT_S), session.get(f"http://worker{path}") as response:
                    return await response.read() if response.status in statuses else None
            except aiohttp.ClientError, TimeoutError:
                return None

        reports = dict(
            zip(self._sessions, await asyncio.gather(*map(fetch, self._sessions.values())), strict=True)
        )
        if path in HEALTH:
            health = combined_health(reports)
            return web.json_response(health, status=200 if health["healthy"] else 503)
        metrics = await asyncio.to_thread(combined_metrics, reports)
        return web.Response(body=metrics, headers={hdrs.CONTENT_TYPE: CONTENT_TYPE_LATEST})


def _is_forwarded(request: web.Request) -> bool:
    """Return whether a request is a write of the gateway's own. Applications' routes have their own size limits."""
    return (
        route_class(request.app, request.match_info.route) in FORWARDED_CLASSES
        and not options_of(request).application
        and not request.path.startswith("/dicomweb/")
        and not is_raw_upload(request)
        and request.headers.get(hdrs.CONTENT_ENCODING, "identity").lower() in CONTENT_CODINGS
        and (request.content_length or 0) <= BODY_BYTES_MAX
    )


async def _read_body(request: web.Request, token_resolver: TokenResolver) -> io.BytesIO | None:
    """Return a request's body, or None if it is broken or its sender may not send that much.

    Reading stops beyond BODY_BYTES_MAX, so the write worker refuses such a body.
    """
    size_bytes = request.content_length if request.body_exists else 0
    body = io.BytesIO()
    try:
        if size_bytes is None or size_bytes > SMALL_BODY_BYTES or hdrs.CONTENT_ENCODING in request.headers:
            await token_resolver.asker(bearer(request))
    except Refused:
        return None
    try:
        while body.tell() <= BODY_BYTES_MAX and (chunk := await request.content.readany()):
            body.write(chunk)
    except web.RequestPayloadError, ConnectionError:
        return None
    return body


def _end_to_end(headers: MultiMapping[str]) -> CIMultiDict[str]:
    return CIMultiDict(
        (name, value) for name, value in headers.items() if name.lower() not in _CONNECTION_HEADERS
    )


def _worker_lost() -> web.Response:
    headers = {hdrs.RETRY_AFTER: str(RETRY_AFTER_S)}
    return web.json_response(
        outcome(Refused("gateway.worker_lost")), status=503, content_type=JSON, headers=headers
    )
