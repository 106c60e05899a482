"""Patients join, add a device, lose a phone and get a guardian. The first hospital has a portal listener."""

from __future__ import annotations

import asyncio
import json
import secrets
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

import msgspec
import pytest
import pytest_asyncio
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.recovery import client, database as store
from consilium.applications.recovery.client import category_backup
from consilium.applications.recovery.routes.recoveries import recovery_number
from consilium.applications.recovery.tests import at_home
from consilium.applications.recovery.tests.at_home import outcome
from consilium.applications.recovery.tests.reception_desk import (
    BORN,
    CLERKS,
    FIRST,
    REGISTRAR,
    SECOND,
    WAIT_MINUTES,
    Hospitals,
    Story,
    button,
    choose_task,
    confirm,
    find,
    link_of,
    number_on,
    saved_file,
    show_code,
)
from consilium.applications.visit.tests.portal.alone import alone
from consilium.applications.visit.tests.portal.talkers import sees, visitor_at
from consilium.client import data_of, deposits, notifications
from consilium.client.crypto import boxes
from consilium.client.operations.identity import attestation
from consilium.client.rpc.patient_requests import AddPush
from consilium.client.wallet import Wallet, recovery_words
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.portal_address import addresses
from consilium.contracts.kernel.calendar import DAY_MS, day_of
from consilium.contracts.kernel.classes import SUBSTANCE_USE
from consilium.contracts.people import representation
from consilium.contracts.people.identity import KEYS
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.memory.network import code_of
from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, gateway_of
from tests.portal import at_work
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.picker import pick_patient
from tests.portal.visitor import LAPTOP, PASSPHRASE, Visitor
from tests.support.servers.notification_servers import notification_servers
from tests.unit.gateway.protocols.smart.hospital import Provider, serving

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.xdist_group("reception"),
    pytest.mark.extended,
]

DEPRESSION, ALCOHOL = ("Depression", "mental health"), ("Alcohol dependence", "alcohol")


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def hospitals(portal_is_built):
    async with AsyncExitStack() as stack:
        port = stack.enter_context(reserve_port("127.0.0.1", 0))

        def listen(cluster):
            change_config(cluster.nodes[FIRST].path / CONFIG_FILE, {"rpc.portal_port": str(port)}, {})

        decided = {"recovery_wait_ms": WAIT_MINUTES * 60_000}
        servers = await stack.enter_async_context(notification_servers())
        cluster = await stack.enter_async_context(
            LocalCluster(3, decided=decided, prepare=listen, settings={"notifications": servers.settings})
        )
        providers, gateways = [Provider(), Provider()], []
        second_hospital = {
            "name": "University Hospital",
            "phone": "+1 555 0100",
            "portal": addresses(cluster.nodes[SECOND].config())[0],
        }
        for index, provider in enumerate(providers):
            provider.issuer = await stack.enter_async_context(serving(provider.routes()))
            login = {
                "issuer": provider.issuer,
                "client_id": "patients",
                "claim": "sub",
                "approves": index == SECOND,
            }
            settings = {
                "record_number_system": RECORD_NUMBERS,
                "patient_login": login,
                "second_hospitals": [second_hospital],
            }
            gateways.append(
                await stack.enter_async_context(gateway_of(cluster, index, {"recovery": settings}))
            )
        both = Hospitals(cluster, gateways, servers, providers)
        await both.employ()
        yield both


async def expect_categories(device, *records):
    """Expect each sensitive record to open in its own category. The default is both records."""
    await device.loaded()
    await device.turn_to("records")
    for record, category in records or (DEPRESSION, ALCOHOL):
        entry = device.page.locator("cs-entry").filter(has_text=record).first
        await expect(entry).to_contain_text(f"Sensitive: {category}")


async def expect_backup(device):
    await device.loaded()
    await device.turn_to("recovery")
    await device.page.get_by_text("Your account is ready for a recovery.").wait_for()


async def approve(story, desk, device, *, look=False):
    number = await number_on(device)
    await desk.turn_to("reception")
    await desk.turn_to("recoveries")
    await desk.page.get_by_role("link", name="Review: ").click()
    await desk.page.get_by_label("Approval number").fill(number)
    await desk.page.get_by_label("I have checked").check()
    if look:
        await story.look(desk, "recovery-approval")
    await button(desk, "Approve").click()
    await desk.page.get_by_text("You have approved the new device.").wait_for()


def heading(device, name):
    return device.page.get_by_role("heading", name=name).wait_for()


async def wallet_on(device, patient):
    await device.turn_to("wallet")
    await button(device, "Show my 24 words").click()
    return recovery_words.wallet_of(await device.page.locator("ol.words").inner_text()).speaking_for(patient)


