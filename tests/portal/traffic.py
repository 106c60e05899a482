"""A proxy that counts everything between a browser and a node, including the traffic of workers and WebSockets."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from consilium.runtime.net.listener import LOOPBACK

REQUEST_LINE: Final = re.compile(rb"(?:GET|POST) (\S+) HTTP/1\.1\r\n")
READ_BYTES: Final = 1 << 16


@dataclass
class Traffic:
    """What has passed the proxy so far. `byte_count` covers both directions, with the HTTP headers."""

    port: int = 0
    byte_count: int = 0
    requests: list[tuple[str, int]] = field(default_factory=list)
    """Each request's path, and the number of bytes before it. A WebSocket is one request."""

    def before(self, path: str) -> int:
        """Return how many bytes had passed when the browser requested a path."""
        return dict(self.requests)[path]


@asynccontextmanager
async def counting_proxy(node_port: int) -> AsyncIterator[Traffic]:
    """Forward the connections to a new local port to a node's port."""
    traffic, writers = Traffic(), []

    async def forward(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        writers.append(target)
        with suppress(ConnectionError):
            while data := await source.read(READ_BYTES):
                traffic.requests += [
                    (path.decode(), traffic.byte_count) for path in REQUEST_LINE.findall(data)
                ]
                traffic.byte_count += len(data)
                target.write(data)
                await target.drain()
        target.close()

    async def connect(from_browser: asyncio.StreamReader, to_browser: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection(LOOPBACK, node_port)
        await asyncio.gather(forward(from_browser, to_node), forward(from_node, to_browser))

    async with await asyncio.start_server(connect, LOOPBACK, 0) as server:
        traffic.port = server.sockets[0].getsockname()[1]
        try:
            yield traffic
        finally:
            for writer in writers:
                writer.close()
