"""A letter with one sensitive line goes from the feed or a referral to its addressee's screen."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from consilium.appkit.cli.patient_lists import patients_in
from consilium.client.operations.network.history import records_of
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of
from tests.cluster.letter_fixtures import DOCTOR_NUMBER, LINES, SENSITIVE_LINE, SHORTENED_TEXT, send_letter
from tests.cluster.ordinary_care_fixtures import HOSPITAL, PRACTICE, claimed_session, send
from tests.portal.at_work import log_in
from tests.portal.charts import choose_in_more, open_document

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

SETTINGS = {"intake": {"screen_letters": True}}


@asynccontextmanager
async def two_gateways(cluster, port):
    """Start both gateways, and yield the callers of Dr Lee at the hospital and Dr Moss at the practice."""
    async with gateway_of(cluster, PRACTICE) as receiving:
        moss = await receiving.person("Dr Moss")
        doctors = {"intake.doctors": [f"{DOCTOR_NUMBER}={moss.wallet.identity.hex()}"]}
        change_config(cluster.nodes[HOSPITAL].path / CONFIG_FILE, doctors, {})
        async with gateway_of(cluster, HOSPITAL, mllp_port=str(port)) as sending:
            await sending.person("Rita", "recovery.receptionist")
            yield await sending.person("Dr Lee"), moss


async def wait_for_text(caller, path, text):
    reply = await LOCAL_POLL.poll(lambda: caller.get(path), lambda reply: text in reply.text)
    assert text in reply.text


async def open_item(visitor, cluster, index, name, title):
    await log_in(visitor, cluster, index, name)
    await visitor.turn_to("work-inbox")
    await visitor.page.get_by_text(title).first.click()


async def test_the_author_sends_a_copy_and_the_patient_releases_and_revokes_the_letter(
    reserved_port, visitor
):
    port, page = reserved_port(), visitor.page
    async with LocalCluster(2, settings=SETTINGS) as cluster:
        ada = await claimed_session(cluster, port)
        async with two_gateways(cluster, port) as (lee, moss):
            await send_letter(cluster, port, "D1")
            await wait_for_text(lee, "/staff/inbox", "withheld-letter")
            await open_item(visitor, cluster, HOSPITAL, "Dr Lee", "Addressee cannot read the letter")
            await page.locator(".item-content a[href^='#/letters/']").click()
            await page.get_by_text("cannot read this letter.").wait_for()
            assert await page.locator("mark").all_inner_texts() == [SENSITIVE_LINE]
            await page.get_by_text("The patient decides in the portal").wait_for()
            assert await page.get_by_label("Text of the copy").input_value() == "\n".join(LINES)
            await visitor.look("withheld-letter")
            await page.get_by_label("I have read this text").check()
            await page.get_by_role("button", name="Send the copy").click()
            await page.locator(".error-summary").get_by_text(SENSITIVE_LINE).wait_for()
            assert "422" in visitor.complaints.pop()
            await page.get_by_label("Text of the copy").fill(SHORTENED_TEXT)
            await page.get_by_role("button", name="Send the copy").click()
            await page.get_by_text("can read a shortened copy").wait_for()

            doctor = await visitor.somebody_else()
            await wait_for_text(moss, "/staff/inbox", "Addressed to you")
            await open_item(doctor, cluster, PRACTICE, "Dr Moss", "Addressed to you")
            await doctor.page.get_by_text("This is a shortened copy").wait_for()
            assert await doctor.page.get_by_text("Sertraline").count() == 0

            patient = await visitor.somebody_else()
            await patient.log_in(cluster, ada.wallet, "my-letters")
            await patient.page.get_by_text("has only a shortened copy").wait_for()
            await patient.page.get_by_role("heading", name="Discharge summary").wait_for()
            await patient.look("my-letters")
            await patient.page.get_by_role("button", name="Release this letter").click()
            await patient.page.get_by_role("dialog").get_by_role("button", name="Release this letter").click()
            await patient.page.get_by_text("You have released this letter").wait_for()
            await doctor.turn_to(f"chart/{ada.identity.hex()}")
            await open_document(doctor.page, "Discharge summary")
            await doctor.page.get_by_text(SENSITIVE_LINE).wait_for()

            await patient.page.get_by_role("button", name="Revoke the release").click()
            await patient.page.get_by_role("dialog").get_by_role("button", name="Revoke the release").click()
            await patient.page.get_by_role("button", name="Release this letter").wait_for()
            await doctor.page.get_by_text(SENSITIVE_LINE).wait_for(state="detached")

            # A referral that is written in the portal leads to the same page, and Ada's start page asks her.
            await visitor.turn_to(f"chart/{ada.identity.hex()}")
            await choose_in_more(page, "Refer")
            await page.get_by_label("Recipient", exact=True).select_option(
                cluster.session(PRACTICE).identity.hex()
            )
            await page.get_by_label("What is the referral for?").fill("Kidney clinic")
            await page.get_by_label("Letter to the recipient").fill("\n".join(LINES))
            await page.get_by_role("button", name="Send the referral").click()
            await wait_for_text(lee, "/staff/referrals?role=sender", '"withheld"')
            (referral,) = (await lee.get("/staff/referrals?role=sender")).json["referrals"]
            await visitor.turn_to(f"referrals/{referral['id']}")
            await page.get_by_role("link", name="See why").click()
            await page.locator("mark", has_text=SENSITIVE_LINE).wait_for()
            await patient.turn_to("home")
            await patient.page.get_by_text("A doctor cannot read a letter about you").wait_for()

            # Her consent form says what withholds a letter.
            await patient.turn_to("sharing")
            await patient.page.get_by_role("button", name="Give someone access").click()
            consent_form = patient.page.get_by_role("dialog")
            await consent_form.get_by_text("One sensitive passage withholds the whole letter").wait_for()

            # The page of a letter whose addressee is unknown offers only the copy.
            await send_letter(cluster, port, "D2", addressee="555^Vale")
            await wait_for_text(lee, "/staff/inbox", "Discharge summary")
            items = (await lee.get("/staff/inbox")).json["items"]
            (link,) = [item["link"] for item in items if item["parts"][0]["title"] == "Discharge summary"]
            await visitor.turn_to(link.removeprefix("#/"))
            await page.get_by_text("Vale was not found in the network").wait_for()
            await page.get_by_role("button", name="Send the copy").wait_for()
            assert await page.get_by_text("The patient decides in the portal").count() == 0


async def test_reception_records_a_release_for_a_patient_without_any_other_consent(reserved_port, visitor):
    port, page = reserved_port(), visitor.page
    async with LocalCluster(2, settings=SETTINGS) as cluster, two_gateways(cluster, port) as (lee, moss):
        await send(cluster, port, "ADT^A28^ADT_A05", "PV1|1|N")
        folder = cluster.nodes[HOSPITAL].path / "patients"
        (account,) = await LOCAL_POLL.poll(lambda: asyncio.to_thread(patients_in, folder))
        assert await LOCAL_POLL.poll(lambda: records_of(cluster.clients[HOSPITAL], account))
        await send_letter(cluster, port, "D1")
        await wait_for_text(lee, "/staff/inbox", "withheld-letter")

        await log_in(visitor, cluster, HOSPITAL, "Rita")
        await page.get_by_label("Find a patient").last.fill("Quillon")
        await page.keyboard.press("Enter")
        await page.get_by_text("Ada Quillon").first.click()
        await page.evaluate("() => { window.print = () => {}; }")
        await page.get_by_role("button", name="Print the release form").click()
        await page.emulate_media(media="print")
        paper = await page.locator("body").inner_text()
        await page.emulate_media(media="screen")
        assert all(
            words in paper for words in ("Ada Quillon", "I allow Dr Peter Moss", "One sensitive passage")
        )
        assert "Every provider" not in paper
        await page.get_by_label("Where is the signed release filed?").fill("Folder 7")
        await visitor.look("letter-desk")
        await page.get_by_role("button", name="Record the release").click()
        await page.get_by_text("The patient has released this letter").wait_for()

        doctor = await visitor.somebody_else()
        await wait_for_text(moss, "/staff/inbox", "Addressed to you")
        await open_item(doctor, cluster, PRACTICE, "Dr Moss", "Addressed to you")
        await doctor.page.get_by_text(SENSITIVE_LINE).wait_for()
        await page.get_by_role("button", name="Record a revocation").click()
        await doctor.page.get_by_text(SENSITIVE_LINE).wait_for(state="detached")
