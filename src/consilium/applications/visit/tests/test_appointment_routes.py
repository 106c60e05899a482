"""Appointments over HTTP, from a patient's or the staff's booking to the resources in the chart."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import Any

import pytest

from consilium import sdk
from consilium.applications.directory import client as directory
from consilium.applications.directory.demo import sample
from consilium.applications.visit import client, hooks as visit_hooks
from consilium.applications.visit.client import Choice, Letter
from consilium.applications.visit.model import booking_note, booking_token
from consilium.client import PatientChannel, Session, lacks_reason
from consilium.contracts.api import DAY_MS
from tests.cluster.application_gateway import LOCAL_POLL, Caller, gateway_of
from tests.cluster.desk import Desk
from tests.cluster.guests import two_hospitals as two_hospitals
from tests.portal.visitor import CHEAP

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

APPOINTMENTS = "/apps/visit/appointments"
WALK_INS = "/apps/visit/walk-ins"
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


async def test_an_appointment_goes_from_booking_to_a_finished_encounter(
    two_hospitals: Any, tmp_path: Path
) -> None:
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
        other_clinic = cluster.session(1).identity
        for chart in (False, True):  # A clinic that is new to her gets a basis only if it may file.
            await client.register(ada, other_clinic, booking_token.new(), note, Choice(chart=chart))
            assert await lacks_reason(ada, other_clinic, ada.identity) is not chart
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

        await check_in_a_walk_in(desk, lee, await gateway.person("Pat", "claims.billing-clerk"), ada.identity)
        await book_with_the_command(Desk(cluster, tmp_path), lee, ada)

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
        assert (await desk.post(WALK_INS, {"patient": own["patient"]})).status == 403
        assert await walk_ins(desk) == []


async def walk_ins(caller: Caller) -> list[str]:
    """Return the statuses of the recent walk-ins."""
    reply = await caller.get(f"{APPOINTMENTS}?from_ms={time.time_ns() // 1_000_000 - DAY_MS}&days=2")
    return [entry["status"] for entry in reply.json["appointments"] if entry["is_walk_in"]]


async def check_in_a_walk_in(desk: Caller, lee: Caller, clerk: Caller, patient: bytes) -> None:
    """A walk-in becomes a draft claim, unlike the self-paid visit before it. A retraction removes the draft."""
    arrival = {"patient": patient.hex(), "clinician": lee.wallet.identity.hex(), "service": "skin"}
    for invalid_field in ({"patient": "nobody"}, {"service": "x-ray"}, {"clinician": "00" * 16}):
        assert (await desk.post(WALK_INS, arrival | invalid_field)).status == 422
    assert (await clerk.post(WALK_INS, arrival)).status == 403
    first, second = await asyncio.gather(desk.post(WALK_INS, arrival), lee.post(WALK_INS, arrival))
    assert (first.status, first.json["service"], first.json["id"]) == (201, "Skin check", second.json["id"])
    open_encounter = (await lee.get(f"/apps/visit/encounters/open?patient={patient.hex()}")).json["encounter"]
    assert open_encounter == first.json["encounter"] is not None
    path = f"/{first.json['id']}"
    await post(lee, f"{path}/finish", {"diagnoses": [HIV | {"code": "L82.1", "display": "Keratosis"}]})
    assert await walk_ins(desk) == ["finished"]
    (draft,) = (await clerk.get("/apps/claims/drafts")).json["drafts"]
    assert (draft["diagnoses"], draft["lines"][0]["code"], draft["problems"]) == (
        ["L82.1"],
        "99213",
        ["coverage"],
    )
    await post(lee, f"{path}/retract")
    assert (await clerk.get("/apps/claims/drafts")).json["drafts"] == []
    await post(desk, f"{path}/check-in", {"patient": patient.hex()}, 400)


async def book_with_the_command(commands: Desk, lee: Caller, patient: Session) -> None:
    """`visit book` files only if asked, also when it is repeated for a booking that exists."""
    wallet_file = Path(commands.file("ada.wallet"))
    await asyncio.to_thread(
        wallet_file.write_bytes, patient.wallet.sealed("a sentence of several words", CHEAP)
    )
    booking = ("visit", "book", "node-0", "next", "--name", "Ada", "--region", sample.REGION, "--yes")

    async def is_filed(visit_id: str) -> bool:
        await commands.cluster.wait_level()
        return bool((await lee.get(f"{APPOINTMENTS}/{visit_id}")).json["is_linked"])

    await commands.refused("cli.bad_value", *booking, "--node", commands.node(0), "--file-in-chart", status=2)
    booked = await commands.run(*booking, *commands.by("ada"))
    assert not await is_filed(booked["visit"])
    await commands.run(*booking, *commands.by("ada"), "--slip", booked["slip"], "--file-in-chart")
    assert await is_filed(booked["visit"])
    assert "booked" in [entry["status"] for entry in await in_chart(lee, "Appointment", patient.identity)]
