"""Accept TCP connections and upgrade them to WebSockets for authenticated keys.

Connections are accepted manually (`PortListener`) rather than with `create_server`, for three reasons. Each gets the
current TLS context, so membership can change. Handshakes are limited before they cost anything, by host (`_slots`)
and later by key. One deadline covers everything from TCP to welcome. At the limit, a new connection evicts an
unauthenticated one, and a key over its own limit is closed immediately. An honest node redials.

aiohttp's low-level server runs on the established TLS connection. Its handler creates the WebSocket only after the
key is authorised, and stays alive until the link ends.
"""

from __future__ import annotations

import asyncio
import random
import socket as sockets
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import aiohttp
import structlog
from aiohttp import web

from consilium.ledger.errors import PeerFault
from consilium.p2p import tls
from consilium.p2p.connection import ABOUT_HEADER, Connection
from consilium.p2p.frame import FRAME_BYTES_MAX, GARBAGE_WEIGHT
from consilium.p2p.metrics import MeshMetrics
from consilium.p2p.policy import Address, MeshPolicy
from consilium.runtime.net.abort import abort_transport
from consilium.runtime.net.connection_slots import ConnectionSlots
from consilium.runtime.net.listener import PortListener

UNKNOWN_CALLER_S: Final = 30.0
"""How long the listener remembers that a node with an unknown key tried to connect."""
FAILURE_LOG_INTERVAL_S: Final = 10.0
"""The minimum interval between logged handshake failures. All failures are counted."""
REQUEST_LINE_BYTES_MAX: Final = 1_024
REQUEST_HEADERS_MAX: Final = 32

_log = structlog.get_logger("consilium.p2p")


Serve = Callable[[], Awaitable[None]]
"""A function that runs an accepted link until it ends."""


@dataclass(frozen=True)
class Host:
    """The callbacks that the listener needs from the mesh."""

    authorize: Callable[[bytes], bool]
    """Whether this key may connect now."""
    greet: Callable[[bytes, Connection], Awaitable[Serve | None]]
    """Reads and answers the hello.

    Returns None if the peer was declined, and raises PeerFault for a malformed hello.
    """
    fault: Callable[[bytes, PeerFault], None]
    """Penalises a peer for a protocol violation."""
    is_anonymous: Callable[[bytes], bool] = lambda key: False
    """Whether anyone may hold this key, so that its holder must not learn this node's capabilities."""


