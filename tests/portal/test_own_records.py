"""A patient adds records, asks for a correction and saves an emergency card. Every reader sees the mark."""

import asyncio
import base64
import json
import re
import secrets
from datetime import UTC, datetime

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.vaccination.tests import card_issuer
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.patient_requests import send
from consilium.client.rpc.patient_requests import LIST_CORRECTIONS, CorrectionRequests
from consilium.client.wallet import Wallet
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from tests.cluster.application_gateway import gateway_of
from tests.portal.at_work import log_in
from tests.portal.charts import PATIENT, allergy, import_chart, medication, open_document, pdf, png
from tests.portal.visitor import PHONE

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

FHIR = "application/fhir+json"
DAY_MS = 86_400_000
MARK = "[data-warning=patient-supplied]"
MARKUP = "<img src=x onerror=alert(1)> since Monday"
SENSITIVE = {
    "resourceType": "Condition",
    "subject": PATIENT,
    "code": {"coding": [{"system": "http://snomed.info/sct", "code": "86406008"}], "text": "HIV infection"},
}


async def press(page, name):
    await page.get_by_role("button", name=name, exact=True).click()


async def choose_file(page, name, content):
    file = {"name": name, "mimeType": "application/pdf", "buffer": content}
    await page.locator("input[type=file]").set_input_files(file)
    await press(page, "Continue")


async def add(page, category="No, it is a general record"):
    await page.get_by_label(category).check()
    await press(page, "Add the record")
    await page.get_by_text("The record has been added.").wait_for()


async def own_records(cluster):
    """Return the patient-supplied records as the Python client decrypts them."""
    await cluster.wait_level()
    lines = await sdk.history.records_of(cluster.patient.rpc, cluster.patient.identity)
    return [line for line in lines if line.author == cluster.patient.identity]


async def add_cards(patient, *issuers):
    cards = json.dumps({"verifiableCredential": [one.sign(card_issuer.claims()) for one in issuers]})
    file = {"contentType": "application/smart-health-card", "data": base64.b64encode(cards.encode()).decode()}
    document = {"resourceType": "DocumentReference", "status": "current", "content": [{"attachment": file}]}
    document |= {
        "type": {"text": "SMART Health Card"},
        "subject": {"reference": f"Patient/{patient.identity.hex()}"},
    }
    header = HeaderFields("DocumentReference", "", FHIR)
    await sdk.contributions.contribute(
        patient, patient.identity, Payload(json.dumps(document).encode(), header)
    )


