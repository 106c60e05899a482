"""A clinic's own systems read over FHIR what a hospital recorded, and need not know that there is a ledger."""

from __future__ import annotations

import asyncio
import json
import time

import pytest

from consilium import sdk
from consilium.contracts.kernel.classes import GENERAL
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import Endpoint, endpoint_of
from tests.cluster.fhir_endpoint_fixtures import CLINIC, Ward, until_status

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def an_application_that_polls_keeps_no_chart_open(ward: Ward, endpoint: Endpoint) -> None:
    asked = f"Patient/{ward.who}/$everything"
    for _ in range(6):
        await endpoint.get(asked)
    await ward.cluster.pass_time(minutes=16)
    ended = await endpoint.get(asked, status=403)
    assert ended["issue"][0]["details"]["coding"][0]["code"] == "gateway.ended"
    await endpoint.get(f"Patient/{ward.who}")
    await endpoint.get(asked)


async def test_a_clinic_reads_what_a_hospital_recorded() -> None:
    async with LocalCluster(nodes=3) as cluster:
        ward = Ward(cluster)
        await ward.admit()
        async with endpoint_of(cluster, CLINIC, ward.lee.identity) as endpoint:
            denied = await endpoint.get(f"Patient/{ward.who}", status=403)
            assert denied == await endpoint.get(f"Patient/{bytes(16).hex()}", status=403)

            consent = await ward.permit()
            before = await ward.decisions()
            answers = await asyncio.gather(*(endpoint.get(f"Patient/{ward.who}") for _ in range(20)))
            assert {one["id"] for one in answers} == {ward.who}
            everything = await endpoint.get(f"Patient/{ward.who}/$everything")
            assert everything["total"] == 40
            assert await ward.decisions() == before + 1

            # what is recorded meanwhile comes in, and takes no older decision along
            note = {
                "resourceType": "Observation",
                "status": "final",
                "code": {"text": "weight"},
                "subject": {"reference": "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01"},
            }
            person = {
                "resourceType": "Patient",
                "id": "p",
                "identifier": [{"system": "urn:mrn", "value": "12"}],
            }
            urls = (
                "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c01",
                "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c02",
            )
            entries = [
                {"fullUrl": url, "resource": one, "request": {"method": "POST", "url": one["resourceType"]}}
                for url, one in zip(urls, (person, note), strict=True)
            ]
            bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
            await sdk.fhir.import_bundle(ward.hospital, ward.patient.wallet, json.dumps(bundle).encode())
            async with asyncio.timeout(60):
                while everything["total"] < 42:
                    everything = await endpoint.get(f"Patient/{ward.who}/$everything")
                    await asyncio.sleep(0.2)
            assert (await endpoint.get(f"Patient/{ward.who}"))["name"] == answers[0]["name"]

            # a revocation closes the chart
            await sdk.consent.revoke(ward.patient, consent)
            took_s = await until_status(endpoint, f"Patient/{ward.who}", 403, within_s=5)
            print(f"closed after {took_s:.2f} s")

            await ward.permit()
            await an_application_that_polls_keeps_no_chart_open(ward, endpoint)


async def test_a_disconnected_clinic_can_still_read_its_own_records() -> None:
    async with LocalCluster(nodes=3, cuttable=True) as cluster:
        ward = Ward(cluster)
        await ward.admit(10)
        await ward.permit()
        payload = json.dumps({"resourceType": "Condition", "id": "c", "subject": {"reference": "Patient/7"}})
        header = sdk.records.HeaderFields("Condition", "c", "application/fhir+json")
        known = await sdk.records.class_map_from(ward.patient, ward.patient.wallet)
        own = sdk.records.Payload(payload.encode(), header, (GENERAL,))
        await sdk.records.import_records(ward.clinic, ward.patient.identity, [own], class_map=known)
        async with endpoint_of(cluster, CLINIC, ward.lee.identity) as endpoint:
            asked = f"Patient/{ward.who}/$everything"
            assert (await endpoint.get(asked))["total"] == 11
            cluster.cut_off(CLINIC)
            begun = sent = time.monotonic()
            while (found := await endpoint.get(asked))["total"] == 11:
                assert sent - begun < 6
                await asyncio.sleep(0.1)
                sent = time.monotonic()
            print(f"others' records were closed after {time.monotonic() - begun:.2f} s")
            assert [one["resource"]["resourceType"] for one in found["entry"][:-1]] == [
                "Patient",
                "Condition",
                "OperationOutcome",
            ]
            assert found["entry"][-2]["resource"]["issue"][0]["code"] == "incomplete"
            cluster.heal()
            async with asyncio.timeout(60):
                while (await endpoint.get(asked))["total"] < 11:  # noqa: ASYNC110
                    await asyncio.sleep(0.2)

            await cluster.stop_node(CLINIC)
            assert (await endpoint.get(asked))["total"] >= 2
            async with endpoint.http.get(
                f"{endpoint.url}/Patient/{bytes(16).hex()}",
                headers={"Authorization": f"Bearer {endpoint.token}"},
            ) as answer:
                assert answer.status == 503
                assert int(answer.headers["Retry-After"]) > 0
            await cluster.restart(CLINIC)
