"""The demo's fictional patient and her chart."""

from __future__ import annotations

import json
from typing import Any, Final

from consilium.testkit.synthetic.patients import generate_bundle
from consilium.testkit.synthetic.terms import SNOMED

GIVEN: Final = "Ada"
FAMILY: Final = "Lindqvist"
ALLERGY: Final = "Allergy to penicillin"
ALLERGY_CODE: Final = "91936005"
SEED: Final = 1
"""This seed generates no sensitive records, so each access request gets a single decision."""
RESOURCES: Final = 16


def adas_chart() -> bytes:
    """Return the patient's chart as a deterministic FHIR transaction bundle."""
    bundle = json.loads(generate_bundle(SEED, RESOURCES))
    for entry in bundle["entry"]:
        resource: dict[str, Any] = entry["resource"]
        if resource["resourceType"] == "Patient":
            narrative = f"{GIVEN} {FAMILY}, an invented patient"
            resource["name"] = [{"use": "official", "family": FAMILY, "given": [GIVEN]}]
            resource["text"]["div"] = f'<div xmlns="http://www.w3.org/1999/xhtml">{narrative}</div>'
            resource["gender"] = "female"
        elif resource["resourceType"] == "AllergyIntolerance":
            coding = {"system": SNOMED, "code": ALLERGY_CODE, "display": ALLERGY}
            resource["code"] = {"coding": [coding], "text": ALLERGY}
            resource["criticality"] = "high"
    return json.dumps(bundle, ensure_ascii=False).encode()


def allergy_in(resource: bytes) -> str | None:
    """Return the allergy that a resource records, or None if it is not an AllergyIntolerance."""
    parsed_resource = json.loads(resource)
    return (
        str(parsed_resource["code"]["text"])
        if parsed_resource["resourceType"] == "AllergyIntolerance"
        else None
    )
