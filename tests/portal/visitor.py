"""What a test does at the portal: go there, log in, and look at a page as a designer and as axe do."""

from __future__ import annotations

import asyncio
import logging
import os
import time
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final

from playwright.async_api import (
    Browser,
    BrowserContext,
    ConsoleMessage,
    Page,
    Route,
    TimeoutError as PlaywrightTimeout,
    expect,
)

from consilium.client.rpc.local_client import LocalClient
from consilium.client.wallet import Cost, Wallet
from scripts.tooling.distribution.portal_build import WEB

PASSPHRASE: Final = "a sentence of several words"
CHEAP: Final = Cost(passes=1, memory_bytes=8 * 1024)
LAPTOP: Final = 1200
PHONE: Final = 390
NARROWEST: Final = 320
"""Of 1280 pixels at 400 %: WCAG 1.4.10."""
AXE: Final = WEB / "node_modules" / "axe-core" / "axe.min.js"
AXE_LOADS_MAX: Final = 5
AXED: Final = ((LAPTOP, "light"), (PHONE, "dark"))
"""Each width and each scheme once: axe takes a second for a page."""
PATIENCE_MS: Final = 120_000
"""For whatever a page is to show: a browser beside the nodes of three clusters may take long, and no test here is about
speed."""
RULES: Final = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
RUN_AXE: Final = Path(__file__).with_name("run_axe.js").read_text("utf-8")
SET_UP_AXE: Final = Path(__file__).with_name("set_up_axe.js")
PASSED_STYLES: Final[set[str]] = set()
"""The text styles whose contrast axe has accepted in this process, and therefore does not measure again."""
FITS_WINDOW: Final = "() => document.documentElement.scrollWidth <= innerWidth"
PROBE: Final = "/?intercepted"
"""The server answers this address with its home page, so a probe that reaches it logs no error."""
PICTURES: Final = "CONSILIUM_SCREENSHOTS"
"""A folder for pictures of every page that the tests look at; none are made without."""
SAVE_DATA: Final = "Object.defineProperty(navigator.connection, 'saveData', { value: true })"
QUICK_STRETCH: Final = Path(__file__).with_name("quick_stretch.js")
POLL_MS: Final = 50
"""By default, `wait_for_function` polls on every animation frame, which makes the browser draw 60 frames a second."""
STOPPED_ENDPOINTS: Final[set[str]] = set()
"""The origins of the endpoints that tests have finished with. A chart that is still open keeps polling its endpoint."""

# Playwright's assertions ignore a page's timeout, and wait only five seconds by default.
expect.set_options(timeout=PATIENCE_MS)


async def new_context(browser: Browser, **options: Any) -> BrowserContext:
    """Open a context in which the portal stretches a passphrase cheaply. The options are those of Playwright."""
    context = await browser.new_context(**{"locale": "en-GB", "reduced_motion": "reduce", **options})
    await context.add_init_script(path=QUICK_STRETCH)
    return context


@cache
def _axe_source() -> str:
    return f"{AXE.read_text('utf-8')};\n{SET_UP_AXE.read_text('utf-8')}\nundefined"


