"""Appointments over HTTP, from a patient's or the staff's booking to the resources in the chart."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consilium import sdk
from consilium.applications.directory import client as directory
from consilium.applications.directory.demo import sample
from consilium.applications.visit import client, hooks as visit_hooks
from consilium.applications.visit.client import Choice, Letter
from consilium.applications.visit.model import booking_note, booking_token
from consilium.client import PatientChannel
from consilium.contracts.api import DAY_MS
from tests.cluster.application_gateway import LOCAL_POLL, Caller, gateway_of
from tests.cluster.guests import two_hospitals as two_hospitals

pytestmark = pytest.mark.cluster

APPOINTMENTS = "/apps/visit/appointments"
HIV = {"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "B20", "display": "HIV disease"}


async def post(caller: Caller, path: str, body: Any = None, status: int = 200, key: str = "") -> Any:
    reply = await caller.post(f"{APPOINTMENTS}{path}", body, key=key)
    assert reply.status == status, reply.text
    return reply.json


async def in_chart(reader: Caller, resource_type: str, patient: bytes) -> list[Any]:
    reply = await reader.get(f"/fhir/{resource_type}?patient={patient.hex()}")
    assert reply.status == 200, reply.text
    entries = reply.json.get("entry", [])
    return [entry["resource"] for entry in entries if entry["resource"]["resourceType"] == resource_type]


async def test_an_appointment_goes_from_booking_to_a_finished_encounter(two_hospitals: Any) -> None:
    cluster, clinic, ada = two_hospitals, two_hospitals.session(0), two_hospitals.patient
    async with gateway_of(cluster, 0) as gateway:
        lee = await gateway.person("Dr Lee", "visit.clinician", licensed=True)
        desk = await gateway.person("Rita", "visit.reception")
        await visit_hooks.demo_slots(clinic, cluster.session(1), lee.wallet, sample.REGION)
        await directory.list(clinic, sample.bundle("North Clinic", {"skin": lee.wallet.identity}, {}))
        forever = sdk.consent.FOREVER
        await sdk.consent.grant(
            ada, clinic.identity, ["TREAT"], not_after_ms=forever, compartments="everything"
        )
        await cluster.wait_level()
        (offer,) = await client.hours(clinic, clinic.identity, clinic.clock_ms, clinic.clock_ms + DAY_MS)

        # Ada books in person. She also tries to claim a stranger's booking.
        token, choice = booking_token.new(), Choice(is_in_person=True, service_id="skin")
        note = Letter("Ada", reason=booking_note.with_choice("A mole", choice), patient=ada.identity)
        await client.register(ada, clinic.identity, token, Letter("Ada", patient=ada.identity), choice)
        await client.book(ada, offer, 4, note, region=sample.REGION, own=token)
        stranger = await client.book(clinic, offer, 5, Letter("Ben"), region=sample.REGION)
        await client.register(ada, clinic.identity, stranger, note)
        await cluster.wait_level()
        own, other = (await desk.get(f"{APPOINTMENTS}?days=2")).json["appointments"]
        assert (own["is_in_person"], own["service"], own["clinician_name"]) == (
            True,
            "Skin check",
            "Dr Elif Demir",
        )
        assert own["place"] == "North Clinic, 12 River Road, Springfield, IL 62701"
        assert (other["name"], other["is_linked"], other["patient"]) == ("Ben", False, "")

        # Staff move her appointment, which stays one resource. She gets the new booking code.
        moving = {"patient": own["patient"], "offer": offer.id.hex(), "place": 3, "replaces": own["id"]}
        moved = await post(desk, "", moving, 201, key="move")
        assert (await client.show(clinic, token.visit)).visit.state == "cancelled"
        (appointment,) = await in_chart(lee, "Appointment", ada.identity)
        assert (appointment["status"], appointment["description"]) == ("booked", "Skin check")
        channel = await PatientChannel.open(ada, "visit", clinic.identity)
        (reported,) = json.loads(await channel.call("appointments"))
        assert booking_token.read(reported["code"]).visit.hex() == moved["id"]

        path, open_path = f"/{moved['id']}", f"/apps/visit/encounters/open?patient={own['patient']}"
        outcome = {"diagnoses": [HIV], "is_self_paid": True}
        await post(lee, f"{path}/finish", outcome, 400)
        await post(desk, f"{path}/no-show", status=400)
        arrived = await post(desk, f"{path}/check-in", {})
        (encounter,) = await in_chart(lee, "Encounter", ada.identity)
        assert arrived["encounter"] == {"reference": f"Encounter/{encounter['id']}"}
        assert (await lee.get(open_path)).json == {"encounter": arrived["encounter"]}
        await post(desk, f"{path}/finish", outcome, 403)
        finished = await post(lee, f"{path}/finish", outcome)
        assert (finished["diagnoses"], finished["billing_code"]["code"]) == ([HIV], "99213")
        assert (await lee.get(open_path)).json == {"encounter": None}
        assert (await desk.get(f"{APPOINTMENTS}{path}")).json["diagnoses"] == []
        (encounter,) = await in_chart(lee, "Encounter", ada.identity)
        assert (encounter["status"], encounter["reasonCode"][0]["coding"]) == ("finished", [HIV])

        # The released route files only if asked, and a cancellation from home reaches the chart.
        ben = await gateway.patient("Ben", "Kurz")
        booking = {"offer": offer.id.hex(), "name": "Ben", "region": sample.REGION, "patient": ben.hex()}
        assert (await desk.post("/apps/visit/visits", booking | {"place": 2})).status == 201
        assert await in_chart(lee, "Appointment", ben) == []
        visit = (await desk.post("/apps/visit/visits", booking | {"place": 4, "chart": True})).json
        await client.cancel(ada, booking_token.read(visit["token"]))
        (appointment,) = await LOCAL_POLL.poll(
            lambda: in_chart(lee, "Appointment", ben), lambda found: found[0]["status"] == "cancelled"
        )
        assert appointment["status"] == "cancelled"

        # The desk links the stranger's booking to a chart.
        await post(desk, f"/{other['id']}/check-in", {}, 422)
        assert (await post(desk, f"/{other['id']}/check-in", {"patient": ben.hex()}))["name"] == "Ben Kurz"

        await sdk.consent.grant(
            ada,
            desk.wallet.identity,
            ["HOPERAT"],
            not_after_ms=forever,
            compartments="everything",
            effect="deny",
        )
        await cluster.wait_level()
        assert (await desk.get(f"{APPOINTMENTS}{path}")).json["patient"] == ""
        assert (await desk.get(f"{APPOINTMENTS}?patient={own['patient']}")).json["appointments"] == []
        await post(desk, f"{path}/check-in", {}, 403)
