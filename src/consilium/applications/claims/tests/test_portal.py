"""The clerk, the reviewer and a patient use their pages on the demo's data. The stories change different claims."""

from __future__ import annotations

import asyncio
import csv
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
import pytest_asyncio
from playwright.async_api import Locator, Page, expect

from consilium.appkit import DemoSite
from consilium.applications.claims.demo import data as demo_data
from consilium.applications.claims.tests import x12_messages as messages
from consilium.applications.claims.tests.x12_messages import Billed, Person
from consilium.cli.demo.roles.family import PARENT
from consilium.cli.demo.roles.seeding import PATIENT
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import Demo, demo_of, few_people
from tests.portal.visitor import Visitor

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

CLERK, REVIEWER = "billing-clerk", "claims-reviewer"
DECISION_POLL = Retry(first_s=0.5, max_s=2.0, within_s=120)
FORMULA = '=1+1 <b>"bold"</b>'


@pytest_asyncio.fixture(loop_scope="session")
async def demo(portal_is_built: None, tmp_path: Path) -> AsyncIterator[Demo]:
    nodes, people = [DemoSite.HOSPITAL, DemoSite.INSURER], few_people(8, PATIENT, PARENT)
    async with demo_of(tmp_path, "claims", nodes=nodes, people=people) as running:
        yield running


@dataclass
class Windows:
    """One browser window for each role. A role logs in once, and stays logged in."""

    demo: Demo
    browser: Visitor
    by_role: dict[str, Visitor] = field(default_factory=dict)

    async def switch(self, role: str, page: str) -> tuple[Visitor, Page]:
        """Show a page with current data in a role's window."""
        if role in self.by_role:
            await self.demo.reopen(self.by_role[role], page)
        else:
            self.by_role[role] = await self.browser.another_window() if self.by_role else self.browser
            await self.demo.log_in(self.by_role[role], role, page)
        return self.by_role[role], self.by_role[role].page


def row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


async def press(page: Page, name: str) -> None:
    await page.get_by_role("button", name=name).click()


async def follow(visitor: Visitor, name: str, then: str) -> None:
    """Follow a link, and wait for a text of the next view."""
    await visitor.page.get_by_role("link", name=name).first.click()
    await visitor.page.get_by_text(then).first.wait_for()


async def confirmed(page: Page, text: str) -> None:
    await expect(page.locator(".success-banner")).to_contain_text(text)


async def downloaded(page: Page, button: str) -> str:
    async with page.expect_download() as started:
        await press(page, button)
    return await asyncio.to_thread(Path(await (await started.value).path()).read_text, "utf-8-sig")


def expect_rejections(visitor: Visitor, count: int) -> None:
    """Remove the browser's log lines about responses that the test provoked."""
    assert len(visitor.complaints) == count, visitor.complaints
    assert all(re.search("status of 4", one) for one in visitor.complaints), visitor.complaints
    visitor.complaints.clear()


async def test_the_clerk_the_reviewer_and_a_patient_complete_their_portal_workflows(
    demo: Demo, visitor: Visitor
) -> None:
    windows = Windows(demo, visitor)
    for story in (
        a_claim_is_entered_decided_and_paid,
        drafts_are_completed_and_submitted,
        denials_are_corrected_and_appealed,
        the_clerk_uploads_an_837,
        the_reviewer_decides_an_authorisation_and_a_duplicate,
        a_patient_reads_her_bills_and_keeps_them_after_losing_her_card,
        the_gateway_approves_a_clean_claim_once_the_demo_runs,
    ):
        await story(demo, windows)
    await each_role_is_limited_to_its_own_work(demo)


