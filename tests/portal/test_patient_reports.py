"""A patient reports allergies and medicines. Her doctor and her pharmacist see the ordinary ones, with alerts."""

from __future__ import annotations

import re
from datetime import UTC, datetime

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.appkit import filing
from consilium.cli.demo.roles.seeding import PATIENT
from consilium.contracts.api import DAY_MS
from consilium.formats.clinical.decisions import DECISION
from tests.portal.charts import open_section, request_general_records
from tests.portal.journey_network import FAMILY_DOCTOR, PHARMACIST, journey_network

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

GENERAL = "No, it is a general record"
SENSITIVE_NAMES = re.compile("abacavir|sertraline", re.IGNORECASE)


async def press(container, name):
    await container.get_by_role("button", name=name, exact=True).click()


async def report(demo, patient, kind, name, category=None):
    page = patient.page
    await demo.reopen(patient, f"uploads/{kind}")
    await (page.get_by_label(name).check() if kind == "stopped" else page.locator("[name=title]").fill(name))
    await patient.take_picture(f"report-{kind}")
    await press(page, "Continue")
    if category:
        await page.get_by_label(category).check()
    await press(page, "Add the record")
    await page.get_by_text("The record has been added.").wait_for()


async def compartments_of_records(demo):
    """Return the compartments of each of the patient's records, oldest first."""
    await demo.wait_level()
    session = demo.network.patients[0].session
    lines = sorted(
        await sdk.history.records_of(session.rpc, session.identity), key=lambda line: line.anchored_ms
    )
    return [{line.compartment, *line.also} for line in lines]


async def choose_drug(chart, drug):
    await chart.get_by_label("Search for a drug").fill(drug.split()[0])
    await chart.locator("cs-drug-search").get_by_role("button", name=drug).click()


async def check_alerts_and_prescribe(doctor):
    chart = doctor.page
    alerts = chart.locator("h3.medicine + .order-alerts")
    await press(chart, "Prescribe")
    for drug, expected_text in (
        ("Amoxicillin 500 mg", r"Allergy reported by the patient: Amoxicillin.*penicillin"),
        ("Cetirizine 10 mg", "No alerts"),
        ("Warfarin 5 mg", r"Warfarin 5 mg.* and ibuprofen"),
    ):
        await choose_drug(chart, drug)
        await expect(alerts.get_by_text(re.compile(expected_text, re.IGNORECASE)).first).to_be_in_viewport(
            ratio=1
        )
        await doctor.take_picture(f"alerts-{drug.split()[0]}")
        await chart.locator("cs-order-form > p > button.link").click()
    await chart.get_by_label("Search for a drug").fill("Zorblaxin")
    await chart.get_by_role("button", name="Use as free text").click()
    await expect(alerts.locator(".unchecked-drug")).to_contain_text("Zorblaxin")
    await doctor.look("alerts-unchecked")
    await chart.locator("cs-order-form > p > button.link").click()
    await choose_drug(chart, "Warfarin 5 mg")
    await chart.get_by_label("How often").select_option(label="Every morning")
    await chart.get_by_role("button", name="Read the alerts above").wait_for()
    await chart.get_by_label("I will monitor the patient").check()
    await press(chart, "Sign and prescribe")
    await chart.get_by_text("Warfarin 5 mg is prescribed.").wait_for()


async def confirm_allergy(chart, substance):
    await press(chart, f"Confirm: {substance}")
    await chart.get_by_label("High", exact=True).check()
    await press(chart, "Confirm the allergy")
    await chart.get_by_text("You have confirmed the allergy.").wait_for()
    await expect(chart.get_by_role("button", name=f"Confirm: {substance}")).to_have_count(0)


async def pause_warfarin(demo):
    """Write a pause into the chart without telling the issuer, so that the prescription stays open."""
    patient = demo.network.patients[0]
    statement = {
        "resourceType": "MedicationStatement",
        "id": "pause",
        "extension": [{"url": DECISION, "valueCode": "pause"}],
        "status": "on-hold",
        "subject": {"reference": f"Patient/{patient.account.hex()}"},
        "medicationCodeableConcept": {"text": "Warfarin"},
        "dateAsserted": datetime.now(UTC).isoformat(timespec="milliseconds"),
    }
    await filing.file(demo.network.database(FAMILY_DOCTOR.site), "prescription", statement)


