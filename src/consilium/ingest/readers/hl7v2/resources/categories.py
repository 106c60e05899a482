"""Choose the category of a result from its code, its order's service section (OBR-24) and its kind."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.readers.hl7v2.resources.values import NARRATIVE, kind_of
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

SECTIONS: Final = {
    **dict.fromkeys(
        ("BG", "BLB", "CH", "CP", "GE", "HM", "IMM", "LAB", "MB", "MCB", "MYC", "OSL"), "laboratory"
    ),
    **dict.fromkeys(("PAT", "SP", "SR", "TX", "URN", "VR"), "laboratory"),
    **dict.fromkeys(("CT", "CUS", "IMG", "NMR", "NMS", "OUS", "RAD", "RUS", "RX", "VUS", "XRC"), "imaging"),
    **dict.fromkeys(("AU", "CTH", "EC", "EN", "PF"), "procedure"),
    **dict.fromkeys(("OT", "PT", "RC", "RT"), "therapy"),
    **dict.fromkeys(("ICU", "NRS", "PHY"), "exam"),
}
"""Maps the diagnostic service sections of table 0074 to observation categories."""
_VITAL_SIGNS: Final = frozenset(
    {
        *(
            "85353-1",
            "9279-1",
            "8867-4",
            "2708-6",
            "59408-5",
            "8310-5",
            "8302-2",
            "9843-4",
            "29463-7",
            "3141-9",
        ),
        *("39156-5", "85354-9", "55284-4", "8480-6", "8462-4", "8478-0"),
    }
)
"""The LOINC codes of vital signs."""
_RADIOLOGY: Final = re.compile(r"(?<![A-Z])(?:RIS|RAD|RADIOLOGY|PACS)(?![A-Z])")
_LABORATORY: Final = re.compile(r"LAB|(?<![A-Z])LIM?S(?![A-Z])|PATH")


def category(obx: Segment, order: Order, application: str, *, is_result: bool) -> str | None:
    """Return a result's category, or None if the message does not imply one.

    `is_result` means that the message reports results, and `application` is MSH-3.
    """
    if obx.peek(3) in _VITAL_SIGNS:
        return "vital-signs"
    if not is_result:
        return None
    section = "" if order.request is None else order.request.peek(24).upper()
    if section in SECTIONS:
        return SECTIONS[section]
    if _RADIOLOGY.search(application.upper()):
        return "imaging"
    is_laboratory = (
        order.specimens or _LABORATORY.search(application.upper()) or kind_of(obx) not in NARRATIVE
    )
    return "laboratory" if is_laboratory else None
