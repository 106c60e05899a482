"""A patient enrols once in a browser, and gets her account at a second hospital. The first has a portal listener."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio
from playwright.async_api import expect

from consilium.applications.recovery.routes.patients import MEDICAL_RECORD
from consilium.applications.recovery.tests.reception_desk import (
    BORN,
    FIRST,
    SECOND,
    Hospitals,
    Story,
    button,
    find,
    number_on,
)
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import reserve_port
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import RECORD_NUMBERS, gateway_of
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

NATIONAL_NUMBER = "536-20-1147"
WAIT_MINUTES = 1
POLL = Retry(first_s=0.5, max_s=1.0, within_s=120)


async def start_hospitals(stack):
    port = stack.enter_context(reserve_port("127.0.0.1", 0))

    def listen(cluster):
        change_config(cluster.nodes[FIRST].path / CONFIG_FILE, {"rpc.portal_port": str(port)}, {})

    decided = {"recovery_wait_ms": WAIT_MINUTES * 60_000}
    cluster = await stack.enter_async_context(
        LocalCluster(2, decided=decided, prepare=listen, sharing="opt-out")
    )
    settings = {"recovery": {"record_number_system": RECORD_NUMBERS}}
    gateways = [
        await stack.enter_async_context(gateway_of(cluster, index, settings)) for index in (FIRST, SECOND)
    ]
    hospitals = Hospitals(cluster, gateways, None, [])
    await hospitals.employ()
    return hospitals


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def hospitals(portal_is_built):
    async with AsyncExitStack() as stack:
        yield await start_hospitals(stack)


async def register(gateway, record_number):
    identifiers = [
        {"type": MEDICAL_RECORD, "system": RECORD_NUMBERS, "value": record_number},
        {"system": "http://hl7.org/fhir/sid/us-ssn", "value": NATIONAL_NUMBER},
    ]
    return await gateway.patient("Ada", "Lovelace", identifier=identifiers)


async def approve_with_document(desk, phone):
    await desk.turn_to("recoveries")
    await desk.page.get_by_role("link", name="Review: ").click()
    fields = {
        "Approval number": await number_on(phone),
        "First name": "Ada",
        "Last name": "Lovelace",
        "Date of birth": BORN,
        "National number": NATIONAL_NUMBER,
    }
    for label, text in fields.items():
        await desk.page.get_by_label(label).fill(text)
    await desk.page.get_by_label("I have checked").check()
    await button(desk, "Approve").click()
    await desk.page.get_by_text("You have approved the new device.").wait_for()


async def open_linked_account(phone):
    await phone.turn_to("merged")
    await button(phone, "Open this account").click()
    await phone.page.locator(".page[data-shown='home']").wait_for(state="attached")
    await phone.turn_to("records")
    await expect(phone.page.locator("cs-entry").filter(has_text="Asthma").first).to_be_visible()


async def test_one_enrolment_opens_a_linked_account_and_removing_a_device_replaces_its_keys(
    hospitals, visitor
):
    story, cluster, (first, second) = Story(hospitals, visitor), hospitals.cluster, hospitals.gateways
    linked_account, writer = await register(second, "S-1"), await second.service(scope="system/*.cruds")
    asthma = {"coding": [{"system": "http://snomed.info/sct", "code": "195967001", "display": "Asthma"}]}
    subject = {"reference": f"Patient/{linked_account.hex()}"}
    await writer.post("/fhir/Condition", {"resourceType": "Condition", "code": asthma, "subject": subject})
    await hospitals.diagnose(await register(first, "N-1"), "35489007", "Depression")

    async def keys():
        return (await cluster.session(SECOND).identity_of(linked_account)).keys

    async def stages():
        return [
            row["stage"] for row in (await hospitals.clerks[SECOND].get("/apps/recovery/linked-claims")).json
        ]

    managed_keys = await keys()
    desk, second_desk, phone = await asyncio.gather(story.desk(FIRST), story.desk(SECOND), story.device())
    await find(desk, "N-1")
    await story.hand_over(desk, "Enrol in the portal", phone)
    await desk.page.get_by_text("as soon as a second hospital approves").wait_for()
    await approve_with_document(second_desk, phone)
    await phone.page.get_by_text("Your access is set up.").wait_for()
    assert await POLL.poll(stages) == ["notice"]

    await second_desk.turn_to("linked-claims")
    await story.look(second_desk, "linked-claims")
    await second_desk.page.get_by_role("button", name="I have notified the patient").click()
    await second_desk.page.get_by_text("The waiting period has begun.").wait_for()
    await phone.turn_to("merged")
    await phone.page.get_by_text("You get this account when the waiting period ends").wait_for()
    await story.look(phone, "linked-accounts")
    await cluster.pass_time(minutes=WAIT_MINUTES)
    claimed_keys = await POLL.poll(keys, lambda found: found != managed_keys)
    assert claimed_keys != managed_keys

    await phone.turn_to("home")
    await open_linked_account(phone)
    await phone.turn_to("merged")
    await button(phone, "Return to my first account").click()
    await phone.page.locator(".page[data-shown='home']").wait_for(state="attached")
    await phone.turn_to("device")
    await button(phone, "Remove a lost device").click()
    await button(phone, "Replace my keys").click()
    await phone.page.get_by_text("Only this device can open your records now.").wait_for()
    await cluster.wait_level()
    assert await keys() != claimed_keys
    await open_linked_account(phone)
