"""An operator votes and explores, an auditor follows a flag, and no other role can do either."""

from __future__ import annotations

import asyncio
import csv
import io
import json
import re
import zipfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from msgspec.structs import replace
from playwright.async_api import Page, Route, expect
from typer.testing import CliRunner

from consilium.appkit import DemoSite, care
from consilium.appkit.demo_network import DemoPatient
from consilium.applications.federation import client as federation
from consilium.applications.federation.formats import description
from consilium.applications.federation.tests.remote import CHAIN_ID, NETWORK, remote_for
from consilium.cli.demo.doctor import TODAY
from consilium.cli.main import app
from consilium.client import wallet as wallets
from consilium.client.operations.consent import emergency, treatment
from consilium.client.operations.network import documents, governance, operators, rules
from consilium.client.operations.records import writing
from consilium.database import Database
from consilium.gateway.protocols.smart.store import Store
from consilium.gateway.workflows.oversight.routes import BUILT_IN
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from tests.portal.demo import Demo, demo_of
from tests.portal.picker import pick_patient
from tests.portal.visitor import LAPTOP, PHONE, Visitor

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.xdist_group("console"),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

DAY_MS = 24 * 60 * 60 * 1_000
FORMULA = '=HYPERLINK("x") <b>Eve</b>'
ANY_ORIGIN = {"Access-Control-Allow-Origin": "*"}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def demo(portal_is_built: None, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Demo]:
    async with demo_of(tmp_path_factory.mktemp("console"), "audit") as running:
        yield running


async def verified(demo: Demo, *words: object) -> Any:
    """Run a command that verifies a file offline."""
    arguments = [*map(str, words), "--genesis", str(demo.folder / "genesis.json"), "--json"]
    return await asyncio.to_thread(CliRunner().invoke, app, arguments)


async def downloaded(page: Page, button: str, path: Path) -> Path:
    async with page.expect_download() as saving:
        await page.get_by_role("button", name=button).click()
    await (await saving.value).save_as(path)
    return path


async def open_page(demo: Demo, visitor: Visitor, name: str) -> None:
    """Load a page anew, which is much faster than another login."""
    await demo.wait_level()
    await visitor.turn_to("proofs")
    await visitor.turn_to(name)


async def own_menu(visitor: Visitor) -> list[str]:
    menu = await visitor.page.locator("#navigation :is(a, p)").all_inner_texts()
    return [one for one in menu if one in ("Console", "Audit")]


async def test_an_operator_votes_proposes_and_monitors_in_the_console(
    demo: Demo, visitor: Visitor, tmp_path: Path
) -> None:
    await demo.log_in(visitor, "operator")
    assert await own_menu(visitor) == ["Console"]
    await visitor.look("console-votes")
    for width in (LAPTOP, PHONE):
        await vote(demo, visitor, width)
    await propose_and_withdraw(demo, visitor)
    await approve_an_upgrade_and_a_document(demo, visitor)
    await cast_votes_without_a_proposal(demo, visitor, tmp_path)
    await propose_with_two_operators(demo, visitor, tmp_path)
    await explore_and_monitor(demo, visitor, tmp_path)
    await add_staff_and_change_roles(demo, visitor)


async def test_an_auditor_follows_flags_and_reviews_an_emergency_access(
    demo: Demo, visitor: Visitor, tmp_path: Path
) -> None:
    await demo.log_in(visitor, "auditor")
    assert await own_menu(visitor) == ["Audit"]
    await visitor.look("audit-flags")
    for width in (PHONE, LAPTOP):
        await follow_a_flag(demo, visitor, tmp_path, width)
    await review_an_emergency(demo, visitor)
    await see_what_was_not_loaded(demo, visitor)


