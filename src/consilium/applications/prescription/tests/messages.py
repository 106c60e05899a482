"""The FHIR messages that a practice's and a pharmacy's systems send in tests."""

from __future__ import annotations

import base64
import secrets
from datetime import UTC, datetime
from typing import Any

from consilium.applications.prescription import client
from consilium.client.wallet import Wallet


def parameters(**given: Any) -> dict[str, Any]:
    """Build a Parameters resource. A list repeats its parameter."""

    def element(name: str, value: Any) -> str:
        if isinstance(value, dict):
            return "resource" if "resourceType" in value else "valueQuantity"
        return (
            "valueBoolean"
            if isinstance(value, bool)
            else "valueBase64Binary"
            if name == "text"
            else "valueString"
        )

    listed = [
        (name, one)
        for name, value in given.items()
        for one in (value if isinstance(value, list) else [value])
    ]
    return {
        "resourceType": "Parameters",
        "parameter": [{"name": name, element(name, one): one} for name, one in listed],
    }


def order(patient: bytes, now_ms: int, **changed: Any) -> dict[str, Any]:
    """Build a new order of 20 capsules."""
    return {
        "resourceType": "MedicationRequest",
        "identifier": [{"system": "https://practice.example/orders", "value": secrets.token_hex(4)}],
        "status": "active",
        "intent": "order",
        "medicationCodeableConcept": {"text": "Amoxicillin 500 mg"},
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "authoredOn": datetime.fromtimestamp(now_ms / 1_000, UTC).date().isoformat(),
        "dosageInstruction": [{"text": "One capsule three times a day."}],
        "dispenseRequest": {"quantity": {"value": 20, "unit": "capsule"}},
        **changed,
    }


def order_for_ada(patient: bytes, now_ms: int, **changed: Any) -> dict[str, Any]:
    """Build a new order that states the patient's name and date of birth, and the prescriber's name."""
    ada = {"resourceType": "Patient", "id": "ada", "name": [{"text": "Ada"}], "birthDate": "1985-12-10"}
    people = {"contained": [ada], "subject": {"reference": "#ada"}, "requester": {"display": "Dr Lee"}}
    return order(patient, now_ms, **people, **changed)


def signature(task: dict[str, Any], doctor: Wallet, chain_id: bytes) -> dict[str, Any]:
    """Sign a draft's Task, and return the body of `$sign`."""
    signed = client.sign_draft(doctor, chain_id, base64.b64decode(task["input"][0]["valueBase64Binary"]))
    return parameters(text=base64.b64encode(signed).decode())


def of_type(bundle: dict[str, Any], kind: str) -> list[dict[str, Any]]:
    """Return a Bundle's resources of one type."""
    return [one["resource"] for one in bundle.get("entry", ()) if one["resource"]["resourceType"] == kind]