async def test_an_existing_patient_enrols_adds_a_device_and_recovers_after_losing_the_phone(
    hospitals, visitor
):
    story, cluster = Story(hospitals, visitor), hospitals.cluster
    ward = cluster.session(FIRST)
    ada, number = await hospitals.patient("Ada")
    desk, second_desk, phone, _ = await asyncio.gather(
        story.desk(FIRST),
        story.desk(SECOND),
        story.device(),
        hospitals.diagnose(ada, "35489007", "Depression"),
    )
    managed_keys = (await ward.identity_of(ada)).keys
    await find(desk, number)
    await show_code(desk, "Enrol in the portal")
    link = await link_of(desk)
    await asyncio.gather(story.look(desk, "reception-code"), phone.page.goto(link))
    await confirm(desk, await number_on(phone))
    await heading(phone, "Hello, Ada Lovelace")
    await story.look(phone, "create-passkey")
    await story.protect(phone)
    await desk.page.get_by_text("as soon as a second hospital approves").wait_for()
    await asyncio.gather(story.look(desk, "reception-patient"), heading(phone, "One more step"))
    await story.look(phone, "enrolment-approval")
    assert (await ward.identity_of(ada)).keys == managed_keys
    await approve(story, second_desk, phone, look=True)
    await phone.page.get_by_text("Your access is set up.").wait_for()
    await phone.turn_to("notices")
    await phone.page.get_by_role("link", name="See the records").first.wait_for()
    await expect(phone.page.get_by_text("may act for")).to_have_count(0)
    await expect(phone.page.get_by_text("Someone has asked for a new key")).to_have_count(0)
    await expect(phone.page.locator(".recovery-alert")).to_have_count(0)
    await expect_backup(phone)
    await story.look(phone, "lost-phone-advice")
    account = await sdk.representation.account_of(ward, ada)
    assert (account.manager, account.generation) == (None, 1)
    assert await LOCAL_POLL.poll(lambda: client.proposals(ward, ada), lambda found: not found) == []

    # This record is encrypted under a key that the phone has made.
    wallet = await wallet_on(phone, ada)
    await write_diagnosis(cluster, wallet)
    own = cluster.session(FIRST, wallet)
    assert await category_backup.fetch(own) == await category_backup.categories_of(own)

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

    await button(desk, "Find another patient").click()
    await find(desk, number)
    await stop_an_impostor(story, desk, second_desk, tablet)
    await tablet.page.goto("about:blank")

    new_phone = await start_recovery(story, desk)
    await approve(story, second_desk, new_phone)
    await heading(new_phone, "Your recovery is approved")
    assert (await ward.identity_of(ada)).keys == [wallet.signing.public]
    await end_waiting_period(hospitals, desk, second_desk)
    await expect_categories(new_phone)
    await story.return_to(phone)
    await heading(phone, "can no longer open your records")


async def start_recovery(story, desk):
    """Start a recovery for the patient whom the desk shows, and return the new phone."""
    new_phone = await story.device()
    await new_phone.go(story.hospitals.cluster)
    await new_phone.page.get_by_role("button", name="I lost my phone").click()
    await asyncio.gather(story.look(new_phone, "lost-phone"), show_code(desk, "Start a recovery"))
    await new_phone.page.get_by_label("Paste the link").fill(await link_of(desk))
    await button(new_phone, "Continue").click()
    await confirm(desk, await number_on(new_phone))
    await story.protect(new_phone)
    await heading(new_phone, "Your recovery has started")
    await story.look(new_phone, "recovery-started")
    return new_phone


async def end_waiting_period(hospitals, *desks):
    for one in desks:
        await one.page.goto("about:blank")
    await hospitals.cluster.pass_time(minutes=WAIT_MINUTES + 1)
    await hospitals.log_in()


async def test_a_new_patient_enrols_and_recovers_in_a_browser_without_the_webauthn_prf_extension(
    hospitals, visitor
):
    story, cluster = Story(hospitals, visitor, LAPTOP, has_prf=False), hospitals.cluster
    (bea, number), desk, laptop = await asyncio.gather(
        hospitals.patient("Bea"), story.desk(FIRST), story.device()
    )
    await find(desk, number)
    await show_code(desk, "Enrol in the portal")
    await a_photographed_code_gives_away_nothing(story, desk, laptop)
    await button(desk, "Show a new code").click()
    await laptop.page.goto(await link_of(desk))
    await confirm(desk, await number_on(laptop))
    await story.protect(laptop)
    await desk.page.get_by_text("Bea Lovelace is enrolled.").wait_for()
    await expect_backup(laptop)
    await write_diagnosis(cluster, await wallet_on(laptop, bea))
    await laptop.page.goto("about:blank")

    new_laptop = await start_recovery(story, desk)
    approval = {"patient": bea.hex(), "number": await number_on(new_laptop)}
    await cluster.wait_level()
    assert (await hospitals.clerks[SECOND].post("/apps/recovery/approvals", approval)).status == 204
    await end_waiting_period(hospitals, desk)
    await expect_categories(new_laptop, ALCOHOL)
    # The new wallet's words restore the categories without the backup.
    await sdk.records.class_map_from(cluster.session(FIRST), await wallet_on(new_laptop, bea))


