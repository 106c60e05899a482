"""A client or server WebSocket with binary frames, heartbeats and a non-blocking close."""

from __future__ import annotations

import asyncio
import socket as sockets
import struct
from collections.abc import Callable
from typing import Any, Final, Protocol

import aiohttp

from consilium.ledger.errors import PeerFault
from consilium.p2p.frame import GARBAGE_WEIGHT

ABOUT_HEADER: Final = "X-Consilium-About"
"""The optional header in which a node advertises its capabilities during the WebSocket upgrade, in both directions."""
ABOUT_CHARS_MAX: Final = 900

_LINGER_NOT: Final = struct.pack("ii", 1, 0)
_ENDINGS: Final = (aiohttp.WSMsgType.CLOSE, aiohttp.WSMsgType.CLOSING, aiohttp.WSMsgType.CLOSED)


def sanitise_about(capabilities: str) -> str:
    """Truncate a peer's capability string, or discard it unless it is printable ASCII, because it may be logged or
    displayed.
    """
    return capabilities[:ABOUT_CHARS_MAX] if capabilities.isascii() and capabilities.isprintable() else ""


class Socket(Protocol):
    """The methods that aiohttp's client and server WebSockets have in common."""

    async def receive(self) -> Any: ...

    async def send_bytes(self, data: bytes) -> None: ...

    async def pong(self, message: bytes = b"") -> None: ...

    async def close(self, *, code: int = 1000) -> bool: ...

    def get_extra_info(self, name: str, default: Any = None) -> Any: ...


class Connection:
    """A websocket whose TLS handshake is done."""

    def __init__(
        self, socket: Socket, capabilities: str = "", release: Callable[[], object] = lambda: None
    ) -> None:
        """`capabilities` is the peer's capability string. `release` frees aiohttp's resources other than the
        WebSocket.
        """
        self._socket = socket
        self._release = release
        self.about: str = sanitise_about(capabilities)
        # Get it now, because asyncio's TLS transport cannot return it after closing.
        self._raw_socket = socket.get_extra_info("socket")

    async def receive(self) -> bytes | None:
        """Return the next frame, or None for a heartbeat.

        Raises ConnectionError on close, and PeerFault for other messages.
        """
        message = await self._socket.receive()
        if message.type is aiohttp.WSMsgType.BINARY:
            frame: bytes = message.data
            return frame
        if message.type is aiohttp.WSMsgType.PONG:
            return None
        if message.type in _ENDINGS:
            raise ConnectionAbortedError("closed by the peer")
        if message.type is aiohttp.WSMsgType.ERROR:
            if isinstance(message.data, aiohttp.WebSocketError):
                raise PeerFault(f"websocket protocol error: {message.data}", GARBAGE_WEIGHT)
            raise ConnectionResetError(str(message.data))
        raise PeerFault(f"unexpected websocket message of type {message.type!r}", GARBAGE_WEIGHT)

    async def send(self, frame: bytes) -> None:
        """Send a frame, and wait while the peer is not reading.

        Raises OSError or aiohttp.ClientError if the connection has ended.
        """
        await self._socket.send_bytes(frame)

    async def beat(self) -> None:
        """Send a heartbeat, which is an unsolicited pong."""
        await self._socket.pong()

    async def close(self) -> None:
        """Close gracefully after delivering pending data. The caller applies the timeout."""
        await self._socket.close()

    def hang_up(self, *, reset: bool) -> None:
        """Close immediately, waking any reader or writer.

        With `reset`, unsent bytes are discarded, including those in the kernel.
        """
        if self._raw_socket is None:
            return
        try:
            if reset:
                self._raw_socket.setsockopt(sockets.SOL_SOCKET, sockets.SO_LINGER, _LINGER_NOT)
            self._raw_socket.shutdown(sockets.SHUT_RDWR)
        except OSError:
            return  # The socket is already closed.

    async def finish(self, timeout_s: float) -> None:
        """Release aiohttp's resources for a connection after `hang_up`."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._socket.close()
        except TimeoutError, OSError, aiohttp.ClientError:
            return  # The connection is already closed.
        finally:
            # aiohttp releases it only after a close that it observed itself.
            self._release()
