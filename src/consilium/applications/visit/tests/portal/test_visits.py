"""A clinician offers hours, a patient books and pays with a voucher, the two talk, and both sign the end. The next one
comes without a wallet and without a camera, and reads German."""

from __future__ import annotations

import asyncio
import re
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Page, expect

from consilium import sdk
from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import Part, currency_of
from consilium.applications.accounts.model import voucher
from consilium.applications.rewards import client as rewards
from consilium.applications.rewards.model import codes
from consilium.applications.visit import client
from consilium.applications.visit.tests.portal.alone import Alone
from consilium.applications.visit.tests.portal.talkers import sees, talkers as talkers, visitor_at
from consilium.client import credentials, lacks_reason
from consilium.client.operations.network import documents
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import programme_of
from tests.cluster.endpoint import gateway_command
from tests.cluster.guests import admit_guest, two_hospitals as two_hospitals
from tests.portal.at_work import endpoint_with, lock, log_in
from tests.portal.charts import choose_in_more
from tests.portal.conftest import browser_program as browser_program, portal_is_built as portal_is_built
from tests.portal.demo import reopen
from tests.portal.visitor import CHEAP, PASSPHRASE, PHONE, POLL_MS, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900), pytest.mark.extended]

CLINIC = 1
PROGRAMME = "Kept appointments"
FORM = b"I agree to be seen by video.\n\nNobody records it."
NO_CAMERA = """navigator.mediaDevices.getUserMedia = async () => {
  throw new DOMException("", "NotAllowedError");
};"""
HAS_FINISHED_ENCOUNTER_WITH_NOTE = """() => {
  const records = document.querySelector("cs-chart").source.records.map(({ resource }) => resource);
  const encounter = records.find(({ resourceType, status }) => resourceType === "Encounter" && status === "finished");
  return encounter?.class.code === "VR"
    && records.some(({ context }) => context?.encounter?.[0].reference === `Encounter/${encounter.id}`);
}"""


async def opened(cluster: Any, board: Session, lee: Wallet) -> voucher.Voucher:
    """Dr Lee may see patients in Germany, the clinic has a form, and Ada a voucher of 200 dollars."""
    clinic = cluster.session(CLINIC)
    until_ms = await board.tip_ms() + 90 * DAY_MS
    paper, usd = voucher.new(), currency_of(board.identity, "USD")
    (published, _), *_ = await asyncio.gather(
        documents.publish(clinic, FORM, "visit.form", 1, "text/plain"),
        sdk.credentials.issue(board, lee.identity, "licence", until_ms, holder=lee),
        accounts.open(board, "USD", 1_000_00),
    )
    await asyncio.gather(
        client.form(clinic, published),
        client.permit(board, lee.identity, "DE", until_ms),
        accounts.transfer(board, usd, [Part(clinic.identity, 250_00, None)]),
    )
    await cluster.wait_level()  # The clinic's client checks the balance at its own node.
    await accounts.give(clinic, usd, [200_00], until_ms, vouchers=[paper])
    return paper


async def test_a_complete_video_visit_works_in_the_portal(
    two_hospitals: Any, talkers: Alone, portal_is_built: None, tmp_path: Path
) -> None:
    cluster, lee = two_hospitals, Wallet.create("Dr Lee", "practitioner")
    doctor, ada = [await visitor_at(talkers, tmp_path) for _ in range(2)]
    async with endpoint_with(cluster, CLINIC, lee) as endpoint:
        for url in (cluster.clients[0].urls[0], cluster.clients[CLINIC].urls[0], endpoint.url):
            await talkers.open(url)
        board = await admit_guest(
            [cluster.session(0), cluster.session(CLINIC)], "Board", "authority", "issuer"
        )
        paper = await opened(cluster, board, lee)
        await log_in(doctor, cluster, CLINIC, "Dr Lee")
        await offer_hours(doctor, lee, tmp_path)
        await ada.log_in(cluster, cluster.patient.wallet, "visits")
        assert await lacks_reason(board, cluster.session(CLINIC).identity, cluster.patient.identity)
        await book(ada, paper.code)
        assert not await lacks_reason(
            cluster.patient, cluster.session(CLINIC).identity, cluster.patient.identity
        )
        await wait(ada)
        await attend(doctor, lee, tmp_path)
        await talk(ada, doctor)
        await write_note(doctor)
        await continue_beside_the_chart(doctor, cluster, lee, tmp_path)
        await end(ada, doctor)
        await finish_encounter(doctor)
        await earn(ada, cluster, board)
        ben = await somebody_without(talkers, tmp_path)
        await book_by_link(ben, cluster, paper.code)
        await wait_for_nobody(doctor)
        await talk_and_load_anew(ben, doctor)
        await object_to_it(ben, doctor)
        await cancel(ada, cluster, paper.code)
        await book_and_move_from_the_chart(doctor, ada, cluster, lee)
        await check_in_a_walk_in(doctor)
    assert doctor.complaints + ada.complaints + ben.complaints == []


