"""A patient approves SMART's JavaScript client in their portal, finds it in their access log and revokes it."""

import json
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.gateway.shared.charts.openings import RECORDS_MIN
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.endpoint import endpoint_of
from tests.gateway_clients.smart_app_fixtures import site_of
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import STOPPED_ENDPOINTS, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

HOSPITAL, CLINIC = 0, 1
OBSERVATIONS = """async () => {
  const client = await FHIR.oauth2.ready();
  const found = await client.request(`Observation?patient=${client.patient.id}`, { pageLimit: 0, flat: true });
  return found.filter((one) => one.resourceType === "Observation").map((one) => one.code.text);
}"""
SESSION = "async () => (await FHIR.oauth2.ready()).state.tokenResponse"
NAME = "Pulse <b>&amp; {until}"
"""Markup and a placeholder, which the portal must show as they are."""
HL7 = "http://terminology.hl7.org/CodeSystem"


def chart() -> bytes:
    """Return a patient with a general vital sign, two sensitive ones, and many laboratory results."""
    patient = "urn:uuid:00000000-0000-4000-8000-000000000001"
    entries = [
        {"fullUrl": patient, "resource": {"resourceType": "Patient", "name": [{"family": "Lovelace"}]}}
    ]
    for text, category, label in (
        ("Pulse rate", "vital-signs", ""),
        ("Weight at the clinic", "vital-signs", "HIV"),
        ("Weight on the ward", "vital-signs", "PSY"),
        *((f"Glucose {number}", "laboratory", "") for number in range(RECORDS_MIN)),
    ):
        observation = {
            "resourceType": "Observation",
            "status": "final",
            "subject": {"reference": patient},
            "code": {"text": text},
            "category": [{"coding": [{"system": f"{HL7}/observation-category", "code": category}]}],
        }
        if label:
            observation["meta"] = {"security": [{"system": f"{HL7}/v3-ActCode", "code": label}]}
        entries.append({"resource": observation})
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


async def answer_too_late(visitor: Visitor, fhir: str, redirect: str) -> None:
    """Open a request that ends before the patient allows it, and check what the page says."""
    origin, page = fhir.removesuffix("/fhir"), visitor.page
    parameters = {
        "response_type": "code",
        "client_id": "pulse",
        "redirect_uri": redirect,
        "scope": "patient/ServiceRequest.rs?category=sdoh",
        "state": "state-1",
        "aud": fhir,
        "code_challenge": "a" * 43,
        "code_challenge_method": "S256",
    }
    async with aiohttp.ClientSession(origin, raise_for_status=True) as http:
        async with http.get("/smart/authorize", params=parameters, allow_redirects=False) as response:
            request = response.headers["Location"].rpartition("/")[2]
        await visitor.turn_to(f"apps/{request}")
        await expect(page.get_by_label("Orders and referrals, limited to category=sdoh")).to_be_checked()
        (await http.delete(f"/smart/apps/requests/{request}")).release()
    STOPPED_ENDPOINTS.add(origin)  # The browser logs the expected 404 responses as errors.
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_role("button", name="Allow access").click()
    await expect(page.get_by_text("This request has expired")).to_be_focused()


async def test_a_patient_approves_and_revokes_an_app(
    npm_clients: Path, visitor: Visitor, tmp_path: Path
) -> None:
    async with LocalCluster(nodes=2) as cluster, site_of(npm_clients) as site:
        saved: list[Wallet] = []
        ada, bundle = Wallet.create("Ada", "patient"), chart()
        await sdk.fhir.import_bundle(
            cluster.session(HOSPITAL), ada, bundle, cluster.clients, save=saved.append
        )
        desk = Desk(cluster, tmp_path)
        registration = ("--name", NAME, "--redirect", f"{site}/app.html", "--for-patients")
        await desk.run("gateway", "clients", "add", "pulse", "--node", desk.node(CLINIC), *registration)
        async with endpoint_of(cluster, CLINIC, None, origins=site) as endpoint:
            await cluster.wait_level()
            page = visitor.page
            await visitor.save_data()
            await page.goto(f"{site}/app.html?iss={endpoint.url}&offline")
            await visitor.open_file(saved[-1])
            portal = page.url.partition("#")[0]
            await expect(
                page.get_by_role("heading", name=f"Allow {NAME} to read your records?")
            ).to_be_visible()
            await expect(page.get_by_text("decrypts your records for the app, so it can see")).to_be_visible()
            await expect(page.locator("input[name=compartment]:checked")).to_have_count(0)
            await visitor.look("app-consent")
            await page.get_by_label("All kinds of records").first.uncheck()
            await expect(page.get_by_role("button", name="Continue")).to_be_disabled()
            await page.get_by_label("Name, date of birth and address").check()
            await page.get_by_label("Vital signs").press("Space")
            await expect(page.get_by_label("Vital signs")).to_be_focused()
            await page.locator("summary", has_text="Sensitive records").click()
            await page.get_by_label("Records about HIV").check()
            await page.get_by_label("90 days").check()
            await visitor.look("app-consent-parts")
            await page.get_by_role("button", name="Continue").press("Enter")
            await expect(page.get_by_role("dialog")).to_contain_text(
                "general records and records about HIV until"
            )
            await page.get_by_role("button", name="Allow access").press("Enter")

            await expect(page).to_have_title("Pulse: read")
            assert set(await page.evaluate(OBSERVATIONS)) == {"Pulse rate", "Weight at the clinic"}
            before = await page.evaluate(SESSION)
            await page.evaluate("async () => { await (await FHIR.oauth2.ready()).refresh(); }")
            tokens = await page.evaluate(SESSION)
            assert tokens["access_token"] != before["access_token"]
            endpoint.token, patient = tokens["access_token"], f"Patient/{ada.identity.hex()}"
            await endpoint.get(patient)
            await endpoint.get(f"Condition?patient={ada.identity.hex()}", 403)

            await cluster.wait_level()
            other = await visitor.somebody_else()
            await other.page.goto(f"{portal}#/access")
            await other.open_file(saved[-1])
            await expect(other.page.locator("ul.rows p", has_text=NAME).first).to_contain_text(
                "an app that you allowed"
            )
            await other.turn_to("apps")
            await other.look("apps")
            await other.page.get_by_role("button", name="Revoke access").click()
            await other.page.get_by_role("dialog").get_by_role("button", name="Revoke access").click()
            await expect(other.page.get_by_text("its access ended on")).to_be_visible()
            await endpoint.get(patient, 401)
            await answer_too_late(other, endpoint.url, f"{site}/app.html")
            for window in (page, other.page):
                await window.close()
