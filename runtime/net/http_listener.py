"""From a TCP connection to the first request: callers of whom nothing is known yet, few at a time, and not for long.

One deadline covers the handshake of TLS and the headers of the first request, and a caller counts from the first
packet on. A newcomer always gets a place: one of those who have said nothing goes for it
(`runtime.net.connection_slots`). So whoever connects and never speaks keeps nobody out, with TLS or without.
"""

from __future__ import annotations

import asyncio
import random
import socket as sockets
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from consilium.runtime.net.abort import cut
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.connection_slots import Places
from consilium.runtime.net.listener import Door

OPENING_MAX: Final = 128
OPENING_FAIR: Final = 4
OPENING_TIMEOUT_S: Final = 10.0
"""A connection that has not sent a whole first request's headers by then is closed."""

_Task = asyncio.Task[None]


class Entrance:
    """The port of the RPC, for plain HTTP where there is no certificate. Raises OSError where the port is taken."""

    def __init__(self, server: web.Server, host: str, port: int, certificate: Certificate | None) -> None:
        self._server = server
        self.certificate = certificate
        """Of connections that come; the open ones keep theirs."""
        self._door = Door("rpc", host, port)
        self.port: int = self._door.port
        self._places: Places[_Task] = Places(OPENING_MAX, OPENING_MAX, OPENING_FAIR, self._choose)
        self._opening: dict[_Task, sockets.socket] = {}
        """Whose sockets nobody has taken over yet are closed with their tasks."""
        self._silent: dict[object, asyncio.Future[None]] = {}
        """By aiohttp's protocols: done when the first request has come."""
        self._accepting: _Task | None = None

    def open(self) -> None:
        """Let callers in."""
        self._accepting = asyncio.create_task(self._door.run(self._let_in), name="rpc.accept")

    async def close(self) -> None:
        """Let nobody in any more, and give up those who have asked nothing yet."""
        tasks = [*self._opening, *([self._accepting] if self._accepting is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._door.close()

    def heard(self, protocol: object) -> None:
        """A request has come over a connection."""
        spoke = self._silent.get(protocol)
        if spoke is not None and not spoke.done():
            spoke.set_result(None)

    @property
    def silent(self) -> int:
        """How many have not sent a whole first request yet."""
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
            cut(transport)
        except asyncio.CancelledError:
            cut(transport)
            raise
        finally:
            del self._silent[protocol]

    def _choose(self, callers: Sequence[_Task]) -> _Task:
        """Who goes: somebody who has hung up, or else whom the lot finds."""
        gone = [task for task in callers if self._opening[task].fileno() < 0]
        return (gone or [random.choice(callers)])[0]
