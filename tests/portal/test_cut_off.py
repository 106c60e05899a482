"""What somebody at work was doing when it was cut off: a code that runs out, a login that the hospital ends, and two
windows with two patients."""

from __future__ import annotations

import asyncio
import re
import time
from pathlib import Path
from typing import Any, Final

import pytest
from playwright.async_api import Page, Route, expect

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.gateway.protocols.smart.provider import LOGOUT
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import request_general_records
from tests.portal.visitor import Visitor
from tests.portal.ward_fixtures import DAY_MS, chart, sign
from tests.unit.gateway.protocols.smart.hospital import RSA, Provider, serving, signed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

CODE_MINUTES: Final = 10
GONE_S: Final = 30
GC_PAUSE_S: Final = 1


def forgive(visitor: Visitor, *statuses: int) -> None:
    """The browser complains of every answer that is a refusal."""
    expected = re.compile(rf"Failed to load resource: .* status of ({'|'.join(map(str, statuses))}) ")
    assert [one for one in visitor.complaints if not expected.match(one)] == []
    visitor.complaints.clear()


async def test_an_emergency_code_expires_for_both_clinicians_and_can_be_renewed(
    two_nodes: Any, visitor: Visitor, tmp_path: Path
) -> None:
    cluster, page = two_nodes, visitor.page
    lee, kim = Wallet.create("Dr Lee", "practitioner"), Wallet.create("Dr Kim", "practitioner")
    async with endpoint_with(cluster, 1, lee, kim):
        for one in (lee, kim):
            until_ms = await cluster.patient.tip_ms() + DAY_MS
            await sdk.credentials.issue(cluster.session(0), one.identity, "licence", until_ms, holder=one)
        await log_in(visitor, cluster, 1, "Dr Lee")
        await visitor.turn_to(f"glass/{cluster.patient.identity.hex()}")
        await page.get_by_role("button", name="A life is in danger").click()
        code = await page.locator(".passcode").inner_text()

        phones = [await visitor.somebody_else() for _ in range(2)]
        for phone in phones:
            await phone.page.goto(f"{page.url.partition('#')[0]}#/sign/{code}")
            await phone.page.get_by_text("A life is in danger").wait_for()
        own, colleague = (phone.page for phone in phones)
        await sign(own, lee, tmp_path)
        await own.get_by_text("Leave this page open until then.").wait_for()

        await cluster.pass_time(minutes=CODE_MINUTES)
        await page.get_by_text("The code has expired, and the chart was not opened.").wait_for()
        await own.get_by_text("it expired after ten minutes").wait_for()
        assert await own.get_by_text("Leave this page open until then.").count() == 0
        await sign(colleague, kim, tmp_path)
        await colleague.get_by_text("it expired after ten minutes").wait_for()

        await page.get_by_role("button", name="A life is in danger").click()
        fresh = await page.locator(".passcode").inner_text()
        assert fresh != code
        for phone in (own, colleague):
            await phone.goto("about:blank")
            await phone.goto(f"{page.url.partition('#')[0]}#/sign/{fresh}")
        await sign(colleague, kim, tmp_path)
        await page.get_by_text("Signed by").wait_for()
        forgive(visitor, 404)

        # The endpoint is silent for a moment: what the colleague signed stands.
        silent, asked = asyncio.Event(), "**/staff/declarations/*"

        async def lose(route: Route) -> None:
            await route.abort()
            silent.set()

        await visitor.intercept(asked, lose)
        await silent.wait()
        await page.unroute(asked)
        await sign(own, lee, tmp_path)
        await page.wait_for_url(re.compile("#/chart/"))
        await page.goto("about:blank")
        visitor.complaints.clear()


