"""A hospital records what it found. The patient reads it in words and word for word, saves it, and has it erased."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.accounts.database.schema import SCHEMA as ACCOUNTS
from consilium.applications.accounts.database.tables import put_notes
from consilium.client.operations.records.erasure_certificate import verify_certificate
from consilium.database import open_database
from tests.portal.records_fixtures import SCRIPT, chart, saved
from tests.portal.visitor import PATIENCE_MS, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

FILM_BYTES = 5_000_000
"""More than a page reads without being asked."""
HOLD_CHART = """() => {
  const released = new Promise((resolve) => { window.releaseChart = resolve; });
  const post = Worker.prototype.postMessage;
  Worker.prototype.postMessage = function (...parts) {
    if (JSON.stringify(parts[0]).includes('"known"')) released.then(() => post.apply(this, parts));
    else post.apply(this, parts);
  };
}"""
"""Keeps the chart's worker from decrypting anything until the test calls `releaseChart`."""
MENU = [
    "Home",
    "Appointments",
    "Messages",
    "Medicines",
    "Records",
    "Sharing",
    "Bills",
    "Settings",
]


async def test_a_patient_reads_saves_and_erases_their_records(
    consilium_cluster: Any, visitor: Visitor
) -> None:
    page, ward, ada = visitor.page, consilium_cluster.session(0), consilium_cluster.patient
    recorded = json.loads(chart())["entry"]
    await sdk.fhir.import_bundle(ward, ada.wallet, chart(), consilium_cluster.clients)
    await visitor.go(consilium_cluster)
    await page.evaluate(HOLD_CHART)
    await visitor.open_file(ada.wallet)
    attention = page.locator("[data-section=attention]")
    await attention.get_by_role("link", name="New records").wait_for()
    await page.evaluate("releaseChart()")
    await expect(attention.get_by_role("listitem")).to_contain_text([re.compile("New test results.*Weight")])
    assert "Depression" not in await attention.inner_text()
    await attention.get_by_role("link", name="New test results").click()
    await page.get_by_role("tab", name="Results", selected=True).wait_for()

    await visitor.turn_to("records")
    await page.locator("cs-entry").get_by_text("154 lb").wait_for()
    await page.get_by_text("Sensitive: mental health").wait_for()
    await visitor.look("records")
    await page.get_by_label("Show sensitive entries too").uncheck()
    assert await page.get_by_text("Depression").count() == 0
    await page.get_by_role("tab", name="Results").click()
    await page.get_by_role("button", name="Weight").click()
    await page.get_by_role("img", name="Weight").wait_for()
    await page.get_by_role("link", name="Vaccinations").click()
    await page.get_by_text(f"Influenza {SCRIPT}").click()
    await page.get_by_text("Original record (FHIR)").click()
    assert json.loads(await page.locator("pre").inner_text()) == recorded[3]["resource"]

    await visitor.turn_to("home")
    await expect(page.locator("#navigation a")).to_have_text(MENU)
    await expect(attention).to_contain_text("Nothing needs your attention.")
    assert await page.get_by_text("Depression").count() == 0
    await page.get_by_text("These records list no current medicine.").wait_for()
    await visitor.look("home")
    await page.get_by_role("link", name="Conditions and allergies").click()
    await page.get_by_label("Show sensitive entries too").check()
    await page.locator("[data-section='problems.current']").get_by_text("Depression").wait_for()
    await page.get_by_role("link", name="Vaccinations").click()
    await page.get_by_role("heading", name="My vaccinations").wait_for()

    await page.get_by_role("link", name="More", exact=True).click()
    await page.get_by_role("link", name="My genes").wait_for()
    await page.get_by_role("link", name="Download").click()
    await page.get_by_role("button", name="Save the FHIR file").wait_for()
    await visitor.look("download")
    bundle = json.loads((await saved(visitor, "Save the FHIR file")).read_bytes())
    assert sorted(bundle["entry"], key=lambda one: str(one["fullUrl"])) == recorded
    text = (await saved(visitor, "Save the page")).read_text("utf-8")
    assert "Influenza &lt;img src=x" in text
    assert "<img" not in text

    await visitor.turn_to("records")
    await page.get_by_text(f"Influenza {SCRIPT}").click()
    await page.get_by_role("link", name="Have it erased").click()
    await page.get_by_role("button", name="Erase this entry").click()
    await visitor.look("erasing")
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Erase it for ever").click()
    await page.get_by_text("Erased: no one can open it any more").wait_for()
    await visitor.loaded()
    await visitor.look("erase")
    certificate = await saved(visitor, "Save the certificate")
    proved = verify_certificate(certificate.read_bytes(), consilium_cluster.genesis)
    assert (proved.patient, proved.outcome, len(proved.records or ())) == (ada.identity, "carried-out", 1)
    assert [one.reader for one in proved.recipients] == [ada.identity]
    await visitor.turn_to("records")
    await page.locator("cs-entry").get_by_text("154 lb").wait_for()
    await expect(page.get_by_text("Influenza")).to_have_count(0, timeout=PATIENCE_MS)


