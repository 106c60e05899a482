"""Detect the format of a file of readings and parse it.

    found = read(path.read_bytes(), ZoneInfo("Europe/Berlin"))
    found.readings, found.clocks, found.devices

The formats are FHIR R4 (including HL7's Personal Health Device guide), Open mHealth and tables. Data from IEEE
11073 devices must arrive as FHIR with 11073 codes; their binary protocol is left to the device's own gateway.
"""

from __future__ import annotations

import re
from datetime import tzinfo
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT
from consilium.applications.devices.formats.fhir import read_fhir
from consilium.applications.devices.formats.open_mhealth import read_open_mhealth
from consilium.applications.devices.formats.tables import read_table
from consilium.applications.devices.model.readings import DeviceFileContents, Names
from consilium.formats import as_utf8, in_a_line

HEAD_BYTES: Final = 4_096
FENCE: Final = b"```"

_ASSOCIATION: Final = re.compile(rb"[\xe2-\xe7]\x00..", re.DOTALL)
"""The start of an IEEE 11073-20601 message: its type and length."""
_WORKBOOK: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
_BRACED: Final = re.compile(rb'^[{\[]\s*["{]', re.MULTILINE)
_RESOURCE: Final = re.compile(rb'"resourceType"\s*:')


def read(raw: bytes, zone: tzinfo, *, device: Names = (), schema: str = "") -> DeviceFileContents:
    """Read all device data from a file in any supported format.

    Args:
        zone: The patient's time zone, used for times without one.
        device: The device that produced a table.
        schema: The schema of an Open mHealth body without a header.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_member`, `devices.bad_table`, `devices.wrong_unit`,
            `devices.too_many` or `bundle.*`.
    """
    if raw.startswith(_WORKBOOK):
        raise BAD_DOCUMENT("a workbook or an archive: save the sheet with the readings as CSV")
    if _ASSOCIATION.match(raw) and int.from_bytes(raw[2:4], "big") <= len(raw) - 4:
        raise BAD_DOCUMENT(
            "binary IEEE 11073-20601 messages are not supported: configure the gateway to write FHIR"
        )
    if raw[:HEAD_BYTES].lstrip().startswith(FENCE):  # pasted with its Markdown code fence
        raw = raw.strip().removesuffix(FENCE).partition(b"\n")[2]
    head = as_utf8(raw[:HEAD_BYTES]).lstrip()
    if head[:1] not in b"<{[" and _BRACED.search(head):
        first = in_a_line(head.partition(b"\n")[0].decode(errors="replace"))
        raise BAD_DOCUMENT(f"{first[:40]!r} precedes the JSON: remove it")
    if head[:1] == b"<" or (head[:1] in (b"{", b"[") and _RESOURCE.search(as_utf8(raw))):
        return read_fhir(raw, zone)
    if head[:1] in (b"{", b"["):
        return read_open_mhealth(raw, zone, schema)
    return read_table(raw, zone, device)
