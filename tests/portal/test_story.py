"""A visit, its prescription, the dispensing of a scanned pack, the claim and its payment, in a browser alone.

The demo's data supplies the people, the booking, the stock and the insurance card. The test uses the SDK only to
choose the primary, and to wait until the nodes agree before each login.
"""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Final

import pytest
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.applications.visit.tests.portal.alone import Alone
from consilium.applications.visit.tests.portal.talkers import sees, talkers as talkers, visitor_at
from tests.cluster.rotation import rotate_to
from tests.portal.demo import Demo, demo_of
from tests.portal.picker import pick_patient
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

VICTIM: Final = DemoSite.UNIVERSITY
"""Nobody in the story works at this site, so its node can stay down."""
MEDICATION: Final = "Amoxicillin 500 mg"
CLAIM: Final = "4711"


async def test_the_visit_to_payment_workflow_continues_after_the_primary_is_killed(
    talkers: Alone, portal_is_built: None, tmp_path: Path
) -> None:
    async with demo_of(tmp_path, "visit", "prescription", "supply", "claims") as demo:
        for site in (DemoSite.HOSPITAL, DemoSite.PHARMACY, DemoSite.INSURER):
            await talkers.open(demo.network.institutions[site].node.url())
            await talkers.open(demo.network.gateway_url(site))
        patient, staff = [await visitor_at(talkers, tmp_path) for _ in range(2)]
        name = demo.network.patients[0].name

        await hold_visit(demo, patient, staff, name)
        prescription = await prescribe(staff, name)
        await kill_primary(demo)
        await dispense(demo, staff, prescription, name)
        await submit_claim(demo, patient, staff)
        await approve_and_pay(demo, staff)

        await demo.log_in(staff, "billing-clerk")
        await expect(staff.page.get_by_role("row").filter(has_text=CLAIM)).to_contain_text(
            re.compile(rf"{name}.*150\.00.*100\.00.*Paid", re.S)
        )
        await patient.turn_to(f"medicines/{prescription}")
        await expect(patient.page.get_by_text("You have been given all of it.")).to_be_visible()
        await patient.turn_to("bills")
        await expect(patient.page.locator(".bills > li").filter(has_text="Video visit")).to_contain_text(
            "paid US$100.00. You owe US$20.00."
        )
        assert not demo.network.institutions[VICTIM].node.running()
        assert patient.complaints + staff.complaints == []
        for one in (patient, staff):
            await one.page.close()


async def hold_visit(demo: Demo, patient: Visitor, doctor: Visitor, name: str) -> None:
    """Hold the video visit that the patient has booked. Both sides sign its end."""
    await asyncio.gather(
        demo.log_in(patient, "patient", "visits"), demo.log_in(doctor, "doctor", "appointments")
    )
    await patient.page.locator(".visits a").click()
    await doctor.page.get_by_role("link", name=name).click()
    for one in (patient, doctor):
        await one.page.get_by_role("button", name="Go to the waiting room").click()
        await one.page.get_by_role("button", name="Join now").click()
    await patient.page.get_by_label("Write something").fill("It hurts when I swallow.")
    await sees(patient.page)
    await sees(doctor.page)
    await patient.page.keyboard.press("Enter")
    await doctor.page.get_by_text("It hurts when I swallow.").wait_for()
    await doctor.page.get_by_role("button", name="End the visit").click()
    await patient.page.get_by_role("button", name="Yes, sign").click()
    await doctor.page.get_by_text("the patient has agreed").wait_for()
    await patient.page.get_by_role("button", name="Leave").click()
    await patient.page.get_by_text("This visit took place.").wait_for()


async def prescribe(doctor: Visitor, name: str) -> str:
    """Sign a prescription with the doctor's own key, and return its code."""
    page = doctor.page
    await doctor.turn_to("prescribe")
    await pick_patient(page, name, name)
    await page.get_by_label("Search for a drug").fill(MEDICATION)
    await page.get_by_role("button", name=f"{MEDICATION}, capsule").click()
    await page.get_by_label("How often").select_option(label="Three times a day")
    await page.get_by_label("Days of supply").fill("7")
    await page.get_by_role("button", name="Sign and prescribe").click()
    return await page.locator("p.slip").inner_text()


