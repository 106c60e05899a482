"""A doctor works through a full inbox without leaving its page."""

import asyncio
import base64
import re
from datetime import datetime

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import ward, ward_records
from consilium.cli.demo.roles.seeding import DOCTOR, PATIENT
from consilium.runtime.retry import Retry
from tests.portal.demo import demo_of, few_people
from tests.portal.inbox_page import SETTLED

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(600)]

ITEM_COUNT = 74
RANKED = "/staff/inbox?order=danger&limit=100"
RANKS = ["critical", "abnormal", "todo", "normal"]
LONG_PANEL = {f"Marker {number:02}": 100 + number for number in range(40)}
DELIVERY = Retry(first_s=0.5, max_s=2, within_s=40)
WATCH_SCREEN = """() => {
  window.seenRows = new Set();
  setInterval(() => {
    for (const row of document.querySelectorAll(".item-content tbody tr")) {
      const { left, top, height } = row.getBoundingClientRect();
      if (row.contains(document.elementFromPoint(left + 30, top + height / 2))) {
        seenRows.add([".item-banner h2", "th", ".value"].map((selector, index) =>
          (index ? row : document).querySelector(selector)?.textContent.trim().split(",")[0].toLowerCase()).join("|"));
      }
    }
  }, 40);
}"""


class Inbox:
    def __init__(self, demo, visitor):
        self.demo, self.visitor, self.page = demo, visitor, visitor.page
        self.pane, self.rows = self.page.locator(".item-pane"), self.page.locator(".item-row")
        self.problem = self.page.locator(".item-footer [role=alert]")

    async def items(self, query=""):
        return (await self.demo.network.request("doctor", "GET", RANKED + query))["items"]

    async def send(self, name, add_results):
        """Send ordered results of a patient who has an item, and wait until they have arrived."""
        network = self.demo.network
        (patient,) = {item["patient"]["id"] for item in await self.items(f"&search={name}")}
        feed = ward_records.Feed(bytes.fromhex(patient), datetime.now().astimezone())
        item_count = len(await self.items()) + add_results(feed, network.staff("doctor").wallet.identity)
        await network.institutions[DemoSite.HOSPITAL].send(feed.bundle())
        assert len(await DELIVERY.poll(self.items, lambda items: len(items) >= item_count)) == item_count

    async def acknowledge(self):
        await self.page.evaluate(SETTLED)
        await self.page.keyboard.press("Control+Enter")


async def send_wards_records(network):
    """Send the demo's old patient and full inbox to a network whose members have not chosen to share."""
    doctor, now = network.staff("doctor").wallet.identity, datetime.now().astimezone()
    patient = await ward._register(network, ward.OLD_PATIENT, ward.FIRST_RECORD_NUMBER)
    for site in ward_records.SITES:
        hospital = network.session(site).identity
        await sdk.consent.grant(patient.session, hospital, ["TREAT"], not_after_ms=sdk.consent.FOREVER)
    await network.request("doctor", "PUT", f"/staff/following/{patient.account.hex()}", {})
    for site, feed in ward_records.old_patients_feeds(patient.account, doctor, now).items():
        await network.institutions[site].send(feed.bundle())
    for number, (person, test, values) in enumerate(ward.INBOX_PATIENTS, ward.FIRST_RECORD_NUMBER + 1):
        account = (await ward._register(network, person, number)).account
        feed = ward_records.inbox_feed(account, doctor, now, test, values)
        await network.institutions[DemoSite.HOSPITAL].send(feed.bundle())


def letter(feed, doctor):
    attachment = {"contentType": "text/plain", "data": base64.b64encode(ward_records.LETTER).decode()}
    feed.add(
        "DocumentReference", status="current", type={"text": "Cardiology letter"}, date=feed.time(1),
        content=[{"attachment": attachment}],
    )  # fmt: skip
    return 1


def long_panel(feed, doctor):
    order = feed.order("Metabolic panel", doctor)
    for name, value in LONG_PANEL.items():
        feed.result("ALT", value, 3, **order)
        feed.bundle()["entry"][-1]["resource"]["code"] = {"text": name}
    return 1


def normal_results(count, first_day):
    def add(feed, doctor):
        for day in range(count):
            order = feed.order("Sodium", doctor)
            feed.bundle()["entry"][-1]["resource"]["identifier"] = [{"value": f"sodium-{day}"}]
            feed.result("Sodium", 140, first_day + day / 10, **order)
        return count

    return add


def one_draw_with_three_orders(feed, doctor):
    for name, value in (("Chloride", 101), ("Potassium", 6.8), ("ALT", 20)):
        feed.result(name, value, 6.5, **feed.order(name, doctor))
    return 1


