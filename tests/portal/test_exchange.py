"""Two hospitals find each other's patients, as a receptionist, a doctor, a reviewer and a patient see it."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import hl7
import pytest
import pytest_asyncio
from hl7.mllp import open_hl7_connection
from playwright.async_api import Locator, expect
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.operations.charts.scope import scope_of
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.shared_cluster import open_chart
from tests.cluster.application_gateway import gateway_of
from tests.cluster.endpoint import gateway_command
from tests.portal.at_work import lock, log_in
from tests.portal.charts import open_section
from tests.portal.demo import reopen
from tests.portal.picker import pick_patient
from tests.portal.visitor import Visitor
from tests.portal.ward_fixtures import sign

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

NORTH, HARBOUR, EAST = 0, 1, 2
NAMES = ("North", "Harbour", "East")
STAFF = (
    {"Rosa": ["recovery.receptionist"], "Lee": ["clinician", "console.operator"], "Kim": ["clinician"]},
    {"Vera": ["console.reviewer"]},
)
AUTHORITIES = ("2.999.7.1", "2.999.7.2")
NATIONAL_NUMBER = "536-22-8143"
WAIT_S = 60


@dataclass
class Region:
    """The hospitals, and the ports of their feeds."""

    cluster: LocalCluster
    feed_ports: list[int]
    staff_wallets: dict[str, Wallet]

    async def admit(
        self, hospital: int, record_number: str, person: str, *segments: str, ssn: str = ""
    ) -> None:
        """Send an admission. `person` has the fields of PID from the name to the sex."""
        now, name = f"{datetime.now(UTC):%Y%m%d%H%M%S%z}", NAMES[hospital]
        identifiers = f"{record_number}^^^{name}&{AUTHORITIES[hospital]}&ISO^MR"
        identifiers += f"~{ssn}^^^SSA&2.16.840.1.113883.4.1&ISO^SS" if ssn else ""
        lines = [
            f"MSH|^~\\&|HIS|{name}|CONS|{name}|{now}||ADT^A01|M{record_number}|P|2.5.1",
            f"EVN|A01|{now}",
            f"PID|1||{identifiers}||{person}",
            f"PV1|1|I|W3^12^1{'|' * 16}V{record_number}{'|' * 25}{now}",
            *segments,
        ]
        reader, writer = await open_hl7_connection("127.0.0.1", self.feed_ports[hospital], encoding="utf-8")
        writer.writemessage(hl7.parse("\r".join(lines)))
        assert str((await reader.readmessage()).segment("MSA")).startswith("MSA|AA|")
        writer.close()


@pytest_asyncio.fixture(loop_scope="session")
async def region(reserved_port: Callable[[], int]) -> AsyncIterator[Region]:
    """East has no gateway. With fewer members, an account has no second custodian to witness its holder's treatment."""
    async with LocalCluster(nodes=3, names=NAMES, sharing="opt-in") as cluster, AsyncExitStack() as stack:
        ports, wallets = [reserved_port() for _ in STAFF], {}
        for index, node in enumerate(cluster.nodes[: len(STAFF)]):
            for name, roles in STAFF[index].items():
                wallet = wallets[name] = Wallet.create(name, "practitioner")
                await sdk.records.enrol(cluster.session(index), "practitioner", wallet)
                options = [word for role in roles for word in ("--role", role)]
                options += ["--node", str(node.path), "--name", name, "--yes"]
                await gateway_command("staff", "add", name, wallet.identity.hex(), *options)
            settings = {"recovery": {"record_number_system": f"urn:oid:{AUTHORITIES[index]}"}}
            await stack.enter_async_context(gateway_of(cluster, index, settings, mllp_port=str(ports[index])))
        yield Region(cluster, ports, wallets)


async def eventually(visitor: Visitor, look_again: Callable[[], Awaitable[Any]], wanted: Locator) -> None:
    """Repeat a look at a page until it shows the result of the gateways' background work."""
    async with asyncio.timeout(WAIT_S):
        while True:
            await look_again()
            await visitor.loaded()
            if await wanted.count():
                return


async def printed_text(visitor: Visitor, button: str, picture: str) -> str:
    await visitor.page.get_by_role("button", name=button).click()
    await visitor.page.emulate_media(media="print")
    await visitor.take_picture(picture)
    text = await visitor.page.locator("body").inner_text()
    await visitor.page.emulate_media(media="screen")
    return text


