"""Fixtures and sample data that `test_application_privacy.py` shares with other test modules."""

from datetime import UTC, datetime


def claim(number, service):
    today = datetime.now(UTC).date().isoformat()
    return {
        "resourceType": "Claim",
        "status": "active",
        "use": "claim",
        "created": today,
        "identifier": [{"system": "https://clinic.example/claims", "value": number}],
        "patient": {"reference": "Patient/77", "display": "Ada Example"},
        "diagnosis": [{"sequence": 1, "diagnosisCodeableConcept": {"text": "Brittle asthma"}}],
        "insurance": [{"sequence": 1, "focal": True, "coverage": {"reference": "Coverage/9"}}],
        "item": [
            {
                "sequence": 1,
                "servicedDate": today,
                "net": {"value": 150, "currency": "USD"},
                "productOrService": {
                    "coding": [{"system": "https://claims.example.org/service", "code": service}]
                },
            }
        ],
    }
