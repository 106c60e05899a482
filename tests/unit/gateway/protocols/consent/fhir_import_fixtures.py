"""Fixtures and sample data that `test_fhir_import.py` shares with other test modules."""

from __future__ import annotations

from typing import Any

V3 = "http://terminology.hl7.org/CodeSystem/v3-"


def coding(system: str, code: str) -> dict[str, str]:
    return {"system": system, "code": code}


def purpose(*codes: str) -> list[dict[str, str]]:
    return [coding(f"{V3}ActReason", code) for code in codes]


def recipient(reference: str) -> dict[str, Any]:
    role = {"coding": [coding(f"{V3}ParticipationType", "IRCP")]}
    return {"role": role, "reference": {"reference": reference}}


def consent(**provision: Any) -> dict[str, Any]:
    return {
        "resourceType": "Consent",
        "status": "active",
        "scope": {
            "coding": [coding("http://terminology.hl7.org/CodeSystem/consentscope", "patient-privacy")]
        },
        "category": [{"coding": [coding("http://loinc.org", "59284-0")]}],
        "patient": {"reference": "Patient/ex-patient"},
        "dateTime": "2022-06-13",
        "policy": [{"uri": "https://profiles.ihe.net/ITI/PCF/Policy-basic-normal"}],
        "provision": {"type": "permit", "purpose": purpose("TREAT"), **provision},
    }
