"""Accept HTTP connections, limiting how many may wait before their first request and for how long.

One deadline covers the TLS handshake and the first request's headers. A new connection always gets a slot, by
evicting a silent one if needed (`runtime.net.connection_slots`), so idle connections cannot lock others out, with
or without TLS.
"""

from __future__ import annotations

import asyncio
import random
import socket as sockets
from collections.abc import Sequence
from typing import Final, Protocol

from aiohttp import web

from consilium.runtime.net.abort import abort_transport
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.connection_slots import ConnectionSlots
from consilium.runtime.net.listener import AcceptCallback

OPENING_MAX: Final = 128
OPENING_FAIR: Final = 4
OPENING_TIMEOUT_S: Final = 10.0
"""A connection is closed if it has not sent its first request's headers within this time."""

_Task = asyncio.Task[None]


class ConnectionSource(Protocol):
    """Where new connections come from, usually a `PortListener`."""

    port: int

    async def run(self, on_accept: AcceptCallback) -> None:
        """Deliver connections until cancelled."""

    def close(self) -> None:
        """Close the source's sockets."""


class HttpListener:
    """An HTTP listener, with TLS if it has a certificate. It closes its source."""

    def __init__(self, server: web.Server, source: ConnectionSource, certificate: Certificate | None) -> None:
        self._server = server
        self.certificate = certificate
        """The certificate for new connections. Open connections keep theirs."""
        self._source = source
        self.port: int = self._source.port
        self._slots: ConnectionSlots[_Task] = ConnectionSlots(
            OPENING_MAX, OPENING_MAX, OPENING_FAIR, self._choose
        )
        self._sockets_by_task: dict[_Task, sockets.socket] = {}
        """The sockets that no transport owns yet. They are closed when their tasks are cancelled."""
        self._first_requests: dict[object, asyncio.Future[None]] = {}
        """A future per aiohttp protocol, which completes when its first request arrives."""
        self._accept_task: _Task | None = None

    def open(self) -> None:
        """Start accepting connections."""
        self._accept_task = asyncio.create_task(self._source.run(self._admit), name="rpc.accept")

    async def close(self) -> None:
        """Stop accepting, and close the connections that have not sent a request yet."""
        tasks = [*self._sockets_by_task, *([self._accept_task] if self._accept_task is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._source.close()

    def record_request(self, protocol: object) -> None:
        """Record that a request has arrived on a connection."""
        first_request = self._first_requests.get(protocol)
        if first_request is not None and not first_request.done():
            first_request.set_result(None)

    @property
    def silent(self) -> int:
        """The number of connections that have not sent a complete first request."""
        return len(self._sockets_by_task)

    def _admit(self, client_socket: sockets.socket, host: str) -> None:
        task = asyncio.create_task(self._open(client_socket), name="rpc.open")
        self._sockets_by_task[task] = client_socket
        task.add_done_callback(self._release_slot)
        if (evicted_task := self._slots.enter(host, task)) is not None:
            evicted_task.cancel()

    def _release_slot(self, task: _Task) -> None:
        self._slots.leave(task)
        client_socket = self._sockets_by_task.pop(task)
        if task.cancelled() and client_socket.fileno() >= 0:
            client_socket.close()

    async def _open(self, client_socket: sockets.socket) -> None:
        protocol = self._server()
        first_request = self._first_requests[protocol] = asyncio.get_running_loop().create_future()
        transport: asyncio.Transport | None = None
        try:
            async with asyncio.timeout(OPENING_TIMEOUT_S):
                tls_context = self.certificate.context if self.certificate is not None else None
                transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: protocol, client_socket, ssl=tls_context
                )
                await first_request
        except TimeoutError, OSError:
            abort_transport(transport)
        except asyncio.CancelledError:
            abort_transport(transport)
            raise
        finally:
            del self._first_requests[protocol]

    def _choose(self, connection_tasks: Sequence[_Task]) -> _Task:
        """Choose a connection to evict: one that is already closed, or else a random one."""
        closed_tasks = [task for task in connection_tasks if self._sockets_by_task[task].fileno() < 0]
        return (closed_tasks or [random.choice(connection_tasks)])[0]
