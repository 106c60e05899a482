"""What a withheld letter contains is there without it."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from consilium.ingest.payloads import Prepared, prepare
from consilium.ingest.validation.bundle import parse_bundle

Build = Callable[..., dict[str, Any]]
SNOMED = "http://snomed.info/sct"


def coded(code: str) -> dict[str, Any]:
    return {"coding": [{"system": SNOMED, "code": code}]}


def letter(**more: Any) -> dict[str, Any]:
    patient = {"reference": "Patient/p1"}
    return {
        "resourceType": "DocumentReference",
        "id": "letter",
        "status": "current",
        "subject": patient,
        "content": [{"attachment": {"contentType": "application/pdf", "title": "Discharge"}}],
        "contained": [
            {
                "resourceType": "AllergyIntolerance",
                "id": "a",
                "patient": patient,
                "code": {"text": "penicillin"},
            },
            {"resourceType": "Condition", "id": "c", "subject": patient, "code": coded("35489007")},
            {"resourceType": "Medication", "id": "m", "code": {"text": "warfarin"}},
            {
                "resourceType": "MedicationStatement",
                "id": "s",
                "status": "active",
                "subject": patient,
                "medicationReference": {"reference": "#m"},
            },
        ],
        "context": {"related": [{"reference": name} for name in ("#a", "#c", "#s")]},
        **more,
    }


def prepared(given: dict[str, Any], bundle_of: Build, dumped: Callable[[Any], bytes]) -> Prepared:
    return prepare(parse_bundle(dumped(bundle_of(given))))


def test_allergies_drugs_and_diagnoses_are_extracted_from_a_sensitive_letter(
    bundle_of: Build, dumped: Callable[[Any], bytes]
) -> None:
    found = prepared(letter(), bundle_of, dumped)
    _, withheld, *freed = found.payloads
    assert 0 not in withheld.classes
    assert [(one.header.resource_type, one.classes) for one in freed] == [
        ("AllergyIntolerance", (0,)),
        ("Condition", (1,)),
        ("MedicationStatement", (0,)),
    ]
    assert freed[0].raw in withheld.raw
    statement = json.loads(freed[2].raw)
    assert [one["code"]["text"] for one in statement["contained"]] == ["warfarin"]
    assert freed[0].header.full_url.endswith("#a")


def test_nothing_is_extracted_from_a_general_or_label_restricted_document(
    bundle_of: Build, dumped: Callable[[Any], bytes]
) -> None:
    confidentiality = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
    secret = {"meta": {"security": [{"system": confidentiality, "code": "R"}]}}
    assert len(prepared(letter(**secret), bundle_of, dumped).payloads) == 2
    lab = letter(type={"coding": [{"system": "http://loinc.org", "code": "11502-2"}]})
    lab["contained"] = lab["contained"][:1]
    lab["context"] = {"related": [{"reference": "#a"}]}
    assert len(prepared(lab, bundle_of, dumped).payloads) == 2
