"""The trial coordinator works through the demo's worklist in a browser."""

import csv
import re

import pytest

from consilium.appkit import DemoSite
from consilium.applications.trials.client import data_entry, queries
from consilium.client.events import wait_until_visible
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import demo_of, few_people
from tests.portal.picker import pick_patient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

NAME = "=Zoë <b>Quinn</b>"


async def press(page, button, confirmation):
    await page.get_by_role("button", name=button, exact=True).click()
    await page.get_by_text(confirmation).wait_for()


async def test_the_coordinator_does_the_daily_tasks(visitor, tmp_path):
    async with demo_of(tmp_path, "trials", nodes=[DemoSite.HOSPITAL], people=few_people(3)) as demo:
        await demo.log_in(visitor, "trial-coordinator")
        page = visitor.page
        await page.get_by_role("row", name=re.compile("Ingrid Halvorsen.*Re-consent due")).wait_for()
        await visitor.look("trial-participants")

        await page.get_by_role("link", name="Ingrid Halvorsen").click()
        await page.get_by_label("Participant code").wait_for()
        await visitor.look("trial-reconsent")
        await page.get_by_label("Participant code").press_sequentially(
            f"{demo.codes('trial-coordinator')[0]}\n"
        )
        await page.get_by_label("Version 2 of the consent form").check()
        await press(page, "Record consent", "The consent was recorded.")
        await page.get_by_text("Form version 2").wait_for()

        await page.get_by_role("link", name="All participants").click()
        await page.get_by_role("link", name="Add a participant").click()
        await page.get_by_label("Name or screening number").fill(NAME)
        await page.get_by_label("The form version shown above").check()
        await visitor.look("trial-new-participant")
        await press(page, "Record consent", re.compile("^TRIAL-"))
        await visitor.look("trial-participant-code")
        await page.get_by_role("link", name="Continue to enrolment").click()
        await page.get_by_label("The investigator has confirmed").check()
        await press(page, "Enrol", "The participant was enrolled.")
        await page.get_by_label("65 or older").check()
        await press(page, "Randomise", "The participant was randomised.")
        await page.get_by_label(re.compile(r"^Weight \(kg\)")).fill("702")
        await press(page, "Save the visit", "The values were saved.")
        await page.get_by_text("Correct a value").click()
        await page.get_by_label("Value to correct").select_option(label="Baseline/Weight (kg): 702")
        await page.get_by_label("New value").fill("70.2")
        await page.get_by_label("Reason for the change").fill("The decimal point was missing.")
        await press(page, "Save the correction", "The correction was saved.")
        await visitor.look("trial-participant")
        await page.get_by_text("Withdraw from the trial").click()
        await page.get_by_label("leaves the trial permanently").check()
        await press(page, "Withdraw the participant", "The participant was withdrawn.")

        await page.get_by_role("link", name="All participants").click()
        await page.get_by_role("button", name="Submit entries").click()
        await page.get_by_text("The entries were submitted").wait_for()
        async with page.expect_download() as download:
            await page.get_by_role("button", name="CSV").first.click()
        exported = (await (await download.value).path()).read_text("utf-8-sig")
        rows = {row["Participant"]: row for row in csv.DictReader(exported.splitlines())}
        assert (rows[f"'{NAME}"]["Status"], rows["Ingrid Halvorsen"]["Consent"]) == ("Withdrawn", "Current")

        await page.get_by_role("link", name="Recruitment").click()
        await page.get_by_text("555-0142").wait_for()
        await visitor.look("trial-recruitment")
        await page.get_by_role("link", name="Record consent").click()
        volunteer = demo.network.patients[-1]
        await page.get_by_label("Name or screening number").fill("S-17")
        await pick_patient(page, volunteer.name, volunteer.name)
        await page.get_by_label("The form version shown above").check()
        await press(page, "Record consent", re.compile("^TRIAL-"))
        await page.get_by_role("link", name="Continue to enrolment").click()
        await page.get_by_role("heading", name=volunteer.name).wait_for()

        sponsor, site = demo.network.session(DemoSite.UNIVERSITY), demo.network.session(DemoSite.HOSPITAL)
        (trial,) = await queries.subjects(site, site.identity, "trials.admitted", 0)
        await wait_until_visible(sponsor.rpc, site.rpc)
        received = await data_entry.read(sponsor, trial, site.identity)
        assert [(one.value, one.by) for one in received[-2:]] == [
            ("702", "Hana Novak"),
            ("70.2", "Hana Novak"),
        ]
