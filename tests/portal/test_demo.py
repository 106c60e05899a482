"""A new user runs `consilium demo`, and follows the address that it prints."""

from __future__ import annotations

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.cli.demo.demo_folder import ENDPOINT_PID_FILE, ROLES_PID_FILE
from consilium.cli.demo.roles.page import login_link, serve_page
from consilium.cli.demo.roles.state import DemoState, RoleState
from consilium.client.events import wait_until_visible
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import open_cluster
from tests.portal.admission_path import AdmissionPath
from tests.portal.at_work import endpoint_with
from tests.portal.chart_banner import check_banner
from tests.portal.demo import reopen, wait_for_login
from tests.portal.every_page import ALL_VIEWS, TWO_VIEWS, PageSurvey, View, check_phone_menu
from tests.portal.firefox import firefox, needs_firefox
from tests.portal.guided_path import Browser, Chromium, GuidedPath
from tests.portal.visitor import POLL_MS, SAVE_DATA, Visitor
from tests.support.running import preloaded

# Tests are sorted by their timeouts. With two timeouts, this module would run in two parts and start the demo twice.
pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1200), pytest.mark.extended]

READ = re.compile(r"Riverside read \d+ records for treatment\.")
"""The log merges the story's read with the check for reminders, if that follows within ten minutes."""
SEEDING_POLL = Retry(first_s=0.5, max_s=2.0, within_s=400)
BACKGROUND_POLL = Retry(first_s=1.0, max_s=3.0, within_s=120)
"""The gateway checks goals in the background."""
WORKLIST_ROW = "tbody th[scope=row]"
GROUPS = [
    "Patients and families",
    "Care and reception",
    "Pharmacy",
    "Billing and insurance",
    "Research",
    "Operations and audit",
]
FIRST_SCREENS = {
    "patient": ("home", ".name-of"),
    "parent": ("family", ".family-relations li:has-text('Arjun Raman')"),
    "doctor": ("patients", ".people li"),
    "specialist": ("referrals", "cs-referrals .tabs"),
    "receptionist": ("reception", "cs-patient-picker"),
    "second-receptionist": ("recoveries", "cs-worklist"),
    "pharmacist": ("fill", ".rows li"),
    "billing-clerk": ("claims", WORKLIST_ROW),
    "claims-reviewer": ("adjudication", WORKLIST_ROW),
    "care-team": ("inbox", WORKLIST_ROW),
    "monitoring-nurse": ("alerts", WORKLIST_ROW),
    "goods-in": ("deliveries", WORKLIST_ROW),
    "vaccinator": ("doses", WORKLIST_ROW),
    "trial-coordinator": ("participants", WORKLIST_ROW),
    "data-steward": ("inquiries", WORKLIST_ROW),
    "researcher": ("questions", WORKLIST_ROW),
    "contract-manager": ("agreements", WORKLIST_ROW),
    "outcomes-auditor": ("agreements", WORKLIST_ROW),
    "operator": ("votes", WORKLIST_ROW),
    "auditor": ("flags", WORKLIST_ROW),
}
"""For each role, its first page and an element that the page has only if the sample data is there."""
MENUS = {
    "doctor": [
        "Today",
        "Inbox",
        "Appointments",
        "Messages",
        "Prescribe",
        "Referrals",
        "Hand over",
        "My hours",
        "Record a death",
    ],
    "billing-clerk": [
        "Claims",
        "Drafts",
        "Denials",
        "New claim",
        "Eligibility",
        "Patients’ payments",
        "Insurers’ payments",
        "Upload",
    ],
    "operator": [
        "Votes",
        "Explorer",
        "Validators",
        "Review queue",
        "Doubtful matches",
        "Sharing",
        "Staff and roles",
        "Merge patients",
    ],
}


