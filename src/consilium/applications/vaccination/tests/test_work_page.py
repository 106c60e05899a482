"""The vaccinator's pages and the patient's cards, in a browser and with the demo's data."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from playwright.async_api import Page

from consilium.appkit import DemoSite
from consilium.applications.vaccination.formats.health_cards import inputs, jws, verification
from consilium.cli.demo.roles.seeding import PATIENT
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import Demo, demo_of, few_people
from tests.portal.picker import pick_patient
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def scan(page: Page, label: str, code: str) -> None:
    await page.get_by_label(label).fill(code)
    await page.keyboard.press("Enter")


async def saved(page: Page, button: str) -> bytes:
    async with page.expect_download() as download:
        await page.get_by_role("button", name=button).first.click()
    return await asyncio.to_thread(Path(await (await download.value).path()).read_bytes)


async def work_through_the_list(demo: Demo, visitor: Visitor) -> None:
    page, waiting = visitor.page, demo.network.patients[3].name
    await visitor.look("vaccinator-worklist")
    await page.get_by_role("button", name=f"Certify: {waiting}, Influenza").last.click()
    await page.get_by_text(f"The vaccination of {waiting} against Influenza is certified.").wait_for()
    exported = (await saved(page, "CSV")).decode().splitlines()
    assert any(waiting in line and "FL29K7" in line and "Certified" in line for line in exported)


async def record_and_certify(demo: Demo, visitor: Visitor, vial: str) -> str:
    page, patient = visitor.page, demo.network.patients[6]
    await visitor.turn_to("vaccinate")
    await visitor.look("vaccinator-find")
    await pick_patient(page, patient.identifier["value"], patient.name)
    await page.get_by_role("heading", name=patient.name).wait_for()
    await scan(page, "Code on the vial", f"{vial[:18]}(17)200101(10)OLD")
    await page.get_by_text("Do not use it.").wait_for()
    await scan(page, "Code on the vial", vial)
    await page.get_by_text("Lot FL31A4 is filled in.").wait_for()
    await page.get_by_label("Vaccine", exact=True).select_option("cvx|140")
    await visitor.look("vaccinator-record")
    await page.get_by_role("button", name="Record the dose").click()
    await page.get_by_role("row").filter(has_text="FL31A4").get_by_role("button", name="Certify").click()
    await page.get_by_role("img", name="QR code of the card for Influenza").wait_for()
    await visitor.look("vaccinator-card")
    (card,) = inputs.read(await saved(page, "Save the file")).cards
    summary = verification.summarise(jws.decode(card).bundle)
    assert (summary["patient"]["name"], summary["doses"][0]["lot"]) == (patient.name, "FL31A4")
    await page.get_by_role("link", name="Revoke: Influenza").click()
    await page.get_by_role("heading", name="Revoke this certificate?").wait_for()
    await visitor.look("vaccinator-revoke")
    await page.get_by_role("button", name="Revoke").click()
    await page.get_by_text("The certificate and its health cards are revoked.").wait_for()
    assert await page.get_by_role("img", name="QR code").count() == 0
    return card


async def test_the_vaccinator_records_certifies_verifies_and_revokes(
    visitor: Visitor, tmp_path: Path
) -> None:
    async with demo_of(
        tmp_path, "vaccination", nodes=[DemoSite.HOSPITAL], people=few_people(7, PATIENT)
    ) as demo:
        page, role = visitor.page, demo.network.state.roles["vaccinator"]
        codes = {one.label["en"]: one.code for one in role.codes}
        await demo.log_in(visitor, "vaccinator")
        await work_through_the_list(demo, visitor)
        revoked = await record_and_certify(demo, visitor, codes["A vial of influenza vaccine"])

        await visitor.turn_to("cardcheck")
        digits = codes["A valid health card"].removeprefix("shc:/")
        await scan(page, "QR code of the card", f"shc:/2/2/{digits[600:]}")
        await page.get_by_text("You have scanned 1 of 2 codes.").wait_for()
        await scan(page, "QR code of the card", f"shc:/1/2/{digits[:600]}")
        await page.get_by_role(
            "heading", name=f"Valid {demo.network.patients[1].name}", exact=True
        ).wait_for()
        await visitor.look("vaccinator-valid")
        await scan(page, "QR code of the card", revoked)
        await page.get_by_role("heading", name=f"Not valid {demo.network.patients[6].name}").wait_for()
        await visitor.look("vaccinator-revoked")

        await demo.log_in(visitor, "patient")
        await page.evaluate("location.hash = '#/healthcards'")  # This is the page's former address.
        await page.get_by_role("img", name="QR code for Influenza").wait_for()
        await page.locator("cs-item").get_by_text("Fluarix").first.wait_for()
        await visitor.look("patient-health-cards")
        assert len(inputs.read(await saved(page, "Save the file")).cards) == 2
