"""Convert an allergy (AL1, or IAM with its IAR reactions) to an AllergyIntolerance."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    UNKNOWN,
    coded,
    concept,
    each,
    entity_identifier,
    is_coded,
    lookup,
    notes_of,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

_IN_ERROR: Final = "entered-in-error"
_CATEGORIES: Final = {
    **dict.fromkeys(("DA", "DRUG"), "medication"),
    **dict.fromkeys(("FA", "FOOD"), "food"),
    **dict.fromkeys(("EA", "PA", "LA"), "environment"),
    "AA": "biologic",
}
_SEVERITIES: Final = {
    **dict.fromkeys(("SV", "SEVERE"), "severe"),
    **dict.fromkeys(("MO", "MODERATE"), "moderate"),
    **dict.fromkeys(("MI", "MILD"), "mild"),
    **dict.fromkeys(("U", "UNKNOWN"), ""),
}
_CRITICALITIES: Final = {"severe": "high", "mild": "low"}
_TYPES: Final = {"AL": "allergy", "IN": "intolerance"}
_STATUSES: Final = {
    "C": ("active", "confirmed"),
    **dict.fromkeys(("U", "P", "S", "D"), ("active", "unconfirmed")),
    "I": ("inactive", "confirmed"),
    "E": ("", _IN_ERROR),
}
"""Maps IAM-17 (table 0438) to the clinical and verification statuses."""


def allergy(segment: Segment, reactions: Sequence[Segment] = ()) -> Json | None:
    """Convert an AL1 or IAM, or return None if it names no allergen.

    FHIR requires a clinical status, and HL7's mapping assigns `active` unless the message says otherwise.
    """
    is_action = segment.name == "IAM"
    code = concept(segment, 3)
    is_deleted = is_action and lookup(segment, 6, {"D": True}) is not None
    if code is None and not (is_deleted and segment.peek(7)):
        return None
    severity = lookup(segment, 4, _SEVERITIES)
    manifestations = each(_manifestation, segment, 5)
    criticality = _CRITICALITIES.get(severity or "")
    if severity and not (manifestations or criticality):
        manifestations = [UNKNOWN]
    reaction = manifestations and without_empty(manifestation=manifestations, severity=severity)
    resource = without_empty(
        resourceType="AllergyIntolerance",
        clinicalStatus=coded("allergyintolerance-clinical", "active"),
        category=present(lookup(segment, 2, _CATEGORIES)),
        criticality=criticality,
        code=code,
        reaction=present(reaction, *map(_reaction, reactions)),
        note=notes_of(segment, *reactions),
    )
    details = (
        _action_details(segment, code, is_deleted) if is_action else {"onsetDateTime": moment(segment, 6)}
    )
    return without_empty(**resource | details)


def _action_details(iam: Segment, code: Json | None, is_deleted: bool) -> Json:
    clinical_status, verification = (
        _STATUSES["E"] if is_deleted else lookup(iam, 17, _STATUSES) or ("active", "")
    )
    if clinical_status and iam.peek(22):  # The date of inactivation.
        clinical_status = "inactive"
    if code is not None and (extra_concept := concept(iam, 27)) is not None:
        codings = extra_concept.get("coding", [])
        has_display = any(extra_concept["text"] in coding.values() for coding in codings)
        code["coding"] = [
            *code.get("coding", []),
            *codings,
            *([] if has_display else [{"display": extra_concept["text"]}]),
        ]
    onset = moment(iam, 11)
    return {
        "identifier": present(entity_identifier(iam, 7)),
        "clinicalStatus": coded("allergyintolerance-clinical", clinical_status),
        "verificationStatus": coded("allergyintolerance-verification", verification),
        "type": lookup(iam, 9, _TYPES),
        "onsetDateTime": onset,
        "onsetString": None if onset else iam.lines(12),
        "recordedDate": moment(iam, 13),
    }


def _manifestation(segment: Segment, field: int, repetition: int) -> Json | None:
    if is_coded(segment, field, repetition) and segment.peek(field, 3, repetition):
        return concept(segment, field, repetition)
    return without_empty(text=segment.whole(field, repetition).strip("^")) or None


def _reaction(iar: Segment) -> Json | None:
    manifestation = concept(iar, 1)
    if manifestation is None:
        return None
    return without_empty(
        manifestation=[manifestation],
        severity=lookup(iar, 2, _SEVERITIES),
        note=present(without_empty(text=iar.lines(4))),
    )
