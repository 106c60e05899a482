"""A doctor finds the demo's old patient, codes an allergy, acknowledges a result, and accepts outside records."""

from __future__ import annotations

import re
from datetime import datetime

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import ward, ward_records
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
        await page.get_by_role("radio", name="Latex").check()
        await page.get_by_label("Substance").fill("late")
        await page.get_by_label("Save the new name without a code").wait_for()
        for choice in ("Latex", "Low"):
            await page.get_by_role("radio", name=choice).check()
        await page.get_by_role("button", name="Add to the chart").click()
        await expect(page.locator(".alerts")).to_contain_text("Latex")
        path = f"/fhir/AllergyIntolerance?patient={patient.account.hex()}&code=111088007"
        assert "Latex" in str(await demo.network.request("doctor", "GET", path))

        await _retype_allergy(page)
        assert "Latex" not in str(await demo.network.request("doctor", "GET", path))

        await open_section(page, "results")
        await expect(page.locator(".waiting")).to_contain_text("Potassium 6.3 mmol/L")
        await page.get_by_role("button", name="Acknowledge these values: Metabolic panel").click()
        await expect(page.locator(".critical-count")).to_have_count(0)

        await _retype_medicine(demo, visitor, patient.account)
        await _accept_outside_records(demo, visitor)


async def _retype_allergy(page):
    """Rename the latex allergy, which loses its code only after the doctor has agreed."""
    line = page.locator("cs-item", has_text="Latex")
    await line.locator("summary").first.click()
    await line.get_by_role("link", name="Correct or withdraw").click()
    await page.locator("input[name='/code']").fill("Rubber gloves")
    await _save_without_code(page)
    await page.go_back()
    await expect(page.locator(".alerts")).to_contain_text("Rubber gloves")


async def _save_without_code(page):
    agreement, save = page.get_by_label("new name without a code"), page.locator("form button").first
    await agreement.wait_for()
    await save.click()
    await expect(page.locator("cs-record-editor .field-error")).to_have_count(1)
    await agreement.check()
    await save.click()
    await page.locator(".success-banner").wait_for()


async def _retype_medicine(demo, visitor, account):
    """Rename a coded medicine, which loses its code only after the doctor has agreed."""
    page, coding = visitor.page, {"system": "http://www.nlm.nih.gov/research/umls/rxnorm", "code": "197889"}
    statement = {
        "resourceType": "MedicationStatement",
        "status": "active",
        "subject": {"reference": f"Patient/{account.hex()}"},
        "medicationCodeableConcept": {"coding": [coding], "text": "Lithium 300 mg"},
    }
    await demo.network.request("doctor", "POST", "/fhir/MedicationStatement", statement)
    await demo.reopen(visitor, f"chart/{account.hex()}")
    await open_section(page, "medications")
    line = page.locator("cs-item", has_text="Lithium")
    await line.locator("summary").first.click()
    await line.get_by_role("link", name="Correct or withdraw").click()
    await page.locator("input[name='/medicationCodeableConcept']").fill("Litium 450 mg")
    await _save_without_code(page)


async def _accept_outside_records(demo, visitor):
    network, page = demo.network, visitor.page
    patient = await ward._register(network, ward.INBOX_PATIENTS[0][0], ward.FIRST_RECORD_NUMBER + 1)
    hospital = network.session(DemoSite.HOSPITAL).identity
    await sdk.consent.grant(patient.session, hospital, ["TREAT"], not_after_ms=sdk.consent.FOREVER)
    feed = ward_records.Feed(patient.account, datetime.now().astimezone())
    feed.medicine("Warfarin 5 mg", "every evening", 3)
    await network.institutions[DemoSite.UNIVERSITY].send(feed.bundle())
    await demo.reopen(visitor, f"chart/{patient.account.hex()}")
    medicines = page.locator("[data-section='medications.current']")
    await expect(medicines).to_contain_text("Warfarin 5 mg†")
    await page.get_by_role("button", name="Accept records").click()
    await page.get_by_role("button", name="Review 1 record from St. Anna").click()
    await page.get_by_role("button", name="Accept this record").click()
    await expect(medicines).to_contain_text(re.compile("Warfarin 5 mg(?!†)"))
    orders = await network.request(
        "doctor", "GET", f"/fhir/MedicationRequest?patient={patient.account.hex()}"
    )
    (order,) = (entry for entry in orders["entry"] if entry["search"]["mode"] == "match")
    assert "tag" not in order["resource"]["meta"]
    assert network.session(DemoSite.UNIVERSITY).identity.hex() in str(order["resource"]["meta"])