class Visitor:
    """Somebody at a browser. `page` is Playwright's; `complaints` what it logged and failed to load."""

    def __init__(self, page: Page, folder: Path) -> None:
        self.page = page
        self.complaints: list[str] = []
        self.is_locked = False
        """Whether the page has revoked its login. A refresh that was already on its way then gets status 401."""
        self._folder = folder
        self._cluster: Any = None
        self._saves_data = False
        page.set_default_timeout(PATIENCE_MS)
        page.on("console", self._heard)
        page.on("pageerror", lambda error: self.complaints.append(str(error)))

    def _heard(self, message: ConsoleMessage) -> None:
        origin = "/".join(message.location["url"].split("/")[:3])
        if message.text.startswith("Failed to load resource") and origin in STOPPED_ENDPOINTS:
            return
        is_reconnection = message.text.startswith(
            f"WebSocket connection to 'ws{origin.removeprefix('http')}/rpc'"
        )
        if is_reconnection and self._has_cluster_ended():
            return
        if self.is_locked and "status of 401" in message.text:
            return
        if message.type in ("error", "warning"):
            logging.getLogger(__name__).warning("%s: %s", message.location["url"], message.text)
            self.complaints.append(message.text)

    def _has_cluster_ended(self) -> bool:
        """A page can outlive its test's cluster, which closes its clients before it stops its nodes."""
        clients = self._cluster.clients if self._cluster is not None else []
        return any(isinstance(client, LocalClient) and client._loopback is None for client in clients)

    async def somebody_else(self) -> Visitor:
        """At a phone of their own, which nobody has used before. What it complains of counts with the rest."""
        browser = self.page.context.browser
        assert browser is not None
        context = await new_context(browser, viewport={"width": PHONE, "height": 844})
        other = Visitor(await context.new_page(), self._folder)
        other.complaints = self.complaints
        await other.save_data()
        return other

    async def another_window(self) -> Visitor:
        """Of the same browser. What it complains of counts with the rest."""
        other = Visitor(await self.page.context.new_page(), self._folder)
        other.complaints = self.complaints
        await other.save_data()
        return other

    async def save_data(self) -> None:
        """Turn on the browser's data saver for the next navigation, so that the portal does not prefetch its pages.

        Prefetching takes more than a hundred requests after each login.
        """
        if not self._saves_data:
            self._saves_data = True
            await self.page.add_init_script(SAVE_DATA)

    async def go(self, cluster: Any, node: int = 0) -> None:
        """Open the portal of a node, once that node shows everything that has been written."""
        self._cluster = cluster
        await cluster.wait_level()
        address = cluster.clients[node].urls[0].removesuffix("/rpc").replace("127.0.0.1", "localhost")
        if port := cluster.nodes[node].config().rpc.portal_port:
            address = f"http://localhost:{port}"
        await self.save_data()
        await self.page.goto(address)
        self.is_locked = False
        await self.page.locator("h1").wait_for()

    async def log_in(self, cluster: Any, wallet: Wallet, page: str = "") -> None:
        """With somebody's wallet from a file, then to a page, such as "sharing"."""
        await self.go(cluster)
        await self.open_file(wallet)
        if page:
            await self.turn_to(page)

    async def open_file(self, wallet: Wallet) -> None:
        """Bring a wallet's file along."""
        file = self._folder / "my.wallet"
        file.write_bytes(wallet.sealed(PASSPHRASE, CHEAP))
        await self.page.get_by_role("button", name="I have a wallet file").click()
        await self.page.get_by_label("Wallet file").set_input_files(file)
        await self.page.get_by_label("Its passphrase").fill(PASSPHRASE)
        await self.page.get_by_role("button", name="Open").click()
        await self.page.locator("cs-place").wait_for()

    async def turn_to(self, page: str) -> None:
        """Open a page by its name in the address, and wait until it has loaded.

        Most pages read the ledger only once, so the node must first show everything that has been written.
        """
        if self._cluster is not None:
            await self._cluster.wait_level()
        await self.page.evaluate("page => { location.hash = `#/${page}`; }", page)
        await self.page.locator(f".page[data-shown='{page.partition('/')[0]}']").wait_for(state="attached")
        await self.loaded()

    async def choose_in_menu(self, entry: str) -> None:
        """Follow an entry of the menu. On a phone or in a chart, open the drawer first."""
        if not await self.page.locator("#navigation").is_visible():
            await self.page.get_by_role("button", name="Menu").click()
        await self.page.locator(".side-menu").get_by_role("link", name=entry, exact=True).click()

    async def scan(self, code: str) -> None:
        """Type a code and Enter as a scanner does. The keys carry one time, so a busy machine adds no pause."""
        browser, now_s = await self.page.context.new_cdp_session(self.page), time.time()
        keys = [{"key": character, "text": character} for character in code]
        for key in (*keys, {"key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13}):
            await browser.send("Input.dispatchKeyEvent", {"type": "keyDown", "timestamp": now_s, **key})
        await browser.detach()

    async def loaded(self) -> None:
        """Until nothing on the page says that it is busy."""
        await self.page.locator(".page[data-shown]").wait_for(state="attached")
        await self.page.wait_for_function("() => !document.querySelector('.busy')", polling=POLL_MS)

    async def intercept(self, pattern: str, handler: Callable[[Route], object]) -> None:
        """Add a route to the open page, and wait until the browser applies it.

        `Page.route` can return before Chromium intercepts a busy page's requests, so the next request may bypass the
        handler. This method sends probe requests until the browser intercepts one.
        """
        await self.page.route(pattern, handler)
        await self.page.route(f"**{PROBE}", lambda route: route.fulfill(body=PROBE))
        async with asyncio.timeout(PATIENCE_MS / 1000):
            await self.page.evaluate(
                "async (probe) => { while (await (await fetch(probe)).text() !== probe); }", PROBE
            )
        await self.page.unroute(f"**{PROBE}")

    async def look(self, name: str) -> None:
        """Check the page with axe in both themes and at two widths, and take screenshots if they are wanted."""
        for scheme in ("light", "dark"):
            await self.page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
            for width in (LAPTOP, PHONE):
                if (width, scheme) not in AXED and not os.environ.get(PICTURES):
                    continue
                await self.page.set_viewport_size({"width": width, "height": 900})
                await self.take_picture(f"{name}-{width}-{scheme}")
                if (width, scheme) not in AXED:
                    continue
                found = await self.violations()
                assert found == [], f"{name}, {scheme}, {width} pixels wide: {found}"
        await self.check_width(name, NARROWEST)
        await self.page.set_viewport_size({"width": LAPTOP, "height": 900})
        await self.page.emulate_media(color_scheme="light", reduced_motion="reduce")

    async def violations(self, rules: Sequence[str] = RULES) -> list[str]:
        """Return the violations that axe finds on the page. `rules` lists either axe's tags or the ids of its rules."""
        options = {"runOnly": list(rules), "passedStyles": "\n".join(PASSED_STYLES)}
        for _ in range(AXE_LOADS_MAX):
            if (result := await self.page.evaluate(RUN_AXE, options)) is not None:
                PASSED_STYLES.update(result["passedStyles"])
                return list(result["violations"])
            await self.page.evaluate(_axe_source())
        raise AssertionError(
            f"{self.page.url} lost axe {AXE_LOADS_MAX} times, so it probably keeps reloading"
        )

    async def check_width(self, name: str, width: int) -> None:
        """Resize the window, and fail if the page then scrolls sideways."""
        await self.page.set_viewport_size({"width": width, "height": 900})
        assert await self.fits_window(), f"{name} is too wide"

    async def fits_window(self) -> bool:
        """Return whether the page fits the window's width. A plot takes a new width a moment after the window does."""
        try:
            if not await self.page.evaluate(FITS_WINDOW):
                await self.page.wait_for_function(FITS_WINDOW, polling=POLL_MS)
        except PlaywrightTimeout:
            return False
        return True

    async def take_picture(self, name: str) -> None:
        """Save a screenshot, if the environment names a folder for them."""
        if folder := os.environ.get(PICTURES):
            await self.page.screenshot(path=Path(folder) / f"{name}.png", full_page=True)
