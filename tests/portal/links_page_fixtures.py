"""Fixtures and sample data that `test_links_page.py` shares with other test modules."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import Any

from consilium import sdk
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from tests.portal.records_fixtures import SCRIPT, chart, saved, wait_for_log_entry
from tests.portal.visitor import Visitor

DAY_MS = 86_400_000
KEPT = """async () => [localStorage.length, sessionStorage.length, document.cookie.length,
  (await indexedDB.databases()).length, (await caches.keys()).length]"""
"""How much a page has left in the browser, in each place where it could."""
PDF = b"%PDF-1.4 of a letter"


def findings() -> bytes:
    """What a doctor looks for first, and what is no longer so."""
    subject = {"reference": "urn:uuid:00000000-0000-4000-8000-000000000001"}

    def allergy(name: str, state: str) -> dict[str, Any]:
        system = "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical"
        return {
            "resourceType": "AllergyIntolerance",
            "patient": subject,
            "code": {"text": name},
            "clinicalStatus": {"coding": [{"system": system, "code": state}]},
        }

    def letter(name: str, media: str, content: bytes) -> dict[str, Any]:
        attachment = {"contentType": media, "data": b64encode(content).decode()}
        return {
            "resourceType": "DocumentReference",
            "status": "current",
            "subject": subject,
            "type": {"text": name},
            "content": [{"attachment": attachment}],
        }

    def medicine(name: str, status: str, day: str, **more: Any) -> dict[str, Any]:
        return {
            "resourceType": "MedicationRequest",
            "status": status,
            "intent": "order",
            "subject": subject,
            "medicationCodeableConcept": {"text": name},
            "authoredOn": day,
            **more,
        }

    resources = [
        {"resourceType": "Patient", "birthDate": "1966-02-01"},
        medicine("Ramipril", "active", "2025-01-01"),
        medicine("Ibuprofen", "active", "2024-01-01"),
        medicine("Ibuprofen", "stopped", "2025-01-01"),
        medicine("Aspirin", "active", "2025-01-01", doNotPerform=True),
        allergy("Penicillin", "active"),
        allergy("Cow milk", "resolved"),
        letter("Discharge letter", "text/plain", b"Dear colleague"),
        letter("Scan", "application/pdf", PDF),
    ]
    entries = [
        {"fullUrl": f"urn:uuid:00000000-0000-4000-8000-{number:012}", "resource": resource}
        for number, resource in enumerate(resources, 1)
    ]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


async def share_by_link(cluster: Any, visitor: Visitor, *, checks_layout: bool = True) -> None:
    """Check that a patient can share their chart by a link, and that a guest can open it."""

    async def look(window: Visitor, name: str) -> None:
        if checks_layout:
            await window.look(name)

    page, ada = visitor.page, cluster.patient
    ward = cluster.session(0)
    for bundle in (chart(), findings()):
        await sdk.fhir.import_bundle(ward, ada.wallet, bundle, cluster.clients)

    await visitor.log_in(cluster, ada.wallet, "links")
    await page.get_by_role("button", name="Make a link").click()
    dialog = page.get_by_role("dialog")
    await dialog.get_by_label("Who is it for?").fill("Dr Miller")
    await dialog.get_by_label("Your name").fill("Ada Lovelace")
    await dialog.get_by_text("They can read your general records until").wait_for()
    await dialog.get_by_text("3 sensitive records stay closed").wait_for()
    await look(visitor, "links-make")
    await dialog.get_by_role("button", name="Make the link").click()
    await page.get_by_role("heading", name="Tell them the passcode").wait_for()
    await look(visitor, "links-one")
    address = await page.locator("p.code").inner_text()
    passcode = await page.locator("p.passcode span").first.inner_text()
    assert passcode.replace(" ", "") not in address

    doctor = await visitor.somebody_else()
    phone = doctor.page
    await phone.goto(address)
    await phone.get_by_label("Passcode").wait_for()
    await phone.get_by_label("Passcode").fill("1" if passcode != "1" else "2")
    await phone.keyboard.press("Enter")
    await phone.get_by_text("4 more tries").wait_for()
    await look(doctor, "open")
    await phone.context.set_offline(True)
    await phone.get_by_label("Passcode").fill(passcode)
    await phone.keyboard.press("Enter")
    await phone.get_by_text("There is no answer.").wait_for()
    await phone.context.set_offline(False)
    assert all("ERR_INTERNET_DISCONNECTED" in one for one in visitor.complaints)
    visitor.complaints.clear()
    await phone.get_by_label("Passcode").fill(passcode)
    await phone.keyboard.press("Enter")
    await phone.get_by_role("heading", name="Health records of").wait_for()
    await phone.get_by_text("154 lb").first.wait_for()
    await phone.wait_for_function("() => !document.querySelector('.busy')")
    await phone.get_by_text("born 1 February 1966").wait_for()
    current = phone.locator(".current .name-of")
    assert await current.all_inner_texts() == ["Ibuprofen", "Ramipril", f"Influenza {SCRIPT}", "Penicillin"]
    disputed = phone.locator(".current li", has_text="Ibuprofen").locator("[data-warning=contradiction]")
    assert "stopped" in (await disputed.inner_text()).lower()
    await phone.locator(".negated li", has_text="Aspirin").get_by_text("Do not give").wait_for()
    await look(doctor, "open-records")
    assert await phone.get_by_text("Depression").count() == 0  # it is sensitive
    async with phone.expect_download() as saving:
        await phone.get_by_role("button", name="Save as a file").click()
    assert "Health records of" in (await (await saving.value).path()).read_text("utf-8")
    assert await phone.evaluate(KEPT) == [0] * 5

    await wait_for_log_entry(visitor, "records through a link")
    await page.get_by_role("button", name="Dr Miller").first.wait_for()
    await visitor.turn_to("sharing")
    await page.get_by_text("Dr Miller can read your general records until").wait_for()
    await visitor.turn_to("links")
    await page.get_by_text("Opened once, on").wait_for()
    await look(visitor, "links")
    await page.get_by_role("button", name="End it now").click()
    await dialog.get_by_role("button", name="End it now").click()
    await page.get_by_text("No one at the moment.").wait_for()
    await phone.get_by_text("The sender ended it").wait_for()
    assert await phone.locator("cs-chart-view").count() == 0
    await look(doctor, "open-ended")

    # A link that a program made, without a passcode and with letters.
    classes, end_ms = (GENERAL, RESTRICTED), await ada.tip_ms() + DAY_MS
    link = await sdk.guests.invite(
        ada, "Grace", not_after_ms=end_ms, classes=classes, name="Ada", passcode=""
    )
    for place in ("#/open%2F", "#/OPEN/"):  # as mail programs and people write it
        await phone.goto("about:blank")
        await phone.goto(f"{address.partition('#')[0]}{place}{link.token}")
        await phone.get_by_label("Passcode").wait_for()
    await phone.get_by_label("Passcode").press("Enter")
    await phone.get_by_role("heading", name="Health records of Ada").wait_for()
    await phone.get_by_text("Discharge letter").click()
    await phone.get_by_text("Dear colleague").wait_for()
    await phone.get_by_text("Scan", exact=True).click()
    async with phone.expect_download() as saving:
        await phone.locator("cs-entry", has_text="Scan").get_by_role("button", name="Save the file").click()
    assert (await (await saving.value).path()).read_bytes() == PDF

    # The patient finds the same file in the record.
    await visitor.turn_to("records")
    await page.locator("cs-entry").get_by_text("Scan", exact=True).click()
    assert (await saved(visitor, "Save the file")).read_bytes() == PDF
    await look(visitor, "records-file")

    # Without its consent a link is nobody's.
    await visitor.turn_to("links")
    await page.get_by_text("Grace can read").wait_for()
    for one in await sdk.history.consents_of(ada.rpc, ada.identity):
        if one.grantee == link.guest:
            await sdk.consent.revoke(ada, one.consent)
    await visitor.turn_to("access")
    await visitor.turn_to("links")
    await page.get_by_text("No one at the moment.").wait_for()

    await sdk.erasure.request(ada, "consent-withdrawn")
    await phone.get_by_text("The sender ended it").wait_for()
    assert await phone.locator("cs-chart-view").count() == 0
