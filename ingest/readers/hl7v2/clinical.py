"""Convert clinical HL7 v2 segments to FHIR: results, visits, diagnoses, allergies, vaccinations and documents.

Missing codes are never guessed, and data without a FHIR equivalent stays in the original only. The caller adds the
patient reference.

Sources: HL7 v2.5.1 chapters 3 (PV1, AL1), 4 (RXA), 6 (DG1), 7 (OBR, OBX), 9 (TXA); HL7 tables 0004, 0078, 0085,
0123, 0127, 0128 and 0271.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.fields import (
    Segment,
    concept,
    day,
    each,
    identifier,
    joined,
    moment,
    system_of,
    without_empty,
)

_TERMS: Final = "http://terminology.hl7.org/CodeSystem"
_NUMBER: Final = re.compile(r"([<>]=?)?\s*([+-]?)(\d+(?:\.\d+)?|\.\d+)")
_RESULT: Final = {
    "F": "final",
    "U": "final",
    "C": "corrected",
    "P": "preliminary",
    "S": "preliminary",
    "R": "preliminary",
    "I": "registered",
    "O": "registered",
    "X": "cancelled",
    "D": "entered-in-error",
    "W": "entered-in-error",
}
_REPORT: Final = {
    "F": "final",
    "C": "corrected",
    "P": "preliminary",
    "A": "partial",
    "R": "partial",
    "S": "registered",
    "I": "registered",
    "O": "registered",
    "X": "cancelled",
}
_INTERPRETATIONS: Final = frozenset(
    {
        "L",
        "H",
        "LL",
        "HH",
        "N",
        "A",
        "AA",
        "U",
        "D",
        "B",
        "W",
        "S",
        "R",
        "I",
        "MS",
        "VS",
        "<",
        ">",
        "POS",
        "NEG",
        "IND",
    }
)
_VISITS: Final = {"I": "IMP", "O": "AMB", "E": "EMER", "P": "PRENC", "R": "AMB", "B": "IMP"}
_ALLERGIES: Final = {
    "FA": "food",
    "DA": "medication",
    "MA": "medication",
    "EA": "environment",
    "PA": "environment",
}
_SEVERITIES: Final = {"SV": "severe", "MO": "moderate", "MI": "mild"}
_PLANNED: Final = frozenset({"A05", "A14", "A16"})
_CANCELLED: Final = frozenset({"A11", "A27", "A38"})
_CODED: Final = frozenset({"CE", "CWE", "CNE", "CF"})
_MOMENTS: Final = frozenset({"DT", "TS", "DTM"})
_KINDS: Final = {"pdf": "application/pdf", "jpeg": "image/jpeg", "png": "image/png", "html": "text/html"}
_ENCAPSULATED: Final = "ED"


def observation(obx: Segment, notes: Sequence[Segment], taken: str | None, zone: str) -> Json | None:
    """Convert an OBX to an Observation, or return None if it has no code or holds an attachment."""
    code = concept(obx, 3)
    if code is None or obx.text(2) == _ENCAPSULATED:
        return None
    interpretation = [
        one for repetition in each(obx, 8) if (one := _interpretation(obx.text(8, 1, repetition)))
    ]
    span = obx.whole(7)
    note = joined(one.whole(3) for one in notes)
    return without_empty(
        resourceType="Observation",
        status=_RESULT.get(obx.text(11).upper(), "unknown"),
        code=code,
        effectiveDateTime=moment(obx.text(14), zone) or taken,
        interpretation=interpretation,
        note=[{"text": note}] if note else [],
        referenceRange=[{"text": span}] if span else [],
        **_result(obx, zone),
    )


def report(obr: Segment, results: Sequence[str], zone: str) -> Json | None:
    """Convert an OBR to a DiagnosticReport, or return None if it has no code."""
    code = concept(obr, 4)
    if code is None:
        return None
    numbers = [one for field in (2, 3) if (one := _order_number(obr, field))]
    return without_empty(
        resourceType="DiagnosticReport",
        identifier=numbers,
        status=_REPORT.get(obr.text(25).upper(), "unknown"),
        code=code,
        effectiveDateTime=moment(obr.text(7), zone),
        result=[{"reference": one} for one in results],
    )


def collection_time(obr: Segment, zone: str) -> str | None:
    """Return the observation or specimen collection time (OBR-7)."""
    return moment(obr.text(7), zone)


def visit(pv1: Segment, event: str, zone: str) -> Json | None:
    """Convert a PV1 to an Encounter, or return None if it has neither a known patient class nor a visit number."""
    kind, number = pv1.text(2).upper(), identifier(pv1, 19)
    if kind not in _VISITS and number is None:
        return None
    began, ended = moment(pv1.text(44), zone), moment(pv1.text(45), zone)
    if event in _CANCELLED:
        status = "cancelled"
    elif ended is not None or event == "A03":
        status = "finished"
    elif event in _PLANNED:
        status = "planned"
    else:
        status = "in-progress" if kind in _VISITS else "unknown"
    known = _VISITS.get(kind)
    return without_empty(
        resourceType="Encounter",
        identifier=[number] if number else [],
        status=status,
        class_=(
            {"system": f"{_TERMS}/v3-ActCode", "code": known}
            if known
            else without_empty(system=f"{_TERMS}/v2-0004", code=kind or "U")
        ),
        period=without_empty(start=began, end=ended),
    )


def diagnosis(dg1: Segment, zone: str) -> Json | None:
    """Convert a DG1 to a Condition, or return None if it has no diagnosis."""
    code = concept(dg1, 3)
    if code is None and dg1.text(4):
        code = {"text": dg1.text(4)}
    if code is None:
        return None
    system = system_of(dg1.text(2))
    for coding in code.get("coding", []):
        if system and "system" not in coding:
            coding["system"] = system
    certainty = {"A": "provisional", "W": "provisional", "F": "confirmed"}.get(dg1.text(6).upper())
    return without_empty(
        resourceType="Condition",
        category=[{"coding": [{"system": f"{_TERMS}/condition-category", "code": "encounter-diagnosis"}]}],
        verificationStatus=(
            {"coding": [{"system": f"{_TERMS}/condition-ver-status", "code": certainty}]}
            if certainty
            else None
        ),
        code=code,
        recordedDate=moment(dg1.text(5), zone),
    )


def allergy(al1: Segment) -> Json | None:
    """Convert an AL1 to an AllergyIntolerance, or return None if it has no allergen."""
    code = concept(al1, 3)
    if code is None:
        return None
    kind = _ALLERGIES.get(al1.text(2).upper())
    reactions = [{"text": said} for repetition in each(al1, 5) if (said := al1.text(5, 1, repetition))]
    severity = _SEVERITIES.get(al1.text(4).upper())
    return without_empty(
        resourceType="AllergyIntolerance",
        clinicalStatus={"coding": [{"system": f"{_TERMS}/allergyintolerance-clinical", "code": "active"}]},
        category=[kind] if kind else [],
        code=code,
        onsetDateTime=day(al1.text(6)),
        reaction=[without_empty(manifestation=reactions, severity=severity)] if reactions else [],
    )


def vaccination(rxa: Segment, zone: str) -> Json | None:
    """Convert an RXA to an Immunization, whether given or not, or return None if it lacks a vaccine or date."""
    code, given = concept(rxa, 5), moment(rxa.text(3), zone)
    if code is None or given is None:
        return None
    status = {"CP": "completed", "PA": "completed", "": "completed"}.get(rxa.text(20).upper(), "not-done")
    if rxa.text(21).upper() == "D":
        status = "entered-in-error"
    return without_empty(
        resourceType="Immunization",
        status=status,
        vaccineCode=code,
        occurrenceDateTime=given,
        lotNumber=rxa.text(15),
    )


def document(txa: Segment, contents: Sequence[Segment], zone: str) -> Json | None:
    """Convert a TXA and its OBX contents to a DocumentReference, or return None if there is no content."""
    attachments = []
    text = joined(_said(one) for one in contents if one.text(2) != _ENCAPSULATED)
    if text:
        attachments.append({"contentType": "text/plain; charset=UTF-8", "data": _base64(text.encode())})
    attachments += [one for obx in contents if obx.text(2) == _ENCAPSULATED and (one := _attached(obx))]
    if not attachments:
        return None
    number = txa.text(12)
    return without_empty(
        resourceType="DocumentReference",
        identifier=[{"value": number}] if number else [],
        status="entered-in-error" if txa.text(19).upper() in ("CA", "OB") else "current",
        docStatus={"AU": "final", "LA": "final", "DI": "preliminary", "IP": "preliminary"}.get(
            txa.text(17).upper()
        ),
        type=concept(txa, 2),
        context=without_empty(period=without_empty(start=moment(txa.text(4), zone))),
        content=[{"attachment": one} for one in attachments],
    )


def _result(obx: Segment, zone: str) -> Json:
    """Convert OBX-5 to `value[x]`, falling back to a string if FHIR has no equivalent type."""
    kind = obx.text(2).upper()
    if kind == "NM" and (number := _quantity(obx.text(5), obx)) is not None:
        return {"valueQuantity": number}
    if kind == "SN" and not obx.text(5, 3):
        number = _quantity(f"{obx.text(5, 1).strip('=')}{obx.text(5, 2)}", obx)
        if number is not None:
            return {"valueQuantity": number}
    if kind in _CODED and (coded := concept(obx, 5)) is not None:
        return {"valueCodeableConcept": coded}
    if kind in _MOMENTS and (when := moment(obx.text(5), zone)) is not None:
        return {"valueDateTime": when}
    said = _said(obx)
    return {"valueString": said} if said else {}


def _said(obx: Segment) -> str:
    return joined(obx.whole(5, repetition) for repetition in each(obx, 5))


def _quantity(text: str, obx: Segment) -> Json | None:
    found = _NUMBER.fullmatch(text)
    if found is None:
        return None
    digits = found[3].lstrip("0") or "0"
    digits = f"0{digits}" if digits.startswith(".") else digits
    code, name = obx.text(6, 1), obx.text(6, 2)
    is_ucum = system_of(obx.text(6, 3)) == "http://unitsofmeasure.org"
    return without_empty(
        value=msgspec.Raw(f"{'-' if found[2] == '-' else ''}{digits}".encode()),
        comparator=found[1],
        unit=name or code,
        system="http://unitsofmeasure.org" if is_ucum and code else None,
        code=code if is_ucum else None,
    )


def _interpretation(code: str) -> Json | None:
    if code.upper() in _INTERPRETATIONS:
        return {"coding": [{"system": f"{_TERMS}/v3-ObservationInterpretation", "code": code.upper()}]}
    return {"text": code} if code else None


def _order_number(obr: Segment, field: int) -> Json | None:
    """Return a placer or filler order number (EI) as an Identifier."""
    return {"value": obr.text(field)} if obr.text(field) else None


def _attached(obx: Segment) -> Json | None:
    """Convert base64-encoded encapsulated data (ED) to an Attachment, or return None."""
    if obx.text(5, 4).lower() != "base64":
        return None
    data = re.sub(r"\s", "", obx.whole(5, 1, 5))
    try:
        base64.b64decode(data, validate=True)
    except (binascii.Error, ValueError):
        return None
    kind = f"{obx.text(5, 2)}/{obx.text(5, 3)}".lower()
    known = _KINDS.get(obx.text(5, 3).lower())
    return {
        "contentType": known or ("text/plain" if kind.startswith("text") else "application/octet-stream"),
        "data": data,
    }


def _base64(raw: bytes) -> str:
    return base64.b64encode(raw).decode()