async def kill_primary(demo: Demo) -> None:
    """Make the victim the primary, and then kill its node."""
    victim = demo.network.session(VICTIM)
    status = await rotate_to(victim)
    await demo.wait_level()
    assert (await demo.network.session(DemoSite.PHARMACY).rpc.status())["primary"] == status["node_id"]
    await demo.kill(VICTIM)


async def dispense(demo: Demo, pharmacist: Visitor, prescription: str, name: str) -> None:
    """Dispense a scanned pack, and verify that the same pack cannot be dispensed on another prescription."""
    page = pharmacist.page
    other_prescription, _, pack, _ = demo.codes("pharmacist")
    await demo.log_in(pharmacist, "pharmacist")

    async def scan_prescription(code: str, patient_name: str) -> None:
        await pharmacist.scan(f"consilium:slip/{code}")
        await page.get_by_label("Pack code").wait_for()
        await expect(page.get_by_text(f"For {patient_name}")).to_be_visible()

    await scan_prescription(prescription, name)
    await pharmacist.scan(pack)  # A scanner types wherever the focus is.
    await expect(page.get_by_text("1 pack scanned.")).to_be_visible()
    await expect(page.locator("cs-pack-list li")).to_contain_text("Amoxicillin")
    await page.get_by_role("button", name="Remove").click()
    await page.locator("cs-filling summary").click()
    await page.locator("input[name=amount]").focus()
    await pharmacist.scan(pack)
    await expect(page.locator("cs-pack-list li")).to_contain_text("Amoxicillin")
    await expect(page.locator("input[name=amount]")).to_have_value("")
    await pharmacist.look("pack-scan")
    await page.get_by_role("button", name="Give 21 capsules").click()
    await expect(page.get_by_text("21 capsules given.")).to_be_visible()

    # A code that is pasted and not added is verified too.
    await scan_prescription(other_prescription, demo.network.patients[2].name)
    await page.get_by_label("Pack code").fill(pack)
    await page.get_by_role("button", name="Give 20 capsules").click()
    await expect(page.locator(".refusal")).to_contain_text("The pack was sold before.")
    await expect(page.get_by_text("20 capsules to give now")).to_be_visible()
    assert "status of 4" in pharmacist.complaints.pop()


async def submit_claim(demo: Demo, patient: Visitor, clerk: Visitor) -> None:
    """Scan the insurance card that the patient's portal shows, and bill the visit."""
    page, (card,) = clerk.page, demo.codes("billing-clerk")
    await patient.turn_to("insurance")
    await expect(patient.page.locator(".member-card")).to_contain_text(card)
    await demo.log_in(clerk, "billing-clerk", "new-claim")
    await page.get_by_label("Insurance card").fill(card)
    await page.keyboard.press("Enter")
    await page.get_by_label("Claim number").fill(CLAIM)
    await page.get_by_label("Service code").fill("99213")
    await page.get_by_label("Description").fill("Video visit")
    await page.get_by_label("Total charge").fill("150")
    await page.get_by_role("button", name="Submit claim").click()
    await expect(page.get_by_text(f"{CLAIM} has been sent to Oak Hill")).to_be_visible()


async def approve_and_pay(demo: Demo, reviewer: Visitor) -> None:
    """Approve the claim, and pay everything that is due to the hospital."""
    page = reviewer.page
    await demo.log_in(reviewer, "claims-reviewer")
    await page.get_by_role("row").filter(has_text=CLAIM).get_by_role("link").click()
    await page.get_by_role("button", name="Record decision").click()
    await expect(page.locator(".success-banner")).to_contain_text("has been approved")
    await page.get_by_role("link", name="Payments").click()
    await page.get_by_role("button", name="Pay US$").click()
    await expect(page.get_by_text("The remittance has been sent to Riverside")).to_be_visible()
