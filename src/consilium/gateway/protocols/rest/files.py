"""Downloads that are read in parts, support range requests, and have a write timeout that grows with their size.

A client that stops reading holds only its own connection until the timeout.

Source: RFC 9110, section 14.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from contextvars import ContextVar
from typing import Final, Self

from aiohttp import hdrs, web
from aiohttp.abc import AbstractStreamWriter

from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.ledger.errors import Refused
from consilium.runtime.net.abort import abort_transport

SLOWEST_BYTES_S: Final = 256 * 1024
"""The minimum transfer rate. Slower clients are disconnected."""
IDLE_S: Final = 60.0
"""How long a client may pause while it sends or receives a stream."""
STREAM_S_MAX: Final = 3 * 24 * 3600.0
"""The time limit of one stream. It suffices for 60 GiB at the minimum rate."""
DEADLINE: Final[ContextVar[asyncio.Timeout | None]] = ContextVar("deadline", default=None)
"""The timeout of the handler that is running."""


def allow_transfer(size_bytes: int) -> None:
    """Extend the running handler's timeout by the time that a transfer takes at the minimum rate."""
    deadline = DEADLINE.get()
    if deadline is not None and (end_s := deadline.when()) is not None and not deadline.expired():
        deadline.reschedule(end_s + size_bytes / SLOWEST_BYTES_S)


async def body_pieces(request: web.Request) -> AsyncIterator[bytes]:
    """Yield an authorised upload of any size. The handler's timeout grows with the bytes that arrive."""
    while True:
        async with asyncio.timeout(IDLE_S):
            piece = await request.content.readany()
        if not piece:
            return
        allow_transfer(len(piece))
        yield piece


class StreamedDownload(web.StreamResponse):
    """A response that is generated after the gate has passed it. A failure aborts the connection."""

    def __init__(
        self, pieces: AsyncGenerator[bytes], headers: Mapping[str, str], size_bytes: int | None = None
    ) -> None:
        super().__init__(headers={**headers, **PRIVATE})
        self._pieces = pieces
        self.content_length = size_bytes

    def written_s(self, at_least_s: float) -> float:
        """Return the write timeout in seconds."""
        return STREAM_S_MAX

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        """Send the pieces, unless they have already been sent."""
        if self.prepared:
            return None
        async with aclosing(self._pieces) as pieces:
            writer = await super().prepare(request)
            if request.method == hdrs.METH_HEAD:
                return writer
            try:
                async for piece in pieces:
                    async with asyncio.timeout(IDLE_S):
                        await self.write(piece)
            except Refused as refusal:
                abort_transport(request.transport)
                raise ConnectionResetError(refusal.code) from None
        return writer


class FileDownload(web.StreamResponse):
    """A streamed download of an immutable file. `read` returns the bytes from an offset, or b"" if the file is gone.

    If the file disappears during the download, the connection is aborted, so that the client notices.
    """

    def __init__(
        self,
        request: web.BaseRequest,
        size_bytes: int,
        media_type: str,
        read: Callable[[int], Awaitable[bytes]],
    ) -> None:
        super().__init__(headers={hdrs.CONTENT_TYPE: media_type, hdrs.ACCEPT_RANGES: "bytes", **PRIVATE})
        self._read = read
        self._first_chunk = b""
        self._range = range(size_bytes)
        if hdrs.RANGE in request.headers and hdrs.IF_RANGE not in request.headers:
            try:
                self._range = self._range[request.http_range]
            except ValueError:
                self._range = range(0)
            self.set_status(206 if self._range else 416)
            range_text = f"{self._range[0]}-{self._range[-1]}" if self._range else "*"
            self.headers[hdrs.CONTENT_RANGE] = f"bytes {range_text}/{size_bytes}"
        self.content_length = len(self._range)

    async def opened(self) -> Self:
        """Read the first part before the status is sent. Raises Refused `gateway.not_found` if the file is gone."""
        if self._range:
            self._first_chunk = await self._read(self._range.start)
            if not self._first_chunk:
                raise Refused("gateway.not_found", "the file does not exist or has expired")
        return self

    def written_s(self, at_least_s: float) -> float:
        """Return the write timeout in seconds."""
        return at_least_s + len(self._range) / SLOWEST_BYTES_S

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        """Send the file, unless it has already been sent."""
        if self.prepared:
            return None
        writer = await super().prepare(request)
        remaining_range = range(0) if request.method == hdrs.METH_HEAD else self._range
        chunk, self._first_chunk = self._first_chunk, b""
        while remaining_range:
            try:
                chunk = chunk or await self._read(remaining_range.start)
            except Refused:
                chunk = b""
            if not chunk:
                abort_transport(request.transport)
                raise ConnectionResetError("the file is no longer available")
            await self.write(chunk[: len(remaining_range)])
            remaining_range, chunk = remaining_range[len(chunk) :], b""
        return writer
