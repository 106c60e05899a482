"""A file of readings, whatever its format.

    found = read(path.read_bytes(), ZoneInfo("Europe/Berlin"))
    found.readings, found.clocks, found.devices

FHIR R4 with HL7's guide for personal health devices, Open mHealth, and tables. What IEEE 11073 devices say comes as
FHIR, with the numbers of its nomenclature: their own binary messages are for the gateway beside them.
"""

from __future__ import annotations

import re
from datetime import tzinfo
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT
from consilium.applications.devices.formats.fhir import read_fhir
from consilium.applications.devices.formats.open_mhealth import read_open_mhealth
from consilium.applications.devices.formats.tables import read_table
from consilium.applications.devices.model.readings import Contents, Names
from consilium.formats import as_utf8, in_a_line

HEAD_BYTES: Final = 4_096
FENCE: Final = b"```"

_ASSOCIATION: Final = re.compile(rb"[\xe2-\xe7]\x00..", re.DOTALL)
"""How each message of IEEE 11073-20601 begins: its kind, and its length."""
_WORKBOOK: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
_BRACED: Final = re.compile(rb'^[{\[]\s*["{]', re.MULTILINE)
_RESOURCE: Final = re.compile(rb'"resourceType"\s*:')


def read(raw: bytes, zone: tzinfo, *, device: Names = (), schema: str = "") -> Contents:
    """All that a file has of devices. `zone` is the patient's, for times that do not say theirs. `device` took what a
    table has, and `schema` is that of an Open mHealth body that does not say it.

    Raises Refused `devices.bad_document`, `devices.bad_member`, `devices.bad_table`, `devices.wrong_unit`,
    `devices.too_many`, `bundle.*`.
    """
    if raw.startswith(_WORKBOOK):
        raise BAD_DOCUMENT("a workbook or an archive: save the sheet with the readings as CSV")
    if _ASSOCIATION.match(raw) and int.from_bytes(raw[2:4], "big") <= len(raw) - 4:
        raise BAD_DOCUMENT(
            "binary messages of IEEE 11073-20601, which are not read here: have the gateway write FHIR"
        )
    if raw[:HEAD_BYTES].lstrip().startswith(FENCE):  # copied from a page
        raw = raw.strip().removesuffix(FENCE).partition(b"\n")[2]
    head = as_utf8(raw[:HEAD_BYTES]).lstrip()
    if head[:1] not in b"<{[" and _BRACED.search(head):
        first = in_a_line(head.partition(b"\n")[0].decode(errors="replace"))
        raise BAD_DOCUMENT(f"{first[:40]!r} stands before the JSON: take it out")
    if head[:1] == b"<" or (head[:1] in (b"{", b"[") and _RESOURCE.search(as_utf8(raw))):
        return read_fhir(raw, zone)
    if head[:1] in (b"{", b"["):
        return read_open_mhealth(raw, zone, schema)
    return read_table(raw, zone, device)
