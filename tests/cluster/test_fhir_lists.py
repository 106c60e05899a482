"""A clinic's system asks for whole charts over FHIR: a list of patients, a summary, who shows a card, and a copy."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.gateway.protocols.bulk.match.network_match import CARD_SYSTEM
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.endpoint import Endpoint, endpoint_of
from tests.cluster.fhir_endpoint_fixtures import CLINIC, Ward

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

LISTED = "Group/clinic"
UUID = "0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01"


async def ask(endpoint: Endpoint, method: str, path: str, body: object = None, **headers: str):
    """Status, headers and JSON of an answer."""
    given = {"Authorization": f"Bearer {endpoint.token}", **headers}
    url = path if path.startswith("http") else f"{endpoint.url}/{path}"
    async with endpoint.http.request(method, url, json=body, headers=given) as answer:
        raw = await answer.read()
        is_json = answer.content_type.endswith("json")
        return answer.status, answer.headers, json.loads(raw) if raw and is_json else raw


async def a_hospital_names_its_patients_by_record_number(
    ward: Ward, endpoint: Endpoint, tmp_path: Path
) -> None:
    desk = Desk(ward.cluster, tmp_path)
    number = {"system": "urn:mrn", "type": {"text": "MRN"}, "value": "A-1001"}
    person = {
        "resourceType": "Patient",
        "identifier": [number],
        "name": [{"family": "Ek", "given": ["Ada"]}],
        "birthDate": "1970-03-01",
    }
    allergy = {"resourceType": "AllergyIntolerance", "patient": {"reference": "urn:uuid:" + UUID}}
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"fullUrl": "urn:uuid:" + UUID, "resource": person}, {"resource": allergy}],
    }
    (tmp_path / "ada.json").write_text(json.dumps(bundle))
    kept = ("--patients", desk.file("patients"))
    await desk.run("records", "import", desk.file("ada.json"), "--node", desk.node(CLINIC), *kept)
    (wallet,) = (tmp_path / "patients").iterdir()
    member = {"entity": {"identifier": {"system": "urn:mrn", "value": "a-1001"}}}
    group = {"resourceType": "Group", "type": "person", "actual": True, "member": [member]}
    assert (await ask(endpoint, "PUT", LISTED, group))[0] == 200
    everything = await endpoint.get(f"{LISTED}/$everything?_type=Patient")
    (ada,) = [one["resource"]["id"] for one in everything["entry"] if one["search"]["mode"] == "match"]
    assert wallet.name.startswith(ada)
    asked = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": person}]}
    _, _, found = await ask(endpoint, "POST", "Patient/$match", asked)
    assert found["entry"][0]["resource"]["id"] == ada
    assert found["entry"][0]["resource"]["name"] == person["name"]


async def test_a_clinic_can_query_and_export_the_consenting_patients_of_a_group(tmp_path: Path) -> None:
    async with LocalCluster(nodes=2) as cluster:
        ward = Ward(cluster)
        await ward.admit(30)
        other = Wallet.create("Ben", "patient")
        await sdk.records.enrol(ward.hospital, "patient", other)
        consent = await ward.permit()
        async with endpoint_of(cluster, CLINIC, ward.lee.identity) as endpoint:
            members = [
                {"entity": {"reference": f"Patient/{one}"}} for one in (ward.who, other.identity.hex())
            ]
            group = {"resourceType": "Group", "type": "person", "actual": True, "member": members}
            assert (await ask(endpoint, "PUT", LISTED, group))[0] == 201
            everything = await endpoint.get(f"{LISTED}/$everything")
            assert everything["total"] == 30
            assert other.identity.hex() not in json.dumps(everything)

            summary = await endpoint.get(f"Patient/{ward.who}/$summary")
            assert summary["entry"][0]["resource"]["resourceType"] == "Composition"

            card = sdk.patients.card(ward.patient)
            shown = {"resourceType": "Patient", "identifier": [{"system": CARD_SYSTEM, "value": card}]}
            asked = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": shown}]}
            _, _, found = await ask(endpoint, "POST", "Patient/$match", asked)
            assert found["entry"][0]["resource"]["id"] == ward.who

            status, headers, _ = await ask(endpoint, "GET", f"{LISTED}/$export", Prefer="respond-async")
            assert status == 202
            address, status = headers["Content-Location"], 202
            async with asyncio.timeout(60):
                while status == 202:
                    status, _, manifest = await ask(endpoint, "GET", address)
                    await asyncio.sleep(0.1)
            assert status == 200, manifest
            # The Organizations that the Provenances name belong to no patient, so they have no deadline.
            files = [one for one in manifest["output"] if not one["url"].endswith("/Organization.ndjson")]
            assert sum(one["count"] for one in files if one["type"] != "Provenance") == 30
            assert all("deleteBy" in one["extension"] for one in files)
            file = files[0]["url"]
            assert (await ask(endpoint, "GET", file))[0] == 200

            await sdk.consent.revoke(ward.patient, consent)
            begun = time.monotonic()
            while (await ask(endpoint, "GET", file))[0] == 200:
                assert time.monotonic() - begun < 5, "the copy outlives the consent"
                await asyncio.sleep(0.05)
            print(f"gone after {time.monotonic() - begun:.2f} s")

            await a_hospital_names_its_patients_by_record_number(ward, endpoint, tmp_path)
