"""Detect the format of a file of readings and parse it.

    found = read(path.read_bytes(), ZoneInfo("Europe/Berlin"))
    found.readings, found.clocks, found.devices

The formats are FHIR R4 (including HL7's Personal Health Device guide), Open mHealth, Apple Health and
tables, including the exports of Dexcom, LibreView, Omron and Withings. Data from IEEE
11073 devices must arrive as FHIR with 11073 codes; their binary protocol is left to the device's own gateway.
"""

from __future__ import annotations

import io
import re
from datetime import tzinfo
from functools import partial
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT
from consilium.applications.devices.formats.apple_health import AppleHealthExport
from consilium.applications.devices.formats.dexcom import read_dexcom
from consilium.applications.devices.formats.fhir import read_fhir
from consilium.applications.devices.formats.libreview import read_libreview
from consilium.applications.devices.formats.open_mhealth import read_open_mhealth
from consilium.applications.devices.formats.table_rows import Table, sheet_of, table_of
from consilium.applications.devices.formats.tables import readings_of
from consilium.applications.devices.formats.withings import read_withings
from consilium.applications.devices.model.readings import DeviceFileContents, Names
from consilium.formats import as_utf8, in_a_line, recognition, strict

HEAD_BYTES: Final = 4_096
SUPPORTED: Final = "FHIR R4, Open mHealth, Apple Health exports and tables"
FENCE: Final = b"```"

_ASSOCIATION: Final = re.compile(rb"[\xe2-\xe7]\x00..", re.DOTALL)
"""The start of an IEEE 11073-20601 message: its type and length."""
_WORKBOOK: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
_BRACED: Final = re.compile(rb'^[{\[]\s*["{]', re.MULTILINE)
_RESOURCE: Final = re.compile(rb'"resourceType"\s*:')


def read(
    raw: bytes,
    zone: tzinfo,
    *,
    device: Names = (),
    schema: str = "",
    file_name: str = "",
    day_first: bool | None = None,
) -> DeviceFileContents:
    """Read all device data from a file in any supported format.

    Args:
        zone: The zone of times without one.
        device: The device that produced a table.
        schema: The schema of an Open mHealth body without a header.
        file_name: The file's name, which says what some Withings files measure.
        day_first: Whether a table's 2/3/2026 is in March. By default, the other dates must show that.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_member`, `devices.bad_table`, `devices.wrong_unit`,
            `devices.too_many` or `bundle.*`.
    """
    if raw.startswith(_WORKBOOK):
        raise BAD_DOCUMENT("a workbook or an archive: save the sheet with the readings as CSV")
    recognition.refuse_other_formats(raw, ("apple-health",), SUPPORTED)
    if recognition.recognise(raw) is not None:
        export = AppleHealthExport(io.BytesIO(as_utf8(raw)), zone, device)
        export.check()
        return DeviceFileContents(readings=tuple(reading for batch in export.readings() for reading in batch))
    if _ASSOCIATION.match(raw) and int.from_bytes(raw[2:4], "big") <= len(raw) - 4:
        raise BAD_DOCUMENT(
            "binary IEEE 11073-20601 messages are not supported: configure the gateway to write FHIR"
        )
    if raw[:HEAD_BYTES].lstrip().startswith(FENCE):  # pasted with its Markdown code fence
        raw = raw.strip().removesuffix(FENCE).partition(b"\n")[2]
    head = as_utf8(raw[:HEAD_BYTES]).lstrip()
    if head[:1] not in b"<{[" and _BRACED.search(head):
        first_line = in_a_line(head.partition(b"\n")[0].decode(errors="replace"))
        raise BAD_DOCUMENT(f"{first_line[:40]!r} precedes the JSON: remove it")
    if head[:1] == b"<" or (head[:1] in (b"{", b"[") and _RESOURCE.search(as_utf8(raw))):
        return read_fhir(raw, zone)
    if head[:1] in (b"{", b"["):
        return read_open_mhealth(raw, zone, schema)
    separator, rows = sheet_of(raw)
    sheet = Table((), (), rows, separator, day_first)
    for read_export in (read_dexcom, read_libreview, partial(read_withings, file_name=file_name)):
        if (readings := read_export(sheet, zone, device)) is not None:
            return DeviceFileContents(readings=readings)
    return DeviceFileContents(readings=readings_of(table_of(separator, rows, day_first), zone, device))


def report_unstored(contents: DeviceFileContents) -> None:
    """Add a note for each part of the file that the gateway does not store, such as non-numeric values."""
    for code in dict.fromkeys(remark.about for remark in contents.remarks):
        strict.skipped(f"the non-numeric value {next(iter(code), '').rpartition('|')[2]}")
    if contents.uses:
        strict.note("A DeviceUseStatement assigns no device: use `consilium devices bind`.")
