"""The family stories in a browser: a parent, a relative, a carer, a veto, and an executor."""

from __future__ import annotations

import asyncio
import re
from datetime import UTC, datetime
from typing import Any

import pytest
from playwright.async_api import Page, expect

from consilium import sdk
from consilium.applications.visit import client as visits
from consilium.client.operations.network import documents
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import allergy, document, import_chart
from tests.portal.picker import pick_patient
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

DAY_MS = 86_400_000
PATIENT = "Ada Byron"
LETTER = document("Discharge letter", "text/plain", b"Broken wrist.", released=False)


async def appoint(patient: Session, who: Session, capacity: Any = "guardian") -> None:
    year = datetime.fromtimestamp(await patient.tip_ms() / 1000, UTC).year + 2
    until_ms = int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) * 1000
    await sdk.representation.appoint(
        patient, await sdk.representation.appointment(patient, who.identity, capacity, until_ms)
    )


async def switch_to(visitor: Visitor, name: str) -> None:
    await visitor.page.locator(".whose select").select_option(label=name)


async def code_of(visitor: Visitor) -> str:
    await visitor.turn_to("family/code")
    return await visitor.page.locator(".person-code").inner_text()


async def confirm(page: Page, button: str) -> None:
    await page.get_by_role("dialog").get_by_role("button", name=button).click()
    await page.get_by_role("dialog").wait_for(state="detached")


async def test_a_parent_acts_for_a_child(one_node: Any, visitor: Visitor) -> None:
    cluster, page, child = one_node, visitor.page, one_node.patient
    mother = await cluster.new_patient("Grace")
    await import_chart(cluster, allergy("Penicillin"), LETTER)
    await appoint(child, mother)
    await visitor.log_in(cluster, mother.wallet)
    await switch_to(visitor, PATIENT)  # The name comes from the chart, before the mother has opened it.
    await page.get_by_text(f"You are acting for {PATIENT} as their guardian.").wait_for()
    await page.get_by_text("Penicillin").first.wait_for()
    await visitor.look("family-child-home")
    assert PATIENT not in await page.evaluate("() => JSON.stringify(localStorage)")

    await visitor.turn_to("links")
    await page.get_by_role("button", name="Make a link").click()
    await page.get_by_label("Who is it for?").fill("School nurse")
    await expect(page.get_by_label("The patient's name")).to_have_value(PATIENT)
    await expect(page.get_by_role("dialog").get_by_role("checkbox")).to_have_count(1)
    await confirm(page, "Make the link")
    address = await page.locator(".handing .code").inner_text()
    passcode = await page.locator(".passcode [aria-hidden]").inner_text()
    nurse = await visitor.somebody_else()
    await cluster.wait_level()
    await nurse.page.goto(address)
    await nurse.page.get_by_label("Passcode").fill(passcode)
    await nurse.page.keyboard.press("Enter")
    await nurse.page.get_by_text("Penicillin").first.wait_for()
    await visitor.turn_to("links")
    await page.get_by_text("Opened once").wait_for()
    await visitor.look("family-child-links")

    await visitor.turn_to("vaccinations")
    await page.get_by_text("Add a certificate").wait_for()
    await expect(page.locator("cs-immunizations")).to_have_count(1)

    await visitor.turn_to("earnings")
    await page.get_by_text(f"what you have added for {PATIENT}").wait_for()
    await page.locator("cs-earnings .buttons button").first.click()
    await page.locator("cs-earnings .handing").wait_for()
    for name, explanation in (
        ("executor", f"Only {PATIENT} can choose"),
        ("apps", "an app logs in as the patient"),
    ):
        await visitor.turn_to(name)
        await page.get_by_text(explanation).wait_for()
        await expect(page.locator(".page > *")).to_have_count(0)
    await visitor.look("family-child-restricted")
    await page.get_by_role("button", name="Switch to my own account").click()
    await visitor.turn_to("links")
    await page.get_by_text("No one at the moment.").wait_for()
    await visitor.turn_to("earnings")
    await expect(page.locator("cs-earnings .handing")).to_have_count(0)

    await visitor.turn_to("family")
    await page.get_by_role("button", name="Give up this role").click()
    await confirm(page, "Give up this role")
    await expect(page.get_by_label("Whose records?")).to_have_count(0)
    await nurse.page.get_by_text("Your access has ended, because").wait_for()

    await appoint(child, mother, "delegate")
    await visitor.turn_to("records")
    await switch_to(visitor, PATIENT)
    await page.get_by_text("but you cannot read them yourself").wait_for()
    await visitor.turn_to("vaccinations")  # A delegate keeps certificates, but does not see the chart's list.
    await page.get_by_text("Add a certificate").wait_for()
    await expect(page.locator("cs-immunizations")).to_have_count(0)
    await visitor.turn_to("sharing")
    await page.get_by_role("button", name="Block someone").wait_for()


