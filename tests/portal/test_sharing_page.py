"""A patient lets a clinic read, sees that it did, and takes that back; and a node that lies about it is caught."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Route

from consilium import sdk
from consilium.client import Disclosure, log_disclosure
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.consent import emergency, representation
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.config.staff_names import staff_address_book
from consilium.contracts.access.disclosures import ConsultAccounting
from consilium.contracts.registry import operation
from consilium.formats.national_identifiers import official_number
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.emergencies import RECORDS, employ
from tests.portal.records_fixtures import saved, wait_for_log_entry
from tests.portal.visitor import PASSPHRASE, Visitor

LINES = 250

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_a_patient_shares_records_and_sees_who_read_them(
    consilium_cluster: Any, visitor: Visitor
) -> None:
    page, ada = visitor.page, consilium_cluster.patient
    ward, clinic = consilium_cluster.session(0), consilium_cluster.session(1)
    await sdk.fhir.import_bundle(ward, ada.wallet, generate_bundle(1, 12), consilium_cluster.clients)

    async def read() -> int:
        return len(await sdk.charts.read_chart(clinic, consilium_cluster.clients, "TREAT", ada.identity))

    assert await read() == 0
    await visitor.log_in(consilium_cluster, ada.wallet, "notices")
    await page.get_by_text("node-1 asked for records and was refused").wait_for()
    await visitor.look("notices")
    await page.get_by_role("link", name="Let them read").first.click()
    dialog = page.get_by_role("dialog")
    await dialog.get_by_text("They can then read your general records for treatment.").wait_for()
    await visitor.look("sharing-allow")
    await dialog.get_by_role("button", name="Let them read").click()
    await page.get_by_text("node-1 may read your general records for treatment until").wait_for()
    await visitor.look("sharing")
    count = await read()
    assert count
    lee = Wallet.create("Lee", "practitioner")
    await sdk.records.enrol(ward, "practitioner", lee)
    staff_address_book(consilium_cluster.nodes[0].path).set_name(lee.identity, "Dr. Lee")
    (own, *_) = await sdk.history.records_of(consilium_cluster.clients[0], ada.identity)
    await sdk.own_records.read_own(consilium_cluster.session(0, lee), "TREAT", ada.identity, [own.record])
    claim = Disclosure("claims", b"claim", consilium_cluster.institution(3).identity, "HPAYMT")
    await log_disclosure(consilium_cluster.session(2), claim, [ada.identity])

    number = official_number("gb-nhs", "943 476 5919")
    members = await sdk.patients.all_members(ward)
    sessions = [consilium_cluster.session(index) for index in range(len(members))]
    deals = [await sdk.patients.deal(one, [member.institution for member in members], 2) for one in sessions]
    for one in sessions:
        await sdk.patients.install(one, deals)
    await sdk.patients.register(ward, ada.identity, number, members)
    await sdk.patients.find(clinic, number, await sdk.patients.all_members(clinic))

    await wait_for_log_entry(visitor, f"node-1 read {count} records for treatment.")
    await page.get_by_text("Checked on this device, complete up to").wait_for()
    await page.get_by_text("Dr. Lee, node-0 read 1 record for treatment.").wait_for()
    await page.get_by_role("button", name="Dr. Lee, node-0").click()
    await page.get_by_text(", as node-0 calls them").wait_for()
    await page.get_by_text("Shared with insurers, pharmacies, researchers and others (1)").click()
    await page.get_by_text("node-2 shared data about you with node-3 for bills and insurance.").wait_for()
    await page.get_by_text("Searches for you (1)").click()
    await page.get_by_text("node-1 searched for a patient with your details").wait_for()
    await visitor.look("access")

    await visitor.turn_to("sharing")
    await page.get_by_role("button", name="Take back").click()
    await dialog.get_by_text("They can then no longer read your general records for treatment.").wait_for()
    await dialog.get_by_role("button", name="Take back").click()
    await page.get_by_text("No one so far.").wait_for()
    assert await read() == 0


async def test_the_page_detects_a_node_that_omits_an_access_log_entry(
    two_nodes: Any, visitor: Visitor
) -> None:
    page, ada = visitor.page, two_nodes.patient
    curious = operation("disclosure.consult", ConsultAccounting(ada.identity, None))
    await two_nodes.session(1).submit([curious] * LINES)
    await visitor.log_in(two_nodes, ada.wallet, "access")
    await page.get_by_text("Checked on this device").wait_for()
    rows = page.get_by_text("node-1 wanted to see this list and was refused.")
    assert await rows.count() < LINES  # the others are drawn when somebody gets there
    await page.keyboard.press("End")
    await page.locator("cs-block").last.get_by_text("and was refused").last.wait_for()
    await visitor.turn_to("wallet")

    async def lie(route: Route) -> None:
        answer = await route.fetch()
        said = await answer.json()
        for one in said if isinstance(said, list) else [said]:
            if "rows" in one.get("result", {}):
                one["result"]["rows"] = one["result"]["rows"][1:]
        await route.fulfill(response=answer, body=json.dumps(said))

    await visitor.intercept("**/rpc", lie)
    await visitor.turn_to("access")
    await page.get_by_text("left out or changed an entry in this list").wait_for()
    assert await page.get_by_text("Checked on this device").count() == 0
    await visitor.look("access-lie")


async def test_a_reloaded_page_reports_the_outcome_of_a_pending_change(
    two_nodes: Any, visitor: Visitor
) -> None:
    page, ada = visitor.page, two_nodes.patient
    await visitor.log_in(two_nodes, ada.wallet, "sharing")

    async def silent(route: Route) -> None:
        if "transaction.wait" not in (route.request.post_data or ""):
            await route.continue_()

    await visitor.intercept("**/rpc", silent)
    await page.get_by_role("button", name="Block someone").click()
    dialog = page.get_by_role("dialog")
    await dialog.get_by_label("Who?").select_option(label="node-1")
    async with page.expect_request(lambda one: "transaction.wait" in (one.post_data or "")):
        await dialog.get_by_role("button", name="Block them").click()
    await page.reload()
    await page.unroute("**/rpc")  # This releases the request, so the old page must be gone by now.
    await page.get_by_label("Passphrase").fill(PASSPHRASE)
    await page.keyboard.press("Enter")
    await page.get_by_text("Your change was saved.").wait_for()
    await page.get_by_text("node-1 may not read anything").wait_for()


async def test_a_guardian_manages_her_childs_records(two_private_nodes: Any, visitor: Visitor) -> None:
    page, child = visitor.page, two_private_nodes.patient
    mother = await two_private_nodes.new_patient("Grace")
    next_year = datetime.fromtimestamp(await child.tip_ms() / 1000, UTC).year + 1
    ends_ms = int(datetime(next_year + 1, 1, 1, tzinfo=UTC).timestamp()) * 1000
    body = await representation.appointment(child, mother.identity, "guardian", ends_ms)
    await representation.appoint(child, body)
    ward = two_private_nodes.session(0)
    named = json.dumps(
        {"resourceType": "Patient", "name": [{"given": ["Adele"], "family": "Hopper"}]}
    ).encode()
    payloads = [
        Payload(content, HeaderFields(kind, "", "application/fhir+json"))
        for content, kind in ((RECORDS[0], "Condition"), (named, "Patient"))
    ]
    await records.import_records(ward, child.identity, payloads)
    dora, sam = [await employ(two_private_nodes, 1, 0, name) for name in ("dora", "sam")]
    clinician = two_private_nodes.session(1, dora.wallet)
    await emergency.declare(
        clinician,
        child.identity,
        "danger-to-life",
        dora.licence,
        await clinician.tip_ms() + 3_600_000,
        second=sam.wallet,
        second_credential=sam.licence,
    )
    await sdk.charts.read_chart(clinician, two_private_nodes.clients, emergency.PURPOSE, child.identity)

    await visitor.log_in(two_private_nodes, mother.wallet, "access")
    await page.get_by_text("No one has asked for them so far.").wait_for()
    await page.get_by_label("Whose records?").select_option(index=1)
    await page.get_by_text("Opened in an emergency").wait_for()
    await page.get_by_text("The reason given: danger to life.").wait_for()
    await visitor.look("access-child")
    await visitor.turn_to("home")
    await page.get_by_role("heading", name="Adele Hopper").wait_for()
    await page.get_by_role("option", name="Adele Hopper", selected=True).wait_for(state="attached")
    await page.locator("[data-section=attention] .tone-bad").first.wait_for()
    await visitor.look("home-child")
    await page.get_by_text("Call this person something else").click()
    await page.get_by_label("What do you call this person?").fill("Ada")
    await page.keyboard.press("Tab")

    await visitor.turn_to("notices")
    await page.get_by_text("declared an emergency, and can open records until").wait_for()
    assert await page.get_by_text("You may read").count() == 0
    await visitor.turn_to("sharing")
    assert await page.get_by_label("Whose records?").locator(":checked").inner_text() == "Ada"
    await page.get_by_role("button", name="Block someone").click()
    dialog = page.get_by_role("dialog")
    await dialog.get_by_label("Who?").select_option(
        label=f"Someone at node-1 ({dora.id.hex()[:4]} {dora.id.hex()[4:8]})"
    )
    await visitor.look("sharing-child-block")
    await dialog.get_by_role("button", name="Block them").click()
    await page.get_by_text("may not read anything for any purpose until").wait_for()
    await visitor.look("sharing-child")

    await visitor.turn_to("records")
    await page.get_by_role("heading", name="Records", exact=True).wait_for()
    await visitor.loaded()
    assert await page.locator("cs-entry").count() == 1
    await visitor.turn_to("download")
    archive = Path(await saved(visitor, "Save the export"))
    index = await asyncio.to_thread(sdk.export_verification.verify, archive, child.genesis)
    assert (index.patient, index.scope, len(index.records), index.omissions) == (
        child.identity.hex(),
        "general",
        2,
        [],
    )
    await visitor.turn_to("erase")
    await page.get_by_role("button", name="Erase everything …").click()
    await dialog.get_by_text("the records of: Ada").wait_for()
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Request the erasure").click()
    await page.get_by_text("Not erased yet: you can object until").wait_for()
    await two_private_nodes.pass_time(days=30, minutes=1)
    await two_private_nodes.commit(0)
    await two_private_nodes.wait_level()
    await page.get_by_role("button", name="Check again").click()
    await page.get_by_role("button", name="Erase now").click()
    await dialog.get_by_role("button", name="Erase it for ever").click()
    await page.get_by_text("Erased: no one can open it any more").wait_for()
    await visitor.turn_to("records")
    await page.get_by_text("There is nothing here that you can read.").wait_for()
