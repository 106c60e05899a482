"""Convert an order for a test or service (ORC, OBR) to a ServiceRequest, and provide what all orders share."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.categories import is_imaging
from consilium.ingest.readers.hl7v2.resources.timing import PRIORITIES, schedules
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    coded,
    concept,
    each,
    entity_identifier,
    first_person,
    joined,
    lookup,
    notes_of,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

_ENDING: Final = {
    **dict.fromkeys(("CA", "CR", "OC"), "cancelled"),
    **dict.fromkeys(("DC", "DR", "OD", "RP", "RU"), "stopped"),
    **dict.fromkeys(("HD", "HR", "OH"), "on-hold"),
}
"""The order control codes (ORC-1) that take priority over the order status, which may still be the earlier one."""
_STATUSES: Final = {
    **dict.fromkeys(("A", "IP", "SC"), "active"),
    "CM": "completed",
    "CA": "cancelled",
    **dict.fromkeys(("DC", "RP"), "stopped"),
    "HD": "on-hold",
}
_STUDY_UID_FIELDS: Final = {"IPC": 3, "ZDS": 1}
_UID: Final = re.compile(r"[0-2](?:\.[0-9]+)+")
_STARTING: Final = dict.fromkeys(("NW", "OK", "AF", "RL", "OE", "OR", "RO", "PY"), "active")


def order_status(orc: Segment | None) -> str:
    """Return an order's status as a code of MedicationRequest."""
    ending_status, current_status = lookup(orc, 1, _ENDING), lookup(orc, 5, _STATUSES)
    stated_status = ending_status or current_status
    if stated_status is None and orc is not None and orc.peek(5).upper() == "ER":
        orc.report(5, "the sender says that it cannot find the order")
        return "unknown"
    return stated_status or lookup(orc, 1, _STARTING) or "unknown"


def order_numbers(order: Order) -> list[Json]:
    """Return the placer's and the filler's numbers, which ORC and OBR may both hold."""
    identifiers = (
        entity_identifier(segment, field, identifier_type)
        for field, identifier_type in ((2, "PLAC"), (3, "FILL"))
        for segment in (order.request, order.common)
    )
    return list({str(number): number for number in identifiers if number}.values())


def parent_orders(order: Order) -> list[Json]:
    """Refer to the order that caused this one, such as a reflex test's screening test, by its numbers."""
    numbers = {
        (identifier_type, segment.text(field, component, part=1)): None
        for segment, field in ((order.request, 29), (order.common, 8))
        if segment is not None
        for component, identifier_type in ((1, "PLAC"), (2, "FILL"))
        if segment.peek(field, component, part=1)
    }
    return [
        {"type": "ServiceRequest", "identifier": {"type": coded("v2-0203", identifier_type), "value": number}}
        for identifier_type, number in numbers
    ]


def study_references(order: Order, obr: Segment) -> list[Json]:
    """Refer to an order's images by their accession number and study UID, which IHE puts in OBR-18, IPC and ZDS."""
    controls = [segment for segment in order.others if segment.name in _STUDY_UID_FIELDS]
    if not controls and not (obr.peek(18) and is_imaging(obr)):
        return []
    numbers = dict.fromkeys(
        [obr.text(18), *(segment.text(1) for segment in controls if segment.name == "IPC")]
    )
    identifiers: list[Json] = [
        {"type": coded("v2-0203", "ACSN"), "value": number} for number in numbers if number
    ]
    for segment in controls:
        if _UID.fullmatch(segment.peek(field := _STUDY_UID_FIELDS[segment.name])):
            identifiers.append({"system": "urn:dicom:uid", "value": f"urn:oid:{segment.text(field)}"})
    return [{"type": "ImagingStudy", "identifier": identifier} for identifier in identifiers]


def authored(orc: Segment | None) -> str | None:
    """Return when a new order was written. In other messages, ORC-9 is the time of the change."""
    return moment(orc, 9) if orc is not None and orc.peek(1).upper() == "NW" else None


def service_request(order: Order, obr: Segment) -> Json | None:
    """Convert an order, or return None if it names no service."""
    code = concept(obr, 4)
    if code is None:
        return None
    orc = order.common
    status = order_status(orc)
    for extra_timing in order.timings[1:]:
        extra_timing.drop("a ServiceRequest has only one timing")
    timings = schedules(order.timings[:1], (orc, 7), (obr, 27))
    first_schedule = timings[0] if timings else None
    for schedule in timings[1:]:
        schedule.segment.report(schedule.field, "only the first timing was converted")
    timing = first_schedule.timing if first_schedule else {}
    remarks = [
        *each(wording, obr, 13, 12, 39),
        *((first_schedule.condition, first_schedule.text) if first_schedule else ()),
    ]
    return without_empty(
        resourceType="ServiceRequest",
        identifier=order_numbers(order),
        requisition=entity_identifier(orc, 4),
        status="revoked" if status in ("cancelled", "stopped") else status,
        intent="order",
        priority=(first_schedule and first_schedule.priority) or lookup(obr, 5, PRIORITIES),
        code=code,
        orderDetail=each(concept, obr, 46, 47),
        quantityQuantity=first_schedule and first_schedule.amount,
        occurrenceTiming=timing,
        occurrenceDateTime=None if timing else moment(obr, 6) or moment(obr, 7),
        asNeededBoolean=True if first_schedule and first_schedule.is_as_needed else None,
        authoredOn=authored(orc),
        requester=first_person(orc, 12) or first_person(obr, 16),
        reasonCode=[*each(concept, obr, 31), *each(concept, orc, 16)],
        # With `basedOn`, cancelling a child order would count as the answer to its parent.
        supportingInfo=[*study_references(order, obr), *parent_orders(order)],
        note=present(without_empty(text=joined(remarks)), *notes_of(orc, obr)),
    )
