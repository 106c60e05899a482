"""Choose the category of a result from its code, its order's service section (OBR-24) and its kind."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from consilium.formats.us_core import vital_signs
from consilium.ingest.readers.hl7v2.resources.values import NARRATIVE, kind_of
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.order_kinds import OrderKind, kind_of_order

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
_SPECIALTIES: Final = {
    **dict.fromkeys(("CP", "PAT", "SP"), "pathology"),
    **dict.fromkeys(("CTH", "CUS", "EC"), "cardiology"),
}
_VITAL_SIGNS: Final = vital_signs.CODES | {"85353-1", "2708-6", "8478-0"}
"""The codes of vital signs."""
_VITAL_SIGN_ORDERS: Final = ("85353-1", "8716-3", "34565-2", "74728-7")
_MODALITIES: Final = ("CR", "DX", "MG", "MR", "MRI", "NM", "PET", "RF", "US", "XA", "XR")
_RADIOLOGY: Final = re.compile(r"(?<![A-Z])(?:RIS|RAD|RADIOLOGY|PACS)(?![A-Z])")
_LABORATORY: Final = re.compile(r"LAB|(?<![A-Z])LIM?S(?![A-Z])")
_PATHOLOGY: Final = re.compile(r"PATH")


def category(obx: Segment, order: Order, application: str, *, is_result: bool) -> str | None:
    """Return a result's category, or None if the message does not imply one.

    `is_result` means that the message reports results, and `application` is MSH-3.
    """
    if obx.peek(3) in _VITAL_SIGNS or obx.peek(3, 4) in vital_signs.CODES:
        return "vital-signs"
    if not is_result:
        return None
    section = "" if order.request is None else order.request.peek(24).upper()
    if section in SECTIONS:
        return SECTIONS[section]
    if order.request is not None and order.request.peek(4) in _VITAL_SIGN_ORDERS:
        return None  # A pain score among the vital signs is not a laboratory result.
    if _RADIOLOGY.search(application.upper()):
        return "imaging"
    if (
        order_kind := _kind_of_service(order.request, 4) or _kind_of_service(obx, 3, by_name=False)
    ) is not None:
        return None if order_kind == "pathology" else order_kind  # FHIR has no category for pathology.
    if kind_of(obx) not in NARRATIVE:
        return "laboratory"
    is_laboratory = order.specimens or _LABORATORY.search(application.upper())
    return "laboratory" if is_laboratory and not _PATHOLOGY.search(application.upper()) else None


def report_kinds(
    obr: Segment, application: str, result_categories: Collection[str]
) -> Collection[str | None]:
    """Return the kinds of study in a report, for `report_categories`. `application` is MSH-3."""
    section = obr.peek(24).upper()
    if section in _SPECIALTIES:
        return (SECTIONS[section], _SPECIALTIES[section])
    if section in SECTIONS:
        return (SECTIONS[section],)
    if is_imaging(obr) or _RADIOLOGY.search(application.upper()):
        return ("imaging",)
    if kind := _kind_of_service(obr, 4):
        return (kind,)
    is_laboratory = _LABORATORY.search(application.upper()) and not _PATHOLOGY.search(application.upper())
    return result_categories or (["laboratory"] if is_laboratory else [])


def is_imaging(obr: Segment) -> bool:
    """Return whether an OBR is about an imaging examination. Radiology systems often put the modality in OBR-24."""
    section = obr.peek(24).upper()
    return section in _MODALITIES or (SECTIONS.get(section) or _kind_of_service(obr, 4)) == "imaging"


def _kind_of_service(segment: Segment | None, field: int, *, by_name: bool = True) -> OrderKind | None:
    if segment is None:
        return None
    codings = [(segment.peek(field, first), segment.peek(field, first + 2)) for first in (1, 4)]
    return kind_of_order(codings, [segment.peek(field, part) for part in (2, 5)] if by_name else ())
