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

from consilium.gateway.protocols.mllp import acknowledgements
from consilium.gateway.protocols.mllp.frames import END, Frame, FrameParser, framed
from consilium.gateway.protocols.mllp.header import header_of
from consilium.gateway.protocols.mllp.settings import Network, may_send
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
    socket: sockets.socket
    last_active_s: float = field(default_factory=monotonic_s)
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
        on_frame: FrameCallback,
    ) -> None:
        self._senders = senders
        self._tls = tls
        self._on_frame = on_frame
        self._port_listener = PortListener("mllp", host, port)
        self.port: int = self._port_listener.port
        self._connections: dict[asyncio.Task[None], _Connection] = {}
        self._large_message_slots = asyncio.Semaphore(LARGE_AT_ONCE_MAX)
        self._throttle = LogThrottle()
        self._accept_task = asyncio.create_task(self._port_listener.run(self._admit), name="mllp.accept")

    async def close(self) -> None:
        """Stop listening and close all connections. Senders will resend unacknowledged messages."""
        tasks = [self._accept_task, *self._connections]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._port_listener.close()

    def _admit(self, client_socket: sockets.socket, host: str) -> None:
        if not may_send(host, self._senders):
            self._log_warning("mllp.not_allowed", host)
            client_socket.close()
            return
        if len(self._connections) >= CONNECTIONS_MAX:
            idle_tasks = [task for task, connection in self._connections.items() if not connection.is_busy]
            if not idle_tasks:
                self._log_warning("mllp.too_many_connections", host)
                client_socket.close()
                return
            min(idle_tasks, key=lambda task: self._connections[task].last_active_s).cancel()
        for option in KEEPALIVE:
            client_socket.setsockopt(*option)
        connection = _Connection(host, client_socket)
        task = asyncio.create_task(self._serve(connection), name="mllp.connection")
        self._connections[task] = connection
        task.add_done_callback(self._on_closed)

    def _on_closed(self, task: asyncio.Task[None]) -> None:
        connection = self._connections.pop(task)
        if connection.socket.fileno() >= 0:
            connection.socket.close()
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("mllp.failed", host=connection.host, exc_info=error)

    async def _serve(self, connection: _Connection) -> None:
        reader = asyncio.StreamReader(limit=CHUNK_BYTES)
        protocol = asyncio.StreamReaderProtocol(reader)
        transport: asyncio.Transport | None = None
        try:
            tls = self._tls()
            tls_options = {} if tls is None else {"ssl_handshake_timeout": HANDSHAKE_TIMEOUT_S}
            loop = asyncio.get_running_loop()
            transport, _ = await loop.connect_accepted_socket(
                lambda: protocol, connection.socket, ssl=tls, **tls_options
            )
            writer = asyncio.StreamWriter(transport, protocol, reader, loop)
            await _Conversation(connection, reader, writer, self._on_frame, self._large_message_slots).run()
            transport.close()
        except Refused as refusal:
            self._log_warning(refusal.code, connection.host)
            if transport is not None:
                transport.close()
        except (TimeoutError, OSError) as error:
            _log.info("mllp.connection_lost", host=connection.host, error=str(error) or type(error).__name__)
        finally:
            if transport is not None and not transport.is_closing():
                abort_transport(transport)

    def _log_warning(self, code: str, host: str) -> None:
        if (suppressed_count := self._throttle.due((code, host))) is not None:
            _log.warning(code, host=host, unsaid=suppressed_count)


class _Conversation:
    """Reads frames from one connection and writes their acknowledgements."""

    def __init__(
        self,
        connection: _Connection,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        on_frame: FrameCallback,
        large_message_slots: asyncio.Semaphore,
    ) -> None:
        self._connection = connection
        self._reader = reader
        self._writer = writer
        self._on_frame = on_frame
        self._large_message_slots = large_message_slots
        self._frames = FrameParser()

    async def run(self) -> None:
        """Serve the connection until the sender closes it.

        Raises:
            Refused: `mllp.*` after an unrecoverable protocol error.
            TimeoutError: If the sender does not read the acknowledgements.
        """
        while True:
            if self._frames.is_waiting:
                async with contextlib.AsyncExitStack() as slot_stack:
                    await self._read_remainder(slot_stack)
            elif chunk := await self._reader.read(CHUNK_BYTES):
                await self._process_chunk(chunk)
            else:
                return

    async def _read_remainder(self, slot_stack: contextlib.AsyncExitStack) -> None:
        """Read the remainder of a partly received message."""
        has_slot = False
        deadline_s = monotonic_s() + FRAME_TIMEOUT_S
        while True:
            if self._frames.size > LARGE_BYTES and not has_slot:
                wait_started_s = monotonic_s()
                await slot_stack.enter_async_context(self._large_message_slots)
                has_slot, deadline_s = True, deadline_s + monotonic_s() - wait_started_s
            try:
                async with asyncio.timeout(deadline_s - monotonic_s()):
                    chunk = await self._reader.read(CHUNK_BYTES)
            except TimeoutError:
                raise await self._send_rejection(Refused("mllp.unfinished")) from None
            if not chunk:
                raise Refused("mllp.unfinished")
            if await self._process_chunk(chunk):
                return

    async def _process_chunk(self, chunk: bytes) -> int:
        """Process and acknowledge the messages that a chunk completes, and return their number."""
        self._connection.is_busy = True
        count = 0
        try:
            for frame in self._frames.feed(chunk):
                await self._send(await self._on_frame(replace(frame, host=self._connection.host)))
                count += 1
        except Refused as refusal:
            raise await self._send_rejection(refusal) from None
        finally:
            self._connection.is_busy = self._frames.is_waiting
            self._connection.last_active_s = monotonic_s()
        return count

    async def _send_rejection(self, refusal: Refused) -> Refused:
        """Send a final negative acknowledgement, if the message's header has arrived, and return the error."""
        header = header_of(self._frames.partial_frame)
        if header is not None:
            await self._send(b"".join(map(framed, acknowledgements.refused(header, refusal))))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    while chunk := await self._reader.read(CHUNK_BYTES):
                        if END in chunk:
                            break
        return refusal

    async def _send(self, reply: bytes) -> None:
        if reply:
            self._writer.write(reply)
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                await self._writer.drain()