async def add_staff_and_change_roles(demo: Demo, visitor: Visitor) -> None:
    page, row = visitor.page, visitor.page.get_by_role("row").filter(has_text="Nora Quinn")
    await visitor.turn_to("staff/new")
    await page.get_by_label("Name", exact=True).fill("Nora Quinn")
    await page.get_by_label("Login", exact=True).fill("nora")
    await page.get_by_label("Billing clerk").check()
    await page.get_by_role("button", name="Add a member of staff").click()
    await expect(row).to_contain_text("Billing clerk")
    await visitor.look("console-staff")
    await row.get_by_role("link").click()
    await page.get_by_label("Billing clerk").uncheck()
    await page.get_by_label("audit.auditor").check()
    await page.get_by_role("button", name="Save the roles").click()
    await expect(row).to_contain_text("Auditor")

    request, path = demo.network.request, "/apps/console/staff"
    members = (await request("operator", "GET", path))["members"]
    nora, wei = (next(m for m in members if m["name"] == name) for name in ("Nora Quinn", "Wei Tanaka"))
    assert (nora["roles"], nora["is_editable"], wei["is_editable"]) == (["audit.auditor"], True, False)
    newcomer = {"login": "sam", "name": "Sam", "roles": ["clinician"]}
    for method, suffix, body, status in (
        ("POST", "", {**newcomer, "login": "nora"}, "409"),
        ("POST", "", {**newcomer, "roles": []}, "4(00|22)"),
        ("POST", "", {**newcomer, "name": "Sam\nEve"}, "4(00|22)"),
        ("POST", "", {**newcomer, "roles": ["console.administrator"]}, "403"),
        ("PUT", f"/{wei['id']}/roles", {"roles": ["clinician"], "previous": wei["roles"]}, "403"),
        (
            "PUT",
            f"/{nora['id']}/roles",
            {"roles": ["console.administrator"], "previous": nora["roles"]},
            "403",
        ),
        ("PUT", f"/{nora['id']}/roles", {"roles": ["no-such-role"], "previous": nora["roles"]}, "403"),
        (
            "PUT",
            f"/{nora['id']}/roles",
            {"roles": ["clinician"], "previous": ["claims.billing-clerk"]},
            "409",
        ),
        ("PUT", f"/{wei['id']}/status", {"is_active": False}, "403"),
        ("PUT", "/unknown/roles", {"roles": [], "previous": []}, "404"),
    ):
        with pytest.raises(Refused, match=rf": {status} "):
            await request("operator", method, path + suffix, body)
    assert (await request("operator", "GET", path))["members"] == members
    granted = (
        await demo.network.institutions[DemoSite.HOSPITAL].client("nora").request("GET", "/apps/permissions")
    )
    assert granted["roles"] == ["audit.auditor"]

    for button, status in (("Deactivate account", "Deactivated"), ("Reactivate account", "Active")):
        await row.get_by_role("link").click()
        await page.get_by_role("button", name=button).click()
        await expect(row).to_contain_text(status)
    store = Store(demo.network.institutions[DemoSite.HOSPITAL].database, wall_ms)
    assert await asyncio.to_thread(store.grants_of, bytes.fromhex(nora["id"])) == []


async def vote(demo: Demo, visitor: Visitor, width: int) -> None:
    page, university = visitor.page, demo.network.session(DemoSite.UNIVERSITY)
    title, choice, outcome = "an allowance for an initial load", "Approve", "accepted"
    await page.set_viewport_size({"width": width, "height": 900})
    if width == PHONE:
        proposal, _ = await governance.propose_replication(university, 4)
        await governance.vote(demo.network.session(DemoSite.PHARMACY), proposal, approve=False)
        title, choice, outcome = "Set the replication factor to 4", "Reject", "rejected"
        await open_page(demo, visitor, "votes")
    await page.get_by_role("link", name=title).click()
    await page.get_by_role("button", name="Cast the vote").click()
    await page.get_by_role("heading", name="There is a problem").wait_for()
    await page.get_by_label(choice, exact=True).check()
    if width == LAPTOP:  # `look` covers both widths.
        await visitor.look("console-vote")
    await page.get_by_role("button", name="Cast the vote").click()
    await page.get_by_text(f"the network has {outcome} the change").wait_for()
    await demo.wait_level()
    own = demo.network.session(DemoSite.HOSPITAL).identity
    (decided,) = [
        one.value for one in await governance.proposals(university.rpc) if one.value.outcome == outcome
    ]
    assert own in (decided.approvals if choice == "Approve" else decided.rejections)


