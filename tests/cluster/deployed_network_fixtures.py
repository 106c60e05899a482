"""Fixtures and sample data that `test_deployed_network.py` shares with other test modules."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.cluster.founded_network import command

NAMES = ("west", "north", "south", "east")
PULSE = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
HIV = {"coding": [{"system": "http://snomed.info/sct", "code": "86406008"}]}


def chart(number: int) -> dict[str, Any]:
    """A patient, a pulse and an HIV diagnosis."""
    urls = [f"urn:uuid:00000000-0000-4000-8000-{number:010}{entry:02}" for entry in range(3)]
    subject = {"subject": {"reference": urls[0]}}
    resources = [
        {
            "resourceType": "Patient",
            "identifier": [{"type": {"text": "MRN"}, "system": "urn:ward", "value": str(number)}],
            "name": [{"family": f"Example{number}", "given": ["Ada"]}],
            "birthDate": f"198{number}-01-02",
        },
        {"resourceType": "Observation", "status": "final", "code": PULSE, "valueInteger": 72, **subject},
        {"resourceType": "Condition", "code": HIV, **subject},
    ]
    entries = [
        {"fullUrl": url, "resource": one, "request": {"method": "POST", "url": one["resourceType"]}}
        for url, one in zip(urls, resources, strict=True)
    ]
    return {"resourceType": "Bundle", "type": "transaction", "entry": entries}


async def permit(folder: Path, patient: str, reader: str, *conditions: str) -> None:
    kept = folder / "patients"
    wallet = ("--wallet", kept / patient, "--passphrase-file", kept / "passphrase")
    terms = ("--grantee", reader, "--class", "all", "--until", "30d", *conditions)
    await command("consent", "grant", "--node", folder, *wallet, *terms, "--yes")


async def import_chart(folder: Path, number: int, scratch: Path) -> str:
    file = scratch / "chart.json"
    file.write_text(json.dumps(chart(number)))
    (imported,) = await command(
        "records", "import", file, "--node", folder, "--patients", folder / "patients"
    )
    assert imported["unserved"] == []
    return imported["patient"]
