"""Feed a gateway from a file. The whole of a document or an archive is checked before any of it is stored."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import tzinfo
from functools import partial
from pathlib import Path
from typing import IO, Final

import msgspec

from consilium.applications.devices.errors import BAD_LINE
from consilium.applications.devices.formats import readers
from consilium.applications.devices.formats.apple_health import AppleHealthExport
from consilium.applications.devices.formats.files import Part, open_readings
from consilium.applications.devices.formats.hub_messages import is_device_line, read_line
from consilium.applications.devices.formats.tables import identified_by_time
from consilium.applications.devices.model.entries import require_readable
from consilium.applications.devices.model.readings import Names, Reading
from consilium.applications.devices.model.timestamps import AssumedZone
from consilium.applications.devices.workflows.hub import Gateway
from consilium.applications.devices.workflows.listener import Acknowledgement, Tally, take_lines
from consilium.applications.devices.workflows.zones import Received, note_zone, read_in_device_zones
from consilium.formats import strict
from consilium.ledger.api import Refused

TAKEN_AT_ONCE: Final = 10_000


async def take_path(
    gateway: Gateway, path: Path, zone: tzinfo, device: Names, tally: Tally, day_first: bool | None = None
) -> list[Acknowledgement]:
    """Process a file in any supported format, and return the errors for its invalid lines.

    Raises the errors of `open_readings` and `readers.read`, with the file's name, if it is an unreadable document.
    """
    try:
        with open_readings(path) as found:
            if not isinstance(found, list):
                await _take_apple_health(gateway, found, zone, device, tally)
            elif len(found) == 1 and _has_lines(found[0].raw, zone):
                return await _take_lines(gateway, found[0].raw, zone, device, tally)
            else:
                read = [await _read(gateway, one, path, zone, device, day_first) for one in found]
                await _store(gateway, [one for part in read for one in part], tally)
    except Refused as refusal:
        if refusal.detail.startswith(str(path)):
            raise
        raise Refused(refusal.code, f"{path}: {refusal.detail}") from None
    return []


async def _take_apple_health(
    gateway: Gateway, file: IO[bytes], zone: tzinfo, device: Names, tally: Tally
) -> None:
    _require_device(device)
    require_readable(Reading(device=device, taken_ms=None, values=()))
    device_zone = (await gateway.zones([device])).get(device)
    assumed = AssumedZone(device_zone or zone)
    export = AppleHealthExport(file, assumed, device)
    await asyncio.to_thread(export.check)
    if assumed.was_used:
        note_zone(device_zone, zone)
    batches, minute = export.readings(), gateway.minute
    while batch := await asyncio.to_thread(next, batches, None):
        tally.count(await gateway.take(batch))
        if gateway.minute != minute:
            minute = gateway.minute
            await gateway.anchor_during_import()


async def _take_lines(
    gateway: Gateway, raw: bytes, zone: tzinfo, device: Names, tally: Tally
) -> list[Acknowledgement]:
    numbered = [(number, line) for number, line in enumerate(raw.splitlines(), 1) if line.strip()]
    wrong: list[Acknowledgement] = []
    for start in range(0, len(numbered), TAKEN_AT_ONCE):
        numbers, lines = zip(*numbered[start : start + TAKEN_AT_ONCE], strict=True)
        answers = await take_lines(gateway, lines, zone, tally, device)
        wrong += [{"line": line, **one} for line, one in zip(numbers, answers, strict=True) if "error" in one]
    return wrong


async def _read(
    gateway: Gateway, part: Part, path: Path, zone: tzinfo, device: Names, day_first: bool | None
) -> Received:
    (found,) = await read_in_device_zones(gateway, [partial(_parse, part, device, day_first)], zone)
    if isinstance(found, Refused):
        raise found if part.name == path.name else Refused(found.code, f"{part.name}: {found.detail}")
    return found


def _parse(part: Part, device: Names, day_first: bool | None, zone: tzinfo) -> Received:
    if not part.raw.strip():
        return []
    found = readers.read(part.raw, zone, device=device, file_name=part.name, day_first=day_first)
    readers.report_unstored(found)
    readings: Sequence[Reading] = found.readings
    if all(one.number == place and not one.names for place, one in enumerate(readings, 1)):
        readings = identified_by_time(readings)
    received: Received = [*found.clocks, *readings]
    if any(not one.device for one in received):
        _require_device(device)
        received = [one if one.device else msgspec.structs.replace(one, device=device) for one in received]
    for one in received:
        require_readable(one)
    return received


async def _store(gateway: Gateway, received: Received, tally: Tally) -> None:
    for start in range(0, len(received), TAKEN_AT_ONCE):
        tally.count(await gateway.take(received[start : start + TAKEN_AT_ONCE]))


def _require_device(device: Names) -> None:
    if not device:
        raise Refused("cli.bad_value", "the file does not name its device: add --device")


def _has_lines(raw: bytes, zone: tzinfo) -> bool:
    """Return whether a file has one message per line. A single document on one line does not count."""
    line, _, rest = raw.strip().partition(b"\n")
    if not line.startswith(b"{"):
        return False
    if is_device_line(line):
        return True
    try:
        with strict.collect():
            read_line(line, zone, 0)
    except Refused as refusal:
        return bool(rest) and refusal.code != BAD_LINE.code
    return bool(rest)