async def test_a_relative_reads_a_patients_records_from_their_own_portal_login(
    one_node: Any, visitor: Visitor
) -> None:
    cluster, page, ada = one_node, visitor.page, one_node.patient
    brother = await cluster.new_patient("Ben")
    await import_chart(cluster, allergy("Penicillin"), LETTER)
    ben = await visitor.somebody_else()
    await ben.log_in(cluster, brother.wallet, "family/code")
    code = await code_of(ben)
    await asyncio.gather(ben.look("family-code"), visitor.log_in(cluster, ada.wallet, "family/add"))
    await page.get_by_label("Their code").fill(code[:-1] + ("0" if code[-1] != "0" else "1"))
    await page.get_by_label("Their name").fill("Ben")
    await page.get_by_role("button", name="Give access").click()
    await page.get_by_role("alert").get_by_text("Check the code.").wait_for()
    # The QR code holds this link, which fills in the code and the name.
    await visitor.turn_to(f"family/add/{code}/Ben%20%3Cb%3E")
    await expect(page.get_by_label("Their name")).to_have_value("Ben <b>")
    await page.get_by_label("Restricted letters and notes").check()
    await visitor.look("family-add")
    await page.get_by_role("button", name="Give access").click()
    await expect(page.locator(".family-people li")).to_contain_text(
        "Ben <b> can read your general records and restricted"
    )
    await asyncio.gather(visitor.look("family"), ben.turn_to("records/documents"))
    await switch_to(ben, PATIENT)
    await ben.page.get_by_text("Discharge letter").first.wait_for()
    await ben.look("family-relative-records")
    await ben.turn_to("sharing")
    await ben.page.get_by_text("lets you read their records, but not manage them").wait_for()
    await asyncio.gather(ben.turn_to("records"), visitor.turn_to("access"))
    await (
        page.locator("cs-access li")
        .filter(has_text="Ben <b>")
        .filter(has_text="you allowed it")
        .first.wait_for()
    )

    await visitor.turn_to("family")
    await page.get_by_role("button", name="Remove access").click()
    await confirm(page, "Remove access")
    await ben.page.get_by_text("Your access has ended, because").wait_for()

    await visitor.turn_to(f"family/add/{code}/Ben")
    await page.get_by_label("Act for me as my guardian").check()
    await page.get_by_label("I trust this person").check()
    await page.get_by_role("button", name="Give access").click()
    await expect(page.locator(".family-people li")).to_contain_text("Ben: guardian until")
    await ben.turn_to("sharing")
    await ben.page.get_by_role("button", name="Block someone").wait_for()


async def test_a_clinician_attests_a_death_and_the_patient_vetoes_it(
    two_nodes: Any, visitor: Visitor
) -> None:
    cluster, page, ada = two_nodes, visitor.page, two_nodes.patient
    await import_chart(cluster, allergy("Penicillin"))
    lee, patient = Wallet.create("Dr Rhee", "practitioner"), await visitor.somebody_else()

    async def submit(button: str, confirmation: str, result: str) -> None:
        await page.get_by_label(confirmation).check()
        await page.get_by_role("button", name=button).click()
        await page.get_by_text(result).wait_for()

    async with endpoint_with(cluster, 0, lee):
        await cluster.wait_level()
        issuer = cluster.session(1)
        await sdk.credentials.issue(
            issuer, lee.identity, "licence", await issuer.tip_ms() + DAY_MS, holder=lee
        )
        await log_in(visitor, cluster, 0, "Dr Rhee")
        await page.get_by_role("link", name="Record a death").click()
        await page.get_by_role("heading", name="Record a death").wait_for()
        await pick_patient(page.locator("cs-deaths"), ada.identity.hex(), "has not registered")
        await page.get_by_role("heading", name=PATIENT).wait_for()
        await visitor.look("deaths-attest")
        await submit("Attest the death", "I have checked", "Needs a second institution")
        await submit("Reverse the death", "I have confirmed", "No death attested")
        await submit("Attest the death", "I have checked", "Needs a second institution")
        await sdk.death.attest(cluster.session(1), ada.identity)
        await visitor.turn_to(f"chart/{ada.identity.hex()}")
        await page.get_by_role("link", name="See the attestations").click()
        await page.get_by_text("Patient can still veto").wait_for()
        await visitor.look("deaths-pending")

    await patient.log_in(cluster, ada.wallet, "executor")
    notice = patient.page.locator(".death-notice")
    await expect(notice).to_contain_text(
        re.compile(r"Reported by node-0 and node-1\.\s+On .* all consents will end")
    )
    await patient.page.get_by_text("You cannot change your choice").wait_for()
    await patient.look("death-notice")
    await notice.get_by_role("button", name="I am alive").click()
    await confirm(patient.page, "Cancel the report")
    await patient.page.get_by_text("The report has been cancelled.").wait_for()
    await patient.page.get_by_role("link", name="Name an executor").wait_for()
    await cluster.wait_level()
    assert (await sdk.death.status(ada, ada.identity)).stage == "living"