async def test_a_patient_adds_each_kind_of_record_once(one_node, visitor, tmp_path):
    cluster, ada, page = one_node, one_node.patient, visitor.page
    await visitor.log_in(cluster, ada.wallet, "uploads")
    await visitor.look("uploads")
    await page.set_viewport_size({"width": PHONE, "height": 844})
    uploads, letter = [], pdf("Seen abroad") + b"%" + secrets.token_hex(80_000).encode()
    page.on(
        "request", lambda request: "records.upload" in (request.post_data or "") and uploads.append(request)
    )

    await page.get_by_role("link", name="A document or photo").click()
    await page.get_by_label("Title").fill("Letter from Lisbon")
    for name, content, error in (
        ("script.pdf", b"<svg onload='alert(1)'>%PDF-1.4</svg>", "The file must be a PDF"),
        ("large.pdf", b"%PDF-1.4" + bytes(10_000_000), "10 MB or smaller"),
    ):
        # Playwright takes seconds to pass a large buffer to the browser, and no time to pass a path.
        await asyncio.to_thread((tmp_path / name).write_bytes, content)
        await page.locator("input[type=file]").set_input_files(tmp_path / name)
        await press(page, "Continue")
        await expect(page.locator(".error-summary")).to_contain_text(error)
    await choose_file(page, "scan.jpg", letter)
    await page.get_by_text("Check before you add it").wait_for()
    await press(page, "Add the record")
    await page.locator(".error-summary").wait_for()
    assert uploads == []
    await visitor.look("upload-check")

    # The ledger gets the transaction, but the browser never learns the outcome.
    async def lose_answer(route):
        asked = route.request.post_data_json
        if isinstance(asked, dict) and asked["method"] == "transaction.wait":
            await route.fetch()
            error = {"code": -32000, "message": "", "data": {"code": "rpc.unreachable"}}
            await route.fulfill(json={"jsonrpc": "2.0", "id": asked["id"], "error": error})
        else:
            await route.fallback()

    await visitor.intercept("**/rpc", lose_answer)
    await page.get_by_label("No, it is a general record").check()
    await press(page, "Add the record")
    await page.get_by_text("The connection was lost.").first.wait_for()
    await page.unroute_all(behavior="wait")
    await visitor.turn_to("uploads")
    await page.get_by_text("Draft saved").wait_for()
    await visitor.turn_to("uploads/file")
    await press(page, "Try again")
    await page.get_by_text("The record has been added.").wait_for()
    assert len(await own_records(cluster)) == len(uploads) == 2

    await visitor.turn_to("uploads/note")
    await page.get_by_label("Title").fill("Low mood")
    await page.get_by_label("Your note").fill(MARKUP)
    await press(page, "Continue")
    await press(page, "Change your answers")
    await expect(page.get_by_label("Your note")).to_have_value(MARKUP)
    await press(page, "Continue")
    await add(page, "Mental health")

    await visitor.turn_to("uploads/measurement")
    await page.get_by_label("Blood pressure").check()
    await page.get_by_label("Top number").fill("84")
    await page.get_by_label("Bottom number").fill("132")
    await press(page, "Continue")
    await expect(page.locator(".error-summary")).to_contain_text("must be lower than the top number")
    await page.get_by_label("Top number").fill("132")
    await page.get_by_label("Bottom number").fill("84")
    await visitor.look("upload-measurement")
    await press(page, "Continue")
    await add(page)

    await visitor.turn_to("uploads/card")
    card = json.dumps({"verifiableCredential": [card_issuer.OtherIssuer().sign(card_issuer.claims())]})
    await choose_file(page, "card.smart-health-card", card.encode())
    await page.get_by_text("Chidi Okafor").wait_for()
    await add(page)

    # Python decrypts what the browser encrypted, and validates the resources.
    lines = await own_records(cluster)
    asked = await sdk.access.request(ada, "PATRQT", record_ids=[line.record for line in lines])
    opened = await sdk.access.fetch(ada, asked)
    kinds = [one.header.fields.resource_type for one in opened]
    assert sorted(kinds) == ["Binary", *["DocumentReference"] * 3, "Immunization", "Observation"]
    assert b"whose signature was not checked" in opened[kinds.index("Immunization")].payload
    file = opened[kinds.index("Binary")]
    assert (file.payload, file.header.fields.media_type) == (letter, "application/pdf")
    assert [
        fault for one in opened if one is not file for fault in check(Resource(one.payload, "upload")).faults
    ] == []

    await visitor.turn_to("records")
    note = await open_document(page, "Low mood")
    await expect(note).to_contain_text("Sensitive: mental health")
    await expect(note).to_contain_text(MARKUP)
    await expect(note.locator(MARK)).to_have_text("Patient-supplied")
    await (await open_document(page, "Letter from Lisbon")).locator("canvas").wait_for()
    shown = (await open_document(page, "SMART Health Card")).locator("cs-health-card")
    await expect(shown).to_contain_text(
        re.compile("Not verified.*has not been checked.*Chidi Okafor", re.DOTALL)
    )
    await visitor.look("own-records")

    # A guest sees the mark, and no sensitive record.
    link = await sdk.guests.invite(ada, "Sam", not_after_ms=await ada.tip_ms() + DAY_MS, passcode="123")
    guest = await visitor.somebody_else()
    await guest.go(cluster)
    await guest.page.evaluate("(token) => { location.hash = `#/open/${token}`; }", link.token)
    await guest.page.get_by_label("Passcode").fill("123")
    await guest.page.keyboard.press("Enter")
    await expect((await open_document(guest.page, "Letter from Lisbon")).locator(MARK)).to_be_visible()
    await expect(guest.page.get_by_text("Low mood")).to_have_count(0)
    await guest.page.close()

    await (
        page.locator("cs-entry", has_text="Letter from Lisbon")
        .get_by_role("link", name="Have it erased")
        .click()
    )
    await page.locator("cs-erase button.danger").click()
    await page.locator("dialog input[type=checkbox]").check()
    await page.locator("dialog button.danger").click()
    await page.locator("cs-erase .rows").wait_for()
    erased = [line.record for line in await own_records(cluster) if line.erased]
    assert (len(erased), file.record in erased) == (2, True)


