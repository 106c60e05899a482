"""Convert a visit (PV1, PV2) to an Encounter."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    TERMINOLOGY,
    coded,
    concept,
    each,
    identifier,
    location,
    person,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

_CLASSES: Final = {"I": "IMP", "O": "AMB", "E": "EMER", "P": "PRENC", "R": "AMB", "B": "IMP"}
_CANCELLING: Final = frozenset({"A11", "A27", "A38"})
_CANCELLED_DISCHARGE: Final = "A13"
"""This event may repeat the time of the discharge that it cancels."""
_STATUS_BY_EVENT: Final = {"A03": "finished", "A05": "planned", "A14": "planned", "A21": "onleave"}
_PARTICIPANTS: Final = {7: "ATND", 8: "REF", 9: "CON", 17: "ADM"}


def encounter(pv1: Segment, pv2: Segment | None, event: str) -> Json | None:
    """Convert a visit, or return None if it has neither a known patient class nor a visit number."""
    if pv1.peek(2).upper() not in _CLASSES and not pv1.peek(19, part=1):
        return None
    patient_class = pv1.text(2).upper()
    end = None if event == _CANCELLED_DISCHARGE else moment(pv1, 45)
    description = "" if pv2 is None else pv2.lines(12)
    return without_empty(
        resourceType="Encounter",
        identifier=present(identifier(pv1, 19)),
        status=_status(event, patient_class, end),
        class_=(
            {"system": f"{TERMINOLOGY}/v3-ActCode", "code": _CLASSES[patient_class]}
            if patient_class in _CLASSES
            else {"system": f"{TERMINOLOGY}/v2-0004", "code": patient_class or "U"}
        ),
        type=present(concept(pv1, 4), without_empty(text=description)),
        serviceType=concept(pv1, 10),
        participant=[
            {"type": [coded("v3-ParticipationType", role)], "individual": practitioner}
            for field, role in _PARTICIPANTS.items()
            for practitioner in each(person, pv1, field)
        ],
        period=without_empty(start=moment(pv1, 44), end=end),
        reasonCode=each(concept, pv2, 3),
        hospitalization=without_empty(
            admitSource=concept(pv1, 14),
            reAdmission=concept(pv1, 13),
            dietPreference=each(concept, pv1, 38),
            specialArrangement=each(concept, pv1, 15),
            dischargeDisposition=concept(pv1, 36),
        ),
        location=[{"location": location_reference} for location_reference in each(location, pv1, 3)],
    )


def _status(event: str, patient_class: str, end: str | None) -> str:
    if event in _CANCELLING:
        return "cancelled"
    if end is not None:
        return "finished"
    class_status = (
        "planned" if patient_class == "P" else "in-progress" if patient_class in _CLASSES else "unknown"
    )
    return _STATUS_BY_EVENT.get(event, class_status)
