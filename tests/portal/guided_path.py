"""The guided path of the demo's roles page, written once for Chromium and Firefox."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Protocol
from urllib.parse import urljoin

import aiohttp
from playwright.async_api import Page

LINKS = (
    ("consent", "Ada Lindqvist"),
    ("read", "Dr. Lee"),
    ("prescribe", "Dr. Lee"),
    ("dispense", "Ada Lindqvist"),
    ("dispense", "Omar Haddad"),
    ("log", "Ada Lindqvist"),
    ("receipt", "Download the receipt"),
    ("receipt", "Verify it"),
)


class Browser(Protocol):
    """One tab. Each method takes an XPath expression, and waits until an element matches it."""

    async def open(self, address: str) -> None: ...
    async def find(self, xpath: str) -> object: ...
    async def attribute(self, xpath: str, name: str) -> str: ...
    async def click(self, xpath: str) -> None: ...
    async def type(self, xpath: str, text: str) -> None: ...
    async def choose(self, xpath: str) -> None: ...
    async def upload(self, xpath: str, file: Path) -> None: ...


class Chromium:
    """A Playwright page as a `Browser`."""

    def __init__(self, page: Page) -> None:
        self._page = page

    async def open(self, address: str) -> None:
        await self._page.goto(address)

    async def find(self, xpath: str) -> None:
        await self._page.locator(xpath).first.wait_for(state="attached")

    async def attribute(self, xpath: str, name: str) -> str:
        return await self._page.locator(xpath).first.get_attribute(name) or ""

    async def click(self, xpath: str) -> None:
        await self._page.locator(xpath).first.click()

    async def type(self, xpath: str, text: str) -> None:
        await self._page.locator(xpath).first.fill(text)

    async def choose(self, xpath: str) -> None:
        option = self._page.locator(xpath).first
        await option.locator("xpath=ancestor::select").select_option(label=await option.text_content())

    async def upload(self, xpath: str, file: Path) -> None:
        await self._page.locator(xpath).set_input_files(file)


def button(text: str) -> str:
    return f"//button[normalize-space()='{text}'][not(@disabled)]"


def in_main(text: str) -> str:
    return f"//main[contains(normalize-space(), '{text}')]"


class GuidedPath:
    """Follows the six steps, and prescribes `drug`. `consent` is the id of the consent that the first step gives.

    Most pages read the ledger only once, so `wait_level` must wait until every node shows what has been written.
    """

    def __init__(self, browser: Browser, drug: str, wait_level: Callable[[], Awaitable[object]]) -> None:
        self._browser, self._drug, self._wait_level = browser, drug, wait_level
        self._links: dict[tuple[str, str], str] = {}
        self.consent = ""

    async def follow(self, roles_page: str, downloads: Path) -> None:
        await self._browser.open(roles_page)
        for step, text in LINKS:
            link = await self._browser.attribute(
                f"//*[@data-step='{step}']//a[contains(., '{text}')]", "href"
            )
            self._links[step, text] = urljoin(roles_page, link)
        await self._browser.find("//*[@data-step='receipt'][contains(., 'the latest request to read Ada')]")
        await self._give_consent()
        await self._read()
        await self._prescribe()
        await self._dispense()
        await self._see_log()
        await self._verify_receipt(downloads / "decision.receipt")

    async def open(self, step: str, text: str) -> None:
        """Follow one of the `LINKS`, which `follow` has collected."""
        await self._browser.open("about:blank")  # The links differ only in their fragments.
        await self._wait_level()
        await self._browser.open(self._links[step, text])

    async def _give_consent(self) -> None:
        await self.open("consent", "Ada Lindqvist")
        await self._browser.click(button("Let them read"))
        allowed = "//li[@data-consent][button][starts-with(normalize-space(), 'Riverside may read')]"
        self.consent = await self._browser.attribute(allowed, "data-consent")

    async def _read(self) -> None:
        await self.open("read", "Dr. Lee")
        for record in (
            "Allergy to penicillin",
            "Knee pain",
            "Essential hypertension",
        ):  # one from each hospital
            await self._browser.find(in_main(record))
        await self._browser.click("//*[@id='tab-results']")
        await self._browser.choose("//select[@aria-label='Period']/option[@value='all']")
        await self._browser.find("//tr[th[contains(., 'A1c')]][contains(., '8.9')][contains(., '6.8')]")
        await self._browser.find("//cs-results-page//canvas")

    async def _prescribe(self) -> None:
        browser = self._browser
        assert self._links["prescribe", "Dr. Lee"] == self._links["read", "Dr. Lee"], (
            "the chart is already open"
        )
        await browser.click(button("Prescribe"))
        await self._choose_drug("Amoxicillin 500 mg")
        await browser.find(in_main("Allergy: Amoxicillin 500 mg (Allergy to penicillin)"))
        await browser.click(button("Choose another drug"))
        await self._choose_drug(self._drug)
        await browser.choose("//option[normalize-space()='Twice a day']")
        await browser.click(button("Sign and prescribe"))
        await browser.find(in_main(f"{self._drug} is prescribed."))

    async def _choose_drug(self, drug: str) -> None:
        await self._browser.type("//cs-drug-search//input", drug)
        await self._browser.click(f"//cs-drug-search//button[contains(., '{drug},')]")

    async def _dispense(self) -> None:
        browser = self._browser
        await self.open("dispense", "Ada Lindqvist")
        await browser.click(f"//a[contains(normalize-space(), 'Prescription for {self._drug}')]")
        await browser.click(button("Send to a pharmacy"))
        await browser.click(button("Send"))
        await browser.find(in_main("It has been sent to"))
        await self.open("dispense", "Omar Haddad")
        await browser.click(f"//button[contains(., '{self._drug}')]")
        await browser.find("//cs-filling[contains(., 'Ada Lindqvist')]")
        await browser.click("//button[starts-with(normalize-space(), 'Give ')][not(@disabled)]")
        await browser.find(in_main("tablets given."))

    async def _see_log(self) -> None:
        await self.open("log", "Ada Lindqvist")
        await self._browser.find("//main//li[contains(., 'Dr. Lee')][contains(., 'for treatment')]")
        await self._browser.find(in_main("Checked on this device"))

    async def _verify_receipt(self, file: Path) -> None:
        address = self._links["receipt", "Download the receipt"]
        async with aiohttp.ClientSession(raise_for_status=True) as http, http.get(address) as response:
            await asyncio.to_thread(file.write_bytes, await response.read())
        await self.open("receipt", "Verify it")
        await self._browser.upload("//cs-proofs//input[@type='file']", file)
        await self._browser.find(
            "//cs-proof[contains(., 'was allowed to')][contains(., 'Checked on this device')]"
        )
