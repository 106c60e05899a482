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
from typing import Final

from aiohttp import web

from consilium.runtime.net.abort import abort_transport
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.connection_slots import ConnectionSlots
from consilium.runtime.net.listener import PortListener

OPENING_MAX: Final = 128
OPENING_FAIR: Final = 4
OPENING_TIMEOUT_S: Final = 10.0
"""A connection is closed if it has not sent its first request's headers within this time."""

_Task = asyncio.Task[None]


class HttpListener:
    """An HTTP listener, with TLS if it has a certificate. Raises OSError if the port is in use."""

    def __init__(self, server: web.Server, host: str, port: int, certificate: Certificate | None) -> None:
        self._server = server
        self.certificate = certificate
        """The certificate for new connections. Open connections keep theirs."""
        self._door = PortListener("rpc", host, port)
        self.port: int = self._door.port
        self._places: ConnectionSlots[_Task] = ConnectionSlots(
            OPENING_MAX, OPENING_MAX, OPENING_FAIR, self._choose
        )
        self._opening: dict[_Task, sockets.socket] = {}
        """The sockets that no transport owns yet. They are closed when their tasks are cancelled."""
        self._silent: dict[object, asyncio.Future[None]] = {}
        """A future per aiohttp protocol, which completes when its first request arrives."""
        self._accepting: _Task | None = None

    def open(self) -> None:
        """Start accepting connections."""
        self._accepting = asyncio.create_task(self._door.run(self._let_in), name="rpc.accept")

    async def close(self) -> None:
        """Stop accepting, and close the connections that have not sent a request yet."""
        tasks = [*self._opening, *([self._accepting] if self._accepting is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._door.close()

    def heard(self, protocol: object) -> None:
        """Record that a request has arrived on a connection."""
        spoke = self._silent.get(protocol)
        if spoke is not None and not spoke.done():
            spoke.set_result(None)

    @property
    def silent(self) -> int:
        """The number of connections that have not sent a complete first request."""
        return len(self._opening)

    def _let_in(self, raw: sockets.socket, host: str) -> None:
        task = asyncio.create_task(self._open(raw), name="rpc.open")
        self._opening[task] = raw
        task.add_done_callback(self._opened)
        if (displaced := self._places.enter(host, task)) is not None:
            displaced.cancel()

    def _opened(self, task: _Task) -> None:
        self._places.leave(task)
        raw = self._opening.pop(task)
        if task.cancelled() and raw.fileno() >= 0:
            raw.close()

    async def _open(self, raw: sockets.socket) -> None:
        protocol = self._server()
        spoke = self._silent[protocol] = asyncio.get_running_loop().create_future()
        transport: asyncio.Transport | None = None
        try:
            async with asyncio.timeout(OPENING_TIMEOUT_S):
                tls = self.certificate.context if self.certificate is not None else None
                transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: protocol, raw, ssl=tls
                )
                await spoke
        except (TimeoutError, OSError):
            abort_transport(transport)
        except asyncio.CancelledError:
            abort_transport(transport)
            raise
        finally:
            del self._silent[protocol]

    def _choose(self, callers: Sequence[_Task]) -> _Task:
        """Choose a connection to evict: one that is already closed, or else a random one."""
        gone = [task for task in callers if self._opening[task].fileno() < 0]
        return (gone or [random.choice(callers)])[0]
