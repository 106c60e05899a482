"""The TCP listener for HL7 v2 messages over long-lived MLLP connections.

Each message is acknowledged before the connection's next one is processed, which preserves order. At the connection
limit, the longest idle connection is closed, because firewalls often leave dead connections behind.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket as sockets
import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import structlog

from consilium.gateway.mllp import acknowledgements
from consilium.gateway.mllp.frames import END, Frame, FrameParser, framed
from consilium.gateway.mllp.header import header_of
from consilium.gateway.mllp.settings import Network, may_send
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.net.abort import abort_transport
from consilium.runtime.net.listener import PortListener

CONNECTIONS_MAX: Final = 128
FRAME_TIMEOUT_S: Final = 120.0
"""The time allowed for receiving a complete message after its first byte."""
HANDSHAKE_TIMEOUT_S: Final = 10.0
ANSWER_TIMEOUT_S: Final = 30.0
"""The time allowed for the sender to read an acknowledgement."""
CHUNK_BYTES: Final = 64 * 1024
LARGE_BYTES: Final = 1024 * 1024
LARGE_AT_ONCE_MAX: Final = 4
"""How many messages larger than LARGE_BYTES may be buffered concurrently."""
LINGER_S: Final = 5.0
"""How long the rest of an oversized message is read and discarded, so that the sender receives the error."""
KEEPALIVE: Final = ((sockets.SOL_SOCKET, sockets.SO_KEEPALIVE, 1),)

_log: Final = structlog.get_logger("gateway")

FrameCallback = Callable[[Frame], Awaitable[bytes]]


@dataclass(eq=False, slots=True)
class _Connection:
    host: str
    raw: sockets.socket
    heard_s: float = field(default_factory=monotonic_s)
    is_busy: bool = False


class Listener:
    """Accepts MLLP connections until closed.

    `tls` returns the current TLS context. Raises OSError if the port is in use.
    """

    def __init__(
        self,
        host: str,
        port: int,
        senders: Sequence[Network],
        tls: Callable[[], ssl.SSLContext | None],
        answer: FrameCallback,
    ) -> None:
        self._senders = senders
        self._tls = tls
        self._answer = answer
        self._door = PortListener("mllp", host, port)
        self.port: int = self._door.port
        self._open: dict[asyncio.Task[None], _Connection] = {}
        self._large = asyncio.Semaphore(LARGE_AT_ONCE_MAX)
        self._throttle = LogThrottle()
        self._accepting = asyncio.create_task(self._door.run(self._admit), name="mllp.accept")

    async def close(self) -> None:
        """Stop listening and close all connections. Senders will resend unacknowledged messages."""
        tasks = [self._accepting, *self._open]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._door.close()

    def _admit(self, raw: sockets.socket, host: str) -> None:
        if not may_send(host, self._senders):
            self._log_warning("mllp.not_allowed", host)
            raw.close()
            return
        if len(self._open) >= CONNECTIONS_MAX:
            silent = [task for task, one in self._open.items() if not one.is_busy]
            if not silent:
                self._log_warning("mllp.too_many_connections", host)
                raw.close()
                return
            min(silent, key=lambda task: self._open[task].heard_s).cancel()
        for option in KEEPALIVE:
            raw.setsockopt(*option)
        one = _Connection(host, raw)
        task = asyncio.create_task(self._serve(one), name="mllp.connection")
        self._open[task] = one
        task.add_done_callback(self._closed)

    def _closed(self, task: asyncio.Task[None]) -> None:
        one = self._open.pop(task)
        if one.raw.fileno() >= 0:
            one.raw.close()
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("mllp.failed", host=one.host, exc_info=error)

    async def _serve(self, one: _Connection) -> None:
        reader = asyncio.StreamReader(limit=CHUNK_BYTES)
        protocol = asyncio.StreamReaderProtocol(reader)
        transport: asyncio.Transport | None = None
        try:
            tls = self._tls()
            limit = {} if tls is None else {"ssl_handshake_timeout": HANDSHAKE_TIMEOUT_S}
            loop = asyncio.get_running_loop()
            transport, _ = await loop.connect_accepted_socket(lambda: protocol, one.raw, ssl=tls, **limit)
            writer = asyncio.StreamWriter(transport, protocol, reader, loop)
            await _Conversation(one, reader, writer, self._answer, self._large).run()
            transport.close()
        except Refused as refusal:
            self._log_warning(refusal.code, one.host)
            if transport is not None:
                transport.close()
        except (TimeoutError, OSError) as error:
            _log.info("mllp.connection_lost", host=one.host, error=str(error) or type(error).__name__)
        finally:
            if transport is not None and not transport.is_closing():
                abort_transport(transport)

    def _log_warning(self, code: str, host: str) -> None:
        if (unsaid := self._throttle.due((code, host))) is not None:
            _log.warning(code, host=host, unsaid=unsaid)


class _Conversation:
    """Reads frames from one connection and writes their acknowledgements."""

    def __init__(
        self,
        one: _Connection,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        answer: FrameCallback,
        large: asyncio.Semaphore,
    ) -> None:
        self._one = one
        self._reader = reader
        self._writer = writer
        self._answer = answer
        self._large = large
        self._frames = FrameParser()

    async def run(self) -> None:
        """Serve the connection until the sender closes it.

        Raises:
            Refused: `mllp.*` after an unrecoverable protocol error.
            TimeoutError: If the sender does not read the acknowledgements.
        """
        while True:
            if self._frames.is_waiting:
                async with contextlib.AsyncExitStack() as turn:
                    await self._rest(turn)
            elif chunk := await self._reader.read(CHUNK_BYTES):
                await self._process_chunk(chunk)
            else:
                return

    async def _rest(self, turn: contextlib.AsyncExitStack) -> None:
        """Read the remainder of a partly received message."""
        has_turn = False
        until_s = monotonic_s() + FRAME_TIMEOUT_S
        while True:
            if self._frames.size > LARGE_BYTES and not has_turn:
                waited_s = monotonic_s()
                await turn.enter_async_context(self._large)
                has_turn, until_s = True, until_s + monotonic_s() - waited_s
            try:
                async with asyncio.timeout(until_s - monotonic_s()):
                    chunk = await self._reader.read(CHUNK_BYTES)
            except TimeoutError:
                raise await self._refused(Refused("mllp.unfinished")) from None
            if not chunk:
                raise Refused("mllp.unfinished")
            if await self._process_chunk(chunk):
                return

    async def _process_chunk(self, chunk: bytes) -> int:
        """Process and acknowledge the messages that a chunk completes, and return their number."""
        self._one.is_busy = True
        count = 0
        try:
            for frame in self._frames.feed(chunk):
                await self._send(await self._answer(replace(frame, host=self._one.host)))
                count += 1
        except Refused as refusal:
            raise await self._refused(refusal) from None
        finally:
            self._one.is_busy = self._frames.is_waiting
            self._one.heard_s = monotonic_s()
        return count

    async def _refused(self, refusal: Refused) -> Refused:
        """Send a final negative acknowledgement, if the message's header has arrived, and return the error."""
        header = header_of(self._frames.begun)
        if header is not None:
            await self._send(b"".join(map(framed, acknowledgements.refused(header, refusal))))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    while chunk := await self._reader.read(CHUNK_BYTES):
                        if END in chunk:
                            break
        return refusal

    async def _send(self, answer: bytes) -> None:
        if answer:
            self._writer.write(answer)
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                await self._writer.drain()