@asynccontextmanager
async def retention_rules(institution: Any, *applications: str) -> AsyncIterator[None]:
    """Declare retention rules, and withdraw them afterwards, because other tests share the network."""
    try:
        for application in applications:
            await sdk.erasure.retain(institution, application, "legal-obligation", period_ms=86_400_000)
        yield
    finally:
        for application in applications:
            await sdk.erasure.retain(institution, application, "legal-obligation", period_ms=0)


def add_payment_note(cluster: Any, patient: bytes) -> None:
    with open_database(cluster.nodes[0].config(), cluster.institution(0)) as database:
        database.prepare(ACCOUNTS)
        with database.write() as transaction:
            put_notes(transaction, {b"payment": "An invoice"}, patient)


async def test_a_patient_downloads_a_video_keeps_a_record_and_erases_everything(
    one_node: Any, visitor: Visitor, tmp_path: Path
) -> None:
    page, ward, ada = visitor.page, one_node.session(0), one_node.patient
    film = tmp_path / "film.bin"
    film.write_bytes(bytes(range(250)) * (FILM_BYTES // 250))
    await sdk.files.send(ward, ada.identity, film)
    imported = await sdk.fhir.import_bundle(ward, ada.wallet, chart(), one_node.clients)
    await sdk.erasure.request(
        ward, "no-longer-needed", patient=ada.identity, record_ids=[imported.records[1]]
    )

    await visitor.log_in(one_node, ada.wallet, "records")
    await page.get_by_role("tab", name="Documents").click()
    await page.locator("cs-entry summary", has_text="film.bin").click()
    assert (await saved(visitor, "Save the file")).read_bytes() == film.read_bytes()

    await visitor.turn_to("erase")
    await page.get_by_text("Not erased yet: you can object until").wait_for()
    await page.get_by_role("button", name="Object: keep it").click()
    await page.get_by_role("dialog").get_by_role("button", name="Object: keep it").click()
    await page.get_by_text("Not erased: you objected.").wait_for()
    await asyncio.to_thread(add_payment_note, one_node, ada.identity)
    async with retention_rules(ward, "accounts", "claims"):
        await page.get_by_role("button", name="Erase everything …").click()
        await page.get_by_label("I understand").check()
        await page.get_by_role("button", name="Erase everything for ever").click()
        await page.get_by_text("Erased, apart from what must be kept.").wait_for()
    destroyed, kept = (
        page.locator(f"cs-erase section:has(h4:text-is('{title}'))") for title in ("Destroyed", "Kept")
    )
    await kept.get_by_text("keeps notes on payments until").wait_for()
    await destroyed.get_by_text("All entries in the chart, including the sensitive ones.").wait_for()
    await destroyed.get_by_text("has kept no bills and insurance data").wait_for()
    await visitor.turn_to("records")
    await page.get_by_text("There is nothing here yet.").wait_for()
