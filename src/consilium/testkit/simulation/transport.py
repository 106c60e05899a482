"""TCP connections in memory, for HTTP, WebSockets and MLLP."""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Callable
from contextvars import copy_context
from typing import Any, Final

HOST: Final = "127.0.0.1"
CLIENT_PORT: Final = 50_000


class MemoryTransport(asyncio.Transport):
    """One end of a connection. The server's end also stands in for the socket that its listener has accepted."""

    family: Final = socket.AF_INET
    peer: MemoryTransport

    def __init__(self, port: int, peer_port: int) -> None:
        super().__init__({"sockname": (HOST, port), "peername": (HOST, peer_port)})
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()
        self._protocol: Any = None
        self._inbox: deque[bytes] = deque()
        """The bytes that the protocol has not read yet. An empty entry marks the end of the stream."""
        self._is_paused = False
        self._is_closed = False
        self.on_close: Callable[[MemoryTransport], object] = lambda transport: None

    @classmethod
    def pair(cls, port: int) -> tuple[MemoryTransport, MemoryTransport]:
        """Return the client's and the server's end of a new connection."""
        client, server = cls(CLIENT_PORT, port), cls(port, CLIENT_PORT)
        client.peer, server.peer = server, client
        return client, server

    def attach(self, protocol: asyncio.BaseProtocol) -> None:
        """Start delivering to a protocol, in the context of the calling process."""
        self._context = copy_context()
        self._protocol = protocol
        protocol.connection_made(self)
        self._schedule_delivery()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if data and not self._is_closed:
            self.peer._receive(bytes(data))

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self.on_close(self)
        self.peer._receive(b"")
        if self._protocol is not None:
            self._loop.call_soon(self._protocol.connection_lost, None, context=self._context)

    def abort(self) -> None:
        self.close()

    def is_closing(self) -> bool:
        return self._is_closed

    def is_reading(self) -> bool:
        return not self._is_paused and not self._is_closed

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._schedule_delivery()

    def can_write_eof(self) -> bool:
        return False

    def get_protocol(self) -> Any:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because a write never waits."""

    def fileno(self) -> int:
        """Return a negative number once a transport owns the socket or has closed it, as a real socket does."""
        return -1 if self._is_closed or self._protocol is not None else 0

    def setsockopt(self, *option: int) -> None:
        """Ignore a socket option."""

    def _receive(self, data: bytes) -> None:
        if not self._is_closed:
            self._inbox.append(data)
            self._schedule_delivery()

    def _schedule_delivery(self) -> None:
        if self._inbox and self._protocol is not None:
            self._loop.call_soon(self._deliver, context=self._context)

    def _deliver(self) -> None:
        while self._inbox and self.is_reading():
            if data := self._inbox.popleft():
                self._protocol.data_received(data)
            elif not self._protocol.eof_received():
                self.close()