async def offer_visits(cluster: Any) -> None:
    clinic, board, doctor = cluster.session(0), cluster.session(1), Wallet.create("Dr Lee", "practitioner")
    await sdk.records.enrol(clinic, "practitioner", doctor)
    form, _ = await documents.publish(clinic, b"I agree.", "visit.form", 1, "text/plain")
    await cluster.wait_level()
    begins_ms = (await board.tip_ms() + DAY_MS) // 60_000 * 60_000
    licence, _ = await sdk.credentials.issue(
        board, doctor.identity, "licence", begins_ms + DAY_MS, holder=doctor
    )
    await asyncio.gather(
        visits.permit(board, doctor.identity, "DE", begins_ms + DAY_MS), visits.form(clinic, form)
    )
    await cluster.wait_level()
    await visits.offer(clinic, doctor, licence, begins_ms, minutes=20, places=1)


async def book_for_the_patient(cluster: Any, guardian: Visitor) -> None:
    """The booking names the patient's chart, and only the patient's list shows it."""
    page, clinic = guardian.page, cluster.session(0)
    await switch_to(guardian, PATIENT)
    await page.get_by_text("as their guardian").wait_for()
    await guardian.turn_to("booking")
    await page.get_by_label("Where will you be").select_option("DE")
    await page.get_by_role("button", name=re.compile(r"\d\d:\d\d")).click()
    await page.get_by_label("The patient's name").fill(PATIENT)
    await page.get_by_label("Your telephone number").fill("+49 30 1234")
    await page.get_by_role("button", name="Book this time").click()
    await page.get_by_text("Booked:").wait_for()
    await guardian.turn_to("visits")
    await expect(page.locator(".visits li")).to_have_count(1)
    now_ms = await clinic.tip_ms()
    (booked,) = await visits.visits(clinic, clinic.identity, now_ms, now_ms + 2 * DAY_MS)
    assert (await visits.read_letter(clinic, booked)).patient == cluster.patient.identity
    await page.get_by_label("Whose records?").select_option(index=0)
    await page.get_by_text("You have no upcoming appointment.").wait_for()


async def test_an_executor_reads_after_the_death_until_it_is_reversed(
    two_nodes: Any, visitor: Visitor
) -> None:
    cluster, page, ada = two_nodes, visitor.page, two_nodes.patient
    brother = await cluster.new_patient("Ben")
    await import_chart(cluster, allergy("Penicillin"), LETTER)
    await asyncio.gather(appoint(ada, brother), offer_visits(cluster))
    ben = await visitor.somebody_else()
    await ben.log_in(cluster, brother.wallet, "booking")
    await asyncio.gather(
        visitor.log_in(cluster, ada.wallet, "executor/choose"), book_for_the_patient(cluster, ben)
    )
    await page.get_by_label("Their code").fill((await code_of(ben)).lower())
    await page.get_by_label("Their name").fill("Ben")
    await page.get_by_label("Restricted letters and notes").check()
    await page.get_by_role("button", name="Save my choice").click()
    await expect(page.locator(".summary-list")).to_contain_text("Ben")
    await visitor.look("executor")

    for index in (0, 1):
        await sdk.death.attest(cluster.session(index), ada.identity)
    await ben.turn_to("family")
    await ben.page.get_by_role("button", name=f"{PATIENT} is alive").wait_for()
    await cluster.pass_time(days=14, minutes=1)
    await cluster.commit(0)
    await ben.turn_to("records/documents")
    await switch_to(ben, PATIENT)
    await ben.page.get_by_text("as their executor").wait_for()
    await ben.page.get_by_text("Discharge letter").first.wait_for()
    await ben.turn_to("sharing")
    await ben.page.get_by_text("You cannot share, change or erase them").wait_for()

    await visitor.turn_to("access")
    await page.locator(".death-notice").get_by_text("all consents ended").wait_for()
    await page.get_by_text("they are the executor").first.wait_for()
    await sdk.death.reverse(cluster.session(1), ada.identity)
    await ben.turn_to("records/documents")
    await ben.page.get_by_text("as their guardian").wait_for()
    await ben.page.get_by_text("Are you missing a letter?").wait_for()
    await expect(ben.page.get_by_text("Discharge letter")).to_have_count(0)
