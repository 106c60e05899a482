"""Patients join, add a device, lose a phone and get a guardian. The first hospital has a portal listener."""

from __future__ import annotations

import asyncio
import json
import secrets
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.recovery import client
from consilium.applications.recovery.reception.recoveries import recovery_number
from consilium.applications.recovery.tests.reception_desk import (
    BORN,
    CLERKS,
    FIRST,
    ROLE,
    SECOND,
    WAIT_MINUTES,
    Hospitals,
    Story,
    button,
    confirm,
    find,
    link_of,
    number_on,
    saved_file,
    show_code,
)
from consilium.client.crypto import boxes
from consilium.client.operations.identity import attestation
from consilium.client.wallet import Wallet, recovery_words
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.kernel.classes import SUBSTANCE_USE
from consilium.contracts.people import representation
from consilium.contracts.people.identity import KEYS
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, gateway_of
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import LAPTOP, PASSPHRASE, PHONE

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.xdist_group("reception"),
]

SETTINGS = {"recovery": {"record_number_system": RECORD_NUMBERS}}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def hospitals(portal_is_built):
    async with AsyncExitStack() as stack:
        port = stack.enter_context(reserve_port("127.0.0.1", 0))

        def listen(cluster):
            change_config(cluster.nodes[FIRST].path / CONFIG_FILE, {"rpc.portal_port": str(port)}, {})

        decided = {"recovery_wait_ms": WAIT_MINUTES * 60_000}
        cluster = await stack.enter_async_context(LocalCluster(3, decided=decided, prepare=listen))
        gateways = [
            await stack.enter_async_context(gateway_of(cluster, one, SETTINGS)) for one in (FIRST, SECOND)
        ]
        for gateway, name in zip(gateways, CLERKS, strict=True):
            await gateway.person(name, ROLE)
        both = Hospitals(cluster, gateways)
        await both.log_in()
        yield both


async def expect_categories(device):
    """Both sensitive records open, each in its own category."""
    await device.loaded()
    await device.turn_to("records")
    for record, category in (("Depression", "mental health"), ("Alcohol dependence", "alcohol")):
        entry = device.page.locator("cs-entry").filter(has_text=record).first
        await expect(entry).to_contain_text(f"Sensitive: {category}")


async def expect_backup(device):
    await device.loaded()
    await device.turn_to("recovery")
    await device.page.get_by_text("Your account is ready for a recovery.").wait_for()


async def approve(story, desk, device, *, look=False):
    await device.page.get_by_role("heading", name="Your recovery has started").wait_for()
    await desk.turn_to("reception")
    await desk.turn_to("recoveries")
    await desk.page.get_by_role("link", name="Review: ").click()
    await desk.page.get_by_label("Recovery number").fill(await number_on(device))
    await desk.page.get_by_label("I have checked").check()
    if look:
        await story.look(desk, "recovery-approval")
    await button(desk, "Approve").click()
    await desk.page.get_by_text("You have approved the recovery.").wait_for()
    await device.page.get_by_role("heading", name="Your recovery is approved").wait_for()


