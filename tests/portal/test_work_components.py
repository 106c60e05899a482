"""The shared components of work pages, in a browser whose requests the test answers."""

from __future__ import annotations

import csv
import io
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Page, Route, expect

from tests.portal import mounted
from tests.portal.browsers import Browsers
from tests.portal.conftest import QUIET
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.integration, pytest.mark.timeout(180), pytest.mark.extended]

FRAME = """<!doctype html><html lang="en"><title>Items</title><link rel="stylesheet" href="/style.css">
<meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<main class="frame wide"><div><h1>Items</h1><div class="page" data-shown="items"></div></div></main>
<script type="module" src="/mounted.js"></script>"""
AWKWARD_ITEMS = [
    {"name": '=HYPERLINK("x")', "code": "00123", "day": "2026-01-01", "amount": -5.5, "status": "Denied"},
    {"name": 'Zoë "Z", <b>Ng</b>\nJr', "code": "1E5", "day": None, "amount": 1200, "status": "Denied"},
    {"name": " @SUM(A1)", "code": "9521001123457", "day": "2025-12-31", "amount": 90, "status": "Denied"},
]
PLAIN_ITEMS = [
    {"name": f"Patient {n}", "code": f"A{n}", "day": "2026-03-04", "amount": 100 + n, "status": "Open"}
    for n in range(57)
]


@dataclass
class FakeGateway:
    """Records writes, and answers them with the queued `failures` first."""

    bundle: Path
    items: list[dict[str, Any]] = field(default_factory=lambda: [*AWKWARD_ITEMS, *PLAIN_ITEMS])
    failures: list[dict[str, Any]] = field(default_factory=list)
    writes: list[tuple[str, Any]] = field(default_factory=list)

    async def answer(self, route: Route) -> None:
        request, path = route.request, route.request.url.removeprefix("http://localhost")
        if request.method == "POST":
            self.writes.append((request.headers["idempotency-key"], request.post_data_json))
            await route.fulfill(**(self.failures.pop(0) if self.failures else {"json": {}}))
        elif path == "/":
            await route.fulfill(body=FRAME, content_type="text/html")
        elif path == "/apps/permissions":
            await route.fulfill(json={"permissions": ["example.pay"]})
        elif path == "/apps/example/items":
            await route.fulfill(json=[{"id": index, **item} for index, item in enumerate(self.items)])
        else:
            await route.fulfill(path=self.bundle / path.lstrip("/"))


def rejection(text: str, name: str = "") -> dict[str, Any]:
    return {"status": 422, "json": {"issue": [{"details": {"text": text}, "expression": [name]}]}}


