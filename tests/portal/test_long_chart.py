"""A doctor finds the demo's old patient, reads her summary, codes an allergy, and acknowledges her result."""

from __future__ import annotations

import pytest
from playwright.async_api import expect

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import ward
from consilium.cli.demo.roles.seeding import DOCTOR
from tests.portal.charts import open_section
from tests.portal.demo import demo_of, few_people

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]


async def test_the_first_screen_has_what_matters_and_the_doctor_acts_on_it(visitor, tmp_path):
    page, sites = visitor.page, [DemoSite.UNIVERSITY, DemoSite.HOSPITAL, DemoSite.PHARMACY]
    async with demo_of(tmp_path, "ward", nodes=sites, people=few_people(1, DOCTOR)) as demo:
        patient = await ward.admit_old_patient(demo.network)
        await page.set_viewport_size({"width": 1440, "height": 900})
        await demo.log_in(visitor, "doctor", "handover")
        await page.keyboard.press("/")
        await page.locator("dialog input[type=search]:focus").wait_for()
        await page.keyboard.type("halv\n")
        await page.get_by_role("button", name="Margit Halvorsen").click()
        for text in ("Penicillin", "Takes an anticoagulant", "Potassium 6.3", "Not on the discharge list"):
            await expect(page.locator("cs-workspace").get_by_text(text).first).to_be_in_viewport()
        problems = page.locator("[data-section='problems.current'] .name-of")
        await expect(problems.first).to_have_text("Heart failure, reduced EF")

        await page.get_by_role("button", name="Add vital signs").click()
        await page.get_by_role("button", name="Add to the chart").click()
        await page.get_by_text("Enter at least one vital sign.").wait_for()
        await page.keyboard.press("Escape")
        await expect(page.get_by_role("button", name="Add vital signs")).to_be_focused()

        await open_section(page, "allergies")
        await page.get_by_role("button", name="Add an allergy").click()
        await page.get_by_label("Substance").fill("lat")
        for choice in ("Latex", "Low"):
            await page.get_by_role("radio", name=choice).check()
        await page.get_by_role("button", name="Add to the chart").click()
        await expect(page.locator(".alerts")).to_contain_text("Latex")
        path = f"/fhir/AllergyIntolerance?patient={patient.account.hex()}&code=111088007"
        assert "Latex" in str(await demo.network.request("doctor", "GET", path))

        await open_section(page, "results")
        await expect(page.locator(".waiting")).to_contain_text("Potassium 6.3 mmol/L")
        await page.get_by_role("button", name="Acknowledge these values: Metabolic panel").click()
        await expect(page.locator(".critical-count")).to_have_count(0)