async def propose_and_withdraw(demo: Demo, visitor: Visitor) -> None:
    page = visitor.page
    await page.get_by_role("link", name="All votes").click()
    await page.get_by_role("link", name="Make a proposal").click()
    await page.get_by_label("Change a network setting").check()
    await page.get_by_label("Setting", exact=True).select_option("Time to review an emergency")
    await page.get_by_label("New value in hours").fill("36")
    await visitor.look("console-proposal")
    await page.get_by_role("button", name="Send the proposal").click()
    await page.get_by_text("Your institution has made the proposal.").wait_for()
    fields = page.locator("h3 + .ledger-fields")
    await expect(fields.first).to_contain_text(re.compile(r"Time to review an emergency\s*36 hours"))
    await expect(fields.last).to_contain_text(re.compile(r"Time to review an emergency\s*3 days"))
    await page.get_by_role("button", name="Withdraw the proposal").click()
    await page.get_by_text("The proposal is withdrawn.").wait_for()
    await demo.wait_level()
    newest = (await governance.proposals(demo.network.session(DemoSite.HOSPITAL).rpc))[-1].value
    assert (newest.outcome, newest.change.settings.review_ms) == ("withdrawn", 36 * 60 * 60 * 1_000)


async def approve_an_upgrade_and_a_document(demo: Demo, visitor: Visitor) -> None:
    page, network = visitor.page, demo.network
    university, pharmacy = network.session(DemoSite.UNIVERSITY), network.session(DemoSite.PHARMACY)
    digest, _ = await documents.publish(university, b"a,b\n", "formulary", 2, "text/csv")
    await rules.switch(university, "supply", 0, await university.tip_ms() + 30 * DAY_MS)
    await demo.wait_level()
    await asyncio.gather(*(documents.adopt(one, "formulary.de", digest) for one in (university, pharmacy)))
    await open_page(demo, visitor, "votes")
    for title, notice in (
        ("Turn off the application “supply”", "is recorded."),
        ("Adopt “formulary”", "has accepted"),
    ):
        await page.get_by_role("link", name=title).click()
        await page.get_by_role("checkbox").check()
        await page.get_by_role("button", name="Cast the vote").click()
        await expect(page.locator(".success-banner")).to_contain_text(notice)
        await page.get_by_role("link", name="All votes").click()
    hospital = network.session(DemoSite.HOSPITAL)
    assert [one.document for one in await documents.adopted(hospital.rpc)] == [digest]
    (upgrade,) = (await rules.overview(hospital.rpc)).waiting
    assert upgrade.approvals == [university.identity, hospital.identity]
    for ballot, status in (
        (f"upgrade:supply:0:{upgrade.from_ms}", 422),
        (f"upgrade:supply:0:{upgrade.from_ms + 1}", 409),
    ):
        with pytest.raises(Refused, match=f": {status} "):
            await network.request(
                "operator", "POST", "/apps/console/votes", {"ballot": ballot, "approve": False}
            )


