"""Receive readings for a device gateway from standard input or a local TCP port.

Each line is one message and is acknowledged once it is stored. A sender can safely resend an unacknowledged line.
"""

from __future__ import annotations

import asyncio
import errno
import os
import sys
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import tzinfo
from functools import partial
from typing import Any, BinaryIO, Final

import msgspec

from consilium.appkit import error_value
from consilium.applications.devices.errors import BAD_LINE
from consilium.applications.devices.formats.hub_messages import LINE_BYTES_MAX, read_line
from consilium.applications.devices.model.acceptance import Outcome, Verdict
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.workflows.hub import Gateway
from consilium.applications.devices.workflows.zones import read_in_device_zones
from consilium.database import TRANSIENT
from consilium.ledger.api import Refused

HOST: Final = "127.0.0.1"
CHUNK_BYTES: Final = 256 * 1024
CONNECTIONS_MAX: Final = 256
IDLE_S: Final = 3_600.0
"""Connections that are idle for this long are closed."""

Acknowledgement = dict[str, Any]


class Tally:
    """Counts of processing outcomes since the last report."""

    def __init__(self) -> None:
        self.verdicts: Counter[str] = Counter()
        self.rejections_by_code: Counter[str] = Counter()

    def count(self, outcomes: Sequence[Outcome | None]) -> Acknowledgement:
        """Add one line's outcomes to the counts and return the acknowledgement for that line."""
        counts: Counter[str] = Counter()
        for outcome in outcomes:
            if outcome is None:
                counts["clocks"] += 1
                continue
            counts[outcome.verdict.value] += 1
            if outcome.refusal is not None:
                self.rejections_by_code[outcome.refusal.code] += 1
        self.verdicts += counts
        refusals = [
            outcome.refusal for outcome in outcomes if outcome is not None and outcome.refusal is not None
        ]
        rejection_field = {"why": error_value(refusals[0].code, "")} if refusals else {}
        return {**counts, **rejection_field}

    @property
    def value(self) -> Acknowledgement:
        """The counts as a JSON object."""
        return {
            **{verdict.value: self.verdicts[verdict.value] for verdict in Verdict},
            "why": dict(self.rejections_by_code),
        }


async def ingest_lines(
    gateway: Gateway, lines: Sequence[bytes], zone: tzinfo, tally: Tally, device: Names = ()
) -> list[Acknowledgement]:
    """Process lines and return an acknowledgement for each. An invalid line does not affect the others.

    `zone` is the institution's time zone. `device` is used for a document that does not identify its device.
    """
    readers = [partial(read_line, line, now_ms=gateway.now_ms, device=device) for line in lines]
    parsed_lines = await read_in_device_zones(gateway, readers, zone)
    messages: list[Reading | ClockNote] = []
    for parsed_line in parsed_lines:
        messages += [] if isinstance(parsed_line, Refused) else parsed_line
    outcomes = iter(await gateway.ingest(messages) if messages else ())
    acknowledgements = []
    for parsed_line in parsed_lines:
        if isinstance(parsed_line, Refused):
            tally.verdicts["unreadable"] += 1
            acknowledgements.append({"error": error_value(parsed_line.code, parsed_line.detail)})
        else:
            acknowledgements.append(tally.count([next(outcomes) for _ in parsed_line]))
    return acknowledgements


async def ingest_stream(gateway: Gateway, stream: BinaryIO, zone: tzinfo, tally: Tally) -> None:
    """Process lines from a stream until it ends, reporting invalid ones on standard error."""
    partial_line = b""
    while chunk := await asyncio.to_thread(stream.read1, CHUNK_BYTES):  # type: ignore[attr-defined]
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        if len(partial_line) > LINE_BYTES_MAX:
            raise BAD_LINE(f"a line has more than {LINE_BYTES_MAX} bytes")
        await _ingest_and_report(gateway, lines, zone, tally)
    await _ingest_and_report(gateway, [partial_line], zone, tally)


async def _ingest_and_report(gateway: Gateway, lines: Sequence[bytes], zone: tzinfo, tally: Tally) -> None:
    for acknowledgement in await ingest_lines(gateway, [line for line in lines if line.strip()], zone, tally):
        if "error" in acknowledgement:
            print(acknowledgement["error"]["detail"], file=sys.stderr, flush=True)


@asynccontextmanager
async def serving(gateway: Gateway, port: int, zone: tzinfo, tally: Tally) -> AsyncIterator[int]:
    """Accept and acknowledge lines on a local port, and yield the port number. If `port` is 0, a free one is chosen."""
    connection_slots = asyncio.Semaphore(CONNECTIONS_MAX)

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with connection_slots:
                await _serve_connection(gateway, reader, writer, zone, tally)
        except OSError, TimeoutError, asyncio.IncompleteReadError:
            pass  # a disconnected sender resends whatever was not acknowledged
        finally:
            writer.close()

    try:
        server = await asyncio.start_server(handle_connection, HOST, port, limit=LINE_BYTES_MAX)
    except OSError as error:
        reason = "it is already in use" if error.errno == errno.EADDRINUSE else os.strerror(error.errno or 0)
        raise Refused("cli.bad_value", f"port {port}: {reason}") from None
    async with server:
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            server.abort_clients()  # The server would otherwise wait until every sender disconnects.


async def _serve_connection(
    gateway: Gateway, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, zone: tzinfo, tally: Tally
) -> None:
    partial_line = b""
    while True:
        async with asyncio.timeout(IDLE_S):
            chunk = await reader.read(CHUNK_BYTES)
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        if not chunk:
            lines, partial_line = [partial_line], b""
        lines = [line for line in lines if line.strip()]
        try:
            acknowledgements = await ingest_lines(gateway, lines, zone, tally) if lines else []
        except Refused as refusal:
            if refusal.code not in TRANSIENT:
                raise
            return  # The connection closes without an acknowledgement, so the sender retries.
        if len(partial_line) > LINE_BYTES_MAX:
            acknowledgements.append(
                {"error": error_value(BAD_LINE.code, f"more than {LINE_BYTES_MAX} bytes")}
            )
        writer.write(
            b"".join(msgspec.json.encode(acknowledgement) + b"\n" for acknowledgement in acknowledgements)
        )
        async with asyncio.timeout(IDLE_S):
            await writer.drain()
        if not chunk or len(partial_line) > LINE_BYTES_MAX:
            return