@pytest.fixture(scope="module")
def bundle(portal_is_built: None, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("work-page")
    mounted.build_bundle(folder, "work_page.ts")
    return folder


@pytest.fixture
def gateway(bundle: Path) -> FakeGateway:
    return FakeGateway(bundle)


@pytest_asyncio.fixture(loop_scope="session")
async def clerk(
    browsers: Browsers, browser_program: str, gateway: FakeGateway, tmp_path: Path
) -> AsyncIterator[Visitor]:
    """A user west of Greenwich, where a date that is read as UTC would show as the day before."""
    async with browsers.for_one_test(browser_program, *QUIET) as browser:
        context = await browser.new_context(locale="en-GB", timezone_id="America/Chicago")
        await context.route("**/*", gateway.answer)
        visitor = Visitor(await context.new_page(), tmp_path)
        await visitor.page.goto("http://localhost/")
        await visitor.page.get_by_role("table").wait_for()
        yield visitor
        assert [one for one in visitor.complaints if "Failed to load resource" not in one] == []


async def exported(page: Page) -> bytes:
    async with page.expect_download() as download:
        await page.get_by_role("button", name="Export CSV").click()
    return (await (await download.value).path()).read_bytes()


async def test_a_worklist_pages_sorts_and_filters(clerk: Visitor) -> None:
    page, names = clerk.page, clerk.page.get_by_role("rowheader")
    await expect(names).to_have_count(25)
    await page.get_by_role("button", name="Next").click()
    await page.get_by_role("button", name="Next").click()
    await expect(names).to_have_count(10)

    await page.get_by_role("button", name="Amount").click()
    await expect(page.locator("td[data-label=Amount]").nth(1)).to_have_text("US$90.00")
    await page.get_by_role("button", name="Amount").click()
    await expect(page.locator("td[data-label=Amount]").first).to_have_text("US$1,200.00")

    await page.get_by_label("Status").select_option("Denied")
    await page.get_by_role("button", name="Day").click()
    await expect(page.locator("td[data-label=Day]")).to_have_text(["31 December 2025", "1 January 2026", ""])
    await clerk.look("worklist")

    await page.get_by_label("Search").fill("NG zoe")
    await expect(names).to_have_text(['Zoë "Z", <b>Ng</b> Jr'])
    await page.get_by_label("Search").fill("nobody")
    await page.get_by_role("button", name="Clear filters").click()
    await expect(page.get_by_text("60 items.")).to_be_visible()
    await expect(page.get_by_label("Status")).to_have_value("")


async def test_the_csv_export_has_all_matching_rows_and_escapes_spreadsheet_formulas(clerk: Visitor) -> None:
    assert (await exported(clerk.page)).count(b"\r\n") == 61
    await clerk.page.get_by_label("Status").select_option("Denied")
    content = await exported(clerk.page)
    assert content.startswith(b"\xef\xbb\xbf")
    assert list(csv.reader(io.StringIO(content.decode("utf-8-sig"), newline=""))) == [
        ["Patient", "Code", "Day", "Amount", "Status"],
        ['\'=HYPERLINK("x")', "'00123", "2026-01-01", "-5.5", "Denied"],
        ['Zoë "Z", <b>Ng</b>\nJr', "'1E5", "", "1200", "Denied"],
        ["' @SUM(A1)", "'9521001123457", "2025-12-31", "90", "Denied"],
    ]


async def test_a_negative_number_in_a_text_column_is_exported_unchanged(
    clerk: Visitor, gateway: FakeGateway
) -> None:
    codes = ("-3.2", "-1+1", "-007")
    gateway.items = [PLAIN_ITEMS[0] | {"code": code} for code in codes]
    await clerk.page.reload()
    await expect(clerk.page.get_by_role("rowheader")).to_have_count(len(codes))
    rows = csv.DictReader(io.StringIO((await exported(clerk.page)).decode("utf-8-sig"), newline=""))
    assert [row["Code"] for row in rows] == ["-3.2", "'-1+1", "'-007"]


async def test_a_row_action_works_by_keyboard_and_keeps_the_filter(
    clerk: Visitor, gateway: FakeGateway
) -> None:
    page = clerk.page
    await page.get_by_label("Status").select_option("Open")
    await page.get_by_role("link", name="Patient 0").focus()
    for key in ("ArrowDown", "Tab", "Enter"):
        await page.keyboard.press(key)
    await expect(page.get_by_text("Paid Patient 1.")).to_be_focused()
    await expect(page.get_by_text("57 of 60 items.")).to_be_visible()

    gateway.items = []
    await page.get_by_role("button", name="Pay: Patient 0").click()
    await expect(page.get_by_text("There are no items.")).to_be_visible()


async def test_a_form_lists_its_errors_and_sends_nothing(clerk: Visitor, gateway: FakeGateway) -> None:
    page, summary = clerk.page, clerk.page.locator(".error-summary")
    await page.get_by_label("Search").fill("Patient 56")
    await page.get_by_label("Disputed amount").fill("1,200")
    await page.get_by_label("Letter").set_input_files(
        {"name": "a", "mimeType": "text/plain", "buffer": bytes(10_001)}
    )
    await page.get_by_role("button", name="Send").click()
    await expect(summary).to_be_focused()
    await expect(summary.get_by_role("link")).to_have_text(
        [
            "Enter a value for “Reason”.",
            "“Disputed amount” must be a number, such as 12 or 12.5.",
            "The file must be no larger than 0.01 MB.",
        ]
    )
    await clerk.look("form-errors")
    await summary.get_by_role("link").nth(1).click()
    await expect(page.get_by_label("Disputed amount")).to_be_focused()
    assert gateway.writes == []


async def test_a_form_reuses_its_idempotency_key_until_the_server_accepts_or_rejects_it(
    clerk: Visitor, gateway: FakeGateway
) -> None:
    page, send = clerk.page, clerk.page.get_by_role("button", name="Send")
    await page.evaluate("() => { const set = setTimeout; window.setTimeout = (run) => set(run); }")
    gateway.failures = [*[{"status": 503}] * 4, rejection("The amount exceeds the claim.", "amount")]
    await page.get_by_label("Reason").fill("Not a duplicate")
    await page.get_by_label("Disputed amount").fill("12,5")
    await page.get_by_label("Letter").set_input_files(
        {"name": "a", "mimeType": "text/plain", "buffer": b"Dear"}
    )
    await send.click()
    await page.get_by_text("The server did not confirm the request.").wait_for()
    await send.click()
    await page.get_by_role("link", name="The amount exceeds the claim.").wait_for()
    await expect(page.get_by_label("Disputed amount")).to_have_attribute("aria-invalid", "true")
    await send.click()
    await page.get_by_text("Appeal sent.").wait_for()

    keys = [key for key, _ in gateway.writes]
    assert keys[:5] == [keys[0]] * 5
    assert keys[5] != keys[0]
    assert gateway.writes[5][1] == {"reason": "Not a duplicate", "amount": 12.5, "letter": "Dear"}
    await expect(page.get_by_label("Reason")).to_have_value("")


async def test_a_scanner_works_wherever_the_focus_is(clerk: Visitor, gateway: FakeGateway) -> None:
    page = clerk.page
    gateway.failures = [rejection("This pack was recalled.")]
    await page.get_by_role("button", name="Pay: Patient 0").focus()
    for serial, separator in (("A1", "Control+BracketRight"), ("A2", "F8")):
        await page.keyboard.type(f"]d2010952100112345721{serial}")
        await page.keyboard.press(separator)
        await page.keyboard.type("10LA26\n")
    await page.get_by_text("Received.").wait_for()

    assert [body for _, body in gateway.writes] == [
        {"code": f"]d2010952100112345721{serial}\x1d10LA26"} for serial in ("A1", "A2")
    ]
    assert len({key for key, _ in gateway.writes}) == 2
    await expect(page.get_by_role("alert")).to_contain_text(
        "This pack was recalled. ]d2010952100112345721A1␝10LA26"
    )
    await expect(page.get_by_label("Pack")).to_be_focused()