async def a_claim_is_entered_decided_and_paid(demo: Demo, windows: Windows) -> None:
    patient = demo.network.patients[7].name
    visitor, page = await windows.switch(CLERK, "claims")
    await expect(row(page, "RH-20481")).to_contain_text(re.compile(r"Oak Hill.*198\.00.*143\.20.*Paid", re.S))
    await visitor.look("claims")
    await follow(visitor, "New claim", "Covered until")
    await follow(visitor, patient, "Service code")
    await page.get_by_label("Claim number").fill("4711")
    await page.get_by_label("Service code").fill("99213")
    await page.get_by_label("Description").fill(FORMULA)
    await page.get_by_label("Total charge").fill("150")
    await press(page, "Add a line")
    await expect(page.get_by_label("Service code, line 2")).to_be_focused()
    await page.keyboard.type("nonsense")
    await page.get_by_label("Total charge, line 2").fill("30")
    await press(page, "Submit claim")
    await expect(page.get_by_label("Service code, line 2")).to_have_attribute("aria-invalid", "true")
    await expect(page.get_by_role("alert")).to_contain_text("Enter one of the plan's codes")
    expect_rejections(visitor, 1)
    await visitor.look("new-claim")
    await page.get_by_label("Service code, line 2").fill("90471")
    await page.keyboard.press("Enter")
    await confirmed(page, "4711 has been sent to Oak Hill")

    visitor, page = await windows.switch(REVIEWER, "adjudication")
    await visitor.look("adjudication")
    await row(page, "4711").get_by_role("link").click()
    await expect(page.get_by_text("You pay US$130.00, and the patient pays US$20.00.")).to_be_visible()
    await visitor.look("adjudication-claim")
    await press(page, "Record decision")
    await confirmed(page, f"4711 for {patient} has been approved. You pay US$130.00.")
    for role, side in ((CLERK, "provider"), (REVIEWER, "payer")):
        await demo.wait_level()
        detail = await demo.network.request(role, "GET", f"/apps/claims/desk/claims/4711?side={side}")
        assert (detail["claim"]["status"], detail["claim"]["paid"]) == ("granted", 130_00)
    rows = (await demo.network.request(CLERK, "GET", "/apps/claims/desk/claims?view=submitted"))["rows"]
    assert [claim for claim in rows if claim["status"] in ("granted", "paid") and claim["paid"] is None] == []
    await follow(visitor, "Payments", "Due to Riverside")
    await visitor.look("payments")
    await press(page, "Pay US$")
    await confirmed(page, "The remittance has been sent to Riverside")

    visitor, page = await windows.switch(CLERK, "claims")
    await page.get_by_role("searchbox").fill("4711")
    (exported,) = csv.DictReader((await downloaded(page, "Export")).splitlines())
    assert (exported["Patient"], exported["Status"], float(exported["Payer pays"])) == (patient, "Paid", 130)
    assert exported["Services"] == f"'{FORMULA}, Preventive care"
    await visitor.turn_to("remittances")
    await visitor.look("remittances")
    await follow(visitor, "Oak Hill", "Remittance of")
    await expect(row(page, "4711")).to_contain_text("US$130.00")
    await visitor.look("remittance")
    assert re.search(r"CLP\*4711\*1\*180(\.00)?\*130", await downloaded(page, "Download the 835"))


async def drafts_are_completed_and_submitted(demo: Demo, windows: Windows) -> None:
    clean, incomplete = (demo.network.patients[index].name for index in (4, 6))
    visitor, page = await windows.switch(CLERK, "drafts")
    await expect(row(page, incomplete)).to_contain_text("The charge is missing.")
    await visitor.look("drafts")
    await press(page, f"Submit claim: {clean}")
    await confirmed(page, "has been sent to Oak Hill")
    await expect(row(page, clean)).to_have_count(0)
    await follow(visitor, "Complete", "Change the draft")
    await visitor.look("draft")
    await page.get_by_label("Total charge").fill("140")
    await press(page, "Save draft")
    await confirmed(page, "The draft has been saved.")
    await press(page, "Submit claim")
    await expect(page.get_by_text("No finished visit is waiting to be billed.")).to_be_visible()


async def denials_are_corrected_and_appealed(demo: Demo, windows: Windows) -> None:
    visitor, page = await windows.switch(CLERK, "denials")
    await expect(row(page, "Facial peel")).to_contain_text(
        re.compile("does not cover.*If the code is wrong", re.S)
    )
    await visitor.look("denials")
    await row(page, "Facial peel").get_by_role("link").click()
    await page.get_by_role("heading", name="Next step").wait_for()
    await visitor.look("denial")
    await follow(visitor, "Correct and resubmit", "Correction of")
    await page.get_by_label("Service code").fill("10040")
    await page.get_by_label("Description").fill("Acne surgery")
    await press(page, "Resubmit claim")
    await confirmed(page, "RH-20537-C1 has been sent")
    await expect(page.get_by_text("L70.0")).to_be_visible()
    await visitor.turn_to("denials")
    await expect(row(page, "Facial peel")).to_have_count(0)
    await row(page, "RH-20516").get_by_role("link").click()
    await page.get_by_text("Appeal against the decision").click()
    await page.get_by_label("Grounds for appeal").fill("A stroke was suspected.")
    await press(page, "Send appeal")
    await confirmed(page, "The appeal has been sent")

    visitor, page = await windows.switch(REVIEWER, "adjudication/RH-20516")
    await expect(page.get_by_text("A stroke was suspected.")).to_be_visible()
    await page.get_by_label("Deny for another reason").check()
    await press(page, "Record decision")
    await expect(page.get_by_role("alert")).to_contain_text("Enter the reason")
    await page.get_by_role("textbox", name="Reason").fill("The notes show no warning signs.")
    await press(page, "Record decision")
    await confirmed(page, "has been denied")
    denials = await demo.network.request(REVIEWER, "GET", "/apps/claims/desk/claims/RH-20516?side=payer")
    assert denials["claim"]["reasons"] == ["|The notes show no warning signs."]