@pytest.mark.parametrize(
    ("width", "has_prf"), [(PHONE, True), (LAPTOP, False)], ids=["phone", "desktop without PRF"]
)
async def test_a_patient_joins_adds_a_device_and_loses_the_phone(hospitals, visitor, width, has_prf):
    story, cluster = Story(hospitals, visitor, width, has_prf), hospitals.cluster
    ada, number = await hospitals.patient("Ada")
    await hospitals.diagnose(ada, "35489007", "Depression")
    desk, phone = await story.desk(FIRST), await story.device()
    await find(desk, number)
    await show_code(desk, "Enrol in the portal")
    link = await link_of(desk)
    await story.look(desk, "reception-code")
    await phone.page.goto(link)
    await confirm(desk, await number_on(phone))
    await phone.page.get_by_role("heading", name="Hello, Ada Lovelace").wait_for()
    await story.look(phone, "create-passkey")
    await story.protect(phone)
    await desk.page.get_by_text("Ada Lovelace is enrolled.").wait_for()
    await story.look(desk, "reception-patient")
    await phone.loaded()
    await phone.turn_to("notices")
    await phone.page.get_by_text("new record").first.wait_for()
    await expect(phone.page.get_by_text("may act for")).to_have_count(0)
    await expect_backup(phone)
    await story.look(phone, "lost-phone-advice")
    account = await sdk.representation.account_of(cluster.session(FIRST), ada)
    assert (account.manager, account.generation) == (None, 1)

    # This record is encrypted under a key that the phone has made.
    await phone.turn_to("wallet")
    await button(phone, "Show my 24 words").click()
    wallet = recovery_words.wallet_of(await phone.page.locator("ol.words").inner_text()).speaking_for(ada)
    await write_diagnosis(cluster, wallet)

    await phone.turn_to("device")
    await button(phone, "Show the code").click()
    tablet = await story.device()
    await tablet.page.goto(await link_of(phone))
    digits = await number_on(tablet)
    await story.look(tablet, "pairing-number")
    await confirm(phone, digits)
    await story.protect(tablet)
    await phone.page.get_by_text("Your new device can now open your records.").wait_for()
    await expect_categories(tablet)
    for one in (phone, tablet):
        await one.turn_to("wallet")

    second_desk = await story.desk(SECOND)
    if width == PHONE:
        await stop_an_impostor(story, desk, second_desk, tablet)
    await tablet.page.goto("about:blank")

    new_phone = await story.device()
    await new_phone.go(cluster)
    await new_phone.page.get_by_role("button", name="I lost my phone").click()
    await story.look(new_phone, "lost-phone")
    await show_code(desk, "Start a recovery")
    await new_phone.page.get_by_label("Paste the link").fill(await link_of(desk))
    await button(new_phone, "Continue").click()
    await confirm(desk, await number_on(new_phone))
    await story.protect(new_phone)
    await new_phone.page.get_by_role("heading", name="Your recovery has started").wait_for()
    await story.look(new_phone, "recovery-started")
    await approve(story, second_desk, new_phone)
    assert (await cluster.session(FIRST).identity_of(ada)).keys == [wallet.signing.public]
    for one in (desk, second_desk):
        await one.page.goto("about:blank")
    await cluster.pass_time(minutes=WAIT_MINUTES + 1)
    await hospitals.log_in()
    await expect_categories(new_phone)
    await story.return_to(phone)
    await phone.page.get_by_role("heading", name="can no longer open your records").wait_for()
    await phone.page.goto("about:blank")
    if width == LAPTOP:
        await restore_from_words(story, new_phone, ada)


async def stop_an_impostor(story, desk, second_desk, tablet):
    """An impostor convinces both hospitals, and the patient vetoes the recovery."""
    impostor = await story.device()
    await story.hand_over(desk, "Start a recovery", impostor)
    await approve(story, second_desk, impostor, look=True)
    await story.return_to(tablet)
    await tablet.page.get_by_text("The old devices stop working on").wait_for()
    await story.look(tablet, "recovery-alert")
    await button(tablet, "Stop this recovery").click()
    await button(tablet, "Yes, stop it").click()
    await tablet.page.get_by_text("You have stopped the recovery.").wait_for()
    await impostor.page.get_by_role("heading", name="This recovery has ended").wait_for()


async def restore_from_words(story, new_phone, ada):
    """The new wallet's words restore the categories without the backup."""
    cluster = story.hospitals.cluster
    await new_phone.turn_to("wallet")
    await button(new_phone, "Show my 24 words").click()
    words = await new_phone.page.locator("ol.words").inner_text()
    await sdk.records.class_map_from(
        cluster.session(FIRST), recovery_words.wallet_of(words).speaking_for(ada)
    )
    restored = await story.browser()
    await restored.go(cluster)
    await restored.page.get_by_role("button", name="I have my 24 words").click()
    await enter_words(restored, words)
    await expect_categories(restored)


async def enter_words(device, words):
    await device.page.get_by_label("Your 24 words").fill(words)
    await device.page.get_by_label("What is your name?").fill("Ada")
    await device.page.get_by_label("Choose a passphrase").fill(PASSPHRASE)
    await button(device, "Open").click()


async def write_diagnosis(cluster, wallet):
    condition = {
        "resourceType": "Condition",
        "code": {"text": "Alcohol dependence"},
        "subject": {"reference": f"Patient/{wallet.identity.hex()}"},
    }
    header = sdk.records.HeaderFields("Condition", "", "application/fhir+json")
    payload = sdk.records.Payload(json.dumps(condition).encode(), header, (SUBSTANCE_USE,))
    ward = cluster.session(FIRST)
    class_map = await sdk.records.class_map_from(ward, wallet)
    await sdk.records.import_records(ward, wallet.identity, [payload], class_map=class_map)
    await cluster.wait_level()


