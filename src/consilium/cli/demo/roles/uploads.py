"""The records that the demo's patient has added herself: a note, and a blood pressure that she measured at home."""

from __future__ import annotations

import asyncio
import base64
import json
from datetime import UTC, datetime
from typing import Any, Final

from consilium.appkit.demo_network import DemoNetwork, DemoRole
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.contributions import contribute
from consilium.client.operations.records.records import Payload

ROLES: Final[tuple[DemoRole, ...]] = ()
TITLE: Final = "Headaches in the morning"
NOTE: Final = "I have woken up with a headache three times this week. It goes away by noon."


async def seed(demo: DemoNetwork) -> None:
    """Upload the note and the blood pressure reading as the demo's main patient."""
    patient = demo.patients[0]
    now = datetime.fromtimestamp(patient.session.clock_ms // 1000, UTC).isoformat()
    subject = {"reference": f"Patient/{patient.account.hex()}"}
    attachment = {"contentType": "text/plain", "data": base64.b64encode(NOTE.encode()).decode()}
    note = {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": _loinc("51855-5", TITLE),
        "subject": subject,
        "date": now,
        "content": [{"attachment": attachment}],
    }
    blood_pressure = {
        "resourceType": "Observation",
        "status": "final",
        "code": _loinc("85354-9", "Blood pressure"),
        "subject": subject,
        "effectiveDateTime": now,
        "component": [
            {"code": _loinc("8480-6", "Systolic blood pressure"), "valueQuantity": _mm_hg(138)},
            {"code": _loinc("8462-4", "Diastolic blood pressure"), "valueQuantity": _mm_hg(86)},
        ],
    }
    await asyncio.gather(
        *(
            contribute(patient.session, patient.account, _payload(resource))
            for resource in (note, blood_pressure)
        )
    )


def _loinc(code: str, text: str) -> dict[str, Any]:
    return {"coding": [{"system": "http://loinc.org", "code": code}], "text": text}


def _mm_hg(value: int) -> dict[str, Any]:
    return {"value": value, "unit": "mmHg", "system": "http://unitsofmeasure.org", "code": "mm[Hg]"}


def _payload(resource: dict[str, Any]) -> Payload:
    header = HeaderFields(resource["resourceType"], "", "application/fhir+json")
    return Payload(json.dumps(resource).encode(), header)
