"""A patient lists, moves and cancels her appointments on two devices, and her guardian sees the general ones."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Any

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.visit import client, hooks
from consilium.contracts.api import DAY_MS
from tests.cluster.application_gateway import gateway_of
from tests.cluster.guests import two_hospitals as two_hospitals
from tests.portal.charts import PATIENT, import_chart
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import reopen
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240), pytest.mark.extended]

REVIEW = {
    "resourceType": "Appointment",
    "identifier": [{"system": "https://north.example/bookings", "value": "1"}],
    "status": "booked",
    "description": "Kidney review",
    "start": "2099-01-14T09:30:00-06:00",
    "end": "2099-01-14T10:00:00-06:00",
    "participant": [{"actor": PATIENT, "status": "accepted"}],
}
RESTRICTED = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
COUNSELLING = REVIEW | {
    "identifier": [{"system": "https://north.example/bookings", "value": "2"}],
    "meta": {"security": [RESTRICTED]},
    "description": "Counselling",
    "start": "2099-02-03T11:00:00-06:00",
    "end": "2099-02-03T12:00:00-06:00",
}


async def choose_last_time(device: Visitor) -> None:
    await device.page.get_by_label("Where will you be").select_option("DE")
    await device.page.get_by_role("button", name=re.compile(r"\d\d:\d\d")).last.click()
    await device.page.get_by_label("Your name").fill("Ada Byron")
    await device.page.get_by_label("Your telephone number").fill("+49 30 1234")


async def test_two_devices_and_a_guardian(
    two_hospitals: Any, portal_is_built: None, visitor: Visitor
) -> None:
    cluster, clinic, ada = two_hospitals, two_hospitals.session(0), two_hospitals.patient
    async with gateway_of(cluster, 0) as gateway:
        lee = await gateway.person("Dr Lee", "visit.clinician", licensed=True)
        await hooks.demo_slots(clinic, cluster.session(1), lee.wallet, "DE")
        await import_chart(cluster, REVIEW, COUNSELLING)
        mother = await cluster.new_patient("Grace")
        until_ms = int(datetime(datetime.now(UTC).year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1000
        guardianship = await sdk.representation.appointment(ada, mother.identity, "guardian", until_ms)
        await sdk.representation.appoint(ada, guardianship)
        (offer,) = await client.hours(clinic, clinic.identity, clinic.clock_ms, clinic.clock_ms + DAY_MS)

        async def booked_places() -> list[int]:
            await cluster.wait_level()
            visits = await client.visits(clinic, clinic.identity, clinic.clock_ms, clinic.clock_ms + DAY_MS)
            assert (await lee.get("/apps/visit/appointments?days=2")).status == 200  # This updates the chart.
            return sorted(details.visit.place for details in visits if details.visit.state == "booked")

        booking = {"patient": ada.identity.hex(), "offer": offer.id.hex(), "place": 0, "region": "DE"}
        assert (await lee.post("/apps/visit/appointments", booking)).status == 201
        await visitor.log_in(cluster, ada.wallet, "booking")
        await choose_last_time(visitor)
        await visitor.page.get_by_role("button", name="Book this time").click()
        await visitor.page.get_by_text("Booked:").wait_for()
        assert await booked_places() == [0, 5]

        phone = await visitor.somebody_else()
        page, cards = phone.page, phone.page.locator(".visits li")
        await phone.log_in(cluster, ada.wallet, "visits")
        await expect(cards.filter(has_text="Kidney review")).to_contain_text(
            re.compile("9:30.*contact:", re.S)
        )
        await expect(cards).to_have_count(4)

        # The browser's language suggests Britain, but an appointment in person stays in its own region.
        await cards.filter(has_text="In person").get_by_role("link").click()
        await page.get_by_role("link", name="Move to another time").click()
        await expect(page.get_by_role("button", name=re.compile(r"\d\d:\d\d"))).to_have_count(4)
        await expect(page.get_by_label("Where will you be")).to_have_count(0)
        await reopen(phone, "visits")

        # The new slot is taken at the last moment, so she keeps the old one. Her second attempt succeeds.
        await cards.filter(has_text="By video").get_by_role("link").click()
        await page.get_by_role("link", name="Move to another time").click()
        await choose_last_time(phone)
        await client.book(clinic, offer, 4, client.Letter("Ben"), region="DE")
        await page.get_by_role("button", name="Book this time").click()
        await page.locator("cs-booking form cs-refusal").get_by_role("alert").wait_for()
        assert await booked_places() == [0, 4, 5]
        await page.locator("cs-booking form button.second").click()
        await choose_last_time(phone)
        await page.get_by_role("button", name="Book this time").click()
        await page.get_by_text("Your previous appointment is cancelled.").wait_for()
        assert await booked_places() == [0, 3, 4]
        await page.get_by_role("link", name="To the visit").click()
        await page.get_by_role("button", name="Cancel the visit").wait_for()

        # Her first device cancels both the phone's booking and the staff's.
        for kind, remaining_places in (("By video", [0, 4]), ("In person", [4])):
            await reopen(visitor, "visits")
            await visitor.page.get_by_text("Kidney review").wait_for()  # The chart loads last.
            card = visitor.page.locator(".visits li").filter(has_text=kind, has_not_text="Cancelled")
            await card.filter(has_not_text="contact:").get_by_role("link").click()
            await visitor.page.get_by_role("button", name="Cancel the visit").click()
            await visitor.page.get_by_role("dialog").get_by_role("button", name="Cancel the visit").click()
            await visitor.page.get_by_text("This visit was cancelled.").wait_for()
            assert await booked_places() == remaining_places

        guardian = await visitor.somebody_else()
        await guardian.log_in(cluster, mother.wallet, "visits")
        await guardian.page.locator(".whose select").select_option(ada.identity.hex())
        await guardian.page.get_by_text("Kidney review").wait_for()
        await expect(guardian.page.locator(".visits li").filter(has_text="2099")).to_have_count(1)
        await expect(guardian.page.locator(".visits li").filter(has_text="In person")).to_have_count(1)
        await expect(guardian.page.locator("main")).not_to_contain_text("on this device")
