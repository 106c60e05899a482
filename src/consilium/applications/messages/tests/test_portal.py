"""A patient on a phone and a care team at a desktop exchange messages in a browser."""

import asyncio
import base64

import pytest
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.applications.messages.model import FILES_BYTES_MAX
from consilium.applications.prescription import client as prescription_client
from consilium.applications.prescription.demo import data as prescription_data
from consilium.cli.demo.roles import uploads
from consilium.cli.demo.roles.seeding import DOCTOR, PATIENT
from tests.portal.charts import choose_in_more, open_document
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import demo_of, few_people
from tests.portal.picker import pick_patient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

PIXEL = base64.b64decode(
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg=="
)
PHOTO = PIXEL + bytes(30_000)
"""It needs several relayed calls."""
TEXT = "The rash has spread.\n<img src=x onerror=alert(1)> Is that normal?"
PHONE = {"width": 390, "height": 844}


def file(name, content):
    return {"name": name, "mimeType": "image/png", "buffer": content}


async def click(page, name):
    await page.get_by_role("button", name=name).click()


async def write_with_a_bad_connection(demo, patient, folder):
    page = patient.page
    await demo.log_in(patient, "patient", "home")
    await page.get_by_role("link", name="1 unread message").wait_for()
    await patient.turn_to("messages")
    await expect(page.get_by_text("Messages are not for emergencies.")).to_be_visible()
    await expect(page.get_by_text("New message", exact=True)).to_be_visible()
    await patient.look("messages")
    await page.set_viewport_size(PHONE)
    await page.get_by_role("link", name="Write a message").click()
    await page.get_by_label("Subject").fill("A rash")
    await page.get_by_label("Message", exact=True).fill(TEXT)
    # Playwright takes seconds to pass a large buffer to the browser, and no time to pass a path.
    files = {
        "page.png": b"<script>alert(1)</script>",
        "huge.png": PIXEL + bytes(FILES_BYTES_MAX),
        "rash.png": PHOTO,
    }
    for name, content in files.items():
        await asyncio.to_thread((folder / name).write_bytes, content)
    await page.get_by_label("Attachments").set_input_files([folder / name for name in files])
    await expect(page.locator(".field-error")).to_contain_text(["page.png", "huge.png"])
    await expect(page.locator(".draft-files li")).to_have_count(1)
    await expect(page.get_by_text("Your draft is saved on this device.")).to_be_visible()
    await patient.look("messages-new")

    await demo.log_in(patient, "patient", "messages/new")  # This loads the portal again.
    await page.set_viewport_size(PHONE)
    await expect(page.get_by_label("Message", exact=True)).to_have_value(TEXT)
    await expect(page.locator(".draft-files li")).to_contain_text(["rash.png"])
    await click(page, "Send message")
    await expect(page.get_by_text("Your message has been sent.")).to_be_visible()

    async def lose_the_answer(route):
        await route.fetch()
        await route.abort()

    await page.get_by_label("Your reply").fill("It also itches.")
    await patient.intercept("**/rpc", lose_the_answer)
    await click(page, "Send message")
    await expect(page.get_by_text("We could not confirm that your message arrived.")).to_be_visible()
    await page.unroute_all(behavior="wait")
    await click(page, "Send message")
    await expect(page.get_by_label("Your reply")).to_have_value("")
    await expect(page.locator(".message-text")).to_have_text([TEXT, "It also itches."])
    patient.complaints[:] = [one for one in patient.complaints if "net::ERR_FAILED" not in one]


async def answer_and_file(demo, nurse):
    page = nurse.page
    await demo.log_in(nurse, "care-team")
    await expect(page.locator("tbody tr")).to_have_count(5)
    await nurse.look("inbox")
    await page.get_by_role("row").filter(has_text="A rash").get_by_role("link").click()
    await expect(page.locator(".message-text")).to_have_text([TEXT, "It also itches."])
    assert await page.locator(".message-text *").count() == 0
    await page.get_by_text("rash.png").click()
    await expect(page.locator(".file-content :is(canvas, img)")).to_be_attached()
    await click(page, "Assign to me")
    await expect(page.get_by_text("You now handle this conversation.")).to_be_visible()
    await page.get_by_label("Your reply").fill("Please come in tomorrow at nine.")
    await page.get_by_label("Attachments").set_input_files(file("map.png", PIXEL))
    await click(page, "Send message")
    await expect(page.get_by_text("Your message has been sent.")).to_be_visible()
    await page.get_by_text("File in the chart").click()
    await page.get_by_label("General", exact=True).check()
    await nurse.look("inbox-thread")
    await click(page, "File 3 messages")
    await expect(page.get_by_text("All messages are filed in the chart.")).to_be_visible()
    await click(page, "Mark as done")
    await expect(page.locator("tbody tr")).to_have_count(4)

    await page.get_by_role("link", name="Find or write to a patient").click()
    await pick_patient(page, demo.network.patients[0].name, demo.network.patients[0].name)
    await page.get_by_label("Subject").fill("Your flu vaccination")
    await page.get_by_label("Message", exact=True).fill("It is due this month.")
    await nurse.look("inbox-patient")
    await click(page, "Send message")
    await expect(page.get_by_text("Your message has been sent.")).to_be_visible()

    await nurse.turn_to("send-tips")
    await page.get_by_label("Title").fill("Stay active")
    await page.get_by_label("Tip", exact=True).fill("A short walk every day helps.")
    await click(page, "Send tip")
    await expect(page.get_by_text("The tip has been sent to 4 patients.")).to_be_visible()
    await nurse.look("send-tips")