async def the_reviewer_decides_an_authorisation_and_a_duplicate(demo: Demo, windows: Windows) -> None:
    visitor, page = await windows.switch(REVIEWER, "authorisations")
    await expect(page.get_by_role("row").nth(1)).to_contain_text("Urgent authorisation")
    await visitor.look("authorisations")
    await row(page, "Urgent").get_by_role("link").click()
    await press(page, "Record decision")
    await confirmed(page, "has been approved")
    await expect(row(page, "Urgent")).to_have_count(0)
    await follow(visitor, "Suspected duplicates", "RH-20530")
    await row(page, "RH-20530").get_by_role("link").click()
    await expect(page.get_by_role("link", name="Claim RH-20523")).to_be_visible()
    await visitor.look("duplicate")
    await page.get_by_label("Approve as the plan provides").check()
    await page.get_by_role("textbox", name="Reason").fill("The other knee was injected.")
    await press(page, "Record decision")
    await confirmed(page, "has been approved")
    await expect(page.get_by_text("There are no suspected duplicates.")).to_be_visible()


async def the_clerk_records_the_patients_payments(windows: Windows) -> None:
    visitor, page = await windows.switch(CLERK, "patient-payments")
    await row(page, "RH-20481").get_by_role("link").click()
    for amount in ("4.80", "2.00", "20.00"):
        await page.get_by_label("Amount received").fill(amount)
        await page.get_by_label("Cash").check()
        await press(page, "Record payment")
        await confirmed(page, f"The payment of US${amount} from")
        await expect(page.locator("cs-form .busy")).to_have_count(0)
        if amount == "2.00":
            await press(page, "Reverse payment: US$2.00")
            await page.get_by_text("Reversed by Pat Okafor").wait_for()
            await visitor.look("patient-payments")
    await expect(page.get_by_role("button", name="Record payment")).to_have_count(0)


async def a_patient_reads_her_bills_and_keeps_them_after_losing_her_card(
    demo: Demo, windows: Windows
) -> None:
    patient, (lost,) = demo.network.patients[0].name, demo.codes(CLERK)
    visitor, page = await windows.switch("patient", "bills")
    bill = page.get_by_role("listitem").filter(has_text="Office visit")
    await expect(bill).to_contain_text(
        re.compile(r"charged US\$198\.00\..* paid US\$143\.20\. You owe US\$24\.80\.")
    )
    await expect(bill).to_contain_text("You do not pay the remaining US$30.00.")
    await expect(page.locator("cs-bills")).to_contain_text(
        re.compile(r"Total to pay\s*US\$296\.80.*Pay US\$296\.80 to Riverside.*RH-20481", re.S)
    )
    await visitor.look("bills")
    await follow(visitor, "Office visit", "(the copay)")
    await page.get_by_text(re.compile("automatically.*rule is: Oak Hill Silver v1: Office visit")).wait_for()
    await visitor.look("bill")
    await expect(page.locator(".how-to-pay")).to_contain_text(re.compile("IBAN DE89.*RH-20481", re.S))
    await the_clerk_records_the_patients_payments(windows)
    visitor, page = await windows.switch("patient", "bills")
    await page.get_by_text("Your share was US$24.80. You have paid US$24.80.").wait_for()
    await visitor.turn_to("home")
    await page.get_by_role("link", name="US$272.00 to pay").wait_for()
    await visitor.turn_to("insurance")
    await expect(page.locator(".member-card")).to_contain_text(
        re.compile(f"{patient}.*OH730114200.*{lost}", re.S)
    )
    await visitor.look("insurance")
    await press(page, "Stop sharing: Riverside")
    await press(page, "Share card: Riverside")
    await expect(page.get_by_text("Riverside can bill visits with this card.")).to_be_visible()

    visitor, page = await windows.switch(REVIEWER, "members")
    await visitor.look("members")
    await follow(visitor, patient, "Replace a lost card")
    await page.get_by_text("Replace a lost card").click()
    await press(page, "Block the card")
    await confirmed(page, "The old card is blocked")
    code, private_code = await page.locator(".card-code").all_inner_texts()
    await visitor.look("new-card")

    visitor, page = await windows.switch(CLERK, "claims")
    await page.keyboard.type(f"consilium:coverage/{lost}\n")  # A scanner types wherever the focus is.
    await expect(page.get_by_role("alert")).to_contain_text("This card has been replaced")
    expect_rejections(visitor, 1)
    await page.keyboard.type(f"consilium:coverage/{code}\n")
    await expect(page.get_by_text("of US$250.00 met")).to_be_visible()
    await expect(row(page, "RH-20481")).to_contain_text("Paid")
    await visitor.look("eligibility")
    await follow(visitor, "Enter a claim", "Service code")
    await page.get_by_label("Service code").fill("VISIT")
    await page.get_by_label("Description").fill("Follow-up")
    await press(page, "Submit claim")
    await confirmed(page, "has been sent")

    visitor, page = await windows.switch("patient", "insurance")
    await expect(page.get_by_text("has replaced this card")).to_be_visible()
    await expect(page.get_by_role("img", name="QR code")).to_have_count(0)
    for typed, result in ((code, "This is the code for clinics"), (private_code, code)):
        await page.get_by_label("Private code").fill(typed)
        await press(page, "Add card")
        await page.get_by_text(result).first.wait_for()
    await expect(page.locator(".member-card")).to_have_count(1)
    await visitor.turn_to("bills")
    await expect(page.locator(".bills > li")).to_contain_text(
        ["Follow-up", "MRI", "Physiotherapy", "Office visit"]
    )

    # A parent adds a card for their child, and it stays out of their own account.
    await demo.log_in(visitor, "parent", "insurance")
    await page.get_by_label("Whose records?").select_option(index=1)
    await page.get_by_text("You have not added a card").wait_for()
    await page.get_by_label("Private code").fill(private_code)
    await press(page, "Add card")
    await page.locator(".member-card").wait_for()
    await visitor.turn_to("bills")
    await expect(page.locator(".bills > li")).to_have_count(4)
    await page.get_by_label("Whose records?").select_option(index=0)
    await expect(page.get_by_text("Follow-up")).to_have_count(0)


