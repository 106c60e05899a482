"""Who sees what in an open chart: requests, live updates, unconfirmed records, notes, guardians and revocation."""

from __future__ import annotations

import asyncio
import time
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any
from uuid import uuid4

import pytest
from playwright.async_api import Locator, Page, Worker

from consilium import sdk
from consilium.client.crypto.envelope import envelope_digest
from consilium.client.operations.consent import representation
from consilium.client.operations.network import governance
from consilium.client.operations.network.history import events_of
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.contracts.access import accounting
from consilium.contracts.network import ballot
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.runtime.retry import Retry
from tests.cluster.guests import admit_guest, two_hospitals as two_hospitals
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import (
    allergy,
    choose_in_more,
    document,
    import_chart,
    medication,
    open_document,
    open_section,
    write_record,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

DAY_MS = 86_400_000
RETRY_PAUSE_S = 0.5
STATE_POLL = Retry(first_s=0.1, max_s=0.5, within_s=120)
HOSPITAL, CLINIC = 0, 1
LETTER = document("Discharge letter", "text/plain", b"Broken wrist. Cast for four weeks.", released=False)


def section(page: Page, name: str) -> Locator:
    return page.locator(f"[data-section='{name}']")


def allergies(page: Page) -> Locator:
    """Return the summary's card, or the part of the banner in which a clinician sees the allergies."""
    return section(page, "allergies.current").or_(page.locator(".alerts [data-section=allergies]"))


async def requests(cluster: Any, reader: Wallet) -> list[bool]:
    """Return, for each request of a reader in the patient's access log, whether all of it was allowed."""
    await cluster.wait_level()
    events = events_of(cluster.clients[CLINIC], [accounting.DECIDED.name], cluster.patient.identity)
    decided = [
        codec.decode(one.event.data, accounting.AccessDecided, EVENT_BYTES_MAX) async for one in events
    ]
    return [all(line.allow for line in one.lines) for one in decided if one.reader == reader.identity]


async def grant_general(cluster: Any) -> None:
    clinic, ada = cluster.institution(CLINIC).identity, cluster.patient
    await sdk.consent.grant(ada, clinic, ["TREAT"], not_after_ms=await ada.tip_ms() + DAY_MS)


async def open_chart(visitor: Visitor, cluster: Any) -> None:
    await log_in(visitor, cluster, CLINIC, "Dr Lee")
    await visitor.turn_to(f"chart/{cluster.patient.identity.hex()}")


async def guardian_at(visitor: Visitor, cluster: Any) -> tuple[Visitor, Wallet]:
    """Appoint a guardian, who opens the patient's home page on her own phone."""
    child, mother = cluster.patient, await cluster.new_patient("Grace")
    next_year = datetime.fromtimestamp(await child.tip_ms() / 1000, UTC).year + 1
    end_ms = int(datetime(next_year + 1, 1, 1, tzinfo=UTC).timestamp()) * 1000
    await representation.appoint(
        child, await representation.appointment(child, mother.identity, "guardian", end_ms)
    )
    guardian = await visitor.somebody_else()
    await guardian.log_in(cluster, mother.wallet)
    await guardian.page.locator(".whose select").select_option(child.identity.hex())
    await guardian.page.get_by_role("link", name="Conditions and allergies").click()
    await guardian.page.get_by_text("Penicillin").first.wait_for()
    return guardian, mother.wallet


async def write_note(page: Page, text: str) -> None:
    await page.get_by_role("button", name="Write a note").click()
    await page.get_by_text("Notes are restricted").wait_for()
    await page.get_by_label("Note about").fill(text)
    await page.get_by_role("button", name="Record in the chart").click()


async def press(button: Locator) -> None:
    await button.focus()
    await button.page.keyboard.press("Enter")


async def test_a_clinician_requests_restricted_documents_until_the_patient_revokes(
    two_nodes, visitor
) -> None:
    cluster, page, lee = two_nodes, visitor.page, Wallet.create("Dr Lee", "practitioner")
    await import_chart(cluster, allergy("Penicillin"), LETTER)
    await grant_general(cluster)
    patient = await visitor.somebody_else()
    await patient.log_in(cluster, cluster.patient.wallet)
    dialog = patient.page.get_by_role("dialog")
    async with endpoint_with(cluster, CLINIC, lee):
        await open_chart(visitor, cluster)
        await open_section(page, "documents")
        await section(page, "documents").get_by_text("No entries are shown.").wait_for()
        await open_section(page, "summary")
        await (
            section(page, "problems.current").get_by_text("No entries are shown.").wait_for()
        )  # There are none.
        await page.get_by_role("button", name="Sources and access").click()
        await page.locator(".chart-limits").get_by_text("are withheld").wait_for()
        assert await page.get_by_text("are withheld").count() == 1
        assert set(await requests(cluster, lee)) == {True}

        await page.get_by_role("button", name="Request restricted and sensitive records").click()
        await page.get_by_text("The request has been sent").click()
        assert (await page.locator(".request-link a").get_attribute("href")).endswith("/TREAT/sensitive")
        await visitor.look("chart-requested")
        task = section(patient.page, "attention").get_by_role("listitem")
        task = task.filter(has_text="asks to read restricted documents and sensitive records")
        await task.get_by_role("link", name="Request for access").click()
        await dialog.get_by_text("They asked for all of these.").wait_for()
        await patient.look("sharing-requested")
        await press(dialog.get_by_role("button", name="Let them read"))
        await patient.page.locator("li[data-consent]:focus", has_text="everything").wait_for()

        await section(page, "problems.current").get_by_text("None recorded.").wait_for()
        letter = await open_document(page, "Discharge letter")
        await letter.get_by_text("Broken wrist.").wait_for()
        assert (
            await letter.get_by_role("button", name="Release as general").count() == 0
        )  # Another hospital wrote it.
        await page.get_by_text("The request has been sent").wait_for(state="detached")

        await write_record(cluster, CLINIC, medication("Amoxicillin"))
        await page.locator("#tab-summary").click()
        await page.get_by_text("Amoxicillin").first.wait_for()
        for ended in (
            "access to restricted and sensitive records has ended",
            "Only your institution's own records",
        ):
            await press(patient.page.get_by_role("button", name="Take back").last)
            await press(dialog.get_by_role("button", name="Take back"))
            await patient.page.locator("details[open] li[data-consent]:focus").wait_for()
            await page.get_by_text(ended).wait_for()
            await page.get_by_text("Discharge letter").wait_for(state="detached")
        await allergies(page).get_by_text("Your access has ended").wait_for()
        await page.get_by_text("Amoxicillin").first.wait_for()
        assert await page.get_by_text("Penicillin").or_(page.get_by_text("None recorded")).count() == 0
        await visitor.look("chart-ended")
        assert (await requests(cluster, lee)).count(False) == 1  # Only the deliberate request was refused.


async def test_new_and_unconfirmed_records_reach_every_open_chart(two_hospitals, visitor) -> None:
    cluster, ada, lee = two_hospitals, two_hospitals.patient, Wallet.create("Dr Lee", "practitioner")
    await import_chart(cluster, allergy("Penicillin"), LETTER)
    await grant_general(cluster)
    stranger = await admit_guest(
        [cluster.session(HOSPITAL), cluster.session(CLINIC)], "Elm Practice", "author"
    )
    link = await sdk.guests.invite(
        ada, "Sam", not_after_ms=await ada.tip_ms() + DAY_MS, name="Ada", passcode="123"
    )
    patient, guest = await visitor.somebody_else(), await visitor.somebody_else()
    await patient.log_in(cluster, ada.wallet)
    await guest.go(cluster)
    await guest.page.evaluate("(token) => { location.hash = `#/open/${token}`; }", link.token)
    await guest.page.get_by_label("Passcode").fill("123")
    await guest.page.keyboard.press("Enter")
    guardian, mother = await guardian_at(visitor, cluster)
    async with endpoint_with(cluster, CLINIC, lee):
        await open_chart(visitor, cluster)
        pages = [one.page for one in (visitor, patient, guardian, guest)]
        for reader_at_home in (patient, guardian):
            await reader_at_home.turn_to("records/allergies")
        for page in pages:
            await allergies(page).get_by_text("Penicillin").wait_for()

        new_workers: list[Worker] = []
        patient.page.on("worker", new_workers.append)
        await write_record(cluster, HOSPITAL, allergy("Latex"))
        begun = time.monotonic()
        for page in reversed(pages):
            await allergies(page).get_by_text("Latex").wait_for()
        print(f"four open charts show a new record after {time.monotonic() - begun:.1f} s")
        assert new_workers == []  # An update reuses the worker that loaded the chart.
        # One request opens the chart, and one reads the record. Each may be retried.
        # The guardian also looks up the name.
        for reader, most in ((lee, 4), (mother, 5)):
            assert 2 <= len(await requests(cluster, reader)) <= most
        for name in ("Warfarin", "Digoxin"):
            await write_record(cluster, CLINIC, medication(name), author=stranger.wallet)
        for name in ("Warfarin", "Digoxin"):
            line = section(visitor.page, "medications.current").locator("li", has_text=name)
            await line.get_by_role("img", name="Sent without a recorded treatment").wait_for()
        for reader_at_home in (patient, guardian):
            await reader_at_home.turn_to("medicines")
        for page in pages[1:]:
            unconfirmed = section(page, "medications.current").locator(".unconfirmed")
            for name in ("Warfarin", "Digoxin"):
                await (
                    unconfirmed.locator("li", has_text=name).get_by_text("without a known reason").wait_for()
                )
            can_decide = page in (patient.page, guardian.page)
            assert await unconfirmed.get_by_role("button", name="Hide").count() == (2 if can_decide else 0)
        await patient.look("medicines-unconfirmed")

        for name, action in (("Warfarin", "Confirm"), ("Digoxin", "Hide")):
            line = section(patient.page, "medications.current").locator("li", has_text=name)
            await line.get_by_role("button", name=action).click()
            await patient.page.get_by_role("dialog").get_by_text(name).wait_for()
            await patient.page.get_by_role("dialog").get_by_role("button", name=action).click()
            await patient.page.locator("h1:focus").wait_for()
        for page in pages:
            await section(page, "medications.current").locator(".current").get_by_text("Warfarin").wait_for()
            await section(page, "medications.current").get_by_text("Digoxin").wait_for(state="detached")

        await patient.turn_to("notices")
        await patient.page.get_by_role("button", name="Confirm and show them").click()
        await patient.page.get_by_role("dialog").get_by_role("button", name="Confirm and show them").click()
        # A request that is in flight when its reader is dismissed would be refused.
        for page in (visitor.page, guardian.page, guest.page):
            await section(page, "medications.current").locator(".current").get_by_text("Digoxin").wait_for()

        await guardian.turn_to("records/allergies")
        await representation.dismiss(ada, mother.identity)
        await section(guardian.page, "allergies.current").get_by_text("Your access has ended").wait_for()
        assert await guardian.page.get_by_text("Penicillin").count() == 0
        assert all([*await requests(cluster, lee), *await requests(cluster, mother)])


async def test_an_author_releases_a_note_for_the_guardian(one_node, visitor) -> None:
    cluster, page = one_node, visitor.page
    scan = {
        "resourceType": "Binary",
        "id": str(uuid4()),
        "contentType": "text/plain",
        "data": b64encode(b"X-ray").decode(),
    }
    files = [
        *LETTER["content"],
        {"attachment": {"contentType": "text/plain", "url": f"urn:uuid:{scan['id']}"}},
    ]
    author = {"resourceType": "Practitioner", "id": str(uuid4()), "name": [{"text": "Dr Kim"}]}
    signed = {**LETTER, "author": [{"reference": f"urn:uuid:{author['id']}"}]}
    referral = {**signed, "type": {"text": "Referral"}, "content": files}
    await import_chart(cluster, allergy("Penicillin"), signed, referral, author, scan)
    guardian, _ = await guardian_at(visitor, cluster)
    await guardian.page.get_by_text("Are you missing a letter?").click()
    await guardian.page.get_by_text("Ask the hospital or practice that wrote the letter").wait_for()
    assert (
        await guardian.page.get_by_text("Discharge letter").or_(guardian.page.locator(".refusal")).count()
        == 0
    )
    await guardian.look("guardian-withheld")
    patient = await visitor.somebody_else()
    await patient.log_in(cluster, cluster.patient.wallet, "records/documents")

    async with endpoint_with(cluster, HOSPITAL, Wallet.create("Dr Kim", "practitioner")):
        await log_in(visitor, cluster, HOSPITAL, "Dr Kim")
        await visitor.turn_to(f"chart/{cluster.patient.identity.hex()}")
        await guardian.turn_to("records")
        for title, waiting, text in (
            ("Discharge letter", "2 documents", "Broken wrist."),
            ("Referral", "One document", "X-ray"),
        ):
            await open_section(page, "documents")
            await page.get_by_text(f"{waiting} of your institution").wait_for()
            await (await open_document(page, title)).get_by_role("button", name="Release as general").click()
            await (await open_document(guardian.page, title)).get_by_text(text).wait_for()
        await page.get_by_text("2 documents were released").wait_for()

        await write_note(page, "Cast removed.")
        label = section(patient.page, "documents").locator("summary", has_text="Restricted")
        assert "Sensitive" not in await label.inner_text()
        await page.get_by_role("button", name="Release as general").click()
        await page.locator("cs-release :focus", has_text="Released.").wait_for()
        await label.wait_for(state="detached")
        await visitor.look("note-released")
        await page.get_by_role("button", name="Close", exact=True).click()
        await write_note(page, "Started lithium for bipolar disorder.")
        await page.get_by_text("This document stays restricted").wait_for()
        assert "Sensitive" not in await label.inner_text()
        await page.get_by_role("button", name="Close", exact=True).click()
        await page.locator("#tab-documents").click()
        await section(page, "documents").get_by_text("Progress note").nth(1).wait_for()
        await (await open_document(guardian.page, "Progress note")).get_by_text("Cast removed.").wait_for()
        await follow_a_care_plan(visitor, patient)
        await order_a_test_and_add_entries(visitor)
        await read_decision_support(visitor, cluster)


async def follow_a_care_plan(visitor: Visitor, patient: Visitor) -> None:
    page, panel = visitor.page, visitor.page.locator("cs-plan-panel")
    await page.get_by_role("button", name="Care plan", exact=True).click()
    await panel.get_by_label("Template").select_option("Hypertension")
    await panel.get_by_label("Collect ramipril").check()
    await panel.get_by_role("button", name="Review the draft").click()
    await panel.get_by_text("No clinician has reviewed").wait_for()
    await panel.get_by_label("Review visit", exact=True).select_option("Left out")
    await panel.get_by_role("button", name="Start the plan").click()
    await panel.get_by_role("button", name="Adjust the plan").click()
    await panel.get_by_label("Next date for Collect ramipril").fill("2099-01-05")
    await panel.get_by_role("button", name="Save the plan").click()
    await panel.locator("li", has_text="Collect ramipril").get_by_text("Upcoming").wait_for()
    await panel.get_by_role("button", name="Order: Kidney function").click()
    await panel.get_by_text("The order is in the chart").wait_for()
    await visitor.look("chart-care-plan")
    await page.get_by_role("button", name="Close", exact=True).click()
    await patient.turn_to("home")
    card = patient.page.locator(".plan-card", has_text="Care plan: Hypertension")
    await card.locator("li", has_text="Kidney function").get_by_text("Due", exact=True).wait_for()
    assert "Collect ramipril" not in await card.text_content()  # Nobody has prescribed it.
    assert "Review visit" not in await card.text_content()
    await patient.look("home-care-plan")


async def order_a_test_and_add_entries(visitor: Visitor) -> None:
    page = visitor.page
    await page.get_by_role("button", name="Order a test").click()
    await page.get_by_label("Test", exact=True).select_option("HbA1c")
    await page.get_by_label("Reason for the order").fill("Thirst")
    await visitor.look("chart-order")
    await page.get_by_role("button", name="Place the order").click()
    await page.get_by_text("The order is in the chart").wait_for()
    await page.locator("#tab-summary").click()
    for choices, typed, card, shown in (
        (["Allergy or intolerance", "High"], {"Substance": "Latex"}, "allergies", "Latex"),
        (["Problem or diagnosis"], {"Name of the problem": "Asthma"}, "problems.current", "Asthma"),
        (["Vital signs"], {"Systolic": "128", "Diastolic": "82", "Pulse": "71"}, "vitals", "128/82"),
    ):
        await choose_in_more(page, "Add vitals, allergy or problem")
        for choice in choices:
            await page.get_by_role("radio", name=choice).check()
        for label, text in typed.items():
            await page.get_by_role("textbox", name=label).fill(text)
        await page.get_by_role("button", name="Add to the chart").click()
        await page.get_by_text("The entry is in the chart.").wait_for()
        await section(page, card).get_by_text(shown).first.wait_for()
    await section(page, "vitals").get_by_text("71", exact=True).wait_for()
    await page.locator("#tab-results").click()
    await page.get_by_role("button", name="Imaging and reports").click()
    await section(page, "orders").get_by_text("HbA1c").click()
    await section(page, "orders").get_by_text("Thirst").first.wait_for()
    await page.get_by_role("link", name="Correct or withdraw").click()
    await page.get_by_label("The whole record was entered in error").check()
    await page.get_by_role("button", name="Withdraw the record").click()
    await page.get_by_text("The record is withdrawn.").wait_for()


async def read_decision_support(visitor: Visitor, cluster: Any) -> None:
    page, panel, ada = visitor.page, visitor.page.locator("cs-decision-support"), cluster.patient
    now_ms, hospital = await ada.tip_ms(), cluster.institution(HOSPITAL).identity
    await sdk.consent.grant(ada, hospital, ["TREAT"], not_after_ms=now_ms + DAY_MS, compartments="everything")
    for days_ago in (200, 100):
        day = datetime.fromtimestamp(now_ms / 1000, UTC).date() - timedelta(days=days_ago)
        dispense = {"resourceType": "MedicationDispense", "status": "completed", "whenHandedOver": str(day)}
        dispense |= {"medicationCodeableConcept": {"text": "Simvastatin 20 mg"}, "daysSupply": {"value": 30}}
        await write_record(cluster, HOSPITAL, dispense)
    await visitor.turn_to(f"chart/{ada.identity.hex()}")
    await page.get_by_role("button", name="Decision support").click()
    async with asyncio.timeout(120):  # The gateway learns of the consent and the dispenses in the background.
        while True:
            await panel.get_by_role("heading", name="Alerts, adherence and risks").wait_for()
            if await panel.get_by_text("Dispenses of statins cover only 60 of").count():
                break
            await asyncio.sleep(RETRY_PAUSE_S)
            await panel.get_by_role("button", name="Check again").click()
    await panel.get_by_role("heading", name="Drug allergies in the chart").wait_for()
    await visitor.look("chart-decision-support")


async def set_replication(cluster, factor: int) -> None:
    proposal, counted = await governance.propose_replication(cluster.session(0), factor)
    for node in range(1, len(cluster.clients)):
        if counted.outcome == "open":
            counted = await governance.vote(cluster.session(node), proposal)
    expected, read = ballot.ChangeReplication(factor), partial(cluster.session(0).state, ballot.REPLICATION)
    assert await STATE_POLL.poll(read, lambda replication: replication == expected) == expected
    await cluster.wait_level()


async def test_a_chart_says_if_a_custodian_is_unreachable(consilium_cluster, visitor, monkeypatch) -> None:
    cluster, page = consilium_cluster, visitor.page
    # A replicated chart opens without one custodian, so this patient is enrolled while replication is off.
    await set_replication(cluster, 1)
    monkeypatch.setattr(cluster, "_patient", await cluster.new_patient())
    await set_replication(cluster, 3)
    await import_chart(cluster, allergy("Penicillin"))
    await write_record(cluster, CLINIC, medication("Amoxicillin"))
    await grant_general(cluster)
    async with endpoint_with(cluster, CLINIC, Wallet.create("Dr Lee", "practitioner")):
        await log_in(visitor, cluster, CLINIC, "Dr Lee")
        await cluster.kill(HOSPITAL)
        await visitor.turn_to(f"chart/{cluster.patient.identity.hex()}")
        await page.get_by_text("Amoxicillin").first.wait_for()
        await allergies(page).get_by_text("None in the records that loaded.").wait_for()
        assert await page.get_by_text("None recorded").count() == 0
        await visitor.look("chart-incomplete")
        await cluster.restart(HOSPITAL)
        await cluster.wait_level()
        retry, loaded = page.get_by_role("button", name="Try again"), page.get_by_text("Penicillin").first
        while (
            not await loaded.is_visible()
        ):  # The restarted custodian releases nothing until it has caught up.
            await retry.evaluate_all("(buttons) => buttons.forEach((button) => button.click())")
            await asyncio.sleep(RETRY_PAUSE_S)
            await retry.or_(loaded).first.wait_for()
        await page.get_by_text("You see general records only.").wait_for()


async def test_a_chart_says_that_a_lost_record_is_missing(two_nodes, visitor, monkeypatch) -> None:
    cluster, lee = two_nodes, Wallet.create("Dr Lee", "practitioner")
    await import_chart(cluster, allergy("Penicillin"))
    await grant_general(cluster)

    async def lose(_, envelopes):
        return [envelope_digest(one) for one in envelopes]

    with monkeypatch.context() as patched:
        patched.setattr(RpcClient, "put_envelopes", lose)
        await write_record(cluster, HOSPITAL, allergy("Latex"))
    await cluster.wait_level()
    patient = await visitor.somebody_else()
    await patient.log_in(cluster, cluster.patient.wallet)
    async with endpoint_with(cluster, CLINIC, lee):
        await open_chart(visitor, cluster)
        for page in (patient.page, visitor.page):
            await page.get_by_text("Penicillin").first.wait_for()
            await page.get_by_text(
                "Some records are missing at the hospitals that should keep them"
            ).wait_for()
