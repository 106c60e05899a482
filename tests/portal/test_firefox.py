"""The main path in Firefox: log in, open a chart, see the allergies, and open a result and two documents.

The demo's guided path runs in Firefox too. That test is in `test_demo.py`, so that it shares the demo.
"""

from __future__ import annotations

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from tests.portal.at_work import endpoint_with
from tests.portal.charts import PATIENT, allergy, document, import_chart, pdf
from tests.portal.firefox import ELEMENT, Firefox, firefox, needs_firefox
from tests.portal.visitor import CHEAP, PASSPHRASE

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400), needs_firefox, pytest.mark.extended]

DAY_MS = 86_400_000
CLINIC = 1
POTASSIUM = {
    "resourceType": "Observation",
    "status": "final",
    "subject": PATIENT,
    "code": {"text": "Potassium"},
    "effectiveDateTime": "2026-10-14T08:05:00Z",
    "valueQuantity": {"value": 6.9, "unit": "mmol/L"},
}


async def read_chart(browser: Firefox, address: str) -> None:
    await browser.find("//cs-place")
    await browser.send("execute/sync", script="location.hash = arguments[0]", args=[address])
    await browser.click("//*[@id='tab-allergies']")
    await browser.find("//*[@data-section='allergies.current'][contains(., 'Penicillin')]")
    await browser.click("//*[@id='tab-results']")
    await browser.click("//*[@data-section='tests']//tr[contains(., 'Potassium')]//button")
    await browser.find("//*[@data-section='tests']//*[@aria-expanded='true' or @open]")
    await browser.find("//*[@data-section='tests'][contains(., '6.9 mmol/L')]")
    await browser.click("//*[@id='tab-documents']")
    await browser.click("//cs-entry//summary[contains(., 'Discharge summary')]")
    await browser.find("//*[@class='pdf-page'][canvas[@data-drawn]][contains(., 'Halve the digoxin')]")
    await browser.click("//cs-entry//summary[contains(., 'Cardiology')]")
    await browser.send("frame", id={ELEMENT: await browser.find("//iframe[@style]")})
    await browser.find("//b[.='six weeks']")
    await browser.send("frame", id=None)


async def test_a_clinician_and_a_patient_read_a_chart(two_nodes, portal_is_built, tmp_path) -> None:
    cluster, ada = two_nodes, two_nodes.patient
    await import_chart(
        cluster,
        allergy("Penicillin"),
        POTASSIUM,
        document("Discharge summary", "application/pdf", pdf("Halve the digoxin")),
        document("Cardiology", "text/html", b"<p>Repeat the echo in <b>six weeks</b>.</p>"),
    )
    clinic = cluster.institution(CLINIC).identity
    await sdk.consent.grant(ada, clinic, ["TREAT"], not_after_ms=await ada.tip_ms() + DAY_MS)
    (tmp_path / "ada.wallet").write_bytes(ada.wallet.sealed(PASSPHRASE, CHEAP))
    portals = [
        client.urls[0].removesuffix("/rpc").replace("127.0.0.1", "localhost") for client in cluster.clients
    ]
    lee = Wallet.create("Dr Lee", "practitioner")
    async with endpoint_with(cluster, CLINIC, lee), firefox(tmp_path) as browser:
        await browser.send("url", url=portals[CLINIC])
        await browser.click("//button[contains(., 'I work here')]")
        await browser.click("//option[contains(., 'Dr Lee')]")
        await browser.click("//button[contains(., 'Log in')]")
        await read_chart(browser, f"#/chart/{ada.identity.hex()}")

        await browser.send("url", url=portals[0])
        await browser.click("//button[contains(., 'I have a wallet file')]")
        await browser.type("//input[@type='file']", str(tmp_path / "ada.wallet"))
        await browser.type("//input[@type='password']", PASSPHRASE)
        await browser.click("//button[normalize-space()='Open']")
        await read_chart(browser, "#/records")