async def test_a_photographed_code_gives_away_nothing(hospitals, visitor):
    story = Story(hospitals, visitor, LAPTOP)
    _, number = await hospitals.patient("Bea")
    desk, bystander, phone = await story.desk(FIRST), await story.browser(), await story.browser()
    await find(desk, number)
    await show_code(desk, "Enrol in the portal")
    link = await link_of(desk)
    await bystander.page.goto(link)
    wrong = f"{(int((await number_on(bystander)).replace(' ', '')) + 1) % 10**6:06d}"
    await phone.page.goto(link)
    await phone.page.get_by_text("The code has already been used.").wait_for()
    for _ in range(3):
        await confirm(desk, wrong)
    await desk.page.get_by_text("The number was wrong three times.").wait_for()
    assert "Bea" not in await bystander.page.locator("main").inner_text()
    await phone.page.goto(link[:-10])
    await phone.page.get_by_text("This link is incomplete").wait_for()


async def choose_guardian(desk, number):
    await button(desk, "Appoint a guardian").click()
    await desk.page.get_by_label("Guardian's record number").fill(number)
    await desk.page.get_by_label("Guardian's date of birth").fill(BORN)
    await desk.page.get_by_label("Ends on").select_option(index=20)
    await desk.page.get_by_label("I have checked the guardian's").check()


async def open_request(desk, file):
    await desk.turn_to("countersign")
    await desk.page.get_by_label("Request file").set_input_files(file)
    await button(desk, "Open the request").click()


async def test_a_guardian_needs_the_patients_or_a_second_hospitals_signature(hospitals, visitor):
    story, ward = Story(hospitals, visitor), hospitals.cluster.session(FIRST)
    desk, mothers_phone, mothers_number = await story.desk(FIRST), await story.device(), secrets.token_hex(4)
    await button(desk, "Register a new patient").click()
    details = {
        "First name": "Cleo",
        "Last name": "O'Hara",
        "Record number": mothers_number,
        "Date of birth": BORN,
    }
    for label, value in details.items():
        await desk.page.get_by_label(label).fill(value)
    await button(desk, "Register").click()
    await story.hand_over(desk, "Enrol in the portal", mothers_phone)
    await desk.page.get_by_text("Cleo O'Hara is enrolled.").wait_for()

    child, childs_number = await hospitals.patient("Dee")
    await button(desk, "Find another patient").click()
    await find(desk, childs_number)
    await choose_guardian(desk, mothers_number)
    await story.look(desk, "reception-guardian")
    request = await saved_file(desk, "Save the request")
    for route, code in (
        ("guardians", "attestation.missing"),
        ("countersignatures", "attestation.not_independent"),
    ):
        assert (
            await hospitals.clerks[FIRST].post(f"/apps/recovery/{route}", request.read_bytes())
        ).code == code
    second_desk = await story.desk(SECOND)
    await open_request(second_desk, request)
    await second_desk.page.get_by_label("I have checked the evidence").check()
    await story.look(second_desk, "countersign")
    await open_request(desk, await saved_file(second_desk, "Countersign"))
    await button(desk, "Appoint the guardian").click()
    await desk.page.get_by_text("The guardian is appointed.").wait_for()
    await desk.turn_to("reception")
    await find(desk, childs_number)
    await desk.page.get_by_text("Cleo O'Hara, until").wait_for()
    await expect(button(desk, "Enrol in the portal")).to_have_count(0)
    claim = sealed_claim(ward, child, await client.offer(ward, child, Wallet.create("clerk")))
    assert (
        await hospitals.clerks[FIRST].post("/apps/recovery/handovers", claim)
    ).code == "recovery.has_guardian"

    grandfather, number = await hospitals.patient("Eli")
    phone = await story.device()
    await button(desk, "Find another patient").click()
    await find(desk, number)
    await story.hand_over(desk, "Enrol in the portal", phone)
    await expect_backup(phone)
    await choose_guardian(desk, mothers_number)
    await button(desk, "Show the code").click()
    await phone.page.goto("about:blank")
    await phone.page.goto(await link_of(desk))
    await story.unlock(phone)
    await confirm(desk, await number_on(phone))
    await phone.page.get_by_text("Cleo O'Hara").wait_for()
    await story.look(phone, "appoint-guardian")
    await button(phone, "Appoint this guardian").click()
    await desk.page.get_by_text("Eli Lovelace has appointed Cleo O'Hara.").wait_for()
    await hospitals.cluster.wait_level()
    (guardian,) = (await sdk.representation.account_of(ward, grandfather)).representatives
    assert guardian.capacity == representation.GUARDIAN

    for one in (desk, second_desk, phone):
        await one.page.goto("about:blank")
    await recover_through_the_guardian(story, child, mothers_phone)


