"""Follow the tutorial "Your first SMART app" with its own commands and page.

The pinned `fhirclient` replaces `npm install`, and the web server uses a port that the system assigns.
"""

import asyncio
import json
import re
from pathlib import Path

import pytest
from aiohttp import web
from playwright.async_api import expect

from tests.cluster.demo_fixtures import home as home, run
from tests.portal.conftest import (
    QUIET,
    browser_program as browser_program,
    portal_is_built as portal_is_built,
)
from tests.unit.gateway.protocols.smart.hospital import serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

TUTORIAL = (Path(__file__).parents[2] / "docs/tutorials/first-smart-app.md").read_text()
SITE = "http://127.0.0.1:8000"
TIMEOUT_MS = 60_000


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```", TUTORIAL, flags=re.MULTILINE | re.DOTALL)


@pytest.mark.usefixtures("portal_is_built")
async def test_the_tutorial_shows_another_hospitals_chart(home, node_tools, browsers, browser_program):
    async def shell(commands):
        done = await asyncio.to_thread(run, home, f"set -e\n{commands}")
        assert done.returncode == 0, f"{commands}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    start, register, install, show_log = blocks("sh")
    modules = Path(node_tools[1]["NODE_PATH"])
    assert f"fhirclient@{json.loads((modules / 'fhirclient/package.json').read_text())['version']}" in install
    patient = re.search(r"--patient ([0-9a-f]{32})", await shell(start))[1]
    show_log = show_log.replace(" ID", f" {patient}")
    # A reader needs longer to type the next command than the gateway needs to publish its address.
    await shell("until [ -e consilium-demo/node-1/data/gateway.json ]; do sleep 0.1; done")

    async def index(request):
        return web.Response(text=blocks("html")[0], content_type="text/html")

    async with (
        serving([web.get("/index.html", index), web.static("/node_modules", modules)]) as site,
        browsers.for_one_test(browser_program, *QUIET) as browser,
    ):
        endpoint = json.loads((await shell(register.replace(SITE, site))).splitlines()[-1])["url"]
        log_before = await shell(show_log)
        page = await browser.new_page()
        page.set_default_timeout(TIMEOUT_MS)
        await page.goto(f"{site}/index.html?iss={endpoint}")
        await page.get_by_label("Log in as").select_option("Dr. Lee")
        await page.get_by_role("button", name="Log in").click()
        await page.get_by_label("record number or ID").fill(patient)
        await page.get_by_role("button", name="Find the patient").click()
        await expect(page.get_by_role("heading")).to_have_text("Ada Lindqvist", timeout=TIMEOUT_MS)
        allergy = page.get_by_role("listitem").first
        await expect(allergy).to_contain_text("Allergy to penicillin (source: did:", timeout=TIMEOUT_MS)

    staff = (home / "consilium-demo/node-1/staff.txt").read_text()
    doctor = re.search(r"([0-9a-f]{32}) Dr\. Lee", staff)[1]
    assert doctor not in log_before
    async with asyncio.timeout(TIMEOUT_MS / 1_000):
        # The third hospital may be a block behind.
        while doctor not in await shell(show_log):  # noqa: ASYNC110
            await asyncio.sleep(0.2)
