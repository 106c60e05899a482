"""A device's service, a subscriber and a nurse use a real gateway over HTTP."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import partial
from secrets import token_hex

import pytest
import pytest_asyncio

from consilium.applications.devices import client, contract
from consilium.applications.devices.database import alerts, assignments, device_names
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.cli.gateway.database import database_of
from consilium.client import new_id
from consilium.contracts.api import GENERAL, classes
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of
from tests.unit.gateway.protocols.subscriptions.desk import hook

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

RULE = "oxygen saturation below 90 %"
SUBMIT = "/fhir/Observation/$submit"
APP = "/apps/devices"


def oxygen(serial, value, **elements):
    return {
        "resourceType": "Observation",
        "id": token_hex(4),
        "status": "final",
        "code": {"coding": [{"system": "http://loinc.org", "code": "59408-5"}]},
        "device": {"identifier": {"system": "urn:serial", "value": serial}},
        "effectiveDateTime": (datetime.now(UTC) + timedelta(milliseconds=5)).isoformat(),
        "valueQuantity": {"value": value, "code": "%", "system": "http://unitsofmeasure.org"},
        **elements,
    }


class Ward:
    def __init__(self, gateway, nurse, hub):
        self.gateway, self.nurse, self.hub = gateway, nurse, hub

    async def admit(self, given):
        """Register a patient, and assign a new oximeter under the plan."""
        patient, serial = await self.gateway.patient(given, "Lovelace"), f"OX-{token_hex(4)}"
        assignment = {"serial": serial, "patient": f"Patient/{patient.hex()}", "plan": "lungs"}
        for _ in range(2):
            reply = await self.nurse.post(f"{APP}/assignments", assignment)
            assert (reply.status, reply.json.get("patient_name")) == (200, f"{given} Lovelace"), reply.text
        return patient, serial

    async def values(self, patient):
        reply = await self.nurse.get(f"{APP}/patients/{patient.hex()}/trends")
        return [value for trend in reply.json["trends"] for value in trend["values"]]

    async def alerts(self, patient):
        reply = await self.nurse.get(f"{APP}/alerts")
        return [one for one in reply.json["alerts"] if one["patient"] == patient.hex()]


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def cluster():
    async with LocalCluster(1) as started:
        yield started


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def ward(cluster):
    session = cluster.session(0)
    plan = alerts.Plan("lungs", new_id(), bytes(16), RULE, [session.identity], 15)
    await client.plan(session, plan.id, contract.rules_digest(plan.salt, RULE), plan.responders, plan.minutes)
    with database_of(cluster.nodes[0].path) as database:
        async with DeviceDatabase(database) as book:
            await book.change(partial(alerts.keep_plan, plan=plan))
    async with gateway_of(cluster, 0, hook_networks="127.0.0.0/8") as gateway:
        nurse = await gateway.person("Noor Haddad", "devices.monitoring-nurse")
        yield Ward(gateway, nurse, await gateway.service("devices.submit", scope="system/*.cruds"))


async def test_a_low_reading_reaches_the_subscriber_and_the_nurse(ward):
    patient, serial = await ward.admit("Ada")
    pager = await ward.gateway.service("devices.monitor", scope="system/Task.r")
    async with hook() as (received, address):
        wanted = requests.to_resource(
            requests.SubscriptionSettings(topics.TASK.url, address, requests.FULL), "x", "requested", ""
        )
        for caller in (ward.hub, ward.nurse):
            assert (await caller.post("/fhir/Subscription", wanted)).status == 403
        created = await pager.post("/fhir/Subscription", wanted)
        assert created.status == 201
        await received.next("handshake")
        reading = oxygen(serial, 86)
        first, again = [await ward.hub.post(SUBMIT, reading) for _ in range(2)]
        assert (first.status, again.status) == (200, 200), first.text
        assert "1 new" in first.text
        assert "0 new, 1 already stored" in again.text
        task = (await received.next())["bundle"]["entry"][1]["resource"]
        await pager.delete(f"/fhir/Subscription/{created.json['id']}")
    assert (task["status"], task["description"]) == ("requested", RULE)
    assert task["for"] == {"reference": f"Patient/{patient.hex()}"}
    assert (await ward.hub.get(f"/fhir/Task/{task['id']}")).status == 404

    (alert,) = await LOCAL_POLL.poll(partial(ward.alerts, patient), lambda found: found[0]["responder"])
    assert (alert["patient_name"], alert["reading"]) == ("Ada Lovelace", "oxygen saturation 86 %")
    assert task["id"] in (await ward.nurse.get("/staff/inbox")).text
    path, note = f"{APP}/alerts/{alert['id']}", {"note": "The sensor was loose."}
    assert (await ward.nurse.post(f"{path}/closure", note)).code == "devices.not_answered"
    for step, body in (("acknowledgement", None), ("closure", note)):
        assert [(await ward.nurse.post(f"{path}/{step}", body)).status for _ in range(2)] == [204, 204]
    assert task["id"] not in (await ward.nurse.get("/staff/inbox")).text
    closed = (await pager.get(f"/fhir/Task/{task['id']}")).json
    assert (closed["status"], closed["note"]) == (
        "completed",
        [{"text": "The sensor was loose. (Noor Haddad)"}],
    )
    assert (await ward.alerts(patient), await ward.values(patient)) == ([], [86])


async def test_a_plain_fhir_post_raises_no_alert_and_stores_no_device_reading(ward):
    patient, serial = await ward.admit("Grace")
    reading = oxygen(serial, 80, subject={"reference": f"Patient/{patient.hex()}"})
    assert (await ward.hub.post("/fhir/Observation", reading)).status == 201
    assert (await ward.alerts(patient), await ward.values(patient)) == ([], [])


async def test_invalid_readings_are_rejected_with_a_reason_and_not_stored(ward):
    (patient, serial), (other, _) = await ward.admit("Edith"), await ward.admit("Mary")
    without_device = {name: value for name, value in oxygen(serial, 97).items() if name != "device"}
    for bad, words in (
        (without_device, "Observation.device"),
        (oxygen(serial, 97, subject={"reference": f"Patient/{other.hex()}"}), "Observation.subject"),
        (oxygen(serial, 97, valueQuantity={"value": 97, "code": "kg"}), "kg"),
        (oxygen(serial, 97, status="finished"), "status"),
    ):
        entries = [{"resource": one} for one in (oxygen(serial, 95), bad)]
        reply = await ward.hub.post(
            SUBMIT, {"resourceType": "Bundle", "type": "collection", "entry": entries}
        )
        assert (reply.status, words in reply.text) == (422, True), reply.text
    assert await ward.values(patient) == []


async def test_readings_from_a_released_device_are_rejected(ward):
    patient, serial = await ward.admit("Joan")
    label = f"(01)04012345123456(21){serial}"
    assert (await ward.nurse.post(f"{APP}/releases", {"serial": label})).status == 204
    reply = await ward.hub.post(SUBMIT, oxygen(serial, 97))
    assert reply.status == 422
    assert "devices.bound_to_nobody" in reply.text
    assert await ward.values(patient) == []
    assert (await ward.nurse.post(SUBMIT, oxygen(serial, 97))).status == 403


async def test_assigning_a_device_to_the_same_patient_again_keeps_the_sensitivity_category(ward, cluster):
    patient, serial = await ward.gateway.patient("Rosalind", "Lovelace"), f"OX-{token_hex(4)}"
    code, category = next(one for one in classes.NAMES.items() if one[0] != GENERAL)
    for more in ({"category": category}, {"is_cleared": True}, {"plan": "lungs"}):
        reply = await ward.nurse.post(
            f"{APP}/assignments", {"serial": serial, "patient": patient.hex(), **more}
        )
        assert reply.status == 200, reply.text

    def stored(transaction):
        return assignments.bindings_of(transaction, device_names.require_device(transaction, serial))

    with database_of(cluster.nodes[0].path) as database:
        async with DeviceDatabase(database) as book:
            found = await book.ask(stored)
    assert [(one.sensitivity, one.is_cleared) for one in found] == [(code, False), (code, True)]


async def test_a_subscription_that_is_changed_to_fhir_tasks_receives_only_new_alerts(ward):
    (_, old_serial), (patient, serial) = await ward.admit("Hertha"), await ward.admit("Lise")
    pager = await ward.gateway.service("devices.monitor", scope="system/*.rs")
    async with hook() as (received, address):
        before, after = (
            requests.to_resource(
                requests.SubscriptionSettings(topic.url, address, requests.FULL), "x", "requested", ""
            )
            for topic in (topics.RECORD, topics.TASK)
        )
        identifier = (await pager.post("/fhir/Subscription", before)).json["id"]
        await received.next("handshake")
        assert (await ward.hub.post(SUBMIT, oxygen(old_serial, 85))).status == 200
        reply = await pager.put(f"/fhir/Subscription/{identifier}", after | {"id": identifier})
        assert reply.status == 200, reply.text
        await received.next("handshake")
        assert (await ward.hub.post(SUBMIT, oxygen(serial, 85))).status == 200
        entries = (await received.next())["bundle"]["entry"][1:]
    assert [one["resource"]["for"]["reference"] for one in entries] == [f"Patient/{patient.hex()}"]
