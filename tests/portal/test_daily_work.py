"""The start page tells the family doctor of an admission, and the patient sees that and can stop it."""

import json
from datetime import UTC, datetime

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles.seeding import DOCTOR, PATIENT
from consilium.contracts.kernel.calendar import DAY_MS
from tests.portal.chart_banner import check_banner
from tests.portal.demo import demo_of, few_people
from tests.portal.inbox_page import acknowledge_selected

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(400)]

NOTICE_WAIT_MS = 30_000


def admission_with_critical_result(patient):
    now, subject = datetime.now(UTC).isoformat(timespec="seconds"), {"reference": "Patient/admitted"}
    terminology = "http://terminology.hl7.org/CodeSystem"
    resources = [
        {
            "resourceType": "Patient",
            "id": "admitted",
            "name": [{"given": [patient.given], "family": patient.family}],
            "birthDate": patient.born.isoformat(),
            "gender": patient.gender,
        },
        {
            "resourceType": "Encounter",
            "status": "in-progress",
            "class": {"system": f"{terminology}/v3-ActCode", "code": "IMP"},
            "type": [{"text": "Admission with acute kidney injury"}],
            "subject": subject,
            "period": {"start": now},
        },
        {
            "resourceType": "Observation",
            "status": "final",
            "category": [
                {"coding": [{"system": f"{terminology}/observation-category", "code": "laboratory"}]}
            ],
            "code": {"coding": [{"system": "http://loinc.org", "code": "2823-3"}], "text": "Potassium"},
            "subject": subject,
            "effectiveDateTime": now,
            "valueQuantity": {"value": 6.9, "unit": "mmol/L"},
            "interpretation": [
                {"coding": [{"system": f"{terminology}/v3-ObservationInterpretation", "code": "HH"}]}
            ],
        },
    ]
    for number, flag in enumerate("NNNNHHHHL"):
        coding = {"system": f"{terminology}/v3-ObservationInterpretation", "code": flag}
        test = {"code": {"text": f"Panel test {number}"}, "interpretation": [{"coding": [coding]}]}
        resources.append(resources[2] | test | {"valueQuantity": {"value": number, "unit": "mg/dL"}})
    entries = [{"resource": resource} for resource in resources]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


async def register_as_family_doctor(demo, visitor, patient):
    page = visitor.page
    await demo.log_in(visitor, "doctor", f"chart/{patient}")
    await check_banner(visitor, "header-before-admission", "latex")
    await expect(page.get_by_text("New since you last looked")).to_have_count(0)
    await page.get_by_role("button", name="Who follows").click()
    await page.get_by_role("button", name="as the family doctor").click()
    await page.get_by_text("You are registered as the family doctor.").wait_for()
    await page.get_by_role("button", name="Who follows").click()
    await expect(page.locator("cs-following-panel li", has_text="Family doctor")).to_contain_text("Dr. Lee")
    await visitor.look("chart-following")


async def work_through_inbox(demo, visitor):
    page, items = visitor.page, visitor.page.locator(".item-row")
    await visitor.choose_in_menu("Today")
    await page.get_by_role("heading", name="Today's schedule").wait_for()
    await expect(page.locator("#side-messages-count")).to_contain_text("3 for your attention")
    await expect(page.locator("footer a")).to_have_count(0)

    network = demo.network
    await sdk.fhir.import_bundle(
        network.session(DemoSite.UNIVERSITY),
        network.patients[0].wallet,
        admission_with_critical_result(network.patients[0]),
        [institution.session.rpc for institution in network.institutions if institution.node.running()],
    )
    await expect(items.first).to_contain_text("6.9 mmol/L", timeout=NOTICE_WAIT_MS)
    await expect(items.first).to_contain_text("Critical")
    await expect(items.first.locator(".badge.warning")).to_have_count(5)
    await expect(items.first).to_contain_text("4 normal values")
    await visitor.look("today")

    await items.first.click()
    await expect(page.locator(".other-items")).to_contain_text("acute kidney injury")
    await expect(page.locator(".item-values tbody tr")).to_have_count(10)
    await page.get_by_role("link", name="Open chart").click()
    await expect(page.locator("[data-section=fromInbox]")).to_contain_text("6.9 mmol/L")
    await expect(page.locator(".alerts")).to_contain_text("In hospital")
    await expect(page.locator(".alerts")).to_contain_text("St. Anna, since")
    await expect(page.locator("[data-section=news]")).to_contain_text("New since you last looked")
    await expect(page.locator("[data-section=news] li").first).to_contain_text("6.9 mmol/L")
    await expect(page.locator("[data-section='results.latest']")).to_contain_text("Panel test 8")
    await check_banner(visitor, "header-after-admission", "latex", "St. Anna, since")
    await visitor.look("chart-admitted")

    await visitor.choose_in_menu("Inbox")
    await acknowledge_selected(page, "6.9 mmol/L")
    await expect(page.locator(".rank-filters .rank-critical")).to_have_text("Critical 0")
    await page.get_by_label("Items to show").select_option("done")
    await expect(page.locator(".item-pane")).to_contain_text("Acknowledged by Dr. Lee")
    await expect(items.filter(has_text="6.9 mmol/L")).to_have_count(1)
    await check_further_kinds_of_item(visitor, items)