async def a_photographed_code_gives_away_nothing(story, desk, device):
    link, bystander = await link_of(desk), await story.browser()
    await bystander.page.goto(link)
    wrong = f"{(int((await number_on(bystander)).replace(' ', '')) + 1) % 10**6:06d}"
    await device.page.goto(link)
    await device.page.get_by_text("The code has already been used.").wait_for()
    for _ in range(3):
        await confirm(desk, wrong)
    await desk.page.get_by_text("The number was wrong three times.").wait_for()
    assert "Bea" not in await bystander.page.locator("main").inner_text()
    await bystander.page.goto("about:blank")
    await device.page.goto(link[:-10])
    await device.page.get_by_text("This link is incomplete").wait_for()


async def stop_an_impostor(story, desk, second_desk, tablet):
    """An impostor convinces both hospitals, and the patient vetoes the recovery."""
    impostor = await story.device()
    await story.hand_over(desk, "Start a recovery", impostor)
    await heading(impostor, "Your recovery has started")
    await approve(story, second_desk, impostor)
    await story.return_to(tablet)
    await tablet.page.get_by_text("The old devices stop working on").wait_for()
    await story.look(tablet, "recovery-alert")
    await button(tablet, "Stop this recovery").click()
    await button(tablet, "Yes, stop it").click()
    await tablet.page.get_by_text("You have stopped the recovery.").wait_for()
    await heading(impostor, "This recovery has ended")
    await impostor.page.goto("about:blank")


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


async def choose_guardian(desk, number):
    await choose_task(desk, "Appoint a guardian")
    await find(desk, number)
    await desk.page.get_by_label("Ends on").select_option(index=20)
    await desk.page.get_by_label("I have checked the guardian's").check()


async def open_request(desk, file):
    await desk.turn_to("countersign")
    await desk.page.get_by_label("Request file").set_input_files(file)
    await button(desk, "Open the request").click()


async def test_a_guardian_needs_the_patients_or_a_second_hospitals_signature(hospitals, visitor):
    story, ward = Story(hospitals, visitor), hospitals.cluster.session(FIRST)
    desk, second_desk, mothers_phone, (child, childs_number), (grandfather, number) = await asyncio.gather(
        story.desk(FIRST),
        story.desk(SECOND),
        story.device(),
        hospitals.patient("Dee"),
        hospitals.patient("Eli"),
    )
    mothers_number = secrets.token_hex(4)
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
    await open_request(second_desk, request)
    await second_desk.page.get_by_label("I have checked the evidence").check()
    await story.look(second_desk, "countersign")
    await open_request(desk, await saved_file(second_desk, "Countersign"))
    await button(desk, "Appoint the guardian").click()
    await desk.page.get_by_text("The guardian is appointed.").wait_for()
    await desk.turn_to("reception")
    await find(desk, childs_number)
    await desk.page.get_by_text("Cleo O'Hara, until").wait_for()
    # Reception can enrol a patient who has a guardian, but never alone.
    await expect(desk.page.locator(".reception-actions")).to_contain_text("Enrol in the portal")
    claim = sealed_claim(ward, child, await client.offer(ward, child, Wallet.create("clerk")))
    handover = await hospitals.clerks[FIRST].post("/apps/recovery/handovers", claim)
    assert handover.json == {"is_complete": False}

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
    await remove_a_lost_device(story, phone, grandfather)
    await end_the_guardianship(story, desk, second_desk, grandfather)

    for one in (desk, second_desk, phone):
        await one.page.goto("about:blank")
    await recover_through_the_guardian(story, child, mothers_phone)


