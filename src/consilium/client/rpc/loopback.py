"""POST requests to a node on this computer, without the cost of importing aiohttp and of its client.

The peer is the user's own node, so there is no TLS, proxy, redirect or compression. Requests use HTTP/1.0 with
keep-alive, which rules out chunked responses: a body has a declared length or ends with the connection.

Source: RFC 9112, sections 6.1, 6.3 and C.2.2.
"""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import Final, NamedTuple
from urllib.parse import urlsplit

HOST: Final = "127.0.0.1"
HEAD_BYTES_MAX: Final = 64 * 1024
PIECE_BYTES: Final = 256 * 1024

_URL: Final = re.compile(rf"http://{re.escape(HOST)}:[0-9]{{1,5}}(/rpc)?")
_STATUS: Final = re.compile(r"HTTP/1\.[01] ([0-9]{3})\b")
_HEAD_END: Final = b"\r\n\r\n"


class Response(NamedTuple):
    """An HTTP response. `body` is None if it exceeds the caller's limit."""

    status: int
    content_type: str
    body: bytes | None


class NotConnected(OSError):
    """The connection could not be opened, so the node has not received the request."""


def is_loopback(url: str) -> bool:
    """Return whether `LoopbackConnections` can serve a node's URL."""
    return _URL.fullmatch(url) is not None


class LoopbackConnections:
    """A pool of at most `connections_max` connections to one node. The caller limits the time of each request."""

    def __init__(self, url: str, connections_max: int) -> None:
        url_parts = urlsplit(url)
        self._port = url_parts.port
        self._request_start = (
            f"POST {url_parts.path} HTTP/1.0\r\nHost: {url_parts.netloc}\r\nConnection: keep-alive\r\n"
        )
        self._semaphore = asyncio.Semaphore(connections_max)
        self._idle_connections: list[socket.socket] = []
        self._is_closed = False

    async def post(
        self, body: bytes, headers: Mapping[str, str], bytes_max: int, on_data: Callable[[], None]
    ) -> Response:
        """Send a request and return the response, calling `on_data` whenever data arrives.

        Raises NotConnected, or another OSError if the connection breaks or the response is not HTTP.
        """
        if not all(value.isprintable() for value in headers.values()):
            raise ValueError("a header contains a control character")
        header_lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"{self._request_start}{header_lines}Content-Length: {len(body)}\r\n\r\n"
        async with self._semaphore:
            connection = await self._connection()
            is_reusable = False
            try:
                # A node may refuse a request before it has read the body.
                with suppress(BrokenPipeError, ConnectionResetError):
                    await asyncio.get_running_loop().sock_sendall(connection, head.encode() + body)
                response, stays_open = await _read_response(connection, bytes_max, on_data)
                is_reusable = stays_open and response.status == 200
                return response
            finally:
                if is_reusable and not self._is_closed:
                    self._idle_connections.append(connection)
                else:
                    connection.close()

    def close(self) -> None:
        """Close the idle connections now, and each other one after its request. This needs no event loop."""
        self._is_closed = True
        while self._idle_connections:
            self._idle_connections.pop().close()

    async def _connection(self) -> socket.socket:
        while self._idle_connections:
            if _is_quiet(connection := self._idle_connections.pop()):
                return connection
            connection.close()
        try:
            with ExitStack() as on_failure:
                connection = on_failure.enter_context(socket.socket())
                connection.setblocking(False)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                await asyncio.get_running_loop().sock_connect(connection, (HOST, self._port))
                on_failure.pop_all()
        except OSError as error:
            raise NotConnected(*error.args) from None
        return connection


def _is_quiet(connection: socket.socket) -> bool:
    """Return whether the node has neither closed an idle connection nor sent anything on it."""
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


async def _read_response(
    connection: socket.socket, bytes_max: int, on_data: Callable[[], None]
) -> tuple[Response, bool]:
    """Read one response. Also return whether the connection can carry another request."""
    status, headers, first_piece = await _read_head(connection)
    on_data()
    content_type = headers.get("content-type", "").partition(";")[0].strip()
    content_length = headers.get("content-length")
    if content_length is not None and not re.fullmatch("[0-9]{1,18}", content_length):
        raise ConnectionError("the response has an invalid Content-Length")
    wanted_bytes = bytes_max + 1 if content_length is None else min(int(content_length), bytes_max + 1)
    pieces = [first_piece[:wanted_bytes]]
    remaining_bytes, loop = wanted_bytes - len(pieces[0]), asyncio.get_running_loop()
    while remaining_bytes and (piece := await loop.sock_recv(connection, min(remaining_bytes, PIECE_BYTES))):
        on_data()
        pieces.append(piece)
        remaining_bytes -= len(piece)
        await asyncio.sleep(0)  # `sock_recv` does not yield while data keeps arriving.
    if remaining_bytes and content_length is not None:
        raise ConnectionError("the node closed the connection during its response")
    if wanted_bytes - remaining_bytes > bytes_max:
        return Response(status, content_type, None), False
    is_exact = content_length is not None and len(first_piece) <= wanted_bytes
    stays_open = is_exact and headers.get("connection") == "keep-alive"
    return Response(status, content_type, b"".join(pieces)), stays_open


async def _read_head(connection: socket.socket) -> tuple[int, dict[str, str], bytes]:
    """Return a response's status, its headers in lower case, and the bytes that arrived after them."""
    received, loop = b"", asyncio.get_running_loop()
    await asyncio.sleep(0)  # A caller's loop must not starve other tasks if the node answers immediately.
    while _HEAD_END not in received:
        if len(received) >= HEAD_BYTES_MAX:
            raise ConnectionError(f"the response's headers exceed {HEAD_BYTES_MAX} bytes")
        if not (piece := await loop.sock_recv(connection, HEAD_BYTES_MAX - len(received))):
            raise ConnectionError("the node closed the connection before it responded")
        received += piece
    head, _, first_piece = received.partition(_HEAD_END)
    status_line, *header_lines = head.decode("latin-1").split("\r\n")
    if (status := _STATUS.match(status_line)) is None:
        raise ConnectionError("the response is not HTTP")
    fields = (line.lower().partition(":") for line in header_lines)
    return int(status[1]), {name: value.strip() for name, _, value in fields}, first_piece