async def test_a_draft_survives_when_the_hospital_ends_the_login_session(
    two_nodes: Any, visitor: Visitor
) -> None:
    cluster, page = two_nodes, visitor.page
    provider = Provider(subject="Dr Lee")
    async with serving(provider.routes()) as provider.issuer:
        login = {"issuer": provider.issuer, "client_id": "consilium"}
        async with endpoint_with(
            cluster, 1, Wallet.create("Dr Lee", "practitioner"), login=login
        ) as endpoint:

            async def enter(window: Visitor) -> None:
                await window.page.get_by_role("button", name="I work here").click()
                await window.page.locator("cs-place").wait_for()
                await window.loaded()

            who = cluster.patient.identity.hex()
            other = await visitor.another_window()
            for window in (visitor, other):
                await window.go(cluster, 1)
                await enter(window)
            await other.turn_to(f"chart/{who}")
            await request_general_records(other.page)
            await other.page.get_by_text("The request has been sent to the patient.").wait_for()
            await visitor.turn_to(f"note/{who}")
            await page.get_by_role("textbox").fill("Slept well.")
            await page.get_by_text("Draft saved.").wait_for()

            now_s = int(time.time())
            claims = {"iss": provider.issuer, "aud": "consilium", "sub": "Dr Lee", "iat": now_s, "jti": "j-1"}
            token = signed({**claims, "events": {LOGOUT: {}}}, RSA, "RS256")
            left = f"{endpoint.url.removesuffix('/fhir')}/smart/logout"
            async with endpoint.http.post(left, data={"logout_token": token}) as answer:
                assert answer.status == 200, await answer.text()

            await page.get_by_role("textbox").press_sequentially(" No fever.")
            await page.get_by_text("You were logged out.").wait_for()
            await expect(page.get_by_role("textbox")).to_have_value("Slept well. No fever.")
            await visitor.look("note-over")
            await page.get_by_role("button", name="Log in again").click()
            await other.page.get_by_text("You were logged out.").wait_for()

            await enter(visitor)
            await page.get_by_role("link", name="Continue your note").click()
            await expect(page.get_by_role("textbox")).to_have_value("Slept well.")
            forgive(visitor, 401, 403)


async def test_two_windows_keep_two_patients_data_separate(two_nodes: Any, visitor: Visitor) -> None:
    cluster = two_nodes
    ada, ben = cluster.patient, await cluster.new_patient("Ben")
    clinic = cluster.institution(1).identity
    for one in (ada, ben):
        await sdk.fhir.import_bundle(cluster.session(0), one.wallet, chart(), cluster.clients)
        await sdk.consent.grant(one, clinic, ["TREAT"], not_after_ms=await one.tip_ms() + DAY_MS)
    async with endpoint_with(cluster, 1, Wallet.create("Dr Lee", "practitioner")):
        windows = [visitor, await visitor.another_window()]
        for window, patient in zip(windows, (ada, ben), strict=True):
            await log_in(window, cluster, 1, "Dr Lee")
            await window.turn_to(f"note/{patient.identity.hex()}")
        for words in ("Of {}. ", "Slept well. ", "{} has no fever."):
            for window, name in zip(windows, ("Ada", "Ben"), strict=True):
                await window.page.get_by_role("textbox").press_sequentially(words.format(name))
        await windows[1].page.get_by_text("Draft saved.").wait_for()

        # Somebody goes to the other patient in the middle of a word, and comes back. What is asked about the one is
        # answered when the other is there.
        first, late = windows[0].page, asyncio.Queue[Route](10)
        await first.get_by_role("textbox").press_sequentially(" Eats")
        await windows[0].turn_to(f"note/{ben.identity.hex()}")
        await expect(first.get_by_role("textbox")).to_have_value(re.compile("^Of Ben"))
        about_ada = f"**/staff/unfinished/{ada.identity.hex()}"
        await windows[0].intercept(about_ada, late.put_nowait)
        await first.go_back()
        held = await late.get()
        await windows[0].turn_to(f"note/{ben.identity.hex()}")
        await held.continue_()
        await first.unroute(about_ada)
        await expect(first.get_by_role("textbox")).to_have_value(re.compile("^Of Ben"))
        await first.go_back()
        await expect(first.get_by_role("textbox")).to_have_value("Of Ada. Slept well. Ada has no fever. Eats")

        for window in windows:
            await window.page.get_by_role("button", name="Record in the chart").click()
            await window.page.get_by_text("Recorded in the chart of").wait_for()
        for window, own, other in ((windows[0], "Ada", "Ben"), (windows[1], "Ben", "Ada")):
            await window.page.get_by_role("link", name="To the chart").click()
            await reads(window.page, f"Of {own}. Slept well. {own} has no fever.")
            assert f"Of {other}." not in await window.page.locator("main").inner_html()

        # Each tab says whose chart it is, whatever the page around it does.
        titled = await first.title()
        assert titled == "A B · Consilium"
        await first.evaluate("() => document.querySelector('cs-portal').requestUpdate()")
        await first.evaluate("() => document.querySelector('cs-portal').updateComplete")
        assert await first.title() == titled

        # Whoever reads a hundred charts in a shift has the one in memory that is on the screen, and nobody asks about
        # the others any more. News may come twice at a time.
        twice = "({ source }) => Promise.all([source.refresh(), source.refresh()])"
        await first.locator("cs-workspace").evaluate(twice)
        await first.evaluate("() => { globalThis.left = new WeakRef(document.querySelector('cs-chart')); }")
        await windows[0].turn_to("patients")
        async with asyncio.timeout(GONE_S):
            while await first.evaluate("() => globalThis.left.deref() !== undefined"):
                await asyncio.sleep(GC_PAUSE_S)
                await first.request_gc()
        await windows[1].page.goto("about:blank")  # the chart there would miss the endpoint