async def cast_votes_without_a_proposal(demo: Demo, visitor: Visitor, tmp_path: Path) -> None:
    """The hospital's vote opens a ban, and decides first a link to another network and then its end."""
    page, network = visitor.page, demo.network
    hospital, insurer = network.session(DemoSite.HOSPITAL), network.session(DemoSite.INSURER)
    other_voters = [network.session(site) for site in (DemoSite.UNIVERSITY, DemoSite.PHARMACY)]

    async def choose(kind: str) -> None:
        await open_page(demo, visitor, "votes/new")
        await page.get_by_label(kind).check()

    async def send(notice: str) -> None:
        await page.get_by_role("button", name="Send the proposal").click()
        await expect(page.locator(".success-banner")).to_contain_text(notice)
        await demo.wait_level()

    await choose("Stop an institution from writing")
    await page.get_by_label("Institution", exact=True).select_option(insurer.identity.hex())
    await send("ask the other institutions to make the same proposal")
    with pytest.raises(Refused, match=r"writing\.decided_already"):
        await writing.stop(hospital, insurer.identity)

    # The nodes contact a linked network, so its address is one of this test's own nodes.
    recognition = remote_for(hospital).recognising(replace(NETWORK, addresses=[hospital.rpc.urls[0]]))
    description.write(tmp_path / "alpine.json", recognition)
    await asyncio.gather(*(federation.recognise(voter, recognition) for voter in other_voters))
    await demo.wait_level()
    await open_page(demo, visitor, "votes")
    await page.get_by_role("link", name="Vote to recognise another network:").click()
    await page.get_by_role("link", name="upload the same file").click()
    await page.get_by_label("Vote to recognise another network").check()
    await page.get_by_label("Request file").set_input_files(tmp_path / "alpine.json")
    await send("the network has accepted the change")
    assert [link.network for link in await federation.current_links(hospital)] == [recognition.network]

    await asyncio.gather(*(federation.end(voter, CHAIN_ID) for voter in other_voters))
    await demo.wait_level()
    await open_page(demo, visitor, "votes")
    await page.get_by_role("link", name="from writing to charts without a reason").wait_for()
    await page.get_by_role("link", name=f"Vote to end the link to another network: {NETWORK.name}").click()
    await page.get_by_role("checkbox").check()  # The list of votes has the same text, but no checkbox.
    await page.get_by_text("2 of 3 needed").wait_for()
    await page.get_by_role("button", name="Cast the vote").click()
    await expect(page.locator(".success-banner")).to_contain_text("the network has accepted the change")
    await demo.wait_level()
    assert await federation.current_links(hospital) == []


async def propose_with_two_operators(demo: Demo, visitor: Visitor, tmp_path: Path) -> None:
    page, hospital = visitor.page, demo.network.session(DemoSite.HOSPITAL)
    university, passphrase = demo.network.session(DemoSite.UNIVERSITY), "an operator's passphrase"
    people = {name: wallets.Wallet.create(name) for name in ("anna", "ben", "eve")}
    for name, wallet in people.items():
        wallets.save(wallet, tmp_path / name, passphrase, wallets.Cost(1, 8 * 1024))
        acceptance = operators.acceptance(hospital.chain_id, university.identity, wallet.signing)
        (tmp_path / f"{name}.json").write_text(
            json.dumps({"key": acceptance.key.hex(), "proof": (acceptance.proof or b"").hex()})
        )
    keys = [people[name].signing for name in ("anna", "ben")]
    await operators.declare(
        hospital, [operators.acceptance(hospital.chain_id, hospital.identity, key) for key in keys]
    )
    await open_page(demo, visitor, "votes/new")
    await page.get_by_label("Set an institution's operators").check()
    await page.get_by_label("Institution", exact=True).select_option(university.identity.hex())
    await page.get_by_label("Number of new operators").select_option("2")
    for position, name in enumerate(("anna", "eve"), 1):
        await page.get_by_label(f"Acceptance file {position}").set_input_files(tmp_path / f"{name}.json")
    await page.get_by_role("button", name="Send the proposal").click()
    await page.get_by_text("Two operators must now approve the request").wait_for()

    for name, message in (
        ("anna", "Your approval is recorded."),
        ("eve", "This wallet does not belong to one of your institution's operators."),
        ("ben", "the request has been performed."),
    ):
        if name != "ben":  # Eve's refused attempt leaves the request's page open.
            await page.get_by_role("link", name="Propose: Set the operators of").click()
        await page.get_by_label("Approve", exact=True).check()
        await page.get_by_label("Your operator's wallet file").set_input_files(tmp_path / name)
        await page.get_by_label("Passphrase").fill(passphrase)
        if name == "anna":
            await visitor.look("console-request")
        await page.get_by_role("button", name="Sign", exact=True).click()
        await page.get_by_text(message).first.wait_for()
    await demo.wait_level()
    proposal = (await governance.proposals(hospital.rpc))[-1].value
    assert (proposal.approvals, proposal.change.institution) == ([hospital.identity], university.identity)
    assert [operator.key for operator in proposal.change.operators] == [
        people[name].signing.public for name in ("anna", "eve")
    ]