async def offer_hours(doctor: Visitor, lee: Wallet, folder: Path) -> None:
    """From in a few minutes on: the waiting rooms of the first two are open already."""
    page = doctor.page
    await doctor.turn_to("hours")
    now = await page.evaluate(
        "() => new Date(Date.now() - new Date().getTimezoneOffset() * 60000).toISOString()"
    )
    begins = datetime.fromisoformat(now) + timedelta(minutes=4)
    await page.get_by_label("Day", exact=True).fill(begins.date().isoformat())
    await page.get_by_label("From", exact=True).fill(f"{begins:%H:%M}")
    await page.get_by_label("Until", exact=True).fill(f"{begins + timedelta(hours=1):%H:%M}")
    await page.get_by_label("Each visit takes").select_option("10")
    await page.get_by_text("Patients pay a fee").click()
    await page.get_by_label("Fee for each visit").fill("40")
    await page.get_by_role("button", name="Check and sign").click()
    await page.get_by_text("6 visits of 10 minutes. Each costs US$40.00.").wait_for()
    await own_key(page, lee, folder)
    await page.get_by_role("button", name="Offer these hours").click()
    await page.get_by_text("0 are booked").wait_for()
    await page.get_by_text("Patients pay a fee").click()
    await doctor.look("hours")


async def own_key(page: Page, wallet: Wallet, folder: Path) -> None:
    """The key that the licence is bound to, from its file."""
    file = folder / f"{wallet.label}.wallet"
    await asyncio.to_thread(file.write_bytes, wallet.sealed(PASSPHRASE, CHEAP))
    await page.get_by_label("The wallet file").set_input_files(file)
    await page.get_by_label("Its passphrase").fill(PASSPHRASE)


async def book(ada: Visitor, code: str) -> None:
    """The first place that is free."""
    page = ada.page
    await page.get_by_role("link", name="Book a video visit").click()
    await page.get_by_label("Where will you be").select_option("FR")
    await page.get_by_text("may not see patients where you will be").wait_for()  # Dr Lee may see nobody there
    await page.get_by_label("Where will you be").select_option("DE")
    await page.get_by_role("button", name=re.compile(r"\d\d:\d\d")).first.wait_for()
    await page.get_by_role("button", name=re.compile(r"\d\d:\d\d")).first.click()
    await page.get_by_label("Your name").fill("Ada Byron")
    await page.get_by_label("Your telephone number").fill("+49 30 1234")
    await page.get_by_label("What is it about?").fill("My knee hurts.")
    await page.get_by_label("Voucher").fill(code)
    await page.get_by_text("too late to cancel this time free of charge").wait_for()
    await ada.look("booking-form")
    await page.get_by_role("button", name="Book this time").click()
    await page.get_by_text("Booked:").wait_for()
    await ada.look("booked")


async def wait(ada: Visitor) -> None:
    """In the waiting room."""
    page = ada.page
    await page.get_by_role("link", name="To the visit").click()
    await page.get_by_role("button", name="Go to the waiting room").click()
    await page.get_by_label("Your microphone").wait_for()
    await sees(page)  # themselves
    await ada.look("waiting")
    await page.get_by_role("button", name="Join now").click()
    await page.get_by_text("is not here yet").wait_for()


async def attend(doctor: Visitor, lee: Wallet, folder: Path) -> None:
    """Whoever waits there."""
    page = doctor.page
    await doctor.turn_to("appointments")
    await page.get_by_role("row").filter(has_text="Checked in").wait_for()
    await doctor.look("appointments")
    await page.get_by_role("link", name="Ada Byron").click()
    await page.get_by_text("My knee hurts.").wait_for()
    await own_key(page, lee, folder)
    await page.get_by_role("button", name="Go to the waiting room").click()
    await page.get_by_role("button", name="Join now").click()