async def remove_a_lost_device(story, phone, patient):
    """The patient replaces their keys, ends a link that a finder has made, and confirms their guardian."""
    cluster = story.hospitals.cluster
    lost_phone = cluster.session(FIRST, await wallet_on(phone, patient))
    await sdk.guests.invite(lost_phone, "Finder", not_after_ms=lost_phone.clock_ms + DAY_MS)
    await phone.turn_to("device")
    await button(phone, "Remove a lost device").click()
    await button(phone, "Replace my keys").click()
    await phone.page.get_by_text("Only this device can open your records now.").wait_for()
    await cluster.wait_level()
    own = cluster.session(FIRST, await wallet_on(phone, patient))
    assert (await own.identity_of(patient)).keys == [own.wallet.signing.public]
    assert own.wallet.signing.public != lost_phone.wallet.signing.public
    await category_backup.categories_of(own)
    assert [link.standing for link in await sdk.guests.links(own)] == ["suspended"]
    assert [grant.kind for grant in await sdk.lost_keys.suspended(own)] == ["guardian", "link"]
    await phone.page.get_by_role("link", name="Review what is paused").click()
    grants = phone.page.locator("[data-grant]")
    await expect(grants).to_have_count(2)
    await story.look(phone, "suspended-grants")
    for text, action, answer in (
        ("A link", "End", "Yes, end it"),
        ("guardian", "Confirm", "Yes, confirm it"),
    ):
        await grants.filter(has_text=text).get_by_role("button", name=action).click()
        await button(phone, answer).click()
        await expect(grants.filter(has_text=text)).to_have_count(0)
    await expect(phone.page.get_by_text("Some of your sharing is paused")).to_have_count(0)
    await cluster.wait_level()
    assert [link.standing for link in await sdk.guests.links(own)] == ["ended"]


async def end_the_guardianship(story, desk, second_desk, patient):
    """The first hospital asks to end the guardianship of the patient whom its desk shows, and the second confirms."""
    cluster = story.hospitals.cluster
    await choose_task(desk, "End a guardianship")
    await desk.page.get_by_label("Guardian", exact=True).select_option(index=1)
    await desk.page.get_by_label("I have seen the evidence").check()
    await button(desk, "Ask to end it").click()
    await desk.page.get_by_text("when a second institution confirms").wait_for()
    await cluster.wait_level()
    await second_desk.turn_to("reception")
    await second_desk.turn_to("countersign")
    await second_desk.page.get_by_label("I have seen the evidence").check()
    await button(second_desk, "End the guardianship").click()
    await second_desk.page.get_by_text("The guardianship has ended.").wait_for()
    assert (await sdk.representation.account_of(cluster.session(SECOND), patient)).representatives == []


async def recover_through_the_guardian(story, child, guardians_phone):
    """The child has never used the portal, so the hospital backs up the categories when the recovery starts."""
    cluster, ward = story.hospitals.cluster, story.hospitals.cluster.session(FIRST)
    await story.hospitals.diagnose(child, "35489007", "Depression")
    wallet = Wallet.create("Dee", "patient").speaking_for(child)
    await client.propose(ward, await client.offer(ward, child, wallet))
    await story.return_to(guardians_phone)
    await expect_backup(guardians_phone)
    await guardians_phone.page.get_by_label("Whose records?").select_option(index=1)
    await guardians_phone.page.get_by_label("Approval number").fill(recovery_number(wallet.signing.public))
    await button(guardians_phone, "Approve the recovery").click()
    await guardians_phone.page.get_by_text("You have approved this recovery.").wait_for()
    managed = cluster.session(FIRST, await asyncio.to_thread(managed_wallet, cluster.nodes[FIRST], child))
    custodians = await LOCAL_POLL.poll(lambda: backup_holders(managed), lambda found: len(found) == 3)
    await end_waiting_period(story.hospitals, guardians_phone)
    assert await LOCAL_POLL.poll(lambda: ward.state(KEYS, wallet.signing.public))
    await cluster.wait_level()
    own = cluster.session(FIRST, wallet)
    categories = await category_backup.fetch(own)

    # Without the backup, the records still open.
    for custodian in custodians[1:]:
        await deposits.store(own, custodian, deposits.Deposit(child, "recovery", bytes(16), bytes(16), "", 0))
    assert await code_of(client.recommit(own)) == "recovery.no_backup"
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
    await category_backup.store(own, categories)
    await device.page.reload()
    await device.page.get_by_label("Passphrase").fill(PASSPHRASE)
    await button(device, "Unlock").click()
    await expect_categories(device, DEPRESSION)
    assert await category_backup.categories_of(own) == categories


async def backup_holders(session):
    found = (await data_of(session)).items
    return [one for one, items in found.items() if any(item.application == "recovery" for item in items)]


def sealed_claim(institution, patient, offer):
    claim = {name: getattr(offer, name).hex() for name in offer.__struct_fields__} | {"compartments": []}
    sealed = boxes.seal_to(institution.wallet.encryption_public, json.dumps(claim).encode())
    return {"patient": patient.hex(), "sealed": sealed}