def consilium(*arguments: str) -> str:
    command = [preloaded.console_script(), *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@pytest.fixture(scope="module")
def folder(portal_is_built: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    path = tmp_path_factory.mktemp("home") / "demo"
    yield path
    consilium("demo", "--stop", "--folder", str(path))


@pytest.fixture(scope="module")
def address(folder: Path) -> str:
    """The address of the roles page, which is the only one that the demo prints."""
    (roles_page,) = re.findall(r"http://\S+", consilium("demo", "--folder", str(folder)))
    return roles_page


async def wait_for_sample_data(address: str) -> None:
    """Wait without a browser, which would spend processor time on drawing the progress bar."""

    async def unready_steps() -> dict[str, dict[str, str]]:
        async with aiohttp.ClientSession() as http, http.get(f"{address}roles.json") as response:
            steps = (await response.json())["steps"]
        return {name: step for name, step in steps.items() if step["status"] != "ready"}

    def has_finished(steps: dict[str, dict[str, str]]) -> bool:
        return all(step["status"] == "failed" for step in steps.values())

    assert await SEEDING_POLL.poll(unready_steps, has_finished) == {}


async def wait_level(folder: Path) -> None:
    """Wait until every node shows everything that has been written."""
    urls = await asyncio.to_thread(lambda: [node.url() for node in open_cluster(folder)])
    async with AsyncExitStack() as stack:
        await wait_until_visible(*[await stack.enter_async_context(RpcClient(url)) for url in urls])


async def open_roles_page(visitor: Visitor, address: str) -> None:
    """Open the roles page once all data has loaded."""
    await wait_for_sample_data(address)
    await visitor.page.goto(address)
    await visitor.page.locator("[data-role]").first.wait_for()
    await expect(visitor.page.get_by_role("progressbar")).to_have_count(0)
    assert await visitor.page.get_by_role("alert").all_inner_texts() == []


async def log_in_as(visitor: Visitor, role: str, folder: Path) -> Visitor:
    """Click a role's link, and return the tab that opens."""
    async with visitor.page.context.expect_page() as opening:
        await visitor.page.locator(f"[data-role='{role}']").get_by_role("link", name="Log in as").click()
    tab = Visitor(await opening.value, folder)
    tab.complaints = visitor.complaints
    await wait_for_login(tab.page)
    await tab.loaded()
    return tab


async def check_start_page(tab: Visitor, role: str) -> None:
    """Check that staff without a licence start on their own page, and that only a doctor can offer hours."""
    await tab.page.get_by_role("link", name="Consilium").click()
    current_link = tab.page.locator("#navigation [aria-current=page]")
    await expect(current_link).to_have_attribute("href", f"#/{FIRST_SCREENS[role][0]}")
    assert await tab.page.locator("#navigation a[href='#/hours']").count() == (role == "doctor")


async def check_chart_is_refused(tab: Visitor, chart_link: str) -> None:
    """Check that staff whose role allows no chart are told why, and leave the page."""
    assert tab.complaints == []
    await tab.page.evaluate("(link) => { location.hash = link; }", chart_link)
    # The second text replaces the first once the applications have added their actions to the page.
    reason = re.compile("Your role does not (allow this|include the medical records)")
    await expect(tab.page.locator("main")).to_contain_text(reason)
    await tab.page.goto("about:blank")
    assert all("status of 403" in complaint for complaint in tab.complaints)
    tab.complaints.clear()


async def check_patient(tab: Visitor) -> None:
    """Check that the patient of the terminal's story has a complete chart and a family."""
    await expect(tab.page.locator(".who > span")).to_have_text("Ada Lindqvist")
    await check_every_record_has_a_title_and_a_date(tab)
    await tab.turn_to("family")
    for relative in ("Grace O'Connor", "Tomasz Kowalski"):
        await expect(tab.page.locator(".family-relations li", has_text=relative)).to_have_count(1)


async def clinical_paths(tab: Visitor) -> dict[str, str]:
    """Return the addresses of the doctor's hidden pages, for a patient who is not part of the guided path."""
    await tab.page.get_by_role("link", name="Outpatient clinic").click()
    listed_patient = tab.page.locator(".people").get_by_role("link", name="James Whitfield")
    chart_link = await listed_patient.get_attribute("href") or ""
    overdue_link = await tab.page.get_by_role("link", name="Overdue care").get_attribute("href") or ""
    paths = {name: chart_link.replace("#/chart", name) for name in ("chart", "note", "glass", "correct")}
    return paths | {"overdue": overdue_link.removeprefix("#/")}


async def test_the_banner_of_adas_chart_stays_visible_even_without_consent(
    visitor: Visitor, address: str, tmp_path: Path
) -> None:
    await open_roles_page(visitor, address)
    tab = await log_in_as(visitor, "doctor", tmp_path)
    await tab.take_picture("demo-today")
    await tab.page.locator(".people").get_by_role("link", name="Ada Lindqvist").click()
    await check_banner(tab, "demo-chart-without-consent", "Withheld")
    await tab.page.close()


async def test_one_click_logs_in_as_every_role(visitor: Visitor, address: str) -> None:
    await survey_every_role(visitor, address, TWO_VIEWS)


@pytest.mark.soak
@pytest.mark.timeout(3600)
async def test_every_page_passes_at_both_widths_in_both_themes_and_languages(
    visitor: Visitor, address: str
) -> None:
    await survey_every_role(visitor, address, ALL_VIEWS)


async def survey_every_role(visitor: Visitor, address: str, views: Sequence[View]) -> None:
    """Log in as each role of the demo, and check its first screen and all of its pages."""
    await open_roles_page(visitor, address)
    await visitor.look("demo-roles")
    offered = await visitor.page.locator("[data-role]").evaluate_all(
        "(cards) => cards.map((one) => one.dataset.role)"
    )
    assert sorted(offered) == sorted(FIRST_SCREENS)
    assert await visitor.page.locator("[data-group] h2").all_inner_texts() == GROUPS
    people = await visitor.page.locator("[data-role] a.button").all_inner_texts()
    assert len(set(people)) == len(offered), "a gateway finds a login by its name, so names must differ"
    survey = PageSurvey(views)
    # One tab follows all links, because a new one must load and compile the portal again.
    tab = await visitor.another_window()
    for role, (first_page, content) in FIRST_SCREENS.items():
        link = visitor.page.locator(f"[data-role='{role}']").get_by_role("link", name="Log in as")
        await expect(link).to_have_attribute("target", "_blank")
        person = await link.inner_text()
        await tab.page.goto(await link.get_attribute("href"))
        await tab.loaded()
        await expect(tab.page.locator(".who > span, .top .user")).to_contain_text(
            person.removeprefix("Log in as ")
        )
        await expect(tab.page.locator(".page[data-shown]")).to_have_attribute("data-shown", first_page)
        await tab.page.locator(f"main {content}").first.wait_for()
        assert await tab.page.locator(".refusal").all_inner_texts() == [], role
        assert not re.search(r"\b[0-9a-f]{32}\b", await tab.page.locator("main").inner_text()), role
        if role in MENUS:
            await expect(tab.page.locator("#navigation a")).to_have_text(MENUS[role])
        if role == "doctor":
            chart_link = await tab.page.locator(".people a[href^='#/chart/']").first.get_attribute("href")
            await survey.visit(tab, is_staff=True, paths=await clinical_paths(tab))
        else:
            await survey.visit(tab, is_staff=role not in ("patient", "parent"))
        if role == "patient":
            await check_patient(tab)
            await check_phone_menu(tab, "Medicines", "medicines")
        elif role == "billing-clerk":
            await check_phone_menu(tab, "Denials", "denials")
        elif role in ("pharmacist", "doctor"):
            await check_start_page(tab, role)
        elif role == "operator":
            await check_chart_is_refused(tab, chart_link)
        await tab.page.goto("about:blank")
    survey.verify()


async def check_every_record_has_a_title_and_a_date(tab: Visitor) -> None:
    await tab.turn_to("records")
    # Institutions and practitioners have no date of their own.
    loaded_entries = await tab.page.wait_for_function(
        """() => {
          const context = document.querySelector("cs-entry")?.context;
          const entries = context && !context.source.loading ? context.chart.entries : [];
          return entries.some(({ title }) => title === "Genetic report") && entries
            .filter(({ nested, category }) => !nested && category !== "directory")
            .map(({ typeLabel, title, date }) => ({ typeLabel, title, date: date?.iso }));
        }""",
        polling=POLL_MS,
    )
    entries = await loaded_entries.json_value()
    assert [entry for entry in entries if not entry["date"]] == []
    assert [entry for entry in entries if entry["title"] in (entry["typeLabel"], "collection")] == []


@asynccontextmanager
async def guided_path(browser: Browser, drug: str, folder: Path) -> AsyncIterator[GuidedPath]:
    """Yield the path, and then revoke its consent with the wallet in the demo's folder, as the tutorial does."""
    path = GuidedPath(browser, drug, lambda: wait_level(folder))
    try:
        yield path
    finally:
        if path.consent:
            wallet = ("--wallet", f"{folder}/ada.wallet", "--passphrase-file", f"{folder}/ada.passphrase")
            await asyncio.to_thread(
                consilium, "consent", "revoke", path.consent, "--node", f"{folder}/node-1", *wallet
            )


async def test_the_guided_path_passes_in_chromium(
    visitor: Visitor, address: str, folder: Path, tmp_path: Path
) -> None:
    await visitor.save_data()
    await wait_for_sample_data(address)
    async with guided_path(Chromium(visitor.page), "Amlodipine 5 mg", folder) as path:
        await path.follow(address, tmp_path)
        await path.open("read", "Dr. Lee")
        await check_banner(visitor, "demo-chart-with-consent", "penicillin")
        await adjust_care_plan(visitor)
        await path.open("log", "Ada Lindqvist")
        await check_care_plan(visitor)
    await claim_reward(visitor)
    await check_paid_claim(visitor)


async def check_paid_claim(visitor: Visitor) -> None:
    """Check that the insurer has paid one of Ada's claims by a published rule, without a reviewer."""
    await visitor.turn_to("bills")
    bill = visitor.page.locator(".bills > li", has_text="Office visit")
    await expect(bill).to_contain_text("paid US$143.20")
    await bill.get_by_role("link").click()
    rule = re.compile("approved this automatically.*rule is: Oak Hill Silver v1: Office visit")
    await visitor.page.get_by_text(rule).wait_for()
    await visitor.take_picture("demo-paid-claim")


async def claim_reward(visitor: Visitor) -> None:
    """Claim the reward that Riverside's gateway has found in Ada's dispenses, and opt in to the other goal."""
    page = visitor.page

    async def has_met_goal() -> bool:
        await reopen(visitor, "earnings")
        return await page.get_by_text("You met this goal.").count() > 0

    assert await BACKGROUND_POLL.poll(has_met_goal)
    await visitor.take_picture("demo-reward")
    await page.get_by_role("button", name="Claim the reward").click()
    await page.get_by_role("heading", name="You earned a voucher").wait_for()
    await page.get_by_role("button", name="Claim the reward").wait_for(state="detached")
    await page.get_by_role("button", name="Take part: Measure at home").click()
    await page.get_by_role("button", name="Stop taking part: Measure at home").wait_for()


async def adjust_care_plan(visitor: Visitor) -> None:
    """As the doctor, complete one date of a yearly test, undo that, and turn on reminders of screening."""
    await visitor.page.locator("#action-plans").click()
    panel = visitor.page.locator("cs-plan-panel")
    await expect(panel).to_contain_text(re.compile(r"The latest value is \d+ mmHg"))
    # Ada has not shared her sensitive records, but her ordinary consent shows that the test is overdue.
    for is_completed, status in ((True, "Upcoming"), (False, "Overdue")):
        await panel.get_by_role("button", name="Adjust the plan").click()
        first_date = panel.get_by_role("group", name="Urine test").get_by_role("checkbox").first
        await first_date.set_checked(is_completed)
        await panel.get_by_role("button", name="Save the plan").click()
        await panel.locator("li", has_text="Urine test").get_by_text(status).wait_for()
    await panel.get_by_role("button", name="Turn on reminders").click()
    await panel.get_by_role("button", name="Turn off reminders").wait_for()
    await visitor.take_picture("demo-plan-panel")
    assert await visitor.violations() == []


async def check_care_plan(visitor: Visitor) -> None:
    """As Ada, check that two hospitals and the pharmacy have completed activities, and wait for a reminder."""
    page = visitor.page
    await visitor.loaded()
    await visitor.turn_to("home")
    reminder = page.get_by_role("heading", name="Reminder: Shingles vaccination")
    await reminder.wait_for()
    await visitor.take_picture("demo-plan-home")
    await page.get_by_text("Goals and other activities").click()
    for activity, text in (
        ("Kidney function", "by St. Anna"),
        ("Blood pressure", "by Riverside"),
        ("Collect amlodipine", "by Northgate"),
        ("Urine test", "Overdue"),
    ):
        await page.locator(".plan-card li", has_text=activity).get_by_text(text).wait_for()


@needs_firefox
async def test_the_guided_path_passes_in_firefox(address: str, folder: Path, tmp_path: Path) -> None:
    await wait_for_sample_data(address)
    async with firefox(tmp_path) as browser, guided_path(browser, "Cetirizine 10 mg", folder) as path:
        await path.follow(address, tmp_path)


async def test_the_roles_page_rejects_other_host_names(address: str) -> None:
    async with aiohttp.ClientSession() as http:
        for host, status in (("localhost", 200), ("demo.example", 403)):
            async with http.get(f"{address}roles.json", headers={"Host": host}) as response:
                assert response.status == status


async def test_only_the_roles_page_can_admit_the_patient(address: str) -> None:
    async with aiohttp.ClientSession() as http:
        for headers in ({}, {"Origin": "https://demo.example"}):
            async with http.post(f"{address}admission", headers=headers) as response:
                assert response.status == 403


async def test_a_new_demo_user_sees_who_read_their_records(visitor: Visitor, address: str) -> None:
    page = visitor.page
    await open_roles_page(visitor, address)
    await page.goto(await page.locator("[data-role=patient] a.button").get_attribute("href"))
    await page.get_by_text("Metformin 500 mg").wait_for()
    await page.get_by_role("link", name="Conditions and allergies").click()
    await page.get_by_text("Allergy to penicillin").first.wait_for()
    await page.wait_for_function("() => customElements.get('cs-sharing')")  # The other pages are prefetched.
    await visitor.turn_to("access")
    await page.get_by_text(READ).first.wait_for()
    await page.get_by_text("Checked on this device").wait_for()

    # The node goes away: what was there stays readable.
    await visitor.turn_to("wallet")
    assert await page.get_by_role("button", name="Change the passphrase").count() == 0
    await page.context.set_offline(True)
    await visitor.turn_to("access")
    await page.get_by_text("There is no answer.").wait_for()
    await page.get_by_text(READ).first.wait_for()
    await visitor.turn_to("records")
    await page.get_by_text("Allergy to penicillin").wait_for()
    await visitor.turn_to("sharing")
    await page.get_by_text("There is no answer.").wait_for()
    await page.context.set_offline(False)
    await page.get_by_role("button", name="Try again").click()
    await page.get_by_text("Who is allowed to read").wait_for()
    assert all("ERR_INTERNET_DISCONNECTED" in one for one in visitor.complaints)
    visitor.complaints.clear()

    # The address is used up, and the patient is invented: the page still lets this tab back in.
    await page.reload()
    await page.get_by_role("button", name="Continue as Ada").click()
    await page.locator("h1:focus").wait_for()
    await visitor.loaded()
    await page.get_by_role("button", name="Lock", exact=True).click()
    await page.get_by_role("button", name="Continue as Ada").wait_for()


async def test_hl7_messages_alert_the_family_doctor_who_refers_and_gets_the_reply(
    visitor: Visitor, address: str, folder: Path
) -> None:
    """This test leaves Ada in hospital and with two consents, so it follows the others that read her chart."""
    await visitor.save_data()
    await wait_for_sample_data(address)
    await AdmissionPath(visitor, address, lambda: wait_level(folder)).follow()


async def test_a_restarted_demo_offers_the_same_roles(
    visitor: Visitor, address: str, folder: Path, tmp_path: Path
) -> None:
    await visitor.page.context.add_init_script(SAVE_DATA)
    await wait_for_sample_data(address)
    servers = [(folder, ROLES_PID_FILE), (folder / f"node-{DemoSite.PHARMACY:d}", ENDPOINT_PID_FILE)]
    for server in servers:
        process = processes.running(*server)
        assert process is not None
        await asyncio.to_thread(process.end, 10)
    assert address in await asyncio.to_thread(consilium, "demo", "--folder", str(folder))
    await open_roles_page(visitor, address)
    tab = await log_in_as(visitor, "pharmacist", tmp_path)
    await expect(tab.page.get_by_role("button", name="Atorvastatin 20 mg")).to_have_count(1)


async def test_another_network_has_no_one_click_login(one_node: Any, visitor: Visitor) -> None:
    cluster, page, clerk = one_node, visitor.page, Wallet.create("Pat Doe", "practitioner")
    role = RoleState(
        name="clerk", title={}, description={}, person=clerk.label, site=0, page="", root=clerk.root
    )
    async with endpoint_with(cluster, 0, clerk):
        await visitor.go(cluster)
        portal = page.url
        await page.goto("about:blank")
        await page.goto(login_link(portal, role, {}))
        await page.get_by_role("button", name="I work here").wait_for()
        assert await page.evaluate("() => sessionStorage.length") == 0

        # The gateway's passwordless login still asks who the user is, even if the request names them.
        async with page.expect_request("**/smart/authorize?*") as authorize:
            await page.get_by_role("button", name="I work here").click()
        await page.get_by_label("Log in as").wait_for()
        for address in (f"{page.url}&subject=Pat+Doe", f"{(await authorize.value).url}&login_hint=Pat+Doe"):
            await page.goto(address)
            assert await page.get_by_role("heading").inner_text() == "Who are you?"

    with pytest.raises(Refused, match=r"demo\.folder_taken"):
        async with serve_page(cluster.folder, DemoState()):
            pass