async def explore_and_monitor(demo: Demo, visitor: Visitor, tmp_path: Path) -> None:
    page, hospital, patient = visitor.page, demo.network.session(DemoSite.HOSPITAL), demo.network.patients[1]
    _, done = await treatment.attest(
        hospital, patient.account, await hospital.tip_ms() + DAY_MS, witness=patient.wallet
    )
    block = (await hospital.rpc.block(done.height)).block.header.hash.hex()
    await demo.wait_level()
    await visitor.turn_to("explorer")
    await page.get_by_role("link", name="Riverside confirmed that a patient is in its care.").first.wait_for()
    await visitor.look("console-explorer")

    async def search(text: str) -> None:
        await visitor.turn_to("explorer")
        await page.get_by_label("Search the ledger").fill(text)
        await page.get_by_role("button", name="Search").click()

    await search("0" * 64)
    await page.get_by_role("link", name="Nothing on the ledger matches").wait_for()
    for text in (str(done.height), f" 0x{block.upper()}"):
        await search(text)
        await page.get_by_role("cell", name="treatment.attest").wait_for()
    await visitor.look("console-block")
    await search(done.id.hex())
    await page.get_by_role("heading", name="treatment.attest").wait_for()
    await visitor.look("console-transaction")
    receipt = await downloaded(page, "Download the receipt", tmp_path / "one.receipt")
    result = await verified(demo, "receipt", "verify", receipt)
    assert (result.exit_code, done.id.hex() in result.stdout) == (0, True), result.output
    await search(patient.account.hex())
    await page.get_by_text("treatment.attested").click()
    assert patient.family not in await page.locator("main").inner_text()
    await visitor.look("console-identity")
    await search("wei tanaka")
    await page.get_by_role("heading", name="Wei Tanaka").wait_for()
    await search("0")
    await page.get_by_role("heading", name="rules.found").wait_for()

    pruned = {"height": 1, "missing": "pruned", "names": {}, "rows": [], "events": []}
    await visitor.intercept(
        "**/apps/console/blocks/1", lambda route: route.fulfill(json=pruned, headers=ANY_ORIGIN)
    )
    await search("1")
    await page.get_by_text("This node has pruned its older blocks").wait_for()
    assert await page.get_by_role("alert").count() == 0

    await page.get_by_role("link", name="Validators").click()
    await expect(page.locator("cs-history-plot canvas")).to_have_count(5)
    await expect(page.get_by_role("cell", name="Connected")).to_have_count(4)
    last_backup = page.locator(".key-figures > div", has_text="Last backup")
    await expect(last_backup).to_contain_text("Not set up")

    async def report_a_backup(route: Route) -> None:
        response = await route.fetch()
        monitor = await response.json()
        assert monitor["backup"]["latest_ms"] is None
        monitor["backup"] |= {"configured": True, "latest_ms": 1_700_000_000_000}
        await route.fulfill(response=response, json=monitor)

    await visitor.intercept("**/monitor?*", report_a_backup)
    await demo.reopen(visitor, "monitor")
    await expect(last_backup).to_contain_text("2023")
    await page.unroute_all(behavior="wait")
    await visitor.look("console-monitor")
    await page.get_by_role("link", name="Review queue").click()
    await page.get_by_role("link", name="Open (0)").wait_for()