async def register_mirela(visitor: Visitor) -> None:
    page = visitor.page
    await page.get_by_label("Find a patient").last.fill("Dorvasel")
    await page.keyboard.press("Enter")
    await page.get_by_text("No patient was found. Other institutions were not searched.").wait_for()
    await page.get_by_role("button", name="Register a new patient").click()
    details = {"First name": "Mirela", "Last name": "Dorvasel", "Record number": "4100963"}
    for label, value in (
        details | {"Date of birth": "1972-08-21", "National number": NATIONAL_NUMBER}
    ).items():
        await page.get_by_label(label).fill(value)
    await page.get_by_label("Sex").select_option("female")
    await visitor.look("exchange-registration")
    await page.get_by_role("button", name="Register", exact=True).click()


async def agree_at_the_desk(visitor: Visitor) -> None:
    page = visitor.page
    await page.get_by_text("The patient has not been asked.").wait_for()
    await page.get_by_label("Yes, and some sensitive records").check()
    await page.get_by_label("Who may read the sensitive records?").select_option(label="Harbour")
    await page.get_by_label("Records about HIV").check()
    await page.get_by_label("Spoken, with a witness").check()
    await page.get_by_label("Reference").fill("Folder 7")
    form = await printed_text(visitor, "Print the form", "exchange-form")
    assert "Harbour may read my records about HIV at North for treatment, for 90 days." in form
    assert "Other providers" not in form
    assert "One sensitive passage withholds a whole letter" in form
    await page.get_by_role("button", name="Record the decision").click()
    await page.get_by_role("link", name="Sensitive records need a form").wait_for()
    await page.get_by_label("Signed on paper").check()
    await visitor.look("exchange-desk-form")
    await page.get_by_role("button", name="Record the decision").click()
    await page.get_by_text("The decision and the permission for sensitive records are recorded.").wait_for()
    check_again = page.get_by_role("button", name="Check again").click
    await eventually(visitor, check_again, page.get_by_text("Same person"))
    await visitor.look("exchange-desk")
    for width in (1024, 1440):
        await visitor.check_width("exchange-desk", width)
        await visitor.take_picture(f"exchange-desk-{width}")
    receipt = await printed_text(visitor, "Print the receipt", "exchange-receipt")
    assert all(text in receipt for text in ("Recorded: I agree.", "records about HIV", "Rosa", "Folder 7"))


async def read_the_chart(visitor: Visitor) -> None:
    page = visitor.page
    await pick_patient(page, "Dorvasel", "Mirela Dorvasel")
    await page.locator(".page[data-shown=chart]").wait_for(state="attached")
    address = page.url.partition("#/")[2]

    async def show_allergies() -> None:
        await reopen(visitor, address)
        await open_section(page, "allergies")

    allergy = page.locator("cs-item").filter(has_text="Penicillin").first
    await eventually(visitor, show_allergies, allergy)
    await expect(allergy).to_contain_text("Harbour")
    await eventually(
        visitor, lambda: reopen(visitor, address), page.get_by_text("You see general records only.")
    )
    await expect(page.get_by_text("Withheld: the consent does not cover")).to_have_count(0)
    await expect(page.get_by_text("File (application/json)")).to_have_count(0)
    await visitor.look("exchange-chart")


async def register_ilse(region: Region, folder: Path) -> Session:
    """Give Ilse her own keys at North. Harbour knows only her name and her date of birth."""
    cluster = region.cluster
    await region.admit(HARBOUR, "H2", "Vandermolen^Ilse||19610914|F|||4 Quarry Lane^^Eastfield")
    ilse = cluster.session(NORTH, Wallet.create("Ilse", "patient"))
    ilse = cluster.session(
        NORTH, await open_chart(cluster.session(NORTH), ilse, lambda _: None, cluster.clients)
    )
    await cluster.wait_level()
    patient = {"resourceType": "Patient", "id": "ilse", "gender": "female", "birthDate": "1961-09-14"}
    patient |= {"name": [{"family": "Vandermolen", "given": ["Ilse"]}]}
    file = folder / "ilse.ndjson"
    await asyncio.to_thread(file.write_text, json.dumps(patient))
    words = ["records", "import", file, "--node", cluster.nodes[NORTH].path, "--patient", ilse.identity.hex()]
    result = await asyncio.to_thread(CliRunner().invoke, app, list(map(str, words)))
    assert result.exit_code == 0, result.output
    return ilse


async def confirm(visitor: Visitor, button: str, confirmation: str = "") -> None:
    await visitor.page.get_by_role("button", name=button).click()
    await visitor.page.get_by_role("dialog").get_by_role("button", name=confirmation or button).click()
    await visitor.page.get_by_role("dialog").wait_for(state="detached")


