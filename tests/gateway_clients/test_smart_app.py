"""A SMART app in a browser: somebody of a clinic logs in, and sees the chart that a hospital wrote."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.async_api import expect

from consilium.client.wallet.did_document import did_of_identity
from tests.cluster.desk import Desk
from tests.cluster.endpoint import endpoint_of
from tests.gateway_clients.clinic import CLINIC, HOSPITAL, treated
from tests.gateway_clients.smart_app_fixtures import site_of
from tests.portal.browsers import Browsers
from tests.portal.conftest import QUIET, browser_program as browser_program

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

LONG_MS = 60_000


async def test_an_app_shows_a_chart_from_another_institution(
    npm_clients: Path, browsers: Browsers, browser_program: str, tmp_path: Path
) -> None:
    async with treated() as made, site_of(npm_clients) as site:
        desk = Desk(made.cluster, tmp_path)
        at = ("--node", desk.node(CLINIC))
        await desk.run(
            "gateway", "clients", "add", "pulse", *at, "--name", "Pulse", "--redirect", f"{site}/app.html"
        )
        await desk.run("gateway", "staff", "add", "lee", made.lee.hex(), *at, "--name", "Dr Lee")
        async with (
            endpoint_of(made.cluster, CLINIC, None, login={"demo": "true"}, origins=site) as endpoint,
            browsers.for_one_test(browser_program, *QUIET) as browser,
        ):
            page = await browser.new_page()
            page.set_default_timeout(LONG_MS)
            await page.goto(f"{site}/app.html?iss={endpoint.url}")
            await page.get_by_label("Log in as").select_option("lee")
            await page.get_by_role("button", name="Log in").click()
            await page.get_by_label("record number or ID").fill(made.patient)
            await page.get_by_role("button", name="Find the patient").click()
            await expect(page).to_have_title("Pulse: read", timeout=LONG_MS)
            sources = await page.locator("li").all_text_contents()
        hospital = made.cluster.session(HOSPITAL)
        assert sources == [did_of_identity(hospital.chain_id, hospital.identity)] * made.observations