async def talk(ada: Visitor, doctor: Visitor) -> None:
    """They see each other, and write."""
    await sees(ada.page)
    await sees(doctor.page)
    await ada.page.get_by_label("Write something").fill("It is the left one.")
    await ada.page.keyboard.press("Enter")
    await doctor.page.get_by_text("It is the left one.").wait_for()
    await doctor.look("talk")


async def end(ada: Visitor, doctor: Visitor) -> None:
    """Both sign, and the fee is the clinic's."""
    await doctor.page.get_by_role("button", name="End the visit").click()
    await ada.page.get_by_role("button", name="Yes, sign").click()
    await doctor.page.get_by_text("the patient has agreed").wait_for()
    await ada.page.get_by_text("This visit took place.").wait_for()
    await ada.page.get_by_role("button", name="Leave").click()


async def write_note(doctor: Visitor) -> None:
    """While the two talk: it goes into the chart that Ada named."""
    page = doctor.page
    await page.get_by_text("Write a note").click()
    await page.get_by_label("Note about").fill("Left knee, two weeks.")
    await doctor.look("note-in-talk")
    await page.get_by_role("button", name="Record in the chart").click()
    await page.get_by_text("Recorded in the chart of").wait_for()
    assert doctor.complaints == []  # The page does not request a chart that the doctor may not read.
    await sees(page)


async def continue_beside_the_chart(doctor: Visitor, cluster: Any, lee: Wallet, folder: Path) -> None:
    """With the clinician's role, the call runs beside the chart, and it goes on while she writes a second note."""
    page, clinic = doctor.page, cluster.session(CLINIC).identity
    await sdk.consent.grant(
        cluster.patient, clinic, ["TREAT"], not_after_ms=sdk.consent.FOREVER, compartments="everything"
    )
    await gateway_command(
        "staff",
        "roles",
        "Dr Lee",
        "visit.clinician",
        "claims.billing-clerk",
        "--node",
        str(cluster.nodes[CLINIC].path),
    )
    await lock(doctor)
    await log_in(doctor, cluster, CLINIC, "Dr Lee")
    await doctor.turn_to("appointments")
    await page.get_by_role("link", name="Ada Byron").click()
    await own_key(page, lee, folder)
    await page.get_by_role("button", name="Go to the waiting room").click()
    await page.get_by_role("button", name="Join now").click()
    await page.get_by_label("Write something").wait_for()
    await page.locator("#action-note").click()
    await page.get_by_label("Note about").fill("Rest the knee.")
    await sees(page)  # The browser refuses to float a video that has no frame yet.
    await page.get_by_role("button", name="Keep the picture in view").click()
    await page.wait_for_function("() => document.pictureInPictureElement")
    await page.evaluate("async () => { await document.exitPictureInPicture(); scrollTo(0, 0); }")
    await doctor.look("call-beside-chart")
    await page.get_by_role("button", name="Record in the chart").click()
    await page.get_by_text("Recorded in the chart of").wait_for()
    await sees(page)


async def finish_encounter(doctor: Visitor) -> None:
    """The video visit is an Encounter that holds its note, and it becomes a draft claim."""
    page = doctor.page
    await page.get_by_label("Principal diagnosis").select_option(label="Enter another code")
    await page.get_by_label("Diagnosis code").fill("M25.562")
    await page.get_by_label("Name of the diagnosis").fill("Pain in left knee")
    await page.get_by_label("Service performed").select_option(label="Enter another code")
    await page.get_by_label("Service code").fill("99212")
    await page.get_by_label("Name of the service").fill("Video consultation")
    await page.get_by_label("Insured").check()
    await page.get_by_role("button", name="Finish the encounter").click()
    await page.get_by_text("The encounter is finished.").wait_for()
    await page.wait_for_function(HAS_FINISHED_ENCOUNTER_WITH_NOTE, polling=POLL_MS)
    await doctor.turn_to("drafts")
    await expect(page.get_by_role("row").filter(has_text="Ada Byron")).to_contain_text(
        re.compile("Video consultation.*M25.562", re.S)
    )


