"""A hospital is cut off from the network, and its staff keep working in the portal."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.prescription import client as prescriptions
from consilium.client.operations.identity import identity
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.gateway.protocols.smart.staff_keys import permanent_wallets
from consilium.gateway.protocols.smart.store import Person
from consilium.ledger.errors import Refused
from consilium.runtime.net.ports import reserve_port
from tests.cluster.endpoint import gateway_command
from tests.installed.installation import send_over_mllp
from tests.portal.at_work import endpoint_with, lock
from tests.portal.charts import choose_in_more
from tests.portal.inbox_page import acknowledge_selected
from tests.portal.portal_listener_fixtures import network_with_listener
from tests.portal.ward_fixtures import chart, sign

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(400)]

BANNER = (
    "other hospitals' records are unavailable, and they cannot see your new entries. "
    "Ask the patient about allergies and medicines."
)
PID = "PID|1||H10^^^HARBOUR&2.999.7.3&ISO^MR||Dorvasel^Mirela||19720821|F"
ADMISSION = f"""MSH|^~\\&|HIS|HARBOUR|CONS|HARBOUR|NOW||ADT^A01|H1|P|2.5.1
EVN|A01|NOW
{PID}
PV1|1|I|W3^12^1||||||||||||||||V1|||||||||||||||||||||||||NOW
AL1|1|DA|7980^Penicillin G^RXNORM|SV|Anaphylaxis
"""
CRITICAL_RESULT = f"""MSH|^~\\&|HIS|HARBOUR|CONS|HARBOUR|NOW||ORU^R01|H2|P|2.5.1
{PID}
OBR|1||F1|24326-1^Electrolytes^LN|||NOW||||||||||||||||||F
OBX|1|NM|2823-3^Potassium^LN||7.2|mmol/L^^UCUM|3.5-5.1|HH|||F
"""
THREE_DAYS_LATER = "{ const now = Date.now; Date.now = () => now() + 3 * 86_400_000; }"
SUBMIT = """([name, body]) =>
  document.querySelector("cs-portal").session.act(name, body).catch((error) => error.code)"""
ESTABLISHED_WITHIN_S = 60


@pytest.fixture
def hospitals(tmp_path):
    """Provide two hospitals. The first has a portal listener, which shows patients' state only to registered keys.

    It also requires its token, so its portal needs the other hospital's signatures until the outage.
    """
    with (
        network_with_listener(2, tmp_path, is_private=True) as (network, _),
        network.for_one_test() as cluster,
    ):
        yield cluster


async def cut_off(cluster):
    """Stop the other hospital, and wait until the first one reports the outage."""
    await cluster.wait_level()
    await cluster.stop_node(1)
    await wait_for_outage(cluster)


async def restart_without_quorum(cluster):
    with pytest.raises(TimeoutError):  # A node without a quorum never becomes healthy.
        await cluster.restart(0, timeout_s=0.1)
    await wait_for_outage(cluster)


async def wait_for_outage(cluster):
    async with asyncio.timeout(ESTABLISHED_WITHIN_S):
        while True:
            with suppress(Refused):
                if (await cluster.clients[0].call("node.status"))["outage_since_ms"]:
                    return
            await asyncio.sleep(0.2)


async def prepare_doctor(cluster, doctor):
    """License and accredit a doctor, and authorise her standby key at the gateway."""
    await cluster.wait_level()
    until_ms = await cluster.patient.tip_ms() + 7 * DAY_MS
    await sdk.credentials.issue(cluster.session(1), doctor.identity, "licence", until_ms, holder=doctor)
    for prescriber in (cluster.institution(0), doctor):
        await prescriptions.accredit(cluster.session(1), prescriber.identity, "prescribe", until_ms)
    roles = ("clinician", "prescription.prescriber")
    await gateway_command("staff", "roles", doctor.label, *roles, "--node", str(cluster.nodes[0].path))
    person = Person(doctor.label, doctor.identity, doctor.label)
    await identity.add_key(cluster.session(0, doctor), permanent_wallets(cluster.institution(0), person)[0])


async def start_work(visitor, name):
    page = visitor.page
    await page.get_by_role("button", name="I work here").click()
    await page.get_by_label("Log in as").select_option(label=name)
    await page.get_by_role("button", name="Log in").click()
    await page.locator("cs-place").wait_for()
    await visitor.loaded()


async def open_page(visitor, address):
    """Open a page without waiting for the nodes to agree, which they cannot."""
    await visitor.page.evaluate("address => { location.hash = `#/${address}`; }", address)
    await visitor.page.locator(f".page[data-shown='{address.partition('/')[0]}']").wait_for(state="attached")
    await visitor.loaded()


async def find_and_read_new_patient(visitor):
    page = visitor.page
    match = page.locator(".patient-matches button", has_text="Dorvasel")
    async with asyncio.timeout(ESTABLISHED_WITHIN_S):
        while not await match.count():
            await page.get_by_label("Find a patient").fill("Dorvasel")
            async with page.expect_response("**/patients/_search"):
                await page.get_by_role("button", name="Search", exact=True).click()
            await page.get_by_text(
                "This result may be incomplete, because your hospital is cut off"
            ).wait_for()
    await match.click()
    await expect(page.locator(".alerts")).to_contain_text("Penicillin")
    await expect(page.locator("cs-workspace")).to_contain_text("7.2")
    await expect(page.locator("cs-workspace")).not_to_contain_text("None recorded")
    await visitor.look("outage-chart")
    await page.emulate_media(media="print")
    await expect(page.get_by_text(BANNER)).to_be_visible()
    await page.emulate_media(media="screen")

    await page.locator("#action-cards").click()
    await expect(page.locator("cs-decision-support")).to_contain_text("records are unavailable")

    await page.get_by_role("button", name="Write a note").click()
    await page.locator("cs-note").get_by_role("textbox").fill("Calcium gluconate given.")
    await page.get_by_role("button", name="Record in the chart").click()
    await page.get_by_text("Other hospitals can see it only after").wait_for()


async def add_allergy_and_try_to_prescribe(visitor, doctor, folder):
    """In the chart of a patient whom the ledger knew before the outage, an order is checked but cannot be signed."""
    page = visitor.page
    await expect(page.locator(".alerts")).to_contain_text("Penicillin")
    await choose_in_more(page, "Add vitals")
    await page.get_by_label("Allergy or intolerance").check()
    await page.get_by_label("Substance").fill("Latex")
    await page.locator("[name=criticality]").first.check()
    await page.get_by_role("button", name="Add to the chart").click()
    await expect(page.locator(".alerts")).to_contain_text("Latex")

    await page.locator("#action-prescribe").click()
    await page.get_by_label("Search for a drug").fill("Ramipril 5 mg")
    await page.get_by_role("button", name="Use as free text").click()
    await page.locator("[name=dose]").fill("1")
    await page.locator("[name=doseUnit]").select_option("tablet")
    await page.get_by_label("How often").select_option(label="Every morning")
    await page.get_by_label("Quantity").fill("20")
    await expect(page.locator(".order-alerts")).to_contain_text("records are unavailable")
    await sign(page, doctor, folder)
    await page.get_by_text("prescribe on paper").wait_for()


async def test_the_night_shift_finds_a_new_patient_and_acknowledges_her_result_during_an_outage(
    hospitals, visitor, tmp_path
):
    cluster, page = hospitals, visitor.page
    lee, kim = Wallet.create("Dr Lee", "practitioner"), Wallet.create("Dr Kim", "practitioner")
    with reserve_port("127.0.0.1", 0) as mllp_port:
        change_config(cluster.nodes[0].path / CONFIG_FILE, {"gateway.mllp_port": str(mllp_port)}, {})
        async with endpoint_with(cluster, 0, lee, kim):
            for doctor in (lee, kim):
                await prepare_doctor(cluster, doctor)
            await sdk.fhir.import_bundle(cluster.session(0), cluster.patient.wallet, chart(), cluster.clients)
            await visitor.go(cluster)
            await start_work(visitor, "Dr Lee")
            await expect(page.get_by_text("Nothing is waiting.")).to_be_visible()

            await cut_off(cluster)
            await expect(page.get_by_text(BANNER)).to_be_visible()
            await expect(page.get_by_text("Nothing is waiting.")).to_have_count(0)
            await lock(visitor)
            await expect(page.get_by_text(BANNER)).to_have_count(0)

            await restart_without_quorum(cluster)
            # From now on, the last block looks three days old to the browser.
            await page.add_init_script(THREE_DAYS_LATER)
            await start_work(visitor, "Dr Kim")
            await lock(visitor)
            await start_work(visitor, "Dr Kim")
            await expect(page.get_by_text(BANNER)).to_be_visible()
            for message in (ADMISSION, CRITICAL_RESULT):
                now = f"{datetime.now(UTC):%Y%m%d%H%M%S}+0000"
                assert "MSA|AA" in await send_over_mllp(message.replace("NOW", now), mllp_port)
            await find_and_read_new_patient(visitor)

            await open_page(visitor, "patients")
            await page.locator("cs-critical-items").get_by_role("link", name="7.2 mmol/L").click()
            await acknowledge_selected(page, "7.2 mmol/L")
            await page.get_by_label("Items to show").select_option("done")
            await expect(page.locator(".item-pane")).to_contain_text("Acknowledged by Dr Kim")

            await open_page(visitor, f"chart/{cluster.patient.identity.hex()}")
            await add_allergy_and_try_to_prescribe(visitor, kim, tmp_path)
            await open_page(visitor, f"glass/{cluster.patient.identity.hex()}")
            await page.get_by_text("Telephone the other hospital for its records.").wait_for()

            async with page.expect_response(
                lambda response: response.url.endswith("/smart/shift") and response.status == 201
            ):
                await cluster.restart(1)
            await expect(page.get_by_text(BANNER)).to_have_count(0)
            await page.goto("about:blank")


async def test_a_patient_gets_a_receipt_for_a_block_and_cannot_change_a_preference_during_an_outage(
    hospitals, visitor
):
    cluster, page = hospitals, visitor.page
    await visitor.log_in(cluster, cluster.patient.wallet, "sharing")
    await cut_off(cluster)

    submissions = []
    page.on(
        "request",
        lambda request: "transaction.submit" in (request.post_data or "") and submissions.append(request),
    )
    for opts_out in (False, True):  # The node stores no preference, so it would lose both.
        assert await page.evaluate(SUBMIT, ["preferences.change", {"opt_out": opts_out}]) == "rpc.no_quorum"
    assert submissions == []

    await page.get_by_role("button", name="Block someone").click()
    dialog = page.get_by_role("dialog")
    await dialog.get_by_label("Who?").select_option(label="node-1")
    await dialog.get_by_role("button", name="Block them").click()
    await dialog.get_by_text("other hospitals do not know of it yet").wait_for()
    await dialog.get_by_role("button", name="Close").click()
    await expect(dialog).to_have_count(0)

    # A patient's page still refuses an old state.
    await page.evaluate(f"() => {THREE_DAYS_LATER}")
    read = """() => document.querySelector("cs-portal").session.state("rules").catch((error) => error.code)"""
    assert await page.evaluate(read) == "rpc.no_quorum"
