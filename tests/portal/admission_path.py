"""The second part of the demo's guided path: an admission, a critical result, a referral and its reply."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from playwright.async_api import Locator, expect

from tests.portal.chart_banner import check_banner
from tests.portal.charts import choose_in_more, open_section
from tests.portal.demo import wait_for_login
from tests.portal.inbox_page import acknowledge_selected
from tests.portal.visitor import Visitor

STEPS = ("consent", "acknowledge", "refer", "permit", "answer", "reply")
NOTICE_WAIT_MS = 60_000
REPLY = "Stop ramipril until we have seen her."


class AdmissionPath:
    """Follows the steps in one tab. `wait_level` waits until every node shows what has been written."""

    def __init__(
        self, visitor: Visitor, roles_page: str, wait_level: Callable[[], Awaitable[object]]
    ) -> None:
        self._visitor, self._page = visitor, visitor.page
        self._roles_page, self._wait_level = roles_page, wait_level
        self._links: dict[str, str] = {}

    async def follow(self) -> None:
        devtools = await self._page.context.new_cdp_session(self._page)
        await devtools.send("Emulation.setTimezoneOverride", {"timezoneId": "America/Chicago"})
        await self._page.goto(self._roles_page)
        for step in STEPS:
            self._links[step] = await self._page.locator(f"[data-step={step}] a").get_attribute("href") or ""
        await self._open("consent")
        await self._allow("Riverside")
        await self._admit()
        await self._acknowledge()
        await self._refer()
        await self._open("permit")
        await self._page.get_by_role("link", name="Decide about St. Anna").click()
        await self._allow("St. Anna")
        await self._answer()
        await self._read_reply()

    async def _open(self, step: str) -> None:
        await self._page.goto("about:blank")  # The links differ only in their fragments.
        await self._wait_level()
        await self._page.goto(self._links[step])
        await wait_for_login(self._page)

    async def _click(self, name: str) -> None:
        await self._page.get_by_role("button", name=name, exact=True).click()

    async def _item(self, text: str) -> Locator:
        item = self._page.locator(".item-row", has_text=text)
        await item.wait_for(timeout=NOTICE_WAIT_MS)
        return item

    async def _allow(self, institution: str) -> None:
        await self._click("Let them read")
        await self._page.locator(
            "li[data-consent]:has(> button)", has_text=f"{institution} may read"
        ).first.wait_for()

    async def _admit(self) -> None:
        await self._wait_level()
        await self._page.goto(self._roles_page)
        await self._click("Send the messages")
        await self._page.get_by_text("St. Anna has recorded the admission").wait_for(timeout=NOTICE_WAIT_MS)

    async def _acknowledge(self) -> None:
        instructions = self._page.locator("[data-step=acknowledge]")
        await expect(instructions).to_contain_text("Select it, and choose “Acknowledge and next”.")
        await self._open("acknowledge")
        await (await self._item("6.9 mmol/L")).click()
        await expect(self._page.locator(".item-content")).to_contain_text("St. Anna")
        await expect(self._page.locator(".other-items")).to_contain_text("Admission: Acute kidney injury")
        await acknowledge_selected(self._page, "6.9 mmol/L")
        await expect(self._page.locator(".item-list h2").first).to_contain_text(
            "Critical · 2"
        )  # Other patients'.

    async def _refer(self) -> None:
        page = self._page
        await self._open("refer")
        for language in ("de", "en"):
            await page.locator("footer select").select_option(language)
            await expect(page.locator("#tab-results")).to_have_accessible_name(
                "Befunde" if language == "de" else "Results"
            )
            await check_banner(self._visitor, f"demo-chart-admitted-{language}", "St. Anna, s")
        await choose_in_more(page, "Refer")
        await page.get_by_label("Recipient", exact=True).select_option(label="St. Anna")
        await page.get_by_label("What is the referral for?").fill("Kidney clinic")
        await page.get_by_label("Letter to the recipient").fill("Please follow up her kidney injury.")
        await self._click("Send the referral")
        await page.get_by_text("You can follow each step under Referrals.").wait_for()
        await self._visitor.choose_in_menu("Referrals")
        await expect(page.locator("tbody tr", has_text="Kidney clinic")).to_contain_text(
            "Waiting for the patient"
        )

    async def _answer(self) -> None:
        page, day = self._page, f"{datetime.now(UTC).year + 2}-01-14"
        await self._open("answer")
        await self._visitor.choose_in_menu("Inbox")
        await page.get_by_label("Search the inbox").fill("Kidney clinic")
        await expect(page.locator(".item-row")).to_have_count(1)
        await expect(page.locator(".item-content")).to_contain_text("Kidney clinic")
        await page.get_by_role("link", name="Open the item's page").click()
        await page.get_by_text("Please follow up her kidney injury.").wait_for()
        await self._click("Accept")
        await page.get_by_text("The recipient accepted it.").wait_for()
        await self._click("Book an appointment")
        await page.get_by_label("Day").fill(day)
        await page.get_by_label("Time", exact=True).fill("9:30")
        async with page.expect_request(
            lambda request: '"Appointment"' in (request.post_data or "")
        ) as booking:
            await self._click("Book the appointment")
        assert f'"start":"{day}T09:30:00-06:00"' in ((await booking.value).post_data or "")
        await page.get_by_text("The recipient booked an appointment").wait_for()
        await self._click("Reply")
        await page.get_by_label("Reply to the sender").fill(REPLY)
        await self._click("Send the reply")
        await page.get_by_text("The recipient replied.").wait_for()

    async def _read_reply(self) -> None:
        await self._open("reply")
        await self._page.get_by_label("Search the inbox").fill("Reply to the referral")
        await expect(self._page.locator(".item-content")).to_contain_text(REPLY, timeout=NOTICE_WAIT_MS)
        await self._page.get_by_role("link", name="Open chart").click()
        records = self._page.locator("[data-section=fromInbox]")
        await records.locator("summary").get_by_text("Reply to the referral").first.click()
        await records.get_by_text(REPLY).wait_for()
        await expect(self._page.locator("[data-section=news]")).to_contain_text("New since you last looked")
        await open_section(self._page, "timeline")
        new_records = self._page.locator("cs-entry:has(.badge.new)")
        await expect(new_records.filter(has_text="Progress of a referral or order").first).to_be_visible()
        assert "fulfill" not in "".join(await new_records.all_inner_texts())
