"""A client of another maker writes with its own ids, and a clinic's subscription and exports follow every change."""

from __future__ import annotations

import pytest
from fhirpy import AsyncFHIRClient
from fhirpy.base.exceptions import OperationOutcome, ResourceNotFound

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.cluster.fhir_endpoint_fixtures import CLINIC, DAY_MS, HOSPITAL, Ward
from tests.cluster.fhir_senders_fixtures import export
from tests.cluster.fhir_writing_fixtures import anchored, send
from tests.unit.gateway.protocols.subscriptions.desk import hook
from tests.unit.gateway.protocols.writes.desk import MRN, person, pulse

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

FATES = ("deleted", "moved", "restricted", "retracted")


async def writes_with_its_own_ids(client: AsyncFHIRClient) -> None:
    patient = await client.resource("Patient", **person("p1", "81221")).save()
    result = client.resource("Observation", **pulse("Patient/p1", id="o1"))
    await result.save()
    await result.patch(valueInteger=62)
    assert (result.id, result["meta"]["versionId"]) == ("o1", "2")
    assert (await result["subject"].to_resource()).id == patient.id == "p1"
    assert (await client.resources("Patient").search(identifier=f"{MRN}|81221").get()).id == "p1"

    numbered = client.resources("Observation").search(identifier="urn:lab|7")
    about = f"Patient?identifier={MRN}|81221"
    versions = [
        client.resource(
            "Observation", **pulse(about, beats, identifier=[{"system": "urn:lab", "value": "7"}])
        )
        for beats in (70, 71, 72)
    ]
    first, is_created = await numbered.get_or_create(versions[0])
    second, is_created_again = await numbered.update(versions[1])
    assert (is_created, is_created_again, second.id, second["meta"]["versionId"]) == (
        True,
        False,
        first.id,
        "2",
    )
    assert (await numbered.get_or_create(versions[2]))[0]["valueInteger"] == 71
    await numbered.delete()
    assert [one.id for one in await client.resources("Observation").search(patient="p1").fetch()] == ["o1"]
    with pytest.raises((ResourceNotFound, OperationOutcome), match="deleted"):
        await client.reference("Observation", first.id).to_resource()


async def test_a_clinic_learns_of_every_change_that_a_sender_makes() -> None:
    async with LocalCluster(nodes=2) as cluster, hook() as (taker, address):
        ward, kim = Ward(cluster), Wallet.create("Kim", "practitioner")
        await ward.admit(5)
        await sdk.records.enrol(ward.hospital, "practitioner", kim)
        until_ms = ward.patient.clock_ms + DAY_MS
        await sdk.consent.grant(ward.patient, ward.clinic.identity, ["TREAT"], not_after_ms=until_ms)
        await cluster.wait_level()
        async with (
            endpoint_of(cluster, HOSPITAL, kim.identity) as hospital,
            endpoint_of(cluster, CLINIC, ward.lee.identity) as clinic,
        ):
            client = AsyncFHIRClient(hospital.url, authorization=f"Bearer {hospital.token}")
            await writes_with_its_own_ids(client)

            asked = requests.SubscriptionSettings(
                topics.RECORD.url, address, requests.FULL, filters=("Observation?status=final",)
            )
            await send(clinic, "POST", "Subscription", requests.to_resource(asked, "x", "requested", ""), 201)
            await taker.next("handshake")
            about = f"Patient/{ward.who}"
            members = [{"entity": {"reference": about}}]
            group = {"resourceType": "Group", "type": "person", "actual": True, "member": members}
            await send(clinic, "PUT", "Group/ward", group, 201)
            results, places = {}, {}
            for fate in FATES:
                results[fate] = await client.resource("Observation", **pulse(about, id=fate)).save()
                ((_, places[fate]),) = (await taker.next())["events"]
            first, deleted = await export(clinic, "")
            assert deleted == set()

            await results["deleted"].delete()
            await results["moved"].patch(subject={"reference": "Patient/p1"})
            label = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "V"}
            await results["restricted"].patch(meta={"security": [label]})
            await results["retracted"].patch(status="entered-in-error")
            last: dict[str, dict] = {}
            while len(last) < len(FATES):
                entries = (await taker.next())["bundle"]["entry"][1:]
                last |= {one["request"]["url"]: one for one in entries}
            assert last.pop(places["retracted"])["resource"]["status"] == "entered-in-error"
            removed = {places[fate] for fate in FATES[:3]}
            assert {place: one["request"]["method"] for place, one in last.items()} == dict.fromkeys(
                removed, "DELETE"
            )

            since = f"_since={first['transactionTime']}"
            for _ in range(2):
                assert (await export(clinic, since))[1] == removed
            await clinic.get(places["deleted"], 410)
            await clinic.get(places["restricted"], 404)
            await anchored(hospital, "Observation/moved")
            found = await client.resources("Observation").search(patient="p1").fetch()
            assert {one.id: one["meta"]["versionId"] for one in found} == {"o1": "2", "moved": "2"}