async def read_and_request_a_refill(patient):
    """Return the medication."""
    page = patient.page
    await patient.turn_to("tips")
    await expect(page.get_by_role("heading", name="Stay active")).to_be_visible()
    await patient.look("tips")
    await click(page, "Stop health tips")
    await expect(page.get_by_text("You do not get health tips from")).to_be_visible()
    await expect(page.locator("article")).to_have_count(0)

    await patient.turn_to("messages")
    await expect(page.get_by_role("link", name="Your flu vaccination")).to_be_visible()
    await page.get_by_role("link", name="A rash").click()
    answer = page.locator(".message-thread > li").last
    await expect(answer).to_contain_text("Grace Mensah")
    await expect(answer).to_contain_text("Please come in tomorrow at nine.")
    await page.get_by_text("map.png").click()
    await expect(page.locator(".file-content :is(canvas, img)")).to_be_attached()
    await patient.look("messages-thread")

    await patient.turn_to("records")
    note = await open_document(page, uploads.TITLE)
    await expect(note.locator("[data-warning=patient-supplied]")).to_be_visible()

    await patient.turn_to("messages/refill")
    choice = page.locator("input[name=medication][value^=Ramipril]").first
    await choice.check()
    medication = await choice.get_attribute("value")
    await patient.look("messages-refill")
    await click(page, "Send request")
    await expect(page.get_by_role("heading", name=f"Refill request: {medication}")).to_be_visible()
    return medication


async def test_the_portal_handles_a_message_a_reply_a_tip_and_a_refill_request(
    visitor, tmp_path, monkeypatch
):
    # The other patients' prescriptions would need the pharmacy's gateway.
    own_prescriptions = [sample for sample in prescription_data.PRESCRIPTIONS if sample[0] == 0]
    monkeypatch.setattr(prescription_data, "PRESCRIPTIONS", own_prescriptions)
    async with demo_of(
        tmp_path,
        "messages",
        "prescription",
        "uploads",
        nodes=[DemoSite.HOSPITAL],
        people=few_people(5, PATIENT, DOCTOR),
    ) as demo:
        patient = await visitor.somebody_else()
        await write_with_a_bad_connection(demo, patient, tmp_path)
        await answer_and_file(demo, visitor)
        medication = await read_and_request_a_refill(patient)
        await patient.page.close()

        page, name = visitor.page, demo.network.patients[0].name
        await demo.log_in(visitor, "doctor", "inbox")
        await (
            page.get_by_role("row")
            .filter(has_text=name)
            .filter(has_text="Refill")
            .get_by_role("link")
            .click()
        )
        await click(page, "Prescribe")
        refill = page.get_by_role("region", name="Refill", exact=True)
        await expect(page.locator(".patient-banner h2")).to_have_accessible_name(name)
        await expect(refill.get_by_role("heading", name=medication).first).to_be_visible()
        await expect(refill.locator(".order-summary")).to_contain_text("Take one")
        await expect(refill.locator(".order-summary")).to_contain_text("Dispense 28 tablets.")
        await click(page, "Sign and prescribe")
        await page.get_by_text("The refill request has been answered.").wait_for()
        hospital = demo.network.session(DemoSite.HOSPITAL).identity
        inbox = await prescription_client.inbox(demo.network.patients[0].session, hospital)
        assert [prescription.medicine for prescription in inbox.prescriptions].count("Ramipril 5 mg") == 2

        await choose_in_more(page, "Send a message")
        message = page.get_by_role("region", name="Send a message")
        await message.locator("input[name=subject]").fill("Your blood pressure")
        await message.locator("textarea").fill("Please measure it next week.")
        await message.get_by_role("button", name="Send message").click()
        await page.locator(".chart-confirmation").wait_for()
        finished = await demo.network.request("doctor", "GET", "/apps/messages/threads?status=done")
        assert [row["thread"]["last_reply"] for row in finished["rows"] if row["thread"]["medication"]] == [2]
