"""One journey of care across two hospitals, a pharmacy and a payer, first in browsers and then over HTTP.

Riverside books a visit, at which Dr Lee writes a note and prescribes omeprazole and warfarin. Northgate dispenses
the warfarin, and Dr Lee refills it. The patient then books at St. Anna, where ibuprofen raises an alert because of the
warfarin. Oak Hill pays Riverside's claim, and the patient reads the bill and the list of readers.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Final

import pytest
import pytest_asyncio
from playwright.async_api import Locator, Page, expect

from consilium.appkit import DemoRole, DemoSite
from consilium.cli.demo.roles.seeding import PATIENT
from consilium.runtime.net.listener import LOOPBACK
from tests.portal.action_log import actions_on, at_most, start_recording
from tests.portal.charts import open_section, request_general_records
from tests.portal.demo import Demo
from tests.portal.http_journey import ALERT, NOTE, HttpJourney, check_chart
from tests.portal.journey_network import (
    CLERK,
    FAMILY_DOCTOR,
    PHARMACIST,
    READERS,
    RECEPTIONIST,
    REVIEWER,
    SPECIALIST,
    insure,
    journey_network,
    logged_readers,
    wait_for_orders_on_ledger,
)
from tests.portal.visitor import CHEAP, PASSPHRASE, Visitor

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

NEW_PRESCRIPTION_ACTIONS_MAX: Final = 6
REFILL_ACTIONS_MAX: Final = 3
CLAIM_ACTIONS_MAX: Final = 2


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def demo(portal_is_built: None, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Demo]:
    """The network of both tests. Each test has its own patient."""
    async with journey_network(tmp_path_factory.mktemp("journey")) as running:
        yield running


async def press(container: Page | Locator, name: str) -> None:
    await container.get_by_role("button", name=name, exact=True).click()


async def follow(container: Page | Locator, name: str) -> None:
    await container.get_by_role("link", name=name, exact=True).click()


async def see(page: Page, text: str) -> None:
    await page.get_by_text(text).first.wait_for()


@dataclass
class BrowserJourney:
    """The steps in the portal. Each person has their own browser, and nobody enters an address after the login."""

    demo: Demo
    visitor: Visitor
    pages: dict[str, Page] = field(default_factory=dict)
    desk_errors: list[str] = field(default_factory=list)
    """What the receptionist's browser logs. The gateway refuses her the records, which counts as an error there."""

    async def log_in(self, role: DemoRole) -> Page:
        """Log in at the role's first page, and record every later action."""
        window = await self.visitor.somebody_else()
        await window.page.set_viewport_size({"width": 1200, "height": 900})
        if role is RECEPTIONIST:
            window.complaints = self.desk_errors
        if role.licensed:
            await self._log_in_without_key(window, role)
        else:
            await self.demo.log_in(window, role.name)
        await start_recording(window.page)
        self.pages[role.name] = window.page
        return window.page

    async def _log_in_without_key(self, window: Visitor, doctor: DemoRole) -> None:
        """Use the ordinary login. After a demo link, a doctor would sign without a passphrase and save an action."""
        page, node = window.page, self.demo.network.institutions[doctor.site].node
        self.demo.pages.add(page)
        await self.demo.wait_level()
        await page.goto(f"http://{LOOPBACK}:{(await asyncio.to_thread(node.config)).rpc.port}/")
        await press(page, "I work here")
        await page.get_by_label("Log in as").select_option(label=doctor.person)
        await press(page, "Log in")
        await window.loaded()
        await follow(page, "Appointments")

    async def patient_opens(self, *links: str) -> Page:
        """Follow the menu in the patient's browser, once her node shows everything that has been written."""
        page = self.pages[PATIENT.name]
        await self.demo.wait_level()
        for link in links:
            await follow(page.get_by_role("navigation"), link)
        return page

    async def add_insurance_card(self) -> None:
        """Give the patient the card that she had before the journey. The recording starts afterwards."""
        card = await insure(self.demo.network, self.demo.network.patients[0])
        self.demo.network.state.patient_data["claims"] = [
            {
                "code": card["patient_code"],
                "payer": self.demo.network.session(DemoSite.INSURER).identity.hex(),
            }
        ]

    async def book_and_check_in(self) -> None:
        desk = await self.log_in(RECEPTIONIST)
        await expect(desk.locator("#navigation").get_by_role("link", name="Today")).to_be_visible()
        await desk.get_by_label("Find a patient").fill("alv")
        await press(desk, "Search")
        await desk.get_by_role("button", name="Maria Alvarez").click()
        await see(desk, "Your role does not include the medical records")
        await press(desk, "Book an appointment")
        await desk.get_by_label("Service").select_option(index=1)
        await desk.get_by_label("Time").select_option(index=1)
        await press(desk, "Book this time")
        await see(desk, "The appointment is booked for")
        await press(desk, "Menu")
        await follow(desk, "Appointments")
        await expect(desk.get_by_role("row", name="Maria Alvarez")).to_contain_text("In person")
        await press(desk, "Check in: Maria Alvarez")
        await expect(desk.get_by_role("row", name="Maria Alvarez")).to_contain_text("Checked in")

    async def open_chart_with_consent(self, chart: Page, reader: str) -> None:
        await follow(chart, "Maria Alvarez")
        await (
            chart.get_by_role("region", name="Patient details")
            .get_by_role("heading", name="Maria Alvarez")
            .wait_for()
        )
        await request_general_records(chart)
        await see(chart, "The request has been sent to the patient.")
        portal = await self.patient_opens("Home")
        tasks = portal.locator("cs-overview").get_by_role("listitem").filter(has_text=reader)
        await tasks.get_by_role("link", name="Request for access").first.click()
        await press(portal.get_by_role("dialog"), "Let them read")
        await see(chart, "You see general records only.")
        await open_section(chart, "medications")

    async def hold_visit(self) -> None:
        chart = await self.log_in(FAMILY_DOCTOR)
        await self.open_chart_with_consent(chart, "Dr Lee, Riverside")
        await press(chart, "Write a note")
        await chart.get_by_label("Note about Maria Alvarez").fill(NOTE)
        await press(chart, "Record in the chart")
        await see(chart, "Recorded in the chart of Maria Alvarez")
        # Dr Lee's first signature on this device stores her key. Later signatures need only the passphrase.
        await self._enter_order(chart, "omep", "Omeprazole 20 mg")
        await self._choose_key_file(chart, FAMILY_DOCTOR)
        await chart.get_by_label("Keep it on this device").check()
        await self._sign(chart, "Omeprazole 20 mg")
        await press(chart.get_by_role("region", name="Prescribe"), "Close")
        await chart.get_by_role("button", name="Refill: Omeprazole 20 mg").wait_for()
        async with at_most(NEW_PRESCRIPTION_ACTIONS_MAX, chart):
            await self._enter_order(chart, "warf", "Warfarin 5 mg")
            await self._sign(chart, "Warfarin 5 mg")
        await press(chart.get_by_role("region", name="Prescribe"), "Close")
        await chart.get_by_label("Principal diagnosis").select_option(label="Atrial fibrillation (I48.91)")
        await press(chart, "Finish the encounter")
        await see(chart, "The encounter is finished.")

    async def _enter_order(self, chart: Page, search_text: str, drug: str) -> None:
        await press(chart, "Prescribe")
        await expect(chart.get_by_label("Search for a drug")).to_be_focused()
        await chart.keyboard.type(search_text)
        await chart.locator("cs-drug-search").get_by_role("button", name=drug).click()
        await chart.get_by_label("How often").select_option(label="Every morning")

    async def _choose_key_file(self, chart: Page, doctor: DemoRole) -> None:
        content = self.demo.network.staff(doctor.name).wallet.sealed(PASSPHRASE, CHEAP)
        await chart.locator("cs-own-key input[type=file]").set_input_files(
            {"name": "my.wallet", "mimeType": "application/octet-stream", "buffer": content}
        )

    async def _sign(self, chart: Page, drug: str) -> None:
        """Sign the order. The chart must be current, because a new medication in it would repeat the checks."""
        await chart.locator("cs-own-key input[type=password]").fill(PASSPHRASE)
        await press(chart, "Sign and prescribe")
        await see(chart, f"{drug} is prescribed.")

    async def dispense(self) -> None:
        portal = await self.patient_opens("Medicines")
        await follow(portal, "Prescription for Warfarin 5 mg")
        await press(portal, "Send to a pharmacy")
        await portal.get_by_label("Let the pharmacist see the allergies").check()
        await press(portal, "Send")
        await see(portal, "It has been sent to")

        counter = await self.log_in(PHARMACIST)
        await press(counter, "Warfarin 5 mg")
        await expect(counter.locator("cs-filling")).to_contain_text(
            re.compile("For Maria Alvarez.*Born .*1968.*Prescribed by Dr Lee.*Allergy to latex", re.S)
        )
        await press(counter, "Mark as ready")
        await see(counter, "The patient can now see that it is ready.")
        await self.demo.wait_level()
        await press(portal, "Check again")
        await see(portal, "It is ready for collection at")
        await press(counter, "Give 30 tablets")
        await see(counter, "30 tablets given.")

    async def refill(self) -> None:
        chart = self.pages[FAMILY_DOCTOR.name]
        await chart.get_by_role("tab", name="Timeline").click()
        await expect(chart.get_by_role("tabpanel")).to_contain_text("Northgate")
        await chart.get_by_role("tab", name="Medicines").click()
        async with at_most(REFILL_ACTIONS_MAX, chart):
            await press(chart, "Refill: Warfarin 5 mg")
            await expect(chart.locator(".order-summary")).to_contain_text("Dispense 30 tablets.")
            await self._sign(chart, "Warfarin 5 mg")

    async def visit_second_hospital(self) -> None:
        portal = await self.patient_opens("Appointments", "Find care")
        listing = portal.get_by_role("listitem").filter(has_text="Skin check, Dr Elif Demir")
        await listing.get_by_role("button").nth(1).click()
        await expect(portal.get_by_label("Your name")).to_have_value("Maria Alvarez")
        await press(portal, "Book this time")
        await see(portal, "In person, at St. Anna")

        await wait_for_orders_on_ledger(self.demo.network, self.demo.network.patients[0], 3)
        chart = await self.log_in(SPECIALIST)
        await press(chart, "Check in: Maria Alvarez")
        await expect(chart.get_by_role("row", name="Maria Alvarez")).to_contain_text("Checked in")
        await self.open_chart_with_consent(chart, "Dr Elif Demir, St. Anna")
        await chart.get_by_role("button", name="Refill: Warfarin 5 mg").wait_for()
        # The order, its dispense and its refill are one medication.
        await expect(chart.get_by_role("tabpanel").locator(".name-of", has_text="Warfarin")).to_have_count(1)
        await self._enter_order(chart, "ibu", "Ibuprofen 400 mg")
        await chart.get_by_role("heading", name=ALERT).wait_for()
        await expect(chart.get_by_role("button", name="Sign and prescribe")).to_have_count(0)
        await chart.get_by_label("I will monitor the patient or adjust the dose").check()
        await self._choose_key_file(chart, SPECIALIST)
        await self._sign(chart, "Ibuprofen 400 mg")

    async def claim_and_pay(self) -> None:
        portal = await self.patient_opens("Bills", "Insurance card")
        await press(portal, "Share card: Riverside")
        await see(portal, "Riverside can bill visits with this card.")

        billing = await self.log_in(CLERK)
        await follow(billing, "Drafts")
        await expect(billing.get_by_role("row", name="Maria Alvarez")).to_contain_text(
            re.compile(r"Family doctor.*I48\.91.*Oak Hill.*US\$150\.00", re.S)
        )
        async with at_most(CLAIM_ACTIONS_MAX, billing):
            await press(billing, "Submit claim: Maria Alvarez")
            await see(billing, "has been sent to Oak Hill")

        payer = await self.log_in(REVIEWER)
        await follow(payer, "Maria Alvarez")
        await press(payer, "Record decision")
        await see(payer, "for Maria Alvarez has been approved")
        await follow(payer, "Payments")
        await payer.get_by_role("button", name="Pay US$").click()
        await see(payer, "The remittance has been sent to Riverside")

        await self.patient_opens("Home")
        await follow(portal, "US$20.00 to pay")
        await see(portal, "Riverside charged US$150.00. Oak Hill paid US$100.00. You owe US$20.00.")

    async def check_access_log(self) -> None:
        await logged_readers(self.demo.network, self.demo.network.patients[0])
        portal = await self.patient_opens("Sharing", "Who saw them")
        entries = portal.get_by_role("listitem").filter(has=portal.get_by_role("link", name="Block them"))
        for reader in READERS:
            await entries.get_by_role("button", name=reader).first.wait_for()
        assert set(await entries.locator("p > cs-name:first-child").all_inner_texts()) == READERS

    async def typed_texts(self) -> dict[str, list[str]]:
        """Return everything that each person has typed, except for the doctors' passphrases."""
        return {
            role: [action.value for action in await actions_on(page) if action.kind == "text"]
            for role, page in self.pages.items()
        }


async def test_nobody_types_a_name_an_id_or_a_code_after_the_first_search(
    demo: Demo, visitor: Visitor
) -> None:
    journey = BrowserJourney(demo, visitor)
    await journey.add_insurance_card()
    await journey.log_in(PATIENT)
    await journey.book_and_check_in()
    await journey.hold_visit()
    await journey.dispense()
    await journey.refill()
    await journey.visit_second_hospital()
    await journey.claim_and_pay()
    await journey.check_access_log()
    await check_chart(demo, demo.network.patients[0])
    assert all("status of 403" in error for error in journey.desk_errors), journey.desk_errors
    assert await journey.typed_texts() == {
        RECEPTIONIST.name: ["alv"],
        FAMILY_DOCTOR.name: [NOTE, "omep", "warf"],
        SPECIALIST.name: ["ibu"],
        PATIENT.name: [],
        PHARMACIST.name: [],
        CLERK.name: [],
        REVIEWER.name: [],
    }


async def test_the_same_journey_passes_over_http(demo: Demo) -> None:
    await HttpJourney(demo, demo.network.patients[1]).run()