async def follow_a_flag(demo: Demo, visitor: Visitor, tmp_path: Path, width: int) -> None:
    page, patient = visitor.page, demo.network.patients[-1]
    await page.set_viewport_size({"width": width, "height": 900})
    await visitor.turn_to("flags")
    await page.get_by_role("link", name=demo.network.staff("doctor").name).click()
    await page.get_by_role("heading", name="No treatment relationship").wait_for()
    await page.get_by_text("Charts opened without a relationship: 1 of 1.").wait_for()
    await page.get_by_text("A consent does not replace a relationship.").wait_for()
    if width == LAPTOP:
        await page.get_by_role("button", name="Show patients' names").click()
        await page.get_by_role("cell", name=patient.name).wait_for()
        await page.get_by_label("Closed as explained").check()
        await page.get_by_label("Comment").fill("She covered for a colleague.")
        await page.get_by_role("button", name="Save the review").click()
        await page.get_by_text("Your review is saved.").wait_for()
        await expect(page.locator(".rows li")).to_contain_text(demo.network.staff("auditor").name)
        await visitor.look("audit-flag")
    export = await downloaded(page, "Export 1 entry with its proof", tmp_path / "audit.zip")
    result = await verified(demo, "access", "verify-export", export)
    assert (result.exit_code, json.loads(result.stdout)["entries"]) == (0, 1), result.output

    await visitor.choose_in_menu("Disclosures")
    await page.get_by_label("Patient (optional)").fill("no such number")
    await page.get_by_role("button", name="Show the results").click()
    await page.get_by_role("link", name="Search for the patient, and pick them").wait_for()
    emergency_patient = demo.network.patients[-2]
    await pick_patient(page, emergency_patient.identifier["value"], emergency_patient.name)
    await page.get_by_role("button", name="Show the results").click()
    await expect(page.get_by_role("cell", name=demo.network.staff("doctor").name)).to_have_count(0)
    await page.get_by_role("combobox", name="Basis").select_option("Emergency")
    await expect(page.locator("tbody tr")).to_have_count(1)
    await page.get_by_role("cell", name="in an emergency").wait_for()
    if width == LAPTOP:
        await visitor.look("audit-disclosures")
    assert await page.get_by_text("This page has not loaded everything.").count() == 0
    await page.get_by_role("combobox", name="Basis").select_option("All")
    await page.get_by_role("button", name="Change patient").click()
    await page.get_by_role("button", name="Show the results").click()
    await page.get_by_role("cell", name=demo.network.staff("doctor").name).first.wait_for()


async def review_an_emergency(demo: Demo, visitor: Visitor) -> None:
    page, hospital = visitor.page, demo.network.session(DemoSite.HOSPITAL)
    await visitor.turn_to("emergencies")
    await visitor.look("audit-emergencies")
    await visitor.turn_to("reviews")
    await page.get_by_role("link", name="Review this emergency").click()
    await page.get_by_role("cell", name="in an emergency").wait_for()
    await page.get_by_label("Not justified").check()
    await visitor.look("audit-emergency")
    await page.get_by_role("button", name="Record the review").click()
    await page.get_by_text("The review is recorded.").wait_for()
    await demo.wait_level()
    glass = await emergency.glass_of(hospital, bytes.fromhex(page.url.rpartition("/")[2]))
    assert glass is not None
    assert (glass.outcome, glass.reviewer) == ("unjustified", hospital.identity)


async def see_what_was_not_loaded(demo: Demo, visitor: Visitor) -> None:
    found = await demo.network.request("auditor", "GET", "/apps/audit/accesses")
    partial = found | {"gaps": ["local"], "total": 5_000}
    await visitor.intercept(
        "**/apps/audit/accesses*", lambda route: route.fulfill(json=partial, headers=ANY_ORIGIN)
    )
    await visitor.turn_to("disclosures")
    notice = visitor.page.get_by_role("status").filter(has_text="This page has not loaded everything.")
    await expect(notice).to_contain_text("Some reads of your institution's own records are missing.")
    await expect(notice).to_contain_text("of 5,000 entries")


def cancel_bookings(database: Database, patients: Sequence[DemoPatient]) -> None:
    with database.write() as transaction:
        for patient in patients:
            care.note(transaction, patient.account, TODAY, None, wall_ms())