async def check_first_screen(inbox):
    page, pane = inbox.page, inbox.pane
    await expect(inbox.rows.first).to_contain_text(re.compile("Halvorsen.*Potassium.*6.3.*Creatinine", re.S))
    await expect(pane.locator("tbody tr").first).to_contain_text(
        re.compile(r"6\.3.*Critical.*4\.9.*3\.5–5\.1", re.S)
    )
    await expect(inbox.rows.filter(has_text="Mbeki")).to_contain_text(
        re.compile("2.4 mg/dL, was 1.1.*newly high", re.S)
    )
    for text in (
        "Metabolic panel",
        "Penicillin",
        "Not on the discharge list",
        "Ischemic stroke",
        "Karin Moe",
    ):
        await expect(pane).to_contain_text(text)
    for width, language, scheme in ((1440, "en", "light"), (1024, "de", "dark"), (390, "de", "light")):
        await page.set_viewport_size({"width": width, "height": 900})
        await page.emulate_media(color_scheme=scheme)
        await page.locator("footer select").select_option(language)
        await page.evaluate("scrollTo(0, 0)")
        await inbox.visitor.take_picture(f"inbox-{width}")
        assert (await inbox.visitor.violations(), await inbox.visitor.fits_window()) == ([], True), width
    await page.get_by_role("button", name="Zurück zur Liste").click()
    await inbox.visitor.take_picture("inbox-list-390")
    assert (await inbox.visitor.violations(), await inbox.visitor.fits_window()) == ([], True)
    await page.locator("footer select").select_option("en")
    await page.set_viewport_size({"width": 1440, "height": 900})


async def search_and_filter(inbox):
    page = inbox.page
    await page.get_by_label("Search the inbox").fill("mbeki creat")
    await expect(inbox.rows).to_have_text([re.compile(r"Creatinine\s+2\.4")])
    await expect(inbox.pane.locator(".other-items li")).to_have_count(7)
    await page.get_by_label("Search the inbox").fill("")
    await page.get_by_label("Kind of item").select_option("letters")
    await expect(inbox.rows).to_have_text([re.compile("Letter: ")])
    await inbox.visitor.take_picture("inbox-letter")
    await page.get_by_label("Kind of item").select_option("all")
    await expect(inbox.pane).to_contain_text("Metabolic panel")


async def survive_an_outage(inbox):
    page = inbox.page
    await inbox.visitor.intercept("**/staff/inbox**/*", lambda route: route.abort())
    await inbox.acknowledge()
    await expect(inbox.problem).to_contain_text("The item stays open.")
    await expect(page.locator(".inbox-header")).to_contain_text("Not updated since")
    await expect(inbox.pane).to_contain_text("6.3 mmol/L")
    await page.unroute("**/staff/inbox**/*")
    await expect(page.locator(".inbox-header")).to_contain_text("open · updated")
    inbox.visitor.complaints[:] = [text for text in inbox.visitor.complaints if "ERR_FAILED" not in text]


async def type_before_the_draft_has_loaded(inbox, text):
    page, has_typed = inbox.page, asyncio.Event()

    async def delay(route):
        await has_typed.wait()
        await route.continue_()

    await inbox.visitor.intercept("**/staff/unfinished/*", delay)
    await page.keyboard.press("n")
    await page.keyboard.type(text)
    await expect(page.locator(".early-note")).to_have_value(text)
    await inbox.acknowledge()
    await expect(inbox.problem).to_contain_text("Your note was not recorded")
    has_typed.set()


async def act_beside_the_item(inbox):
    page = inbox.page
    await inbox.pane.get_by_role("button", name="Order a test").click()
    await expect(page.locator("#panel-order")).to_be_focused()
    await inbox.visitor.take_picture("inbox-form")
    await inbox.acknowledge()
    await expect(inbox.problem).to_contain_text("close the open form")
    await page.keyboard.press("Escape")
    await type_before_the_draft_has_loaded(inbox, "Just phoned her, ")
    await expect(page.locator("cs-note textarea")).to_be_focused()
    await page.keyboard.type("and asked for an ambulance.")
    await expect(page.locator("cs-note textarea")).to_have_value(
        "Just phoned her, and asked for an ambulance."
    )
    await inbox.visitor.take_picture("inbox-note")
    assert await inbox.visitor.violations() == []


async def clear_by_keyboard(inbox):
    """Acknowledge every item, and return the ranks in the order in which the page offered them."""
    page, ranks = inbox.page, []
    items_by_id = {item["id"]: item for item in await inbox.items()}
    assert len(items_by_id) == ITEM_COUNT
    while items_by_id:
        item_id = await page.locator(".item-row[aria-current=true]").get_attribute("data-item")
        item, row = items_by_id.pop(item_id), page.locator(f"[data-item='{item_id}']")
        ranks.append(item["rank"])
        await page.evaluate(SETTLED)
        await page.keyboard.down("Control")
        await page.keyboard.down("Enter")
        while True:
            await page.wait_for_function("() => !document.querySelector('.item-footer [aria-disabled=true]')")
            if not await row.count():
                break
            await expect(inbox.problem).to_contain_text("more values to read")
            await page.evaluate(SETTLED)
            await page.keyboard.up("Enter")
            await page.keyboard.down("Enter")
        if len(ranks) == 1:  # The held keys repeat, and must not acknowledge the next item.
            await page.evaluate(SETTLED)
            await page.keyboard.down("Enter")
            await expect(page.locator("cs-work-inbox > [role=status]")).to_contain_text(
                "Critical: Victor Oyelaran"
            )
            assert len(await inbox.items()) == ITEM_COUNT - 1
        await page.keyboard.up("Enter")
        await page.keyboard.up("Control")
        family_name = item["patient"]["name"].split()[-1]
        findings = {
            f"{family_name}|{part['title']}|{part['value']}".lower()
            for part in item["parts"]
            if part["level"] in ("critical", "abnormal")
        }
        assert findings <= set(await page.evaluate("[...seenRows]"))
    return ranks


