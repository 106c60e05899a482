"""Staff of a hospital and an auditor propose, sign, report and collect in a browser."""

from datetime import date, timedelta

import pytest
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.applications.accounts import client as accounts
from consilium.applications.agreements.formats import source
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import demo_of, few_people

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

PHONE = {"width": 390, "height": 844}
BONUS = "Bonus for a low readmission rate"
BAD_REQUEST = "Failed to load resource: the server responded with a status of 400 (Bad Request)"
MARKUP = "<img src=x onerror=alert(1)> Visits"


async def click(page, name):
    await page.get_by_role("button", name=name).click()


async def report(demo, visitor):
    page = visitor.page
    await demo.log_in(visitor, "outcomes-auditor")
    await page.set_viewport_size(PHONE)
    await page.get_by_role("link", name=BONUS).click()
    await page.get_by_role("radio", name="Report target met").check()
    await page.get_by_label("Patients", exact=True).fill("200")
    await page.get_by_label("Readmissions", exact=True).fill("17")
    await click(page, "Record this step")
    await expect(page.locator(".error-summary")).to_contain_text("does not allow this step")
    visitor.complaints.remove(BAD_REQUEST)
    await visitor.look("agreements-report")
    await page.get_by_label("Readmissions", exact=True).fill("16")
    await click(page, "Record this step")
    await expect(page.get_by_text("Ready to collect")).to_be_visible()
    await expect(page.locator("main button")).to_have_count(0)


async def collect_and_sign(demo, visitor):
    page = visitor.page
    await demo.log_in(visitor, "contract-manager")
    await expect(page.get_by_role("row").filter(has_text=BONUS)).to_contain_text("Target met")
    await visitor.look("agreements")
    await page.get_by_role("link", name=BONUS).click()
    await click(page, "Settle payments")
    await expect(page.get_by_text("Paid", exact=True)).to_be_visible()
    await expect(page.get_by_role("button", name="Settle payments")).to_have_count(0)
    await visitor.look("agreements-paid")
    (balance,) = await accounts.balance(demo.network.session(DemoSite.HOSPITAL))
    assert balance.units == 50_000_00

    await page.get_by_role("link", name="All agreements").click()
    await page.get_by_role("row").filter(has_text="Needs your signature").get_by_role("link").click()
    await expect(page.get_by_text("The agreed price is 40.00 CHF.")).to_be_visible()
    await click(page, "Sign the agreement")
    await expect(page.get_by_text("In force")).to_be_visible()


async def amend(visitor):
    page = visitor.page
    text = source.path_of("monthly-visits").read_text().replace("Monthly payment for attested visits", MARKUP)

    async def upload(content):
        await page.get_by_label("Template file").set_input_files(
            {"name": "own.toml", "mimeType": "text/plain", "buffer": content.encode()}
        )
        await click(page, "Continue")

    await page.get_by_role("link", name="Propose an amendment").click()
    await page.get_by_role("radio", name="Your own template").check()
    await upload(text.replace('timeout = { to = "finished" }', ""))
    await expect(page.locator(".error-summary")).to_contain_text(
        "line 20: the state counting could hold money for ever"
    )
    visitor.complaints.remove(BAD_REQUEST)
    await upload(text)
    for label, name in (("Insurer", "Oak Hill"), ("Clinic", "Riverside"), ("Currency", "CHF")):
        await page.get_by_label(label, exact=True).select_option(label=name)
    await page.get_by_label("Price").fill("42,50")
    await page.get_by_label("Last day").fill((date.today() + timedelta(days=200)).isoformat())
    await visitor.look("agreements-propose")
    await click(page, "Send the proposal")
    await expect(page.get_by_text("The agreed price is 42.50 CHF.")).to_be_visible()
    await expect(page.get_by_role("heading", name=MARKUP)).to_be_visible()
    await expect(page.get_by_role("link", name="The earlier agreement")).to_be_visible()
    await click(page, "Decline the proposal")
    await expect(page.get_by_text("Declined", exact=True)).to_be_visible()


async def test_a_bonus_is_reported_and_collected_and_a_proposal_is_signed_and_amended(visitor, tmp_path):
    nodes = [DemoSite.UNIVERSITY, DemoSite.HOSPITAL, DemoSite.INSURER]
    async with demo_of(tmp_path, "agreements", nodes=nodes, people=few_people(0)) as demo:
        await report(demo, visitor)
        await collect_and_sign(demo, visitor)
        await amend(visitor)