async def record_diagnoses(demo, *names):
    for name in names:
        condition = {
            "resourceType": "Condition",
            "subject": {"reference": f"Patient/{demo.network.patients[0].account.hex()}"},
            "code": {"text": name},
        }
        await demo.network.request(FAMILY_DOCTOR.name, "POST", "/fhir/Condition", condition)


async def test_reports_reach_the_doctor_and_the_pharmacist(portal_is_built, visitor, tmp_path):
    async with journey_network(tmp_path) as demo:
        patient, doctor, pharmacist = visitor, await visitor.somebody_else(), await visitor.somebody_else()
        portal, chart, counter = patient.page, doctor.page, pharmacist.page
        await demo.log_in(patient, PATIENT.name)
        await report(demo, patient, "allergy", "penicillin", GENERAL)
        await report(demo, patient, "medicine", "ibuprofen", GENERAL)
        await report(demo, patient, "allergy", "abacavir", "HIV")
        await report(demo, patient, "medicine", "sertraline", "Mental health")
        await report(demo, patient, "stopped", "sertraline")
        *_, general, hiv, psychiatry, stopped = await compartments_of_records(demo)
        assert stopped == psychiatry != general

        await chart.set_viewport_size({"width": 1440, "height": 900})
        await demo.log_in(doctor, FAMILY_DOCTOR.name, f"chart/{demo.network.patients[0].account.hex()}")
        await request_general_records(chart)
        await chart.get_by_text("The request has been sent to the patient.").wait_for()
        await demo.reopen(patient, "home")
        await portal.get_by_role("link", name="Request for access").first.click()
        await press(portal.get_by_role("dialog"), "Let them read")
        await open_section(chart, "allergies")
        await chart.get_by_role("button", name="Confirm: penicillin").wait_for()
        await expect(chart.locator("cs-chart")).not_to_contain_text(SENSITIVE_NAMES)
        await check_alerts_and_prescribe(doctor)
        await record_diagnoses(demo, "Allergy to warfarin", "Allergic rhinitis")
        await pause_warfarin(demo)
        await confirm_allergy(chart, "penicillin")

        await demo.reopen(patient, "medicines")
        await portal.get_by_text(re.compile("paused|on hold", re.IGNORECASE)).first.wait_for()
        await portal.get_by_role("link", name="Prescription for Warfarin 5 mg").click()
        await press(portal, "Send to a pharmacy")
        await expect(portal.get_by_role("dialog")).to_contain_text("A doctor paused this medicine")
        await patient.take_picture("send-lists")
        await press(portal, "Send")
        await portal.get_by_text("It has been sent to").wait_for()
        await demo.log_in(pharmacist, PHARMACIST.name)
        await press(counter, "Warfarin 5 mg")
        for region, expected_text in (
            ("Alerts", "A prescriber paused this medicine"),
            ("Alerts", "Critical Interaction"),
            ("Alerts", "Allergy to warfarin"),
            ("Allergies", "Allergy to warfarin"),
            ("Allergies", "penicillin"),
            ("Current medicines", "ibuprofen"),
        ):
            await expect(counter.get_by_role("region", name=region)).to_contain_text(expected_text)
        await expect(counter.locator("cs-filling")).to_contain_text("The patient sent these lists on")
        await expect(counter.locator("cs-filling")).not_to_contain_text(SENSITIVE_NAMES)
        await expect(counter.locator("cs-filling")).not_to_contain_text("rhinitis")
        await pharmacist.look("shared-lists")

        session, hospital = (
            demo.network.patients[0].session,
            demo.network.session(FAMILY_DOCTOR.site).identity,
        )
        until_ms = await session.tip_ms() + DAY_MS
        await sdk.consent.grant(
            session, hospital, ["TREAT"], not_after_ms=until_ms, compartments="everything"
        )
        protected_count = sum(hiv <= compartments for compartments in await compartments_of_records(demo))
        await confirm_allergy(chart, "abacavir")
        assert (
            sum(hiv <= compartments for compartments in await compartments_of_records(demo))
            == protected_count + 1
        )
