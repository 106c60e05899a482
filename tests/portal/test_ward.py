"""Two clinicians break the glass on two devices. One writes a note, has to leave in the middle, and finds it again."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.client.wallet import Wallet
from tests.portal.at_work import endpoint_with, lock, log_in
from tests.portal.charts import open_section
from tests.portal.visitor import Visitor
from tests.portal.ward_fixtures import DAY_MS, chart, sign

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_two_clinicians_use_break_glass_access_and_no_note_is_lost(
    two_nodes: Any, visitor: Visitor, tmp_path: Path
) -> None:
    cluster, page = two_nodes, visitor.page
    ada = cluster.patient
    await sdk.fhir.import_bundle(cluster.session(0), ada.wallet, chart(), cluster.clients)
    lee, kim = Wallet.create("Dr Lee", "practitioner"), Wallet.create("Dr Kim", "practitioner")
    async with endpoint_with(cluster, 1, lee, kim):
        for one in (lee, kim):
            until_ms = int(time.time() * 1_000) + DAY_MS
            await sdk.credentials.issue(cluster.session(0), one.identity, "licence", until_ms, holder=one)

        await log_in(visitor, cluster, 1, "Dr Lee")
        await visitor.turn_to(f"glass/{ada.identity.hex()}")
        await visitor.look("glass")
        await page.get_by_role("button", name="A life is in danger").click()
        code = await page.locator(".passcode").inner_text()
        await visitor.look("glass-code")
        await sign(page, lee, tmp_path)

        phone = await visitor.somebody_else()
        await phone.page.goto(f"{page.url.partition('#')[0]}#/sign/{code}")
        await phone.page.get_by_text("A life is in danger").wait_for()
        await phone.look("sign")
        await sign(phone.page, kim, tmp_path)
        await phone.page.get_by_text("Signed.").wait_for()
        await page.wait_for_url(re.compile("#/chart/"))
        await page.get_by_text("Penicillin").first.wait_for()
        await page.locator(".chart-header").get_by_text("It ends on").wait_for()

        await page.get_by_role("button", name="Write a note").click()
        await page.get_by_role("textbox").fill("Slept well.")
        await page.get_by_text("Draft saved.").wait_for()
        await visitor.look("note")
        await page.get_by_role("textbox").press_sequentially(" No fever.")
        await lock(visitor)
        assert await page.evaluate("() => localStorage.length + sessionStorage.length") == 0

        await log_in(visitor, cluster, 1, "Dr Lee")
        await page.get_by_role("link", name="Continue your note about Ada Byron").click()
        await expect(page.get_by_role("textbox")).to_have_value("Slept well. No fever.")
        await page.get_by_role("button", name="Record in the chart").click()
        await page.get_by_text("Recorded in the chart of Ada Byron").wait_for()
        await page.get_by_role("button", name="Close", exact=True).click()
        await open_section(page, "documents")
        await page.get_by_text("Progress note").first.wait_for()