async def report_an_allergy_that_nobody_may_read(visitor: Visitor) -> None:
    page = visitor.page
    await visitor.turn_to("uploads/allergy")
    await page.locator("cs-form input[type=text]").first.fill("Codeine")
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_text("No hospital or practice can read these records yet.").wait_for()
    await page.get_by_role("radio").first.check()
    await page.get_by_role("button", name="Add the record").click()
    await page.get_by_text("so it cannot warn a doctor").wait_for()
    await visitor.look("exchange-unread")
    await page.get_by_role("link", name="Share it with the practice").click()
    await page.get_by_role("button", name="Let them read").click()
    await page.get_by_text("North may read your general records").wait_for()


async def change_her_mind(visitor: Visitor, north: Session, ilse: Session) -> None:
    page = visitor.page
    await page.get_by_role("button", name="Refuse to share").click()
    await page.get_by_label("Keep my earlier permissions").check()
    await visitor.look("exchange-refusal")
    await page.get_by_role("dialog").get_by_role("button", name="Refuse to share").click()
    await page.get_by_text("You have refused.").wait_for()
    await expect(page.get_by_role("button", name="Take back")).to_have_count(2)
    await confirm(visitor, "Agree to share")
    await confirm(visitor, "Refuse to share")
    await page.get_by_text("Past decisions (2)").click()
    await page.get_by_text("That ended with a refusal to share.").first.wait_for()
    assert not (await scope_of(north, "TREAT", ilse.identity)).permitted
    await confirm(visitor, "Agree to share")
    await confirm(visitor, "Hide only this hospital", "Hide it")
    await page.get_by_text("are hidden. To undo that").wait_for()
    await expect(page.get_by_role("button", name="Unlink")).to_have_count(0)
    await visitor.look("exchange-hidden")
    await page.evaluate("location.hash = '#/erase'")
    await page.get_by_role("button", name="Erase everything").click()
    await page.get_by_role("dialog").get_by_text("ask the other hospitals to repeat it").wait_for()
    await page.get_by_role("button", name="Cancel").click()
    await page.evaluate("location.hash = '#/sharing'")


async def test_reception_a_doctor_a_reviewer_and_a_patient_use_the_exchange(
    region: Region, visitor: Visitor, tmp_path: Path
) -> None:
    cluster, page = region.cluster, visitor.page
    mirela = "Dorvasel^Mirela||19720821|F"
    await region.admit(HARBOUR, "H1", mirela, "AL1|1|DA|^Penicillin|SV|Anaphylaxis", ssn=NATIONAL_NUMBER)
    ilse = await register_ilse(region, tmp_path)

    await log_in(visitor, cluster, NORTH, "Rosa")
    await register_mirela(visitor)
    await agree_at_the_desk(visitor)
    await lock(visitor)
    await region.admit(NORTH, "4100963", mirela)

    phone = await visitor.somebody_else()
    await phone.log_in(cluster, ilse.wallet, "sharing")
    await phone.page.get_by_text("providers share your records only after you agree").wait_for()
    await phone.page.get_by_text("One sensitive passage withholds a whole letter").wait_for()
    await report_an_allergy_that_nobody_may_read(phone)
    reminded_from_ms = ilse.clock_ms + 10_000
    await sdk.consent.grant(
        ilse, cluster.session(EAST).identity, ["TREAT"], not_after_ms=reminded_from_ms + 5 * DAY_MS
    )
    await confirm(phone, "Agree to share")
    await phone.page.get_by_text("You have agreed. You chose this yourself").wait_for()

    await log_in(visitor, cluster, NORTH, "Lee")
    await visitor.turn_to("patients")
    await read_the_chart(visitor)
    await visitor.turn_to("shares")
    await expect(page.locator(".key-figures").first).to_contain_text("100% (1)")
    await visitor.look("exchange-shares")
    await lock(visitor)

    await log_in(visitor, cluster, HARBOUR, "Vera")
    match = page.get_by_role("heading", name="Ilse Vandermolen, and a patient of North")
    await eventually(visitor, lambda: reopen(visitor, "matches"), match)
    await visitor.look("exchange-matches")
    await page.get_by_label("Yes, the same person").check()
    await page.get_by_role("button", name="Record the decision").click()
    await page.get_by_text("No match waits for a decision.").wait_for()
    await lock(visitor)

    await eventually(phone, lambda: reopen(phone, "sharing"), phone.page.get_by_role("button", name="Unlink"))
    await phone.look("exchange-choice")
    await phone.turn_to("access")
    for heading in ("Your hospital's latest searches", "Your choices about sharing"):
        await phone.page.get_by_text(heading).click()
    await phone.page.get_by_text("North asked Harbour whether you are its patient.").wait_for()
    await phone.page.get_by_text("Sharing was agreed.").wait_for()
    await phone.look("exchange-log")
    reminder = phone.page.get_by_role("link", name="A permission ends soon")
    await asyncio.sleep(max(0, reminded_from_ms - ilse.clock_ms) / 1_000)
    await phone.turn_to("home")
    await reminder.wait_for(timeout=WAIT_S * 1_000)
    await phone.turn_to("sharing")
    await change_her_mind(phone, cluster.session(NORTH), ilse)

    await log_in(visitor, cluster, HARBOUR, "Vera")
    await eventually(visitor, lambda: reopen(visitor, "matches"), page.get_by_text("were linked before"))
    await lock(visitor)
    await phone.page.goto("about:blank")