async def test_reception_routes_need_a_second_institution_to_hand_over_an_account(hospitals):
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

    # A chart needs a second hospital. If the claim then fails, the gateway cancels it and the key stays.
    await hospitals.diagnose(fay, "35489007", "Depression")
    managed = await asyncio.to_thread(managed_wallet, hospitals.cluster.nodes[FIRST], fay)
    replaced = await client.offer(ward, fay, Wallet.create("clerk"))
    for one in (replaced, offer, offer):
        reply = await clerk.post("/apps/recovery/handovers", sealed_claim(ward, fay, one))
        assert reply.json == {"is_complete": False}
    approval = {"patient": fay.hex(), "number": recovery_number(offer.key)}
    assert await post("approvals", approval) == "ok"
    assert [(one.key, one.ready_ms) for one in await client.proposals(ward, fay)] == [(offer.key, None)]
    await hospitals.cluster.wait_level()
    assert await post("approvals", approval, second_clerk) == "ok"
    assert await LOCAL_POLL.poll(lambda: client.proposals(ward, fay), lambda found: not found) == []
    assert (await ward.identity_of(fay)).keys == [managed.signing.public]

    claimed = await sdk.representation.take_over(
        hospitals.cluster.session(FIRST, managed), Wallet.create("Fay"), lambda wallet: None
    )
    await hospitals.cluster.wait_level()
    own, phone = hospitals.cluster.session(FIRST, claimed.wallet), hospitals.notifications.device()
    assert len(await client.back_up(own)) == 3
    await client.recommit(own)
    await category_backup.categories_of(own)
    await notifications.configure(own, AddPush(phone.endpoint, phone.p256dh, phone.auth))
    offer = await client.offer(ward, fay, Wallet.create("clerk"))
    proposal = {name: getattr(offer, name).hex() for name in offer.__struct_fields__}
    assert await post("handovers", sealed_claim(ward, fay, offer)) == "recovery.has_own_key"
    assert await post("recoveries", proposal, second_clerk) == "recovery.no_patient"
    approval = {"patient": fay.hex(), "number": recovery_number(offer.key)}
    for route, body in (("recoveries", proposal), ("recoveries", proposal), ("approvals", approval)):
        assert await post(route, body) == "ok"
    await hospitals.cluster.wait_level()
    while (push := await hospitals.notifications.next_push())[0].headers["Urgency"] != "high":
        pass
    assert (await asyncio.to_thread(phone.show, push[1]))["title"] == "Please check your patient portal today"
    (started,) = await client.proposals(ward, fay)
    assert (started.approved_by, started.ready_ms) == ([ward.identity], None)
    assert await post("approvals", {**approval, "number": "1"}, second_clerk) == "recovery.wrong_number"
    assert await post("cancellations", {"patient": fay.hex()}) == "ok"
    await hospitals.cluster.wait_level()
    assert await client.proposals(ward, fay) == []

    # A parent's term ends at the start of the quarter in which the child turns 18.
    year = day_of(ward.clock_ms).year
    born = f"{year - 16}-05-20"
    child, childs_number = await hospitals.patient("Gus", born)
    april_ms, july_ms = (int(datetime(year + 2, month, 1, tzinfo=UTC).timestamp()) * 1000 for month in (4, 7))
    description = await clerk.post("/apps/recovery/search", {"number": childs_number, "born": born})
    assert description.json["latest_term_end_ms"] == april_ms
    for until_ms, expected in ((april_ms, "ok"), (july_ms, "recovery.past_majority")):
        appointment = {"patient": child.hex(), "guardian": fay.hex(), "until_ms": until_ms}
        assert await post("guardian-requests", appointment) == expected

    delegate = representation.Appoint(fay, ward.identity, "delegate", 1, 0, None)
    draft = attestation.draft_to_json(attestation.drafted(ward, "representation.appoint", delegate))
    for file in (draft, b"{}", b"\xff"):
        assert await post("countersignatures", file, second_clerk) == "recovery.bad_request_file"


def managed_wallet(node, patient):
    with open_database(node.config(), node.institution()) as database:
        wallets = ManagedWallets(database)
        return wallets.open(wallets.of_account(patient), lambda: "")


async def invite(hospitals, patient):
    """Invite a patient, and return the credentials with which they accept."""
    reply = await hospitals.clerks[FIRST].post("/apps/recovery/invitations", {"patient": patient.hex()})
    assert reply.status == 201, reply.text
    return {"token": reply.json["link"].partition("#/join/invitation-")[2], "born": BORN}


async def new_claim(institution, patient):
    """Return the encrypted claim of a new device, and the device's key."""
    offer = await client.offer(institution, patient, Wallet.create("phone"))
    return {"sealed": sealed_claim(institution, patient, offer)["sealed"]}, offer.key


def change_invitations(node, change):
    with open_database(node.config(), node.institution()) as database, database.write() as transaction:
        return change(transaction)


