"""POST requests to a node on this computer, for commands that would spend a fifth of their time importing aiohttp.

The peer is the user's own node, so there is no TLS, proxy, redirect or compression. Requests use HTTP/1.0 with
keep-alive, which rules out chunked responses: a body has a declared length or ends with the connection.

Source: RFC 9112, sections 6.1, 6.3 and C.2.2.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import urlsplit

HOST: Final = "127.0.0.1"
HEAD_BYTES_MAX: Final = 64 * 1024
PIECE_BYTES: Final = 256 * 1024

_URL: Final = re.compile(rf"http://{re.escape(HOST)}:[0-9]{{1,5}}(/rpc)?")
_STATUS: Final = re.compile(r"HTTP/1\.[01] ([0-9]{3})\b")

_Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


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
        self._idle_connections: list[_Connection] = []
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
            reader, writer = await self._connection()
            is_reusable = False
            try:
                writer.write(head.encode() + body)
                response, stays_open = await _read_response(reader, bytes_max, on_data)
                # A node may refuse a request before it has read the body.
                is_reusable = stays_open and response.status == 200
                return response
            finally:
                if is_reusable and not self._is_closed:
                    self._idle_connections.append((reader, writer))
                else:
                    writer.transport.abort()

    def close(self) -> None:
        """Close the idle connections now, and each other one after its request."""
        self._is_closed = True
        while self._idle_connections:
            _, writer = self._idle_connections.pop()
            writer.transport.abort()

    async def _connection(self) -> _Connection:
        while self._idle_connections:
            reader, writer = self._idle_connections.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.transport.abort()
        try:
            return await asyncio.open_connection(HOST, self._port, limit=HEAD_BYTES_MAX)
        except OSError as error:
            raise NotConnected(*error.args) from None


async def _read_response(
    reader: asyncio.StreamReader, bytes_max: int, on_data: Callable[[], None]
) -> tuple[Response, bool]:
    """Read one response. Also return whether the connection can carry another request."""
    status, headers = await _read_head(reader)
    content_type = headers.get("content-type", "").partition(";")[0].strip()
    content_length = headers.get("content-length")
    if content_length is not None and not re.fullmatch("[0-9]{1,18}", content_length):
        raise ConnectionError("the response has an invalid Content-Length")
    remaining_bytes = bytes_max + 1 if content_length is None else min(int(content_length), bytes_max + 1)
    pieces: list[bytes] = []
    while remaining_bytes and (piece := await reader.read(min(remaining_bytes, PIECE_BYTES))):
        on_data()
        pieces.append(piece)
        remaining_bytes -= len(piece)
    if remaining_bytes and content_length is not None:
        raise ConnectionError("the node closed the connection during its response")
    if sum(map(len, pieces)) > bytes_max:
        return Response(status, content_type, None), False
    stays_open = content_length is not None and headers.get("connection") == "keep-alive"
    return Response(status, content_type, b"".join(pieces)), stays_open


async def _read_head(reader: asyncio.StreamReader) -> tuple[int, dict[str, str]]:
    """Return a response's status and its headers in lower case."""
    try:
        status_line, *header_lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
    except asyncio.IncompleteReadError:
        raise ConnectionError("the node closed the connection before it responded") from None
    except asyncio.LimitOverrunError:
        raise ConnectionError(f"the response's headers exceed {HEAD_BYTES_MAX} bytes") from None
    if (status := _STATUS.match(status_line)) is None:
        raise ConnectionError("the response is not HTTP")
    fields = (line.lower().partition(":") for line in header_lines)
    return int(status[1]), {name: value.strip() for name, _, value in fields}