async def recover_through_the_guardian(story, child, guardians_phone):
    """The child has never used the portal, so the categories have no backup. The records still open."""
    cluster, ward = story.hospitals.cluster, story.hospitals.cluster.session(FIRST)
    await story.hospitals.diagnose(child, "35489007", "Depression")
    wallet = Wallet.create("Dee", "patient").speaking_for(child)
    await client.propose(ward, await client.offer(ward, child, wallet))
    await story.return_to(guardians_phone)
    await expect_backup(guardians_phone)
    await guardians_phone.page.get_by_label("Whose records?").select_option(index=1)
    await guardians_phone.page.get_by_label("Recovery number").fill(recovery_number(wallet.signing.public))
    await button(guardians_phone, "Approve the recovery").click()
    await guardians_phone.page.get_by_text("You have approved this recovery.").wait_for()
    await cluster.pass_time(minutes=WAIT_MINUTES + 1)
    await story.hospitals.log_in()
    assert await LOCAL_POLL.poll(lambda: ward.state(KEYS, wallet.signing.public))
    device = await story.browser()
    await device.go(cluster)
    await device.page.get_by_role("button", name="I have my 24 words").click()
    await enter_words(device, recovery_words.words_of(wallet))
    await device.page.get_by_text("The hospitals have no backup").wait_for()
    await button(device, "Continue without categories").click()
    await device.loaded()
    await device.turn_to("records")
    await expect(device.page.locator("cs-entry").filter(has_text="Depression").first).to_contain_text(
        "Sensitive"
    )


def sealed_claim(institution, patient, offer):
    claim = {name: getattr(offer, name).hex() for name in offer.__struct_fields__} | {"compartments": []}
    sealed = boxes.seal_to(institution.wallet.encryption_public, json.dumps(claim).encode())
    return {"patient": patient.hex(), "sealed": sealed}


async def test_the_routes_give_reception_no_power_of_its_own(hospitals):
    (clerk, second_clerk), ward = hospitals.clerks, hospitals.cluster.session(FIRST)

    async def post(route, body, caller=clerk):
        reply = await caller.post(f"/apps/recovery/{route}", body)
        return "ok" if reply.status < 300 else reply.code

    fay, number = await hospitals.patient("Fay")
    offer = await client.offer(ward, fay, Wallet.create("clerk"))
    proposal = {name: getattr(offer, name).hex() for name in offer.__struct_fields__}
    search = {"number": number, "born": BORN}
    assert await post("search", search, hospitals.registrar) == "gateway.no_permission"
    assert await post("search", {**search, "born": "1980-05-18"}) == "recovery.no_patient"
    assert await post("search", search, second_clerk) == "recovery.no_patient"
    assert await post("patients", {**search, "given": "Gil", "family": "Other"}) == "recovery.number_taken"
    assert await post("patients", {**search, "given": "Fay", "family": "Lovelace"}) == "ok"
    assert await post("recoveries", proposal) == "recovery.not_enrolled"
    assert await post("handovers", sealed_claim(ward, fay, offer)) == "takeover.epochs_incomplete"
    assert await post("handovers", {"patient": fay.hex(), "sealed": b"junk"}) == "sealing.wrong_key"

    managed = await asyncio.to_thread(managed_wallet, hospitals.cluster.nodes[FIRST], fay)
    own = Wallet.create("Fay")
    await sdk.representation.take_over(hospitals.cluster.session(FIRST, managed), own, lambda wallet: None)
    await hospitals.cluster.wait_level()
    offer = await client.offer(ward, fay, Wallet.create("clerk"))
    proposal = {name: getattr(offer, name).hex() for name in offer.__struct_fields__}
    assert await post("handovers", sealed_claim(ward, fay, offer)) == "recovery.has_own_key"
    assert await post("recoveries", proposal, second_clerk) == "recovery.no_patient"
    approval = {"patient": fay.hex(), "number": recovery_number(offer.key)}
    for route, body in (("recoveries", proposal), ("recoveries", proposal), ("approvals", approval)):
        assert await post(route, body) == "ok"
    await hospitals.cluster.wait_level()
    (started,) = await client.proposals(ward, fay)
    assert (started.approved_by, started.ready_ms) == ([ward.identity], None)
    assert await post("approvals", {**approval, "number": "1"}, second_clerk) == "recovery.wrong_number"
    assert await post("cancellations", {"patient": fay.hex()}) == "ok"
    await hospitals.cluster.wait_level()
    assert await client.proposals(ward, fay) == []

    delegate = representation.Appoint(fay, ward.identity, "delegate", 1, 0, None)
    draft = attestation.draft_to_json(attestation.drafted(ward, "representation.appoint", delegate))
    for file in (draft, b"{}", b"\xff"):
        assert await post("countersignatures", file, second_clerk) == "recovery.bad_request_file"


def managed_wallet(node, patient):
    with open_database(node.config(), node.institution()) as database:
        wallets = ManagedWallets(database)
        return wallets.open(wallets.of_account(patient), lambda: "")
