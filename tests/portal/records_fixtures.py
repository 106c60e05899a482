"""Fixtures and sample data that `test_records.py` shares with other test modules."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.cluster.emergencies import until
from tests.portal.visitor import Visitor

SCRIPT = "<img src=x onerror=alert(1)><script>alert(2)</script>"
LOINC = "http://loinc.org"


def observation(code: str, day: str, value: float, unit: str) -> dict[str, Any]:
    return {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"system": LOINC, "code": code}]},
        "subject": {"reference": "urn:uuid:00000000-0000-4000-8000-000000000001"},
        "effectiveDateTime": day,
        "valueQuantity": {"value": value, "unit": unit, "system": "http://unitsofmeasure.org", "code": unit},
    }


def chart() -> bytes:
    """A small chart, with a script where names stand."""
    patient = {"resourceType": "Patient", "name": [{"text": f"Ada {SCRIPT}"}]}
    subject = {"reference": "urn:uuid:00000000-0000-4000-8000-000000000001"}
    resources: list[dict[str, Any]] = [
        patient,
        observation("29463-7", "2024-03-01", 71.5, "kg"),
        observation("29463-7", "2025-03-01", 154, "[lb_av]"),
        {
            "resourceType": "Immunization",
            "status": "completed",
            "vaccineCode": {"text": f"Influenza {SCRIPT}"},
            "patient": subject,
            "occurrenceDateTime": "2025-10-05",
        },
        {
            "resourceType": "Condition",
            "code": {
                "coding": [{"system": "http://snomed.info/sct", "code": "35489007", "display": "Depression"}]
            },
            "subject": subject,
            "onsetDateTime": "2023",
        },
    ]
    entries = [
        {"fullUrl": f"urn:uuid:00000000-0000-4000-8000-{number:012}", "resource": resource}
        for number, resource in enumerate(resources, 1)
    ]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


async def wait_for_log_entry(visitor: Visitor, text: str) -> None:
    """Open the access log until it shows a text. A custodian reports a release about a second after it happens."""

    async def is_listed() -> bool:
        await visitor.turn_to("access")
        if await visitor.page.get_by_text(text).count():
            return True
        await visitor.turn_to("wallet")
        return False

    await until(is_listed, f"the access log shows {text!r}")


async def saved(visitor: Visitor, button: str) -> Path:
    async with visitor.page.expect_download() as saving:
        await visitor.page.get_by_role("button", name=button).click()
    return await (await saving.value).path()
