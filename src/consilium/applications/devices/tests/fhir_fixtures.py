"""Fixtures and sample data that `test_fhir.py` shares with other test modules."""

from __future__ import annotations

from typing import Any

IEEE = "urn:iso:std:iso:11073:10101"


def coded(code: str, system: str = IEEE) -> dict[str, Any]:
    return {"coding": [{"system": system, "code": code}]}


def observation(code: str = "150456", **said: Any) -> dict[str, Any]:
    """An oxygen saturation at noon, unless it says something else. None takes a member away."""
    found = {
        "resourceType": "Observation",
        "status": "final",
        "code": coded(code),
        "subject": {"reference": "Patient/ada"},
        "device": {"reference": "Device/oximeter"},
        "effectiveDateTime": "2026-03-02T12:00:00Z",
        "valueQuantity": {"value": 97, "code": "%"},
    } | said
    return {name: value for name, value in found.items() if value is not None}


def clock(**said: Any) -> dict[str, Any]:
    about: dict[str, Any] = {"id": "clock", "valueQuantity": None, "device": {"reference": "Device/hub"}}
    return observation("67975", **about | {"subject": {"reference": "Device/oximeter"}} | said)
