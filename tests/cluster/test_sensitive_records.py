"""Sensitive records, by command on a real cluster: whoever may read the general ones reads the allergy, and no
diagnosis of HIV."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

WARD, OTHER = 0, 1
PASSPHRASE = "a sentence of several words"
PATIENT = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01"
MRN = {
    "type": {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]},
    "system": "https://hospital.example/mrn",
    "value": "S-1",
}


def chart(path: Path, *resources: dict) -> str:
    """A file of one patient."""
    person = {"resourceType": "Patient", "identifier": [MRN], "name": [{"family": "Testfall"}]}
    entries = [{"fullUrl": PATIENT, "resource": person, "request": {"method": "POST", "url": "Patient"}}]
    for resource in resources:
        about = "patient" if resource["resourceType"] == "AllergyIntolerance" else "subject"
        entries.append(
            {
                "resource": {**resource, about: {"reference": PATIENT}},
                "request": {"method": "POST", "url": resource["resourceType"]},
            }
        )
    path.write_text(json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}), "utf-8")
    return str(path)


def coded(system: str, code: str) -> dict:
    return {"coding": [{"system": system, "code": code}]}


async def _kinds_that_general_opens(desk: Desk, *files: str) -> list[str]:
    """Import the files of one patient, permit another institution the general class, and read as that institution."""
    ward, patients = ("--node", desk.node(WARD)), desk.folder / "patients"
    taken = await desk.run("records", "import", *files, *ward, "--patients", str(patients))
    (wallet,) = patients.glob("*.wallet")
    reader = (await desk.cluster.clients[OTHER].status())["institution"]
    await desk.run(
        *("consent", "grant", *ward, "--wallet", str(wallet), "--grantee", reader, "--until", "30d")
    )
    read = ("records", "read", "--node", desk.node(OTHER), "--custodian", str(desk.cluster.folder))
    opened = await desk.run(*read, "--patient", taken[0]["patient"], "--out", desk.file("read"), status=1)
    assert opened["error"]["code"] == "access.not_allowed"
    return sorted(record["resource_type"] for record in opened["records"])


async def test_general_consent_opens_only_the_patient_and_allergy_of_a_sensitive_bundle(
    tmp_path: Path, test_data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    async with LocalCluster(3) as cluster:
        opened = await _kinds_that_general_opens(
            Desk(cluster, tmp_path), str(test_data / "fhir-cases" / "sensitive-as-general.json")
        )
        assert opened == ["AllergyIntolerance", "Patient"]


async def test_a_result_that_comes_later_is_as_sensitive_as_its_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    order = {
        "resourceType": "ServiceRequest",
        "id": "order-7",
        "status": "active",
        "intent": "order",
        "code": coded("http://loinc.org", "75622-1"),
    }
    result = {
        "resourceType": "Observation",
        "status": "final",
        "code": coded("https://laboratory.example/codes", "R-17"),
        "basedOn": [{"reference": "ServiceRequest/order-7"}],
        "valueString": "reactive",
    }
    allergy = {"resourceType": "AllergyIntolerance", "code": {"text": "Penicillin"}}
    async with LocalCluster(3) as cluster:
        desk = Desk(cluster, tmp_path)
        first, later = chart(tmp_path / "1.json", order, allergy), chart(tmp_path / "2.json", result)
        told = await desk.run("records", "import", first, later, "--node", desk.node(WARD), "--check")
        assert {name: found["records"] for name, found in told["classes"].items()} == {"general": 3, "hiv": 2}
        assert [one["system"] for one in told["unknown_systems"]] == ["https://laboratory.example/codes"]
        assert told["unknown_codes"][0]["code"] == "R-17"
        assert not (tmp_path / "patients").exists()
        # that they are about the same patient is recorded once
        assert await _kinds_that_general_opens(desk, first, later) == ["AllergyIntolerance", "Patient"]
