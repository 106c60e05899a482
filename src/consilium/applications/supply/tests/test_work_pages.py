"""A clerk receives deliveries, checks the shelf and handles a recall in the browser, on the demo's data."""

import csv
from decimal import Decimal

import pytest
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.tests import papers
from consilium.applications.supply.workflows import capture, cold_chain
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import demo_of, few_people

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def scan(page, code, verdict):
    """Type a code as a scanner does, without a click, and wait for the verdict."""
    await page.keyboard.type(code)
    await page.keyboard.press("Enter")
    await expect(page.locator(".verdict-title").first).to_have_text(verdict, timeout=30_000)


async def exported_rows(page):
    async with page.expect_download() as download:
        await page.get_by_role("button", name="CSV").click()
    return list(csv.DictReader((await (await download.value).path()).read_text("utf-8-sig").splitlines()))


async def test_the_goods_in_pages_receive_deliveries_and_show_the_stock(visitor, tmp_path):
    page = visitor.page
    nodes = [DemoSite.UNIVERSITY, DemoSite.PHARMACY]
    async with demo_of(tmp_path, "supply", nodes=nodes, people=few_people(0)) as demo:
        case, expected, recalled, expired, falsified, on_shelf = demo.codes("goods-in")
        await demo.log_in(visitor, "goods-in")
        await page.get_by_role("link", name="Meridian Pharmaceutical Wholesale").wait_for()
        await visitor.look("deliveries")
        assert sorted(row["Packs"] for row in await exported_rows(page)) == ["30", "8"]

        await scan(page, case, "Received")
        await scan(page, falsified, "Unknown pack")
        await scan(page, expected, "Received")
        await scan(page, expected, "Already in stock")
        await scan(page, expired, "Expired")
        await scan(page, recalled, "Recalled")
        await expect(page.locator(".verdict")).to_have_count(4)
        await visitor.look("deliveries-verdicts")
        await page.get_by_role("button", name="Receive into quarantine").first.click()
        await page.get_by_text("Received into quarantine").wait_for()

        await page.get_by_role("link", name="Meridian Pharmaceutical Wholesale").click()
        await page.get_by_label("I have checked that all").check()
        await visitor.look("delivery")
        await page.get_by_role("button", name="Receive everything").click()
        await page.get_by_text("The delivery from Meridian Pharmaceutical Wholesale was received.").wait_for()

        await visitor.turn_to("shelf")
        await scan(page, on_shelf, "Recalled")
        await scan(page, demo.network.shared["supply.packs"][0], "May be dispensed")
        await visitor.look("shelf")
        await page.get_by_role("link", name="Metformin").click()
        await page.get_by_text("Change the product's name").click()
        await page.get_by_label("Product name").fill("=1+1 <b>Metformin</b>")
        await page.get_by_role("button", name="Save name").click()
        await page.get_by_role("heading", name="=1+1 <b>Metformin</b>").wait_for()
        await page.get_by_label("Scan a pack to quarantine it").fill(on_shelf)
        await page.keyboard.press("Enter")
        await page.get_by_text("This is not one of your packs of this lot.").wait_for()
        assert "400" in visitor.complaints.pop()  # The browser logs the refusal.
        await page.get_by_role("button", name="Quarantine the whole lot").click()
        await page.get_by_role("button", name="Release: ").first.click()
        await page.get_by_text("The stock is back on the shelf.").wait_for()
        await visitor.look("lot")
        await page.get_by_role("link", name="All lots").click()
        rows = {row["Lot"]: row for row in await exported_rows(page)}
        stock = {
            lot: (rows[lot]["On the shelf"], rows[lot]["In quarantine"])
            for lot in ("RP5526", "IB1290", "VS2209")
        }
        assert stock == {"RP5526": ("24", "0"), "IB1290": ("0", "2"), "VS2209": ("0", "1")}
        assert rows["MF7731"]["On the shelf"] == "1"
        assert rows["MF7731"]["Product"] == "'=1+1 <b>Metformin</b>"

        await visitor.turn_to("recalls")
        await visitor.look("recalls")
        await page.get_by_role("row", name="VS2208").get_by_role("link").click()
        await page.get_by_label("Scan a pack to quarantine it").fill(on_shelf)
        await page.keyboard.press("Enter")
        await page.get_by_text("Still on the shelf: 5 packs").wait_for()
        await visitor.look("recall")
        await page.get_by_role("button", name="Quarantine the whole lot and report it").click()
        await page.get_by_text("6 packs withdrawn").wait_for()
        await page.get_by_label("Return it to St. Anna").check()
        await page.get_by_role("button", name="Record").click()
        await page.get_by_text("The return was recorded: 6 packs").wait_for()
        await expect(page.get_by_role("row", name="VS2208")).to_contain_text("Done")

        await check_excursion(demo, visitor)


async def check_excursion(demo, visitor):
    """Capture a warm reading for a pack on the shelf, and release the pack on the shelf page."""
    page, code = visitor.page, demo.network.shared["supply.packs"][0]
    pack, session = scanned(code).key, demo.network.session(DemoSite.PHARMACY)
    sensors = [{"sensorReport": [{"type": "Temperature", "value": 31, "uom": "CEL"}]}]
    async with InventoryDatabase(demo.network.database(DemoSite.PHARMACY)) as inventory:
        await cold_chain.set_conditions(session, inventory, pack.gtin, Decimal(15), Decimal(25))
        document = papers.document(papers.event(epcList=[pack.link], sensorElementList=sensors))
        await capture.capture(session, inventory, document)
    await visitor.turn_to("recalls")
    await visitor.turn_to("shelf")
    await scan(page, code, "Blocked")
    await page.get_by_label("Fit for use", exact=True).check()
    await page.get_by_label("letter or case number").fill("QA-2291")
    await visitor.look("excursion")
    await page.get_by_role("button", name="Save the decision").click()
    await page.get_by_text("The decision was saved.").wait_for()
    await scan(page, code, "May be dispensed")
    await page.get_by_text("The manufacturer released this pack").wait_for()