async def book_and_move_from_the_chart(doctor: Visitor, ada: Visitor, cluster: Any, lee: Wallet) -> None:
    """Ada gets the appointment without a link, and sees that its old time is cancelled after the move."""
    page, clinic = doctor.page, cluster.session(CLINIC)
    start_ms = (await clinic.tip_ms() // DAY_MS + 3) * DAY_MS
    licence_id = await credentials.licence_of(clinic, lee.identity)
    await client.offer(clinic, lee, licence_id, start_ms, minutes=20, places=2)
    await doctor.turn_to(f"chart/{cluster.patient.identity.hex()}")
    await choose_in_more(page, "Book an appointment")
    in_person = ada.page.locator(".visits li").filter(has_text="In person")
    for count in (1, 2):
        if count == 2:
            await page.locator(".chart-appointment button", has_text="In person").click()
            await page.get_by_role("button", name="Move to another time").click()
        await page.get_by_label("Time", exact=True).select_option(index=1)
        await page.get_by_label("Where the patient will be").fill("DE")
        await page.get_by_role("button", name="Book this time").click()
        await page.get_by_text("The appointment is booked for").wait_for()
        await cluster.wait_level()
        await reopen(ada, "visits")
        await expect(in_person).to_have_count(count)
    await expect(in_person.first).to_contain_text("Cancelled")
    await expect(in_person.last).not_to_contain_text("Cancelled")
    moved_address = await in_person.last.get_by_role("link").get_attribute("href")
    await ada.turn_to("home")
    await ada.page.locator(f"[data-section=appointment] a[href='{moved_address}']").wait_for()


async def check_in_a_walk_in(doctor: Visitor) -> None:
    """An Encounter opens from the chart without a booking, and the worklist has it."""
    page = doctor.page
    await choose_in_more(page, "Book an appointment")
    await page.get_by_role("button", name="Check in without an appointment").click()
    await page.locator("cs-walk-in").get_by_label("Reason").fill("A cut finger")
    await page.get_by_role("button", name="Check in", exact=True).click()
    await page.get_by_role("button", name="Finish the encounter").wait_for()
    await doctor.turn_to("appointments")
    await expect(page.get_by_role("row").filter(has_text="A cut finger")).to_contain_text("Walk-in")
    await page.get_by_text("Check in without an appointment").click()
    await page.get_by_label("Find the patient who has come").wait_for()
    await doctor.look("walk-in")


async def earn(ada: Visitor, cluster: Any, board: Session) -> None:
    """A reward for the visit, with its slip, which Ada types nowhere."""
    clinic = cluster.session(CLINIC)
    usd, programme = currency_of(board.identity, "USD"), programme_of(clinic.identity, PROGRAMME)
    rules = rewards.contract.Open(
        name=PROGRAMME,
        currency=usd,
        kinds=[rewards.contract.Kind("visit.attended", 5_00, 20, 0)],
        year_max=100_00,
        seers=[clinic.identity],
        admitters=[clinic.identity],
        scheme=None,
        until_ms=await clinic.tip_ms() + 30 * DAY_MS,
    )
    await rewards.open(clinic, rules, rewards.Places([clinic.identity], 30 * DAY_MS))
    await accounts.transfer(clinic, usd, [Part(programme, 50_00, None)])
    page = ada.page
    await page.get_by_role("link", name="Get a reward for it").click()
    await page.get_by_text("A clinic must first admit you").wait_for()
    await page.get_by_role("button", name="Make a code of my own").click()
    card = page.locator(".code", has_text="JOIN")
    done = await rewards.admit(clinic, programme, codes.read_card(await card.inner_text()))
    await cluster.clients[0].wait(done.id, certified=True)
    await page.get_by_role("button", name="I was admitted").click()
    await page.get_by_text("You came here for: node-1").wait_for()
    await ada.look("earnings-brought")
    await page.get_by_role("button", name="Earn a voucher").first.click()
    await page.get_by_role("heading", name="You earned a voucher").wait_for()


async def somebody_without(there: Alone, folder: Path) -> Visitor:
    """Ben, on a phone that lets no page use its camera."""
    ben = await visitor_at(there, folder, locale="de-DE", viewport={"width": PHONE, "height": 844})
    await ben.page.add_init_script(NO_CAMERA)
    return ben


async def book_by_link(ben: Visitor, cluster: Any, code: str) -> None:
    """The clinic's page leads to its hours. Ben loads the page anew before he has kept anything."""
    page = ben.page
    await ben.go(cluster)
    await ben.turn_to(f"book/{cluster.session(CLINIC).identity.hex()}")
    await page.get_by_role("button", name=re.compile(r"\d\d:\d\d")).first.click()
    await page.get_by_label("Ihr Name").fill("Ben Kurz")
    await page.get_by_label("Ihre Telefonnummer").fill("030 1234")
    await page.get_by_label("Gutschein").fill(code)
    await page.get_by_role("button", name="Diese Zeit buchen").click()
    await page.get_by_text("Gebucht:").wait_for()
    await ben.look("booked-by-link")
    await page.reload()
    await page.get_by_role("button", name="Ins Wartezimmer").click()
    await page.get_by_text("Ihr Browser darf Kamera und Mikrofon nicht benutzen").wait_for()
    await ben.look("waiting-without-camera")


async def wait_for_nobody(doctor: Visitor) -> None:
    """Nobody is there yet, and the ledger knows how long ten minutes are."""
    page = doctor.page
    await doctor.turn_to("appointments")
    await page.get_by_role("link", name="Ben Kurz").click()
    await page.get_by_role("button", name="Join now").click()
    await page.get_by_text("If the patient does not come").wait_for()
    # The page's next refresh resets its clock and removes the button, so the click must follow in the same step.
    await page.evaluate("""async () => {
        const attending = document.querySelector("cs-attending");
        attending.nowMs += 30 * 60_000;
        await attending.updateComplete;
        [...attending.renderRoot.querySelectorAll("button")]
            .find((button) => button.textContent.includes("The patient did not come"))
            .click();
    }""")
    await page.get_by_text("You have not waited ten minutes yet").wait_for()
    assert "400" in doctor.complaints.pop()  # the browser's word for the ledger's no


async def talk_and_load_anew(ben: Visitor, doctor: Visitor) -> None:
    """Ben sees the doctor, who does not see him, and comes back after his page was loaded in the middle."""
    for enter in ("Ins Wartezimmer", "Zurück ins Gespräch"):
        if enter != "Ins Wartezimmer":
            await ben.page.reload()
            await ben.page.get_by_role("button", name=enter).click()
        await ben.page.get_by_role("button", name="Jetzt teilnehmen").click()
        await sees(ben.page)
        await doctor.page.get_by_text("Ben Kurz is there, without a picture.").wait_for()
    await ben.look("talk-without-camera")


async def object_to_it(ben: Visitor, doctor: Visitor) -> None:
    """He does not sign, leaves, and says that it did not take place."""
    page = ben.page
    await doctor.page.get_by_role("button", name="End the visit").click()
    await page.get_by_text("Hat das Gespräch stattgefunden?").wait_for()
    await ben.look("asked")
    await page.get_by_role("button", name="Nein").click()
    await page.get_by_text("Sie haben nicht unterschrieben").wait_for()
    await doctor.page.get_by_role("button", name="End it without a signature").click()
    await doctor.page.get_by_text("The patient has a day to object").wait_for()
    await page.get_by_role("button", name="Verlassen").click()
    await ben.look("ended")
    await page.get_by_role("button", name="Nein, hat es nicht").click()
    await page.get_by_role("dialog").get_by_role("button", name="Nein, hat es nicht").click()
    await page.get_by_text("Sie haben gesagt, dass dieses Gespräch nicht stattgefunden hat").wait_for()


async def cancel(ada: Visitor, cluster: Any, code: str) -> None:
    """Another visit, by its link: so late that the fee is owed."""
    home, clinic = cluster.session(0, Wallet.create("at home")), cluster.session(CLINIC).identity
    now_ms = await home.tip_ms()
    (hours,) = await client.hours(home, clinic, now_ms, now_ms + DAY_MS)
    slip = await client.book(home, hours, 2, client.Letter("Ada Byron"), region="DE", voucher=code)
    await ada.turn_to(f"visit/{slip.code}")
    page = ada.page
    await page.get_by_role("button", name="Cancel the visit").click()
    await page.get_by_text("the fee of US$40.00 still goes to the clinic").wait_for()
    await page.get_by_role("dialog").get_by_role("button", name="Cancel the visit").click()
    await page.get_by_text("you cancelled it too late").wait_for()
