"""A minimal WebDriver client for the distribution's Firefox. Playwright drives only its own patched build."""

from __future__ import annotations

import asyncio
import re
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from consilium.runtime.retry import Retry
from tests.portal.visitor import PATIENCE_MS

PROGRAM = shutil.which("firefox-esr") or shutil.which("firefox")
DRIVER = shutil.which("geckodriver")
needs_firefox = pytest.mark.skipif(
    PROGRAM is None or DRIVER is None,
    reason="Firefox or geckodriver is not installed; .ci/install-tools installs both",
)
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
"""The key of an element's id in the WebDriver protocol."""
FIND_POLL = Retry(first_s=0.1, max_s=0.5, within_s=PATIENCE_MS / 1000)
PREFERENCES = {
    "intl.accept_languages": "en-GB",
    # The rest save CPU time: Firefox uses one process for all pages, draws few frames, and does no unneeded work.
    "fission.autostart": False,
    "dom.ipc.processCount": 1,
    "dom.ipc.keepProcessesAlive.web": 1,
    "dom.ipc.processPrelaunch.enabled": False,
    "browser.tabs.remote.separatePrivilegedContentProcess": False,
    "extensions.webextensions.remote": False,
    "network.process.enabled": False,
    "media.rdd-process.enabled": False,
    "browser.newtab.preload": False,
    "browser.newtabpage.enabled": False,
    "browser.cache.disk.enable": False,
    "browser.ml.enable": False,
    "browser.translations.enable": False,
    "extensions.formautofill.addresses.enabled": False,
    "extensions.formautofill.creditCards.enabled": False,
    "places.history.enabled": False,
    "reader.parse-on-load.enabled": False,
    "javascript.options.ion": False,
    "javascript.options.wasm_optimizingjit": False,
    "layout.frame_rate": 4,
    "ui.prefersReducedMotion": 1,
    "ui.caretBlinkTime": 0,
}


class Firefox:
    """A WebDriver session. Methods take an XPath expression, and wait until an element matches it."""

    def __init__(self, http: aiohttp.ClientSession, url: str) -> None:
        self._http = http
        self.url = url

    async def send(self, path: str, **body: Any) -> Any:
        async with self._http.post(f"{self.url}/{path}", json=body) as response:
            value = (await response.json())["value"]
            assert response.ok, f"{path} {body}: {value['message']}"
            return value

    async def open(self, address: str) -> None:
        await self.send("url", url=address)

    async def find(self, xpath: str) -> str:
        # The driver's own wait stays with one document, so it would miss the page that follows a login's redirects.
        elements = await FIND_POLL.poll(lambda: self.send("elements", using="xpath", value=xpath), bool)
        assert elements, f"no element matches {xpath}"
        return elements[0][ELEMENT]

    async def attribute(self, xpath: str, name: str) -> str:
        arguments = [{ELEMENT: await self.find(xpath)}, name]
        return await self.send(
            "execute/sync", script="return arguments[0].getAttribute(arguments[1])", args=arguments
        )

    async def click(self, xpath: str) -> None:
        await self.send(f"element/{await self.find(xpath)}/click")

    async def type(self, xpath: str, text: str) -> None:
        await self.send(f"element/{await self.find(xpath)}/value", text=text)

    async def choose(self, xpath: str) -> None:
        """Select an option."""
        await self.click(xpath)

    async def upload(self, xpath: str, file: Path) -> None:
        await self.type(xpath, str(file))


@asynccontextmanager
async def firefox(folder: Path) -> AsyncIterator[Firefox]:
    """Run a headless Firefox with a new profile in `folder`. The system assigns the ports."""
    options = ("--port", "0", "--websocket-port", "0", "--profile-root", str(folder))
    process = await asyncio.create_subprocess_exec(DRIVER, *options, stdout=asyncio.subprocess.PIPE)
    draining = None
    try:
        address = re.search(r"Listening on (\S+)", (await process.stdout.readline()).decode())[1]
        draining = asyncio.create_task(process.stdout.read())
        async with aiohttp.ClientSession() as http:
            browser = Firefox(http, f"http://{address}")
            capabilities = {
                "moz:firefoxOptions": {
                    "binary": PROGRAM,
                    "args": ["-headless"],
                    "prefs": PREFERENCES,
                },
            }
            session = await browser.send("session", capabilities={"alwaysMatch": capabilities})
            browser.url += f"/session/{session['sessionId']}"
            try:
                yield browser
            finally:
                (await http.delete(browser.url)).release()
    finally:
        process.terminate()
        await process.wait()
        if draining:
            draining.cancel()