async def check_further_kinds_of_item(visitor, items):
    """Turn the listed item into a discharge, a correction and a held result, which gateway tests produce for real."""
    page = visitor.page

    async def replace_items(route):
        response = await route.fetch()
        item = (await response.json())["items"][0]
        part = item["parts"][0]
        stay = part | {"time_ms": 1_000_000_000_000, "end_ms": 1_100_000_000_000}
        corrected = part | {"value": "2.8", "flag": "N", "level": "normal", "previous_value": "7.8"}
        listed = [
            item | {"id": "1", "kind": "discharge", "parts": [stay]},
            item | {"id": "2", "kind": "corrected-result", "parts": [corrected]},
            item
            | {"id": "3", "kind": "patient-uncertain", "patient": {"id": "", "name": ""}, "review_item": 7},
        ]
        await route.fulfill(response=response, json={"items": listed, "next": None})

    await visitor.intercept("**/staff/inbox?*", replace_items)
    await page.get_by_label("Items to show").select_option("done")
    await expect(items).to_contain_text(["Discharge", "first reported as 7.8", "Patient uncertain"])
    await expect(page.locator(".item-records")).to_contain_text("2004")
    await expect(items.nth(1).locator(".critical")).to_have_count(0)
    await items.nth(2).click()
    await expect(page.locator(".item-pane")).to_contain_text("Telephone the sender")
    await page.unroute("**/staff/inbox?*")


async def set_up_team_and_absence(visitor):
    page = visitor.page
    await page.get_by_role("link", name="Teams and absences").click()
    await page.get_by_label("Name of the team").fill("Family practice")
    await page.get_by_role("checkbox", name="Dr. Lee").check()
    await page.get_by_role("button", name="Save the team").click()
    await page.get_by_role("button", name="Delete: Family practice").wait_for()
    await page.get_by_label("Last day of the absence").fill(f"{datetime.now(UTC).year + 1}-06-30")
    await page.get_by_role("button", name="Save the absence").click()
    await page.get_by_text("Dr. Lee is absent until").wait_for()
    await visitor.look("teams")
    await page.get_by_role("button", name="End the absence").click()
    await page.get_by_text("Nobody is absent.").wait_for()


async def stop_and_resume_as_patient(demo, visitor, patient):
    page = visitor.page
    await demo.log_in(visitor, "patient", "access")
    for sentence in ("was told about a new record", "saw a notice in their inbox", "had read a notice"):
        await expect(page.get_by_text(sentence).first).to_contain_text("Dr. Lee")
    await visitor.take_picture("access-notices")
    await visitor.turn_to("followers")
    await expect(page.get_by_text("is registered as the family doctor")).to_contain_text("Dr. Lee")
    await page.get_by_text("Stop the notices to Riverside").click()
    await page.get_by_text("Treatment could then come too late.").locator("visible=true").wait_for()
    await visitor.look("followers")
    await page.get_by_role("button", name="Stop the notices: Riverside").click()
    await page.get_by_text("Riverside gets no more notices.").wait_for()
    assert (await demo.network.request("doctor", "GET", f"/staff/following/{patient}"))["stopped_ms"]

    # Another device of hers resumes the notices, and this page then shows it.
    session, riverside = demo.network.patients[0].session, demo.network.session(DemoSite.HOSPITAL).identity
    following = await sdk.followers.change(session, riverside, is_stopped=False)
    assert "family-doctor" in [follower.reason for follower in following.followers]
    await demo.reopen(visitor, "followers")
    await page.get_by_text("Stop the notices to Riverside").wait_for()


async def test_the_doctor_is_told_of_an_admission_and_the_patient_sees_it(visitor, tmp_path):
    nodes = [DemoSite.UNIVERSITY, DemoSite.HOSPITAL, DemoSite.PHARMACY]
    people = few_people(5, PATIENT, DOCTOR)
    async with demo_of(tmp_path, "visit", "messages", "prescription", nodes=nodes, people=people) as demo:
        patient = demo.network.patients[0].account.hex()
        session = demo.network.patients[0].session
        for site in (DemoSite.UNIVERSITY, DemoSite.HOSPITAL):
            hospital = demo.network.session(site).identity
            await sdk.consent.grant(session, hospital, ["TREAT"], not_after_ms=session.clock_ms + DAY_MS)
        await register_as_family_doctor(demo, visitor, patient)
        await work_through_inbox(demo, visitor)
        await set_up_team_and_absence(visitor)
        await stop_and_resume_as_patient(demo, visitor, patient)