async def test_a_guardian_adds_a_photo_and_asks_for_a_correction(consilium_cluster, visitor, tmp_path):
    cluster, child, page = consilium_cluster, consilium_cluster.patient, visitor.page
    await import_chart(cluster, allergy("Penicillin"))
    mother, lee = await cluster.new_patient("Grace"), Wallet.create("Reviewer Lee", "practitioner")
    year = datetime.fromtimestamp(await child.tip_ms() / 1000, UTC).year
    end_ms = int(datetime(year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1000
    await sdk.representation.appoint(
        child, await sdk.representation.appointment(child, mother.identity, "guardian", end_ms)
    )
    await sdk.consent.grant(child, cluster.institution(0).identity, ["TREAT"], not_after_ms=end_ms)

    # The portal of node 3 belongs neither to a custodian nor to the record's author.
    await visitor.go(cluster, 3)
    await visitor.open_file(mother.wallet)
    await visitor.turn_to("uploads/file")
    await page.locator("cs-portal").evaluate(
        "(portal, detail) => portal.dispatchEvent(new CustomEvent('patient', { detail }))",
        child.identity.hex(),
    )
    await page.wait_for_function(
        "(id) => document.querySelector('cs-uploads')?.patient === id", arg=child.identity.hex()
    )
    await page.get_by_label("Title").fill("Rash on the arm")
    await choose_file(page, "rash.png", png(64))
    await add(page)
    await visitor.turn_to("records/allergies")
    await page.locator("summary", has_text="Penicillin").click()
    await page.get_by_role("link", name="Ask for a correction").click()
    await page.get_by_label("What is wrong?").fill(MARKUP)
    await visitor.look("correction-form")
    await press(page, "Send the request")
    await page.get_by_text("Waiting for an answer").wait_for()

    issuer = card_issuer.OtherIssuer()
    await add_cards(
        child, issuer, card_issuer.OtherIssuer()
    )  # The second issuer forges the first one's card.
    trusting = {"vaccination": {"trust_list": str(issuer.write_trust_list(tmp_path / "trusted.json"))}}
    await sdk.records.enrol(cluster.session(0), "practitioner", lee)
    async with gateway_of(cluster, 0, trusting, reviewers=lee.identity.hex()) as gateway:
        reviewer = await gateway.person(lee, "vaccination.card-verifier", licensed=True)
        staff = await visitor.somebody_else()
        await log_in(staff, cluster, 0, lee.label)
        await staff.turn_to("queue")
        await staff.page.get_by_role("link", name="Correction request").last.click()
        await staff.page.get_by_text(MARKUP).wait_for()
        await staff.page.get_by_label("Accept the request").check()
        await staff.page.get_by_label("Your answer to the patient").fill("A skin test was negative.")
        await staff.look("correction-answer")
        await press(staff.page, "Send the answer")
        await staff.page.get_by_text("The item is resolved.").wait_for()

        await visitor.turn_to("corrections")
        await expect(page.locator("cs-corrections")).to_contain_text("A skin test was negative.")
        await expect(page.locator("cs-corrections .status-tag")).to_have_text("Accepted")
        await expect(page.locator("cs-corrections")).to_contain_text("It has not been changed yet.")
        await visitor.look("corrections")

        await expect(staff.page.get_by_label("Name", exact=True)).to_have_value("Penicillin")
        await staff.page.get_by_label("Name", exact=True).fill("Latex")
        await staff.look("correction-editor")
        await press(staff.page, "Save the correction")
        await staff.page.get_by_text("The correction is saved.").wait_for()
        author = cluster.institution(0).identity
        (request,) = (
            await send(child, author, LIST_CORRECTIONS, child.identity, b"", CorrectionRequests)
        ).requests
        await gateway.anchored(reviewer, f"AllergyIntolerance/{request.record}")
        await cluster.wait_level()

        await staff.turn_to(f"chart/{child.identity.hex()}")
        photo = await open_document(staff.page, "Rash on the arm")
        await expect(photo.locator(MARK)).to_be_visible()
        await photo.locator("img, canvas").first.wait_for()
        verdicts = (await open_document(staff.page, "SMART Health Card")).locator(
            "cs-health-card .status-tag"
        )
        await expect(verdicts).to_have_text(["Signature verified", "Not valid"])
        await staff.page.close()

    await visitor.turn_to("uploads")
    await visitor.turn_to("corrections")
    await expect(page.locator("cs-corrections")).to_contain_text("It has been replaced or removed")


async def test_the_emergency_card_opens_offline_until_it_is_removed(one_node, visitor):
    cluster, page = one_node, visitor.page
    await import_chart(cluster, allergy("Penicillin"), medication("Ramipril"), SENSITIVE)
    await visitor.log_in(cluster, cluster.patient.wallet, "offline")
    stored = "() => localStorage.getItem('consilium.emergency-cards')"
    assert await page.evaluate(stored) is None
    await visitor.look("emergency-card")
    await expect(page.locator(".emergency-card")).to_contain_text(
        "prescriptions that are not in the chart are left out"
    )
    await expect(page.locator(".emergency-card")).not_to_contain_text("None listed")
    await page.get_by_label("Also include sensitive records").check()
    await expect(page.locator(".emergency-card")).to_contain_text("HIV infection")
    await press(page, "Save on this device")
    await press(page, "Remove from this device")
    await page.get_by_text("The card has been removed").wait_for()
    assert await page.evaluate(stored) is None
    await press(page, "Save on this device")
    await page.get_by_text("The card is saved").wait_for()
    await visitor.turn_to("wallet")
    await press(page, "Forget it on this device")
    await page.locator("dialog input[type=checkbox]").check()
    await press(page, "Forget it")
    await visitor.open_file(cluster.patient.wallet)
    assert await page.evaluate(stored) is None
    await visitor.turn_to("offline")
    await press(page, "Save on this device")
    await page.get_by_text("The card is saved").wait_for()

    manifest = await (await page.context.new_cdp_session(page)).send("Page.getAppManifest")
    assert manifest["errors"] == []
    for icon in json.loads(manifest["data"])["icons"]:
        width = "async (src) => (await createImageBitmap(await (await fetch(src)).blob())).width"
        assert icon["sizes"].startswith(f"{await page.evaluate(width, icon['src'])}x")

    await import_chart(cluster, allergy("Latex"))
    await visitor.turn_to("home")
    await page.wait_for_function(f"() => ({stored})().includes('Latex')")
    portal = page.url.partition("#")[0]
    await page.goto("about:blank")
    await cluster.stop_node(0)
    await page.goto(portal)
    await page.get_by_text("The portal cannot be reached").wait_for()
    text = await page.locator(".emergency-card").inner_text()
    assert [one in text for one in ("Ada Byron", "Penicillin", "Ramipril", "HIV")] == [
        True,
        True,
        True,
        False,
    ]
    await visitor.look("offline")
