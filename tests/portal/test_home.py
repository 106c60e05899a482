"""The patient's *Home*: what a first visit downloads, and what the page says if something cannot be loaded."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from playwright.async_api import expect

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles.family import CHILD
from consilium.cli.demo.roles.page import login_link
from consilium.runtime.net.listener import LOOPBACK
from tests.portal.demo import Demo, demo_of
from tests.portal.traffic import counting_proxy
from tests.portal.visitor import Visitor

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

FIRST_CONTENT_BYTES_MAX = 600_000
WHOLE_PAGE_BYTES_MAX = 1_200_000
REQUESTS_MAX = 40
MEDICINES = "[data-section=medicines] .name-of"
APPOINTMENT = "[data-section=appointment]"
MARK_FIRST_CONTENT = f"""
new MutationObserver((_, observer) => {{
  if (!document.querySelector("{MEDICINES}") || !document.querySelector("{APPOINTMENT} li")) return;
  observer.disconnect();
  fetch("/portal.json?first");
}}).observe(document, {{ childList: true, subtree: true }});
"""
"""The page sends a request when the content appears, so the count does not depend on the test's speed."""


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def demo(portal_is_built: None, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Demo]:
    applications = ("claims", "directory", "messages", "prescription", "trials", "visit")
    async with demo_of(tmp_path_factory.mktemp("first-visit"), *applications) as running_demo:
        yield running_demo


async def test_a_first_visit_shows_prescriptions_and_the_appointment_within_its_budget(
    demo: Demo, visitor: Visitor
) -> None:
    page, state = visitor.page, demo.network.state
    role = state.roles["patient"]
    config = await asyncio.to_thread(demo.network.institutions[role.site].node.config)
    await demo.wait_level()
    await page.add_init_script(MARK_FIRST_CONTENT)
    async with counting_proxy(config.rpc.port) as traffic:
        await page.goto(login_link(f"http://{LOOPBACK}:{traffic.port}/", role, state.patient_data))
        await page.get_by_role("link", name="1 unread message").wait_for()
        await visitor.loaded()
        names = await page.locator(MEDICINES).all_inner_texts()
        assert "Ramipril 5 mg" in names
        assert traffic.before("/portal.json?first") <= FIRST_CONTENT_BYTES_MAX
        assert traffic.byte_count <= WHOLE_PAGE_BYTES_MAX
        assert len(traffic.requests) <= REQUESTS_MAX
        await visitor.look("home")
        for width in (1024, 1440):
            await visitor.check_width("home", width)
        await visitor.turn_to("medicines")
        await expect(page.locator("[data-section='medications.current'] .current .name-of")).to_have_text(
            names
        )
        await visitor.turn_to("home")
        for tile, shown in (("Test results", "records"), ("Bills", "bills"), ("Emergency card", "offline")):
            await page.locator("cs-home").get_by_role("link", name=tile).click()
            await page.locator(f".page[data-shown={shown}]").wait_for(state="attached")
            await visitor.loaded()
            await visitor.turn_to("home")
        await page.get_by_label("Language").select_option("de")
        await page.get_by_role("heading", name="Nächster Termin").wait_for()
        await visitor.look("home-german")
        await page.goto("about:blank")


async def test_home_loads_over_http_if_a_proxy_closes_websockets(demo: Demo, visitor: Visitor) -> None:
    await visitor.page.route_web_socket("**/rpc", lambda socket: socket.close())
    await demo.log_in(visitor, "patient", "home")
    await expect(visitor.page.locator(MEDICINES)).to_contain_text(["Ramipril 5 mg"])
    await expect(visitor.page.locator(f"{APPOINTMENT} li")).to_contain_text("Riverside")


async def test_home_claims_no_absence_during_an_outage(demo: Demo, visitor: Visitor) -> None:
    """The child has neither medicines nor an appointment. This test stops the network, so it must be the last."""
    page = visitor.page
    await demo.log_in(visitor, "parent", "home")
    await page.get_by_label("Switch person").select_option(index=1)
    await page.get_by_role("heading", name=CHILD.given).wait_for()
    await page.get_by_text("No upcoming appointment was found.").wait_for()
    await page.get_by_text("You may see only some records, so medicines may be missing.").wait_for()
    await visitor.look("home-child")

    await demo.log_in(visitor, "parent", "home")
    await page.get_by_label("Switch person").wait_for()
    own_site = demo.network.state.roles["parent"].site
    for site in DemoSite:
        if site != own_site:
            await demo.kill(site)
    await page.get_by_label("Switch person").select_option(index=1)
    await page.get_by_text("Not all medicines could be loaded.").wait_for()
    await page.get_by_text("Not all appointments could be loaded.").wait_for()
    await expect(page.locator("main")).not_to_contain_text("no current medicine")
    await expect(page.locator("main")).not_to_contain_text("No upcoming appointment")
    await visitor.look("home-outage")