async def test_local_reads_are_flagged_and_an_altered_export_fails(demo: Demo, tmp_path: Path) -> None:
    network, hospital = demo.network, demo.network.institutions[DemoSite.HOSPITAL]
    eve, patients = await hospital.employ(FORMULA), network.patients[2:5]
    booked_patient = network.patients[1]
    # The demo books these patients for today, and a booking is a care relationship with all of the hospital's staff.
    await asyncio.to_thread(cancel_bookings, network.database(DemoSite.HOSPITAL), patients)
    until_ms = await hospital.session.tip_ms() + DAY_MS
    await treatment.attest(hospital.session, patients[0].account, until_ms, witness=patients[0].wallet)
    await demo.wait_level()
    for one in (*patients, booked_patient):
        # The demo asks for a reason where there is no relationship. A reason does not prevent the flag.
        reason = "Curiosity" if one in patients[1:] else ""
        await hospital.client(FORMULA).request(
            "GET", f"/fhir/Condition?patient={one.account.hex()}", reason=reason
        )
    found = await network.request(
        "auditor", "GET", f"/apps/audit/accesses?person={eve.wallet.identity.hex()}"
    )
    local = [one for one in found["accesses"] if one["source"] == "local"]
    untreated = {one["patient"] for one in local if "relationship" in one["flags"]}
    assert (len(local), untreated) == (4, {one.account.hex() for one in patients[1:]})

    await hospital.configure("audit", {"charts_min": 1})
    found = await network.request("auditor", "GET", "/apps/audit/accesses?person=eve")
    await hospital.configure("audit", {})
    assert {one["rule"] for one in found["flags"]} == {"volume", "relationship"}

    found = await network.request("auditor", "GET", "/apps/audit/accesses")
    selection = {name: found[name] for name in ("first_day", "last_day")}
    selection["entries"] = [one["id"] for one in found["accesses"]]
    archive = zipfile.ZipFile(
        io.BytesIO(await network.request("auditor", "POST", "/apps/audit/export", selection))
    )
    archive.extractall(tmp_path)
    assert (await verified(demo, "access", "verify-export", tmp_path)).exit_code == 0
    table = archive.read("accesses.csv").decode("utf-8-sig")
    rows = list(csv.DictReader(io.StringIO(table)))
    assert f"'{FORMULA}" in {row["reader_name"] for row in rows}
    ledger = next(row for row in rows if row["source"] == "ledger")
    lines = table.splitlines(keepends=True)
    for altered in (
        table.replace(patients[1].account.hex(), patients[0].account.hex()),
        table.replace(ledger["time"], "2001-01-01T00:00:00.000Z"),
        table.replace(ledger["entry"], ledger["entry"].replace("-0-", "-1-")),
        table.replace("relationship", ""),
        "".join(lines[:-1]),
        "".join([*lines[:-1], lines[1]]),
    ):
        (tmp_path / "accesses.csv").write_bytes(altered.encode())
        assert (await verified(demo, "access", "verify-export", tmp_path)).exit_code == 1


async def test_each_role_reaches_only_its_own_routes(demo: Demo) -> None:
    hospital = demo.network.institutions[DemoSite.HOSPITAL]
    allowed = {
        "": set(),
        "console.observer": {"console.read"},
        "console.operator": {"console.read", "console.vote"},
        "console.reviewer": {"console.review"},
        "console.administrator": {"console.staff"},
        "audit.auditor": {"audit.read", "audit.review"},
    }
    routes = [
        (one.method, f"/apps/{name}/{one.path.format(id='0' * 32, height=1)}", f"{name}.{one.permission}")
        for name, declared in BUILT_IN.items()
        for one in declared.routes
    ]
    routes.append(("GET", "/staff/review", "console.review"))
    await asyncio.gather(
        *(hospital.employ(f"Role {role}".strip(), [role] if role else []) for role in allowed)
    )
    await demo.wait_level()

    async def is_forbidden(role: str, method: str, path: str) -> bool:
        try:
            await hospital.client(f"Role {role}".strip()).request(
                method, path, None if method == "GET" else {}
            )
        except Refused as refusal:
            return ": 403 " in refusal.detail
        return False

    async with aiohttp.ClientSession() as anonymous:
        for method, path, permission in routes:
            async with anonymous.request(method, hospital.gateway_url + path) as response:
                assert response.status == 401, path
            forbidden = await asyncio.gather(*(is_forbidden(role, method, path) for role in allowed))
            assert forbidden == [permission not in permissions for permissions in allowed.values()], path


async def test_doctors_and_patients_see_neither_the_console_nor_the_audit_menu(
    demo: Demo, visitor: Visitor
) -> None:
    for role in ("doctor", "patient"):
        await demo.log_in(visitor, role)
        assert await own_menu(visitor) == []