class _Admission:
    """One accepted connection, shared by the task that admits it and the HTTP handler that upgrades it."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        self.authorized: asyncio.Future[bytes] = loop.create_future()
        self.socket: asyncio.Future[web.WebSocketResponse] = loop.create_future()
        self.finished = asyncio.Event()
        self.about = ""


class Listener:
    """Accepts peer connections on one port."""

    def __init__(
        self,
        address: Address,
        context: Callable[[], ssl.SSLContext],
        host: Host,
        policy: MeshPolicy,
        metrics: MeshMetrics,
        capabilities: str = "",
    ) -> None:
        self._capabilities = capabilities
        self._context = context
        self._host = host
        self._policy = policy
        self._metrics = metrics
        self._silent_until_s = 0.0
        self._suppressed_count = 0
        self._unknown_caller = "", 0.0
        self._admissions: dict[object, _Admission] = {}
        self._slots: ConnectionSlots[asyncio.Task[None]] = ConnectionSlots(
            policy.handshakes_max, policy.handshakes_per_host_max, policy.handshakes_fair, random.choice
        )
        self._handshakes: Counter[bytes] = Counter()
        """The number of handshakes in progress per key."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._unclaimed_sockets: set[sockets.socket] = set()
        """Accepted sockets whose tasks have not started. A task that is cancelled before it starts closes nothing."""
        self._server = web.Server(
            self._upgrade,
            access_log=None,
            keepalive_timeout=policy.handshake_timeout_s,
            max_line_size=REQUEST_LINE_BYTES_MAX,
            max_field_size=REQUEST_LINE_BYTES_MAX,
            max_headers=REQUEST_HEADERS_MAX,
            read_bufsize=FRAME_BYTES_MAX,
        )
        self._port_listener = PortListener("p2p", address.host, address.port)
        self.port: int = self._port_listener.port

    @property
    def unknown_caller(self) -> str:
        """The host from which a node with an unknown key has recently tried to connect, or an empty string."""
        host, expires_s = self._unknown_caller
        return host if asyncio.get_running_loop().time() < expires_s else ""

    async def run(self, group: asyncio.TaskGroup) -> None:
        """Accept until cancelled; each connection is a task of the group."""
        await self._port_listener.run(partial(self._accept, group))

    def _accept(self, group: asyncio.TaskGroup, raw_socket: sockets.socket, host: str) -> None:
        self._unclaimed_sockets.add(raw_socket)
        task = group.create_task(self._admit(raw_socket, host), name="p2p.admit")
        self._tasks.add(task)
        task.add_done_callback(partial(self._on_task_done, raw_socket))
        if (evicted_task := self._slots.enter(host, task)) is not None:
            self._metrics.handshakes_displaced += 1
            evicted_task.cancel()

    def cancel(self) -> None:
        """Cancel the task of every accepted connection."""
        for task in self._tasks:
            task.cancel()

    async def close(self) -> None:
        """Stop listening, and close the connections that aiohttp still holds. All tasks must have ended first."""
        self._port_listener.close()
        await self._server.shutdown(self._policy.close_timeout_s)

    def _on_task_done(self, raw_socket: sockets.socket, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._slots.leave(task)
        if raw_socket in self._unclaimed_sockets:
            self._unclaimed_sockets.discard(raw_socket)
            raw_socket.close()

    def _record_failure(self, event: str, host: str, reason: str) -> None:
        """Count a failed handshake, and log it with a rate limit so that unknown hosts cannot fill the disk."""
        self._metrics.handshake_failures += 1
        now_s = asyncio.get_running_loop().time()
        if now_s < self._silent_until_s:
            self._suppressed_count += 1
            return
        _log.warning(event, host=host, reason=reason, unsaid=self._suppressed_count)
        self._silent_until_s, self._suppressed_count = now_s + FAILURE_LOG_INTERVAL_S, 0

    async def _admit(self, raw_socket: sockets.socket, host: str) -> None:
        self._unclaimed_sockets.discard(raw_socket)
        admission = _Admission()
        protocol = self._server()
        self._admissions[protocol] = admission
        transport: asyncio.Transport | None = None
        key: bytes | None = None
        serve: Serve | None = None
        try:
            try:
                async with asyncio.timeout(self._policy.handshake_timeout_s):
                    transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                        lambda: protocol, raw_socket, ssl=self._context()
                    )
                    key = tls.peer_key(transport.get_extra_info("ssl_object"))
                    self._release_slot()
                    serve = await self._greet(key, admission)
            except (TimeoutError, OSError, aiohttp.ClientError) as error:
                if isinstance(error, ssl.SSLCertVerificationError):
                    self._unknown_caller = host, asyncio.get_running_loop().time() + UNKNOWN_CALLER_S
                self._record_failure("p2p.handshake_failed", host, str(error) or "timeout")
            except PeerFault as fault:
                self._record_failure("p2p.handshake_refused", host, fault.reason)
                if key is not None:
                    self._host.fault(key, fault)
            if serve is not None:
                await serve()
        finally:
            del self._admissions[protocol]
            admission.authorized.cancel()
            admission.socket.cancel()
            admission.finished.set()
            abort_transport(transport)

    async def _greet(self, key: bytes, admission: _Admission) -> Serve | None:
        if not self._host.authorize(key) or self._handshakes[key] >= self._policy.handshakes_per_peer_max:
            self._metrics.handshakes_refused += 1
            return None
        self._handshakes[key] += 1
        try:
            admission.authorized.set_result(key)
            connection = Connection(await admission.socket, admission.about)
            try:
                serve = await self._host.greet(key, connection)
            except BaseException:
                connection.hang_up(reset=True)
                raise
            if serve is None:
                self._metrics.handshakes_refused += 1
                await connection.close()  # so that the answer arrives before the connection ends
            return serve
        finally:
            self._handshakes[key] -= 1
            if not self._handshakes[key]:
                del self._handshakes[key]

    async def _upgrade(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle aiohttp's request by upgrading it to a WebSocket. A connection may make only this one request."""
        admission = self._admissions.get(request.protocol)
        if admission is None or admission.socket.done():
            raise web.HTTPBadRequest
        try:
            key = await admission.authorized
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise
            raise web.HTTPForbidden from None
        response = web.WebSocketResponse(
            timeout=self._policy.close_timeout_s,
            autoping=False,
            compress=False,
            max_msg_size=FRAME_BYTES_MAX + 1,  # aiohttp's limit is exclusive.
            writer_limit=FRAME_BYTES_MAX,
            decode_text=False,
        )
        admission.about = request.headers.get(ABOUT_HEADER, "")
        if self._capabilities and not self._host.is_anonymous(key):
            response.headers[ABOUT_HEADER] = self._capabilities
        try:
            await response.prepare(request)
        except (web.HTTPException, ConnectionError) as error:
            fault = PeerFault("the request is not a websocket upgrade", GARBAGE_WEIGHT)
            if not admission.socket.done():
                admission.socket.set_exception(error if isinstance(error, ConnectionError) else fault)
            raise web.HTTPBadRequest from None  # aiohttp would log a connection error with its traceback.
        if not admission.socket.done():
            admission.socket.set_result(response)
            await admission.finished.wait()
        return response

    def _release_slot(self) -> None:
        """Release this connection's handshake slot once its key is known, so that it cannot be evicted."""
        if (task := asyncio.current_task()) is not None:
            self._slots.leave(task)
