"""Fixtures and sample data that `test_routes_fhir.py` shares with other test modules."""

from __future__ import annotations

from consilium.applications.claims.tests.x12_messages import CPT, DAY, TODAY

SUBMIT = "/fhir/Claim/$submit"
NUMBERS = "https://riverside.example/claims"


def item(code="99213", value=150, day=DAY):
    return {
        "sequence": 1,
        "productOrService": {"coding": [{"system": CPT, "code": code}]},
        "servicedDate": str(day),
        "net": {"value": value, "currency": "USD"},
    }


def claim(card, number, *items, **elements):
    return {
        "resourceType": "Claim",
        "identifier": [{"system": NUMBERS, "value": number}],
        "status": "active",
        "type": {
            "coding": [{"system": "http://terminology.hl7.org/CodeSystem/claim-type", "code": "professional"}]
        },
        "use": "claim",
        "patient": card["patient"],
        "created": str(TODAY),
        "provider": {"display": "Riverside Clinic"},
        "priority": {"coding": [{"code": "normal"}]},
        "insurance": [{"sequence": 1, "focal": True, "coverage": card["coverage"]}],
        "item": list(items or [item()]),
        **elements,
    }
