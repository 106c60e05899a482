"""Convert a diagnosis (DG1) or a problem (PRB) to a Condition."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    code_system,
    coded,
    concept,
    entity_identifier,
    first_person,
    joined,
    lookup,
    notes_of,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

_IN_ERROR: Final = "entered-in-error"
_CERTAINTIES: Final = {"A": "provisional", "W": "provisional", "F": "confirmed"}
_VERIFICATIONS: Final = {
    status.upper(): status
    for status in ("confirmed", "unconfirmed", "provisional", "differential", "refuted")
}
_LIFE_CYCLE: Final = {
    status.upper(): status
    for status in ("active", "inactive", "resolved", "remission", "recurrence", "relapse")
}


def described_code(segment: Segment) -> Json | None:
    """Convert the coding method, code and description in fields 2 to 4 of a DG1 or PR1."""
    code = concept(segment, 3) or {}
    systemless_codings = [
        coding for coding in code.get("coding", [])[:1] if "code" in coding and "system" not in coding
    ]
    if systemless_codings and code_system(segment.peek(2)):
        systemless_codings[0]["system"] = code_system(segment.text(2))
    description = segment.lines(4).strip()
    if description and description != code.get("text"):
        is_in_coding = any(code["text"] in coding.values() for coding in code.get("coding", []))
        code["text"] = description if is_in_coding else joined((code.get("text"), description), ": ")
    return code or None


def diagnosis(dg1: Segment, *, needs_code: bool = True) -> Json | None:
    """Convert a DG1, or return None if it names no diagnosis. A deletion may have only its number."""
    code = described_code(dg1)
    if code is None and needs_code:
        return None
    status = lookup(dg1, 21, {"D": _IN_ERROR}) or lookup(dg1, 6, _CERTAINTIES)
    return without_empty(
        resourceType="Condition",
        identifier=present(entity_identifier(dg1, 20)),
        category=[coded("condition-category", "encounter-diagnosis")],
        verificationStatus=coded("condition-ver-status", status),
        code=code,
        onsetDateTime=moment(dg1, 5),
        recordedDate=moment(dg1, 19),
        asserter=first_person(dg1, 16),
        note=notes_of(dg1),
    )


def problem(prb: Segment) -> Json | None:
    """Convert a PRB, or return None if it names no problem."""
    code = concept(prb, 3)
    if code is None:
        return None
    status = lookup(prb, 1, {"DE": _IN_ERROR}) or lookup(prb, 13, _VERIFICATIONS)
    onset, resolution_time = moment(prb, 16), moment(prb, 9)
    clinical_status = (
        lookup(prb, 14, _LIFE_CYCLE) or lookup(prb, 14, _LIFE_CYCLE, 2) or (resolution_time and "resolved")
    )
    return without_empty(
        resourceType="Condition",
        identifier=present(entity_identifier(prb, 4)),
        clinicalStatus=None if status == _IN_ERROR else coded("condition-clinical", clinical_status),
        verificationStatus=coded("condition-ver-status", status),
        category=[coded("condition-category", "problem-list-item")],
        severity=concept(prb, 26),
        code=code,
        onsetDateTime=onset,
        onsetString=None if onset else prb.lines(17),
        abatementDateTime=resolution_time,
        recordedDate=moment(prb, 7),
        note=notes_of(prb),
    )