async def test_an_invitation_works_once_and_grants_nothing_alone(hospitals):
    cluster, gateway, (clerk, second_clerk) = hospitals.cluster, hospitals.gateways[FIRST], hospitals.clerks
    ward, node = cluster.session(FIRST), cluster.nodes[FIRST]
    (hal, _), (ida, _) = await asyncio.gather(hospitals.patient("Hal"), hospitals.patient("Ida"))
    managed_keys, invitee = (await ward.identity_of(hal)).keys, {"patient": hal.hex()}

    async def accept(credentials, claim):
        return outcome(await at_home.post(gateway, "claims", credentials | claim))

    for caller, code in (
        (gateway.anonymous, "gateway.unauthorised"),
        (hospitals.registrar, "gateway.no_permission"),
        (second_clerk, "recovery.no_patient"),
    ):
        assert outcome(await caller.post("/apps/recovery/invitations", invitee)) == code
    (claim, key), (rival_claim, rival_key) = await new_claim(ward, hal), await new_claim(ward, hal)
    withdrawn = await invite(hospitals, hal)
    assert outcome(await clerk.post("/apps/recovery/invitation-withdrawals", invitee)) == "ok"
    assert await accept(withdrawn, claim) == "recovery.invitation_ended"

    # Neither another patient's claim nor a forged one uses the invitation up.
    credentials = await invite(hospitals, hal)
    forged = msgspec.structs.replace(await client.offer(ward, hal, Wallet.create("phone")), proof=bytes(64))
    for bad_claim in ((await new_claim(ward, ida))[0], {"sealed": sealed_claim(ward, hal, forged)["sealed"]}):
        assert await accept(credentials, bad_claim) == "identity.bad_proof"
    (snapshot,) = await asyncio.to_thread(change_invitations, node, partial(store.of_patient, patient=hal))
    outcomes = await asyncio.gather(accept(credentials, claim), accept(credentials, rival_claim))
    assert sorted(outcomes) == ["ok", "recovery.invitation_ended"]
    claim, key = (claim, key) if outcomes[0] == "ok" else (rival_claim, rival_key)
    assert await accept(credentials, claim) == "ok"

    # Reception could hand this new account over alone, but an invitation cannot.
    assert [(proposal.key, proposal.ready_ms) for proposal in await client.proposals(ward, hal)] == [
        (key, None)
    ]
    assert (await ward.identity_of(hal)).keys == managed_keys

    # The invitation stays used after a cancellation, even if a snapshot of the disk brings its row back.
    assert outcome(await clerk.post("/apps/recovery/cancellations", invitee)) == "ok"
    revive = partial(store.put, token=credentials["token"], invitation=snapshot)
    await asyncio.to_thread(change_invitations, node, revive)
    assert await accept(credentials, claim) == "recovery.invitation_ended"

    # A guardian who is appointed afterwards cannot give the second approval.
    assert await accept(await invite(hospitals, hal), claim) == "ok"
    guardian = Wallet.create("Guardian", "patient")
    await sdk.records.enrol(ward, "patient", guardian)
    managed = cluster.session(FIRST, await asyncio.to_thread(managed_wallet, node, hal))
    until_ms = int(datetime(day_of(ward.clock_ms).year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1000
    await cluster.wait_level()
    appointment = await sdk.representation.appointment(managed, guardian.identity, "guardian", until_ms)
    await sdk.representation.appoint(managed, appointment)
    await cluster.wait_level()
    await client.approve(cluster.session(FIRST, guardian), hal, key)
    assert await LOCAL_POLL.poll(lambda: client.proposals(ward, hal), lambda proposals: not proposals) == []
    assert (await ward.identity_of(hal)).keys == managed_keys


async def test_a_login_counts_only_for_its_own_patient_and_never_as_staff(hospitals):
    first, ward = hospitals.gateways[FIRST], hospitals.cluster.session(FIRST)
    (jo, number), (kim, kims_number) = await asyncio.gather(hospitals.patient("Jo"), hospitals.patient("Kim"))
    second_number, kims_second_number = [await hospitals.refer(patient) for patient in (jo, kim)]

    async def join(record_number, **claims):
        hospitals.present(FIRST, record_number, **claims)
        return await at_home.post(first, "login-offers", await at_home.log_in(first))

    async def confirm_by_login(hospital, record_number, key):
        hospitals.present(hospital, record_number)
        login = await at_home.log_in(hospitals.gateways[hospital]) | {"number": recovery_number(key)}
        return outcome(await at_home.post(hospitals.gateways[hospital], "login-approvals", login))

    assert outcome(await join(jo.hex())) == "recovery.no_patient"
    assert outcome(await join(number, birthdate="1980-05-18")) == "recovery.no_patient"
    for claims in ({"birthdate": "1980"}, {"auth_time": 1}, {"aud": "consilium"}, {"nonce": "other"}):
        assert outcome(await join(number, **claims)) == "recovery.login_failed"
    hospitals.present(FIRST, number)
    login = await at_home.log_in(first)
    for change in ({"secret": "0" * 64}, {"response": "é"}, {"response": ""}):
        assert outcome(await at_home.post(first, "login-offers", login | change)) == "recovery.login_failed"
    offer = (await at_home.post(first, "login-offers", login)).json
    assert offer["account"] == jo.hex()
    as_staff = replace(first.anonymous, token=offer["credentials"]["token"])
    assert outcome(await as_staff.get("/apps/permissions")) == "gateway.unauthorised"
    assert [
        person["subject"] for person in await first.command("staff", "list") if person["subject"] == number
    ] == []

    claim, key = await new_claim(ward, jo)
    assert outcome(await at_home.post(first, "claims", offer["credentials"] | claim)) == "ok"
    await hospitals.cluster.wait_level()
    assert await confirm_by_login(FIRST, number, key) == "recovery.no_patient_login"
    assert await confirm_by_login(SECOND, number, key) == "recovery.no_patient"
    assert await confirm_by_login(SECOND, kims_second_number, key) == "recovery.wrong_number"
    assert [proposal.approved_by for proposal in await client.proposals(ward, jo)] == [[ward.identity]]
    assert await confirm_by_login(SECOND, second_number, key) == "ok"
    # This claim has no compartments, so the gateway cancels it after the approval.
    assert await LOCAL_POLL.poll(lambda: client.proposals(ward, jo), lambda proposals: not proposals) == []

    # A login neither starts nor approves the replacement of a key that the patient holds.
    managed = await asyncio.to_thread(managed_wallet, hospitals.cluster.nodes[FIRST], kim)
    await sdk.representation.take_over(
        hospitals.cluster.session(FIRST, managed), Wallet.create("Kim"), lambda wallet: None
    )
    await hospitals.cluster.wait_level()
    assert outcome(await join(kims_number)) == "recovery.has_own_key"
    recovery = await client.offer(ward, kim, Wallet.create("thief"))
    await client.propose(ward, recovery)
    await hospitals.cluster.wait_level()
    assert await confirm_by_login(SECOND, kims_second_number, recovery.key) == "recovery.wrong_number"
    await client.cancel(ward, kim, recovery.key)


async def test_patients_join_from_home_by_invitation_and_video_or_by_two_logins(
    hospitals, browser_program, tmp_path
):
    cluster = hospitals.cluster
    (lea, number), (mia, mias_number) = await asyncio.gather(
        hospitals.patient("Lea"), hospitals.patient("Mia")
    )
    async with alone(browser_program, tmp_path) as browser:
        for url in hospitals.urls():
            await browser.open(url)
        desk, phone, laptop = [await visitor_at(browser, tmp_path) for _ in range(3)]
        await at_work.log_in(desk, cluster, FIRST, CLERKS[FIRST])
        await find(desk, number)
        await choose_task(desk, "Invite to join from home")
        await button(desk, "Create the invitation").click()
        link = await desk.page.locator(".invitation-link").inner_text()
        await desk.look("invitation-letter")

        await phone.save_data()
        await phone.page.goto(link)
        await phone.page.get_by_label("Your date of birth").fill(BORN)
        await phone.look("invitation")
        await button(phone, "Continue").click()
        await heading(phone, "Hello, Lea Lovelace")
        await choose_passphrase(phone)
        await phone.page.get_by_role("link", name="Confirm online at").wait_for()
        await phone.look("second-check")
        await check_by_video(cluster, desk, phone, lea)
        await phone.page.get_by_text("Your access is set up.").wait_for()
        await phone.page.goto("about:blank")

        hospitals.present(FIRST, mias_number, name="Mia Lovelace")
        hospitals.present(SECOND, await hospitals.refer(mia))
        await laptop.go(cluster)
        await laptop.page.get_by_role("button", name="I am new here").click()
        await laptop.page.get_by_role("link", name="Use my patient login").click()
        await button(laptop, "Log in").click()
        await heading(laptop, "Hello, Mia Lovelace")
        await choose_passphrase(laptop)
        await confirm_online(laptop, tmp_path)
        await laptop.loaded()
        assert [*desk.complaints, *phone.complaints, *laptop.complaints] == []
    await cluster.wait_level()
    for patient in (lea, mia):
        assert (await sdk.representation.account_of(cluster.session(FIRST), patient)).manager is None


async def choose_passphrase(device):
    await button(device, "Use a passphrase instead").click()
    await device.page.get_by_label("Choose a passphrase").fill(PASSPHRASE)
    await button(device, "Continue").click()


async def check_by_video(cluster, desk, phone, patient):
    await at_work.log_in(desk, cluster, SECOND, CLERKS[SECOND])
    await desk.turn_to("recoveries")
    await desk.page.locator(f"a[href*='{patient.hex()}']").click()
    await button(desk, "Start a video check").click()
    await button(desk, "Join now").click()
    await button(phone, "Answer with video").click()
    await button(phone, "Join now").click()
    for side in (desk, phone):
        await side.page.get_by_role("button", name="Keep the picture in view").wait_for()
        await sees(side.page)
    await desk.page.get_by_label("Approval number").fill(await number_on(phone))
    await desk.page.get_by_label("I have checked").check()
    await button(desk, "Approve").click()
    await desk.page.get_by_text("You have approved the new device.").wait_for()


async def confirm_online(device, folder):
    number = await number_on(device)
    async with device.page.context.expect_page() as opening:
        await device.page.get_by_role("link", name="Confirm online at").click()
    tab = Visitor(await opening.value, folder)
    await tab.page.get_by_label("Approval number").fill(number)
    await tab.look("confirm-by-login")
    await button(tab, "Log in").click()
    await heading(tab, "Your identity is confirmed")
    await tab.page.close()


async def test_staff_register_beside_a_match_correct_details_and_move_a_record(hospitals, visitor):
    story, clerk = Story(hospitals, visitor), hospitals.clerks[FIRST]
    desk, (first_account, first_number) = await asyncio.gather(
        story.desk(FIRST), hospitals.patient("Ingrid", "1968-04-12")
    )
    number = secrets.token_hex(4)
    duplicate = {"given": "Ingrid", "family": "Lovelace", "number": number, "born": "1968-04-12"}
    for body in (duplicate, duplicate | {"given": "Karin", "distinct_from": []}):
        refusal = await clerk.post("/apps/recovery/patients", body)
        assert (refusal.status, refusal.code) == (409, "recovery.likely_match")

    await button(desk, "Register a new patient").click()
    labels = ("First name", "Last name", "Record number", "Date of birth")
    for label, value in zip(labels, duplicate.values(), strict=True):
        await desk.page.get_by_label(label).fill(value)
    await button(desk, "Register").click()
    await desk.page.get_by_text(first_number).wait_for()
    await story.look(desk, "reception-matches")
    await desk.page.get_by_label("none of these people").check()
    await button(desk, "Register as a new patient").click()
    await desk.page.get_by_text("Ingrid Lovelace is registered.").wait_for()

    await choose_task(desk, "Correct the details")
    await desk.page.get_by_label("Last name").fill("Berg")
    await desk.page.get_by_label("Telephone").fill("555-0142")
    await button(desk, "Save the details").click()
    await desk.page.get_by_text("The details of Ingrid Berg are saved.").wait_for()
    (match,) = (await clerk.post("/staff/patients/_search", {"text": number})).json["patients"]
    assert (match["other_names"], match["phones"]) == (["Ingrid Lovelace"], ["555-0142"])

    await LOCAL_POLL.poll(lambda: clerk.get("/apps/recovery/duplicates"), lambda reply: "Berg" in reply.text)
    await desk.page.evaluate("location.hash = '#/duplicate-patients'")
    pair = desk.page.locator("section.card").filter(has_text=number)
    assert first_account.hex() in await pair.get_by_role("link").get_attribute("href")
    await story.look(desk, "reception-duplicates")
    await pair.get_by_role("button", name="They are different people").click()
    await pair.wait_for(state="detached")

    await hospitals.diagnose(first_account, "195967001", "Asthma")
    ward = await story.browser()
    await at_work.log_in(ward, hospitals.cluster, FIRST, REGISTRAR)
    await ward.page.evaluate(f"location.hash = '#/chart/{first_account.hex()}'")
    await ward.page.locator("details.line > summary").filter(has_text="Asthma").first.click()
    await ward.page.get_by_role("link", name="Wrong patient?").click()
    await pick_patient(ward.page, number, number)
    await ward.page.get_by_label("Reason").fill("The wrong chart was open.")
    await story.look(ward, "move-record")
    await button(ward, "Move the record").click()
    await ward.page.get_by_role("link", name="Open the chart of Ingrid Berg").click()
    await ward.page.locator("details.line > summary").filter(has_text="Asthma").first.wait_for()
    for reader in (hospitals.registrar, await hospitals.gateways[FIRST].service(scope="system/*.rs")):
        path = f"/fhir/Patient/{first_account.hex()}/$summary"
        summary = await LOCAL_POLL.poll(partial(reader.get, path), lambda reply: "Asthma" not in reply.text)
        assert summary.status == 200
        assert "Asthma" not in summary.text
