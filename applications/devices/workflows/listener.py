"""Feed a gateway from files, standard input or a local TCP port.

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
from typing import Any, BinaryIO, Final

import msgspec

from consilium.appkit import error_value
from consilium.applications.devices.errors import BAD_LINE
from consilium.applications.devices.formats import readers
from consilium.applications.devices.formats.hub_messages import LINE_BYTES_MAX, is_device_line, read_line
from consilium.applications.devices.model.acceptance import Outcome, Verdict
from consilium.applications.devices.model.entries import require_readable
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.workflows.hub import Gateway
from consilium.database import TRANSIENT
from consilium.ledger.api import Refused

HOST: Final = "127.0.0.1"
CHUNK_BYTES: Final = 256 * 1024
CONNECTIONS_MAX: Final = 256
IDLE_S: Final = 3_600.0
"""Connections that are idle for this long are closed."""
TAKEN_AT_ONCE: Final = 10_000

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
    gateway: Gateway, lines: Sequence[bytes], zone: tzinfo, tally: Tally
) -> list[Acknowledgement]:
    """Process lines and return an acknowledgement for each. An invalid line does not affect the others."""
    read: list[list[Reading | ClockNote] | Refused] = []
    for line in lines:
        try:
            read.append(read_line(line, zone, gateway.now_ms))
        except Refused as refusal:
            read.append(refusal)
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


async def take_file(
    gateway: Gateway, raw: bytes, zone: tzinfo, device: Names, tally: Tally
) -> list[Acknowledgement]:
    """Process a file in any supported format and return the errors for its invalid lines.

    Raises the errors of `readers.read` if the file is an unreadable document.
    """
    lines = [one for one in raw.splitlines() if one.strip()]
    if not lines:
        return []
    if not _is_line(lines[0], zone):
        found = readers.read(raw, zone, device=device)
        came: list[Reading | ClockNote] = [*found.clocks, *_identified_by_time(found.readings)]
        if any(not one.device for one in came):
            if not device:
                raise Refused("cli.bad_value", "the file does not name its device: add --device")
            came = [one if one.device else msgspec.structs.replace(one, device=device) for one in came]
        for one in came:
            require_readable(one)
        for start in range(0, len(came), TAKEN_AT_ONCE):
            tally.count(await gateway.take(came[start : start + TAKEN_AT_ONCE]))
        return []
    wrong: list[Acknowledgement] = []
    for start in range(0, len(lines), TAKEN_AT_ONCE):
        answers = await take_lines(gateway, lines[start : start + TAKEN_AT_ONCE], zone, tally)
        wrong += [{"line": start + place, **one} for place, one in enumerate(answers, 1) if "error" in one]
    return wrong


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


def _is_line(line: bytes, zone: tzinfo) -> bool:
    """Return whether a file that starts with this line has one message per line."""
    if not line.lstrip().startswith(b"{"):
        return False
    try:
        read_line(line, zone, 0)
    except Refused as refusal:
        return refusal.code != BAD_LINE.code or is_device_line(line)
    return True


def _identified_by_time(readings: Sequence[Reading]) -> Sequence[Reading]:
    """Identify a table's readings by their time and occurrence instead of by row number.

    Row numbers differ between exports, so they cannot be used to detect duplicates.
    """
    if not all(one.number == place and not one.names for place, one in enumerate(readings, 1)):
        return readings
    seen: Counter[int | None] = Counter()
    found = []
    for one in readings:
        name = f"|{one.taken_ms}/{seen[one.taken_ms]}"
        seen[one.taken_ms] += 1
        found.append(msgspec.structs.replace(one, number=None, names=(name,)))
    return found