async def import_ruth_at_harbour(cluster: LocalCluster, folder: Path) -> None:
    patient = {
        "resourceType": "Patient",
        "id": "ruth",
        "identifier": [{"system": "http://hl7.org/fhir/sid/us-ssn", "value": NATIONAL_NUMBER}],
        "name": [{"family": "Abernathy", "given": ["Ruth"]}],
        "gender": "female",
        "birthDate": "1944-03-17",
        "contact": [
            {"name": {"text": "Ion Abernathy"}, "telecom": [{"system": "phone", "value": "555 0101"}]}
        ],
    }
    allergy = {
        "resourceType": "AllergyIntolerance",
        "id": "penicillin",
        "patient": {"reference": "Patient/ruth"},
        "clinicalStatus": {
            "coding": [
                {
                    "system": "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical",
                    "code": "active",
                }
            ]
        },
        "code": {"text": "Penicillin"},
    }
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"resource": one} for one in (patient, allergy)],
    }
    file, node = folder / "ruth.json", cluster.nodes[HARBOUR].path
    await asyncio.to_thread(file.write_text, json.dumps(bundle))
    words = ["records", "import", file, "--node", node, "--patients", node / "patients"]
    result = await asyncio.to_thread(CliRunner().invoke, app, list(map(str, words)))
    assert result.exit_code == 0, result.output


async def test_an_emergency_doctor_opens_both_accounts_from_an_identity_card(
    region: Region, visitor: Visitor, tmp_path: Path
) -> None:
    cluster, page, ruth = region.cluster, visitor.page, "Abernathy^Ruth||19440317|F"
    await import_ruth_at_harbour(cluster, tmp_path)
    await region.admit(NORTH, "N2", ruth, "AL1|1|DA|^Latex|SV|Hives", ssn=NATIONAL_NUMBER)
    lee, kim = (region.staff_wallets[name] for name in ("Lee", "Kim"))
    for doctor in (lee, kim):
        issuer = cluster.session(EAST)
        await sdk.credentials.issue(
            issuer, doctor.identity, "licence", issuer.clock_ms + DAY_MS, holder=doctor
        )

    await log_in(visitor, cluster, NORTH, "Lee")
    await visitor.turn_to("patients")
    await page.get_by_role("link", name="Emergency: find a patient at all providers").click()
    card = {
        "Given names": "Ruth",
        "Family name": "Abernathy",
        "Date of birth": "1944-03-17",
        "National number": NATIONAL_NUMBER,
    }

    async def search() -> None:
        for label, value in card.items():
            await page.get_by_label(label).fill(value)
        await page.get_by_role("button", name="Search all providers").click()
        await expect(page.get_by_label("Given names")).to_have_value("", timeout=WAIT_S * 1_000)

    person = page.get_by_role("link", name=re.compile("Ruth Abernathy.*2 accounts", re.DOTALL))
    await eventually(visitor, search, person)
    await visitor.look("emergency-search")
    await person.click()
    await page.get_by_role("heading", name="Ruth Abernathy").wait_for()
    await page.get_by_role("button", name="A life is in danger").click()
    code = await page.locator(".passcode").inner_text()
    await sign(page, lee, tmp_path)

    phone = await visitor.somebody_else()
    await phone.page.goto(f"{page.url.partition('#')[0]}#/sign/{code}")
    await phone.page.get_by_text("also opens this patient's account at one other provider").wait_for()
    await sign(phone.page, kim, tmp_path)
    await page.wait_for_url(re.compile("#/chart/"))
    for allergy in ("Penicillin", "Latex"):
        await page.get_by_text(allergy).first.wait_for()
    await page.get_by_text("Next of kin and other contacts").click()
    await page.get_by_text(re.compile("Ion Abernathy.*555")).first.wait_for()
    await visitor.look("emergency-chart")
    await lock(visitor)
    await phone.page.goto("about:blank")