async def the_gateway_approves_a_clean_claim_once_the_demo_runs(demo: Demo, windows: Windows) -> None:
    await demo_data.run(replace(demo.network, application="claims"))
    detail = await DECISION_POLL.poll(
        lambda: demo.network.request(REVIEWER, "GET", "/apps/claims/desk/claims/RH-20509?side=payer"),
        lambda detail: detail["claim"]["status"] != "open",
    )
    assert detail["claim"]["status"] == "granted"
    _, page = await windows.switch(REVIEWER, "payments")
    await page.get_by_text("Claims that wait for an automatic payment").wait_for()
    await expect(row(page, "RH-20530")).to_have_count(1)  # The reviewer has approved this claim.
    await expect(row(page, "RH-20509")).to_have_count(0)


async def each_role_is_limited_to_its_own_work(demo: Demo) -> None:
    request = demo.network.request
    member = (await request(CLERK, "GET", "/apps/claims/desk/members"))["rows"][0]["id"]
    claim = {"lines": [{"code": "VISIT", "day": "2026-01-05"}]}
    for role, method, path, body, status in (
        (CLERK, "POST", f"members/{member}/replacement", None, 403),
        (REVIEWER, "POST", f"members/{member}/claims", claim, 403),
        (CLERK, "GET", f"members/{member}?side=payer", None, 404),
        (CLERK, "GET", "claims/RH-20481?side=payer", None, 404),
        (CLERK, "GET", "members/unknown", None, 404),
        (CLERK, "GET", "payments/unknown", None, 404),
    ):
        with pytest.raises(Refused, match=rf"\b{status}\b"):
            await request(role, method, f"/apps/claims/desk/{path}", body)


async def the_clerk_uploads_an_837(demo: Demo, windows: Windows) -> None:
    patient, file = demo.network.patients[1], demo.folder.parent / "claims.837"
    member = Person("OH730115573", patient.given, patient.family, patient.born)
    raw = messages.claims(Billed("UP1", member), Billed("UP2", member._replace(member="UNKNOWN")))
    visitor, page = await windows.switch(CLERK, "upload")
    for content, result in (
        (raw.replace(b"CLM*UP1*", b"CLM**"), "CLM01 in segment"),
        (raw, "accepted: 1 of 2"),
    ):
        await asyncio.to_thread(file.write_bytes, content)
        await page.get_by_label("X12 837 file").set_input_files(file)
        await press(page, "Upload file")
        await expect(page.get_by_text(result)).to_be_visible()
    await expect(row(page, "UP2")).to_contain_text(re.compile("Rejected.*NM109", re.S))
    await visitor.look("upload")
    assert "ST*999*" in await downloaded(page, "Download the acknowledgments")
    await visitor.turn_to("claims/UP1")
    await expect(page.get_by_role("link", name=patient.name)).to_be_visible()
    await expect(page.get_by_text("send a replacement from the system")).to_be_visible()
