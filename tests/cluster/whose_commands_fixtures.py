"""Fixtures and sample data that `test_whose_commands.py` shares with other test modules."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any


def chart(path: Path, family: str, born: str, *identifiers: dict[str, Any], pulse: int = 70) -> str:
    """A file of somebody with one observation."""
    url = f"urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-{pulse:012}"
    patient = {"resourceType": "Patient", "name": [{"family": family}], "birthDate": born}
    if identifiers:
        patient["identifier"] = list(identifiers)
    observation = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]},
        "subject": {"reference": url},
        "valueInteger": pulse,
    }
    entries = [
        {"fullUrl": url, "resource": patient, "request": {"method": "POST", "url": "Patient"}},
        {"resource": observation, "request": {"method": "POST", "url": "Observation"}},
    ]
    path.write_text(json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}), "utf-8")
    return str(path)
