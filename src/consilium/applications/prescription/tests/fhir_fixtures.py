"""Fixtures and sample data that `test_fhir.py` shares with other test modules."""

from __future__ import annotations

import json
from typing import Any

RX = "https://rx.example.org"


def request(number: int = 1, **other: Any) -> dict[str, Any]:
    """A MedicationRequest; `None` leaves a member out."""
    known: dict[str, Any] = {
        "resourceType": "MedicationRequest",
        "id": f"rx{number}",
        "identifier": [{"system": f"{RX}/prescription", "value": f"rx{number}"}],
        "status": "active",
        "intent": "order",
        "medicationCodeableConcept": {
            "coding": [{"system": f"{RX}/medicine", "code": "AMX500"}],
            "text": "Amoxicillin",
        },
        "subject": {"identifier": {"system": f"{RX}/party", "value": "pat"}},
        "authoredOn": "2026-03-02T09:00:00+00:00",
        "dispenseRequest": supply(),
    }
    return {name: value for name, value in (known | other).items() if value is not None}


def supply(value: Any = 20, unit: str = "capsule", **other: Any) -> dict[str, Any]:
    period = {"start": "2026-03-02", "end": "2026-03-30"}
    return {"validityPeriod": period, "quantity": {"value": value, "unit": unit}, **other}


def dispense(number: int = 1, **other: Any) -> dict[str, Any]:
    return {
        "resourceType": "MedicationDispense",
        "id": f"fill{number}",
        "status": "completed",
        "medicationCodeableConcept": {"coding": [{"system": f"{RX}/medicine", "code": "AMX500"}]},
        "subject": {"identifier": {"system": f"{RX}/party", "value": "pat"}},
        "authorizingPrescription": [{"reference": f"MedicationRequest/rx{number}"}],
        "quantity": {"value": 20, "unit": "capsule"},
        "whenHandedOver": "2026-03-02T09:40:00Z",
        **other,
    }


def bundle(*resources: dict[str, Any], kind: str = "collection") -> dict[str, Any]:
    entries = [{"fullUrl": f"{RX}/{one['resourceType']}/{one['id']}", "resource": one} for one in resources]
    return {"resourceType": "Bundle", "type": kind, "entry": entries}


def raw(value: Any) -> bytes:
    return json.dumps(value).encode()


MODIFIER = [{"url": f"{RX}/only-if", "valueBoolean": True}]
NOT_ORDERS: list[tuple[dict[str, Any], str]] = [
    ({"doNotPerform": True}, "doNotPerform is true"),
    ({"doNotPerform": "true"}, "doNotPerform is true"),
    *(
        ({"status": status}, f"status is {status}")
        for status in ("draft", "on-hold", "cancelled", "stopped", "completed", "entered-in-error")
    ),
    *(({"intent": intent}, f"intent is {intent}") for intent in ("proposal", "plan", "option")),
    ({"intent": "wish"}, "intent: 'wish' is not one of"),
    ({"implicitRules": f"{RX}/rules"}, "implicitRules"),
    ({"modifierExtension": MODIFIER}, "modifierExtension"),
    ({"dosageInstruction": [{"modifierExtension": MODIFIER}]}, "dosageInstruction.modifierExtension"),
]