async def acknowledge_together_and_in_the_chart(inbox, patient):
    page, network = inbox.page, inbox.demo.network
    feed = ward_records.Feed(bytes.fromhex(patient), datetime.now().astimezone())
    doctor = network.staff("doctor").wallet.identity
    normal_results(3, 0.5)(feed, doctor)
    feed.result("Creatinine", 3.9, 0.9, **feed.order("Creatinine", doctor))
    await network.institutions[DemoSite.HOSPITAL].send(feed.bundle())
    await page.get_by_role("button", name="Review the 3 normal results").click()
    await expect(inbox.pane.locator("tbody tr")).to_contain_text(["140 mmol/L"] * 3)
    await inbox.visitor.take_picture("inbox-normal")
    assert await inbox.visitor.violations() == []
    await inbox.pane.get_by_role("checkbox").first.uncheck()
    await page.get_by_role("button", name="Acknowledge the ticked results").click()
    await expect(inbox.pane).to_contain_text("You have acknowledged 2 results.")
    assert [item["rank"] for item in await inbox.items()] == ["abnormal", "normal"]
    await page.keyboard.press("j")

    # Another value of the same blood draw arrives, which the doctor must read before he acknowledges the item.
    feed = ward_records.Feed(bytes.fromhex(patient), datetime.now().astimezone())
    feed.result("Urea nitrogen", 61, 0.9, **feed.order("Urea nitrogen", doctor))
    await network.institutions[DemoSite.HOSPITAL].send(feed.bundle())
    await expect(inbox.problem).to_contain_text("This item has changed.")
    await inbox.acknowledge()
    await expect(inbox.pane).to_contain_text("61 mg/dL")
    assert len((await inbox.items())[0]["members"]) == 2

    await page.get_by_role("link", name="Open chart").click()
    for value in ("3.9 mg/dL", "61 mg/dL"):
        waiting = page.locator(".waiting-item", has_text=value)
        await waiting.get_by_role("button", name="Acknowledge").click()
        await expect(waiting).to_have_count(0)
    assert [item["rank"] for item in await inbox.items()] == ["normal"]


async def test_a_doctor_clears_74_items_by_keyboard_and_sees_every_abnormal_value(visitor, tmp_path):
    people = few_people(1, PATIENT, DOCTOR)
    async with demo_of(tmp_path, nodes=sorted(ward_records.SITES), people=people) as demo:
        inbox, page = Inbox(demo, visitor), visitor.page
        await send_wards_records(demo.network)
        await DELIVERY.poll(lambda: inbox.items("&search=dunmore"), lambda items: len(items) == 8)
        await inbox.send("Halvorsen", letter)
        await inbox.send("Dunmore", long_panel)
        await inbox.send("Tanner", normal_results(ITEM_COUNT - 1 - len(await inbox.items()), 6))
        await page.set_viewport_size({"width": 1440, "height": 900})
        await demo.log_in(visitor, "doctor", "work-inbox")
        await check_first_screen(inbox)
        await search_and_filter(inbox)
        await survive_an_outage(inbox)

        # A critical arrival moves neither the selection nor the focus.
        await inbox.pane.focus()
        await page.keyboard.press("j")
        selected_id = await page.locator(".item-row[aria-current=true]").get_attribute("data-item")
        await inbox.send("Navarro", one_draw_with_three_orders)
        await expect(page.locator(".item-list h2").first).to_contain_text("Critical · 3")
        await expect(page.locator(".item-row[aria-current=true]")).to_have_attribute("data-item", selected_id)
        await expect(inbox.pane).to_be_focused()
        await page.keyboard.press("k")

        await page.evaluate(WATCH_SCREEN)
        await act_beside_the_item(inbox)
        patient = (await inbox.items())[0]["patient"]["id"]
        ranks = await clear_by_keyboard(inbox)
        assert ranks == sorted(ranks, key=RANKS.index)
        await expect(page.locator(".item-list")).to_contain_text("Nothing is waiting. Checked at")
        assert (await demo.network.request("doctor", "GET", "/staff/inbox"))["items"] == []
        notes = await demo.network.request("doctor", "GET", f"/fhir/DocumentReference?patient={patient}")
        assert "SnVzdCBwaG9uZWQgaGVy" in str(notes)  # FHIR has the note's first words in Base64.
        await acknowledge_together_and_in_the_chart(inbox, patient)
