"""Feed a gateway from standard input or a local TCP port.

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
        self.refused: Counter[str] = Counter()

    def count(self, outcomes: Sequence[Outcome | None]) -> Acknowledgement:
        """Add one line's outcomes to the counts and return the acknowledgement for that line."""
        answer: Counter[str] = Counter()
        for one in outcomes:
            if one is None:
                answer["clocks"] += 1
                continue
            answer[one.verdict.value] += 1
            if one.refusal is not None:
                self.refused[one.refusal.code] += 1
        self.verdicts += answer
        refusals = [one.refusal for one in outcomes if one is not None and one.refusal is not None]
        why = {"why": error_value(refusals[0].code, "")} if refusals else {}
        return {**answer, **why}

    @property
    def value(self) -> Acknowledgement:
        """The counts as a JSON object."""
        return {**{one.value: self.verdicts[one.value] for one in Verdict}, "why": dict(self.refused)}


async def take_lines(
    gateway: Gateway, lines: Sequence[bytes], zone: tzinfo, tally: Tally, device: Names = ()
) -> list[Acknowledgement]:
    """Process lines and return an acknowledgement for each. An invalid line does not affect the others.

    `zone` is the institution's. `device` stands for the device of a document that names none.
    """
    readers = [partial(read_line, line, now_ms=gateway.now_ms, device=device) for line in lines]
    read = await read_in_device_zones(gateway, readers, zone)
    came: list[Reading | ClockNote] = []
    for found in read:
        came += [] if isinstance(found, Refused) else found
    outcomes = iter(await gateway.take(came) if came else ())
    answers = []
    for found in read:
        if isinstance(found, Refused):
            tally.verdicts["unreadable"] += 1
            answers.append({"error": error_value(found.code, found.detail)})
        else:
            answers.append(tally.count([next(outcomes) for _ in found]))
    return answers


async def take_input(gateway: Gateway, stream: BinaryIO, zone: tzinfo, tally: Tally) -> None:
    """Process lines from a stream until it ends, reporting invalid ones on standard error."""
    rest = b""
    while chunk := await asyncio.to_thread(stream.read1, CHUNK_BYTES):  # type: ignore[attr-defined]
        *lines, rest = (rest + chunk).split(b"\n")
        if len(rest) > LINE_BYTES_MAX:
            raise BAD_LINE(f"a line has more than {LINE_BYTES_MAX} bytes")
        await _take_and_report(gateway, lines, zone, tally)
    await _take_and_report(gateway, [rest], zone, tally)


async def _take_and_report(gateway: Gateway, lines: Sequence[bytes], zone: tzinfo, tally: Tally) -> None:
    for one in await take_lines(gateway, [line for line in lines if line.strip()], zone, tally):
        if "error" in one:
            print(one["error"]["detail"], file=sys.stderr, flush=True)


@asynccontextmanager
async def serving(gateway: Gateway, port: int, zone: tzinfo, tally: Tally) -> AsyncIterator[int]:
    """Accept and acknowledge lines on a local port. Yields the port, which is chosen automatically for 0."""
    room = asyncio.Semaphore(CONNECTIONS_MAX)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with room:
                await _converse(gateway, reader, writer, zone, tally)
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            pass  # a disconnected sender resends whatever was not acknowledged
        finally:
            writer.close()

    try:
        server = await asyncio.start_server(answer, HOST, port, limit=LINE_BYTES_MAX)
    except OSError as error:
        why = "it is already in use" if error.errno == errno.EADDRINUSE else os.strerror(error.errno or 0)
        raise Refused("cli.bad_value", f"port {port}: {why}") from None
    async with server:
        yield server.sockets[0].getsockname()[1]


async def _converse(
    gateway: Gateway, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, zone: tzinfo, tally: Tally
) -> None:
    rest = b""
    while True:
        async with asyncio.timeout(IDLE_S):
            chunk = await reader.read(CHUNK_BYTES)
        *lines, rest = (rest + chunk).split(b"\n")
        if not chunk:
            lines, rest = [rest], b""
        lines = [one for one in lines if one.strip()]
        try:
            answers = await take_lines(gateway, lines, zone, tally) if lines else []
        except Refused as refusal:
            if refusal.code not in TRANSIENT:
                raise
            return  # The connection closes without an acknowledgement, so the sender retries.
        if len(rest) > LINE_BYTES_MAX:
            answers.append({"error": error_value(BAD_LINE.code, f"more than {LINE_BYTES_MAX} bytes")})
        writer.write(b"".join(msgspec.json.encode(one) + b"\n" for one in answers))
        async with asyncio.timeout(IDLE_S):
            await writer.drain()
        if not chunk or len(rest) > LINE_BYTES_MAX:
            return
