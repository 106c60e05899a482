"""The monitoring nurse works through the demo's alerts and devices in a browser."""

from __future__ import annotations

import pytest
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.cli.demo.roles.seeding import DOCTOR
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import demo_of, few_people
from tests.portal.picker import pick_patient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_the_nurse_closes_an_alert_and_replaces_a_silent_device(visitor, tmp_path):
    async with demo_of(
        tmp_path, "devices", "messages", nodes=[DemoSite.HOSPITAL], people=few_people(5, DOCTOR)
    ) as demo:
        await demo.log_in(visitor, "monitoring-nurse")
        page, (_, hypertensive, _, silent, *_) = visitor.page, demo.network.patients
        await expect(page.locator("tbody tr")).to_have_count(3)
        await visitor.look("alerts")
        await page.get_by_role("button", name=f"Acknowledge: {hypertensive.name}").click()
        await expect(page.get_by_text("The values are rising.").first).to_be_visible()
        await expect(page.get_by_role("link", name="Call +1")).to_have_attribute("href", "tel:+12175550101")
        await page.get_by_role("link", name="Open the chart").click()
        await page.locator("cs-chart").get_by_role("heading", name=hypertensive.name).wait_for()
        await page.go_back()
        await page.get_by_role("link", name="Read or send messages").click()
        await page.get_by_label("Subject").wait_for()
        await expect(page.get_by_role("heading", name=hypertensive.name).first).to_be_visible()
        await page.go_back()
        await visitor.look("alert")
        await page.get_by_label("What did you do?").fill("I called the patient, and informed the doctor.")
        await page.get_by_role("button", name="Close the alert").click()
        await expect(page.get_by_text("You have closed the alert.")).to_be_visible()
        await expect(page.locator("tbody tr")).to_have_count(2)

        await page.get_by_role("link", name="Devices", exact=True).click()
        await expect(page.locator("tbody tr").first).to_contain_text(silent.name)
        await visitor.look("home-devices")
        await page.get_by_label("Find a device").fill("(01)04012345123456(21)BP-20388")
        await page.keyboard.press("Enter")
        await page.get_by_label("The patient has returned the device").check()
        await visitor.look("home-device")
        await page.get_by_role("button", name="End the assignment").click()
        await page.get_by_role("link", name="Assign a device").click()
        await page.get_by_label("Serial number").fill("BP-20500")
        await pick_patient(page, silent.name[:4], silent.name)
        await visitor.look("assign-device")
        await page.get_by_role("button", name="Assign the device").click()
        await expect(page.get_by_text(f"The device BP-20500 is assigned to {silent.name}.")).to_be_visible()
