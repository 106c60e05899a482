"""Import readings from a file into a device gateway.

A document or an archive is validated completely before any of it is stored.
"""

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
from consilium.applications.devices.workflows.listener import Acknowledgement, Tally, ingest_lines
from consilium.applications.devices.workflows.zones import Received, note_zone, read_in_device_zones
from consilium.formats import strict
from consilium.ledger.api import Refused

BATCH_SIZE: Final = 10_000


async def import_file(
    gateway: Gateway,
    path: Path,
    zone: tzinfo,
    device_identifiers: Names,
    tally: Tally,
    day_first: bool | None = None,
) -> list[Acknowledgement]:
    """Process a file in any supported format, and return the errors for its invalid lines.

    Raises the errors of `open_readings` and `readers.read`, with the file's name, if it is an unreadable document.
    """
    try:
        with open_readings(path) as source:
            if not isinstance(source, list):
                await _import_apple_health(gateway, source, zone, device_identifiers, tally)
            elif len(source) == 1 and _is_json_lines(source[0].raw, zone):
                return await _import_lines(gateway, source[0].raw, zone, device_identifiers, tally)
            else:
                parsed_parts = [
                    await _read_part(gateway, part, path, zone, device_identifiers, day_first)
                    for part in source
                ]
                await _store(gateway, [message for part in parsed_parts for message in part], tally)
    except Refused as refusal:
        if refusal.detail.startswith(str(path)):
            raise
        raise Refused(refusal.code, f"{path}: {refusal.detail}") from None
    return []


async def _import_apple_health(
    gateway: Gateway, file: IO[bytes], zone: tzinfo, device_identifiers: Names, tally: Tally
) -> None:
    _require_device(device_identifiers)
    require_readable(Reading(device=device_identifiers, taken_ms=None, values=()))
    device_zone = (await gateway.zones([device_identifiers])).get(device_identifiers)
    assumed_zone = AssumedZone(device_zone or zone)
    export = AppleHealthExport(file, assumed_zone, device_identifiers)
    await asyncio.to_thread(export.check)
    if assumed_zone.was_used:
        note_zone(device_zone, zone)
    batches, minute = export.readings(), gateway.minute
    while batch := await asyncio.to_thread(next, batches, None):
        tally.count(await gateway.ingest(batch))
        if gateway.minute != minute:
            minute = gateway.minute
            await gateway.anchor_during_import()


async def _import_lines(
    gateway: Gateway, raw: bytes, zone: tzinfo, device_identifiers: Names, tally: Tally
) -> list[Acknowledgement]:
    numbered_lines = [(number, line) for number, line in enumerate(raw.splitlines(), 1) if line.strip()]
    errors: list[Acknowledgement] = []
    for start in range(0, len(numbered_lines), BATCH_SIZE):
        line_numbers, lines = zip(*numbered_lines[start : start + BATCH_SIZE], strict=True)
        acknowledgements = await ingest_lines(gateway, lines, zone, tally, device_identifiers)
        errors += [
            {"line": line_number, **acknowledgement}
            for line_number, acknowledgement in zip(line_numbers, acknowledgements, strict=True)
            if "error" in acknowledgement
        ]
    return errors


async def _read_part(
    gateway: Gateway, part: Part, path: Path, zone: tzinfo, device_identifiers: Names, day_first: bool | None
) -> Received:
    (received,) = await read_in_device_zones(
        gateway, [partial(_parse, part, device_identifiers, day_first)], zone
    )
    if isinstance(received, Refused):
        raise (
            received if part.name == path.name else Refused(received.code, f"{part.name}: {received.detail}")
        )
    return received


def _parse(part: Part, device_identifiers: Names, day_first: bool | None, zone: tzinfo) -> Received:
    if not part.raw.strip():
        return []
    contents = readers.read(
        part.raw, zone, device=device_identifiers, file_name=part.name, day_first=day_first
    )
    readers.report_unstored(contents)
    readings: Sequence[Reading] = contents.readings
    if all(reading.number == position and not reading.names for position, reading in enumerate(readings, 1)):
        readings = identified_by_time(readings)
    messages: Received = [*contents.clocks, *readings]
    if any(not message.device for message in messages):
        _require_device(device_identifiers)
        messages = [
            message if message.device else msgspec.structs.replace(message, device=device_identifiers)
            for message in messages
        ]
    for message in messages:
        require_readable(message)
    return messages


async def _store(gateway: Gateway, messages: Received, tally: Tally) -> None:
    for start in range(0, len(messages), BATCH_SIZE):
        tally.count(await gateway.ingest(messages[start : start + BATCH_SIZE]))


def _require_device(device_identifiers: Names) -> None:
    if not device_identifiers:
        raise Refused(
            "cli.bad_value", "the file does not identify its device; specify the device with --device"
        )


def _is_json_lines(raw: bytes, zone: tzinfo) -> bool:
    """Return whether a file has one message per line. A single document on one line does not count."""
    first_line, _, remaining_lines = raw.strip().partition(b"\n")
    if not first_line.startswith(b"{"):
        return False
    if is_device_line(first_line):
        return True
    try:
        with strict.collect():
            read_line(first_line, zone, 0)
    except Refused as refusal:
        return bool(remaining_lines) and refusal.code != BAD_LINE.code
    return bool(remaining_lines)