async def test_drafts_from_two_windows_on_one_patient_are_merged(two_nodes: Any, visitor: Visitor) -> None:
    cluster, who = two_nodes, two_nodes.patient.identity.hex()
    async with endpoint_with(cluster, 1, Wallet.create("Dr Lee", "practitioner")):
        windows = [visitor, await visitor.another_window()]
        for window in windows:
            await log_in(window, cluster, 1, "Dr Lee")
            await window.turn_to(f"note/{who}")
        first, second = (window.page for window in windows)
        await first.get_by_role("textbox").fill("Slept well.")
        await first.get_by_text("Draft saved.").wait_for()
        await second.get_by_role("textbox").fill("No fever.")
        await second.get_by_text("You also wrote about this patient").wait_for()
        # Somebody ignores the notice. The page merges both drafts in the background when they leave it.
        async with second.expect_response(
            lambda one: one.ok and one.request.method == "POST" and f"/unfinished/{who}" in one.url
        ):
            await windows[1].turn_to("patients")
        await second.get_by_role("link", name="Continue your note").wait_for()

        await first.get_by_role("button", name="Record in the chart").click()
        await first.get_by_text("You also wrote about this patient").wait_for()
        await first.get_by_role("button", name="Merge both drafts").click()
        await expect(first.get_by_role("textbox")).to_have_value("Slept well.\n\nNo fever.")
        await first.get_by_role("button", name="Record in the chart").click()
        await first.get_by_text("Recorded in the chart of").wait_for()
        forgive(visitor, 403, 409)


async def test_locking_the_page_removes_the_wallet_from_the_session(one_node: Any, visitor: Visitor) -> None:
    """Also on a page that everybody may read."""
    page, held = visitor.page, "() => Boolean(document.querySelector('cs-place').session.wallet)"
    await visitor.log_in(one_node, one_node.patient.wallet, "network")
    assert await page.evaluate(held)
    await page.get_by_role("button", name="Lock", exact=True).click()
    await page.get_by_role("button", name="Lock", exact=True).wait_for(state="detached")
    await visitor.loaded()
    assert not await page.evaluate(held)


async def reads(page: Page, text: str) -> None:
    """The note stands in the chart."""
    await page.get_by_role("tab", name="Documents").click()
    note = page.locator("cs-entry", has_text="Progress note")
    await note.locator("summary").first.click()
    await note.get_by_text(text).first.wait_for()
