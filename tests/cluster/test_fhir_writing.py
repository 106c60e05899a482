"""A hospital's systems write over FHIR, and a clinic reads it: the endpoint is killed between, and nothing is lost."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import Any

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.desk import Desk
from tests.cluster.endpoint import endpoint_of
from tests.cluster.fhir_writing_fixtures import WITHIN_S, anchored, send
from tests.unit.gateway.protocols.writes.desk import person, pulse

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def test_resources_written_over_fhir_are_anchored_on_the_ledger() -> None:
    async with LocalCluster(nodes=1) as cluster:
        kim = Wallet.create("Kim", "practitioner")
        await sdk.records.enrol(cluster.session(0), "practitioner", kim)
        async with endpoint_of(cluster, 0, kim.identity) as endpoint:
            chart = await send(endpoint, "POST", "", generate_bundle(5, 30), 200)
            places = [one["response"]["location"].partition("/_history")[0] for one in chart["entry"]]
            patient = next(one for one in places if one.startswith("Patient/"))
            result = next(one for one in places if one.startswith("Observation/"))
            assert await anchored(endpoint, result) > 0
            found = await endpoint.get(f"{patient}/$everything")
            assert len(found["entry"]) == len(places) + 1
            note = {
                "resourceType": "DocumentReference",
                "status": "current",
                "subject": {"reference": patient},
                "content": [{"attachment": {"contentType": "text/plain", "data": "U2xlZXBzIGJldHRlci4="}}],
            }
            made = await send(endpoint, "POST", "DocumentReference", note, 201)
            endpoint.process.send(signal.SIGKILL)
        async with endpoint_of(cluster, 0, kim.identity) as endpoint:
            await endpoint.get(patient)
            await anchored(endpoint, f"DocumentReference/{made['id']}")
            read = await endpoint.get(f"DocumentReference/{made['id']}")
            assert read["content"] == note["content"]


async def test_a_patched_record_stays_sensitive_if_its_reason_refers_to_a_sensitive_record(
    consilium_cluster: Any, tmp_path: Path
) -> None:
    cluster, desk, kim = (
        consilium_cluster,
        Desk(consilium_cluster, tmp_path),
        Wallet.create("Kim", "practitioner"),
    )
    person, reason = (f"urn:uuid:00000000-0000-4000-8000-00000000000{number}" for number in (1, 2))
    about = {"subject": {"reference": person}}
    hiv = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10", "code": "B20"}]}
    procedure = {
        "resourceType": "Procedure",
        "status": "in-progress",
        "code": {"text": "Blood draw"},
        **about,
    }
    entries = [
        {"fullUrl": person, "resource": {"resourceType": "Patient", "name": [{"text": "Ada Byron"}]}},
        {"fullUrl": reason, "resource": {"resourceType": "Condition", "code": hiv, **about}},
        {"resource": {**procedure, "reasonReference": [{"reference": reason}]}},
    ]
    file = tmp_path / "chart.json"
    file.write_text(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}))
    patient, session = cluster.patient.identity.hex(), cluster.session(0)
    await desk.run("records", "import", str(file), "--node", desk.node(0), "--patient", patient)
    await sdk.records.enrol(session, "practitioner", kim)
    async with endpoint_of(cluster, 0, kim.identity) as endpoint:
        found = await endpoint.get(f"Procedure?patient={patient}")
        place = f"Procedure/{found['entry'][0]['resource']['id']}"
        await send(endpoint, "PATCH", place, {"status": "completed"}, 200)
        await anchored(endpoint, place)
        status = (await endpoint.get(f"{place}/$anchor"))["parameter"]
        polling = Retry(first_s=0.05, within_s=WITHIN_S)
        durable = {"name": "durable", "valueBoolean": True}
        told = await polling.poll(
            lambda: endpoint.get(f"{place}/$anchor"), lambda one: durable in one["parameter"]
        )
        assert durable in told["parameter"]
    await cluster.wait_level()
    record_id = next(one["valueString"] for one in status if one["name"] == "record")
    record = await session.state(records.RECORDS, bytes.fromhex(record_id))
    assert not (await session.state(records.COMPARTMENTS, record.compartment)).general


async def test_a_write_without_a_quorum_is_readable_and_keeps_its_id() -> None:
    async with LocalCluster(nodes=2) as cluster:
        kim = Wallet.create("Kim", "practitioner")
        await sdk.records.enrol(cluster.session(0), "practitioner", kim)
        async with endpoint_of(cluster, 0, kim.identity) as endpoint:
            await send(endpoint, "PUT", "Patient/p1", person("p1", "81221"), 201)
            await anchored(endpoint, "Patient/p1")
            await cluster.wait_level()
            await cluster.pause(1)
            made = await send(endpoint, "POST", "Observation", pulse("Patient/p1", 61), 201)
            place = f"Observation/{made['id']}"
            assert await endpoint.get(f"{place}/_history/1") == made
            assert (await endpoint.get(f"{place}/$anchor"))["parameter"][0]["valueCode"] == "pending"
            endpoint.process.send(signal.SIGKILL)
        await cluster.resume(1)  # Logging in needs a quorum.
        async with endpoint_of(cluster, 0, kim.identity) as endpoint:
            assert (await endpoint.get(f"{place}/_history/1"))["valueInteger"] == 61
            await anchored(endpoint, place)
            found = await endpoint.get("Observation?patient=p1")
            assert [one["resource"]["id"] for one in found["entry"] if one["search"]["mode"] == "match"] == [
                made["id"]
            ]
            record = (await endpoint.get(f"{place}/$anchor"))["parameter"][1]["valueString"]
        await cluster.wait_level()
        assert record == made["id"]
        assert await cluster.session(0).state(records.RECORDS, bytes.fromhex(record)) is not None
