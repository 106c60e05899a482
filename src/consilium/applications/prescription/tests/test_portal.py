"""A doctor prescribes, a pharmacist gives a part, and the patient orders the rest and cancels what is not needed."""

from __future__ import annotations

import asyncio
import json
import re
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Route, expect

from consilium import sdk
from consilium.appkit import Report, StoreLocation
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.formats import orders
from consilium.applications.prescription.model import checks, permits, slip
from consilium.applications.prescription.model.document import Limits, with_account
from consilium.applications.prescription.tests.client_fixtures import WRITTEN
from consilium.applications.prescription.tests.messages import order_for_ada
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.contracts.writing import reasons
from tests.cluster.guests import admit_guest, two_hospitals as two_hospitals
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import CHEAP, PASSPHRASE, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

PRACTICE, LINDEN = range(2)
FILL = "**/staff/desk/prescription/fill"
ALLERGY_STATUS_SYSTEM = "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical"
LOOK = "**/staff/desk/prescription/look"
MEDICINES = (("Ramipril 5 mg", "60 tablets"), ("Ibuprofen 400 mg", "20 tablets"))


async def accredited(cluster: Any, board: Session, task: contract.Task, *who: bytes) -> None:
    """The board says who may do what."""
    await cluster.wait_level()
    until_ms = await board.tip_ms() + 365 * DAY_MS
    await asyncio.gather(*(client.accredit(board, subject, task, until_ms) for subject in who))


async def test_a_doctor_prescribes_and_a_pharmacist_dispenses_in_the_portal(
    two_hospitals: Any, visitor: Visitor, tmp_path: Path
) -> None:
    cluster = two_hospitals
    board = await admit_guest([cluster.session(PRACTICE), cluster.session(LINDEN)], "Board", "issuer")
    lee, sam = (Wallet.create(name, "practitioner") for name in ("Dr Lee", "Sam"))
    doctor, pharmacist = await visitor.somebody_else(), await visitor.somebody_else()
    async with endpoint_with(cluster, PRACTICE, lee):
        practice = cluster.session(PRACTICE).identity
        await accredited(cluster, board, "prescribe", practice, lee.identity)
        await log_in(doctor, cluster, PRACTICE, "Dr Lee")
        codes = [await _prescribed(doctor, lee, tmp_path, *medicine) for medicine in MEDICINES]
        await doctor.page.close()
    async with endpoint_with(cluster, LINDEN, sam):
        linden = cluster.session(LINDEN).identity
        await accredited(cluster, board, "dispense", linden, sam.identity)
        await _fetched(cluster, board, visitor, pharmacist, *codes)
        await accredited(cluster, board, "prescribe", lee.identity)
        await _order_a_delivered_prescription(cluster, lee, visitor, pharmacist)


async def test_a_patient_cancels_through_the_issuer_unless_a_pharmacy_dispenses_first(
    two_hospitals: Any, visitor: Visitor
) -> None:
    cluster, page = two_hospitals, visitor.page
    practice, linden = cluster.session(PRACTICE), cluster.session(LINDEN)
    board = await admit_guest([practice, linden], "Board", "issuer")
    lee = Wallet.create("Dr Lee", "practitioner")
    await sdk.records.enrol(practice, "practitioner", lee)
    await sdk.fhir.import_bundle(practice, cluster.patient.wallet, _chart(), cluster.clients)
    await accredited(cluster, board, "prescribe", practice.identity, lee.identity)
    await accredited(cluster, board, "dispense", linden.identity)
    dialog = page.get_by_role("dialog")

    async def cancel() -> None:
        await page.get_by_role("button", name="Cancel it").click()
        await dialog.get_by_text("cancels it for you").wait_for()
        await dialog.get_by_role("button", name="Cancel it").click()

    # The practice's gateway is not running yet, so the request waits.
    collected_slip = await _deliver_prescription(cluster, lee)
    await visitor.log_in(cluster, cluster.patient.wallet, "medicines")
    await page.get_by_role("link", name="Amoxicillin").click()
    await cancel()
    await client.fill(linden, slip.read(collected_slip.code), amount=Decimal(20))
    await dialog.get_by_text("a pharmacy has already given out all of it").wait_for()
    await page.keyboard.press("Escape")
    await page.get_by_text("You have been given all of it.").wait_for()

    async with endpoint_with(cluster, PRACTICE):
        cancelled_slip = await _deliver_prescription(cluster, lee)
        await visitor.turn_to("medicines")
        await visitor.turn_to(f"medicines/{cancelled_slip.code}")
        await cancel()
        await page.get_by_text("It was cancelled.").wait_for()
    await cluster.wait_level()
    assert (await client.look(practice, cancelled_slip)).state.state == "cancelled"


async def test_a_pharmacist_is_warned_of_a_suspended_prescriber(
    two_hospitals: Any, visitor: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, counter = two_hospitals, visitor.page
    practice, linden = cluster.session(PRACTICE), cluster.session(LINDEN)
    board = await admit_guest([practice, linden], "Board", "issuer")
    lee, sam = (Wallet.create(name, "practitioner") for name in ("Dr Lee", "Sam"))
    await sdk.records.enrol(practice, "practitioner", lee)
    await accredited(cluster, board, "prescribe", practice.identity, lee.identity)
    earlier = await client.issue(practice, lee, WRITTEN, _limits(practice))
    await practice.act("identity.suspend", identity.Suspend(lee.identity), certified=True)
    monkeypatch.setattr(
        checks, "require_active_doctor", lambda state, text: None
    )  # This is a modified client.
    later = await client.issue(practice, lee, WRITTEN, _limits(practice))

    async def with_unknown_time(route: Route) -> None:
        response = await route.fetch()
        await route.fulfill(response=response, json=await response.json() | {"suspension": "time-unknown"})

    async with endpoint_with(cluster, LINDEN, sam):
        await accredited(cluster, board, "dispense", linden.identity, sam.identity)
        await log_in(visitor, cluster, LINDEN, "Sam")
        await visitor.turn_to("fill")
        await counter.keyboard.type(f"consilium:slip/{later.slip.code}\n")
        await counter.get_by_role("alert").get_by_text("while its prescriber was suspended").wait_for()
        assert await counter.get_by_role("button", name="Give").count() == 0

        await visitor.intercept(LOOK, with_unknown_time)
        await counter.keyboard.type(f"consilium:slip/{earlier.slip.code}\n")
        await counter.get_by_role("alert").get_by_text("Ask the practice before you dispense").wait_for()
        await counter.get_by_label("The practice has confirmed").check()
        async with counter.expect_request(FILL) as sending:
            await counter.get_by_role("button", name="Give 60 tablets").click()
        assert (await sending.value).post_data_json["issuer_confirmed"]
        await counter.get_by_text("60 tablets given.").wait_for()


def _limits(practice: Session) -> Limits:
    until_ms = practice.clock_ms + 28 * DAY_MS
    return Limits(total=Decimal(60), portion=Decimal(60), unit="tablet", from_ms=0, until_ms=until_ms)


async def _deliver_prescription(cluster: Any, doctor: Wallet) -> slip.View:
    """Issue amoxicillin to the cluster's patient, and put it in her inbox."""
    practice, account = cluster.session(PRACTICE), cluster.patient.wallet.identity
    await cluster.wait_level()
    request = json.dumps(order_for_ada(account, practice.clock_ms)).encode()
    ((prescription, limits, _),) = await orders.parse_orders(practice, request, "", None, None)
    store = SlipStore(StoreLocation(cluster.nodes[PRACTICE].path / "slips", signer=practice.wallet))
    dispensing_point = DispensingPoint(practice, store, Report(as_json=True))
    status = await dispensing_point.issue(
        lambda keep: client.issue(practice, doctor, with_account(prescription, account), limits, keep=keep),
        account,
    )
    await dispensing_point.save(status)
    await cluster.wait_level()
    return status.slip


async def _prescribed(doctor: Visitor, lee: Wallet, folder: Path, medicine: str, amount: str) -> str:
    """The slip's code."""
    page = doctor.page
    await doctor.turn_to("prescribe/paper")
    await page.get_by_label("The person's name").fill("Ada")
    await page.get_by_label("Date of birth").fill("1915-12-10")
    await page.keyboard.press("Enter")
    await page.get_by_label("Search for a drug").fill(medicine)
    await page.get_by_role("button", name="Use as free text").click()
    await page.get_by_text("Allergies and interactions were not checked").wait_for()
    await page.locator("[name=dose]").fill("1")
    await page.locator("[name=doseUnit]").select_option("tablet")
    await page.get_by_label("How often").select_option(label="Every morning")
    await page.get_by_label("Further instructions").fill("One in the morning.")
    await page.get_by_label("Quantity").fill(amount.split()[0])
    await page.get_by_text(f"Dispense {amount}.").wait_for()
    file = folder / "lee.wallet"
    await asyncio.to_thread(file.write_bytes, lee.sealed(PASSPHRASE, CHEAP))
    await page.locator("input[type=file]").set_input_files(file)
    await page.locator("input[type=password]").fill(PASSPHRASE)
    if medicine == MEDICINES[0][0]:
        await doctor.look("prescribe")
    await page.keyboard.press("Enter")
    await page.get_by_text("Hand out this slip").wait_for()
    code = await page.locator("p.slip").inner_text()
    await page.get_by_role("button", name="Next prescription").click()
    return code


def _chart() -> bytes:
    patient = "urn:uuid:00000000-0000-4000-8000-000000000001"
    entries: list[dict[str, Any]] = [{"fullUrl": patient, "resource": {"resourceType": "Patient"}}]
    for number, name in enumerate(("Ramipril 5 mg", "Metformin 500 mg"), 2):
        resource = {
            "resourceType": "MedicationStatement",
            "status": "active",
            "subject": {"reference": patient},
            "medicationCodeableConcept": {"text": name},
        }
        entries.append({"fullUrl": f"{patient[:-1]}{number}", "resource": resource})
    allergy = {
        "resourceType": "AllergyIntolerance",
        "clinicalStatus": {"coding": [{"system": ALLERGY_STATUS_SYSTEM, "code": "active"}]},
        "code": {"text": "Latex"},
        "patient": {"reference": patient},
    }
    entries.append({"fullUrl": f"{patient[:-1]}9", "resource": allergy})
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


async def _fetched(
    cluster: Any, board: Session, patient: Visitor, pharmacist: Visitor, ramipril: str, ibuprofen: str
) -> None:
    mine, counter = patient.page, pharmacist.page
    await sdk.fhir.import_bundle(cluster.session(PRACTICE), cluster.patient.wallet, _chart(), cluster.clients)
    await patient.log_in(cluster, cluster.patient.wallet, "medicines")
    current = mine.locator(".current .name-of")
    await expect(current).to_have_text(["Metformin 500 mg", "Ramipril 5 mg"])

    async def add(code: str) -> None:
        await mine.get_by_label("The code on the slip").fill(code)
        await mine.keyboard.press("Enter")

    await add(f"{ramipril[:-1]}{'7' if ramipril[-1] != '7' else '8'}")
    await mine.get_by_text("not a prescription code").wait_for()
    await add(ramipril.lower().replace("-", " "))
    await mine.get_by_text("One in the morning.").wait_for()
    await mine.get_by_text("60 tablets, until").wait_for()
    await patient.look("medicine")

    await log_in(pharmacist, cluster, LINDEN, "Sam")
    await pharmacist.turn_to("fill")
    await counter.keyboard.type(f"consilium:slip/{ibuprofen}\n")  # a scanner is a keyboard
    await counter.get_by_role("button", name="Give 20 tablets").focus()
    await counter.keyboard.type(f"consilium:slip/{ramipril}\n")  # and gives nothing of the one before
    await counter.get_by_role("heading", name="Ramipril").wait_for()
    await counter.get_by_text("For Ada").wait_for()
    await counter.get_by_text("Nothing was shared").wait_for()
    await counter.get_by_text("could not be checked for a stop").wait_for()
    await counter.get_by_text("Give a part").click()
    await counter.get_by_label("How much, in tablets?").fill("6")
    await pharmacist.look("filling")
    await pharmacist.intercept(FILL, _lose)
    async with counter.expect_event("requestfailed", lambda request: request.url.endswith("/fill")):
        await counter.keyboard.press("Enter")
    await counter.get_by_text("54 tablets left of 60 tablets").wait_for()
    await counter.get_by_text("some of it was given here").wait_for()
    assert await counter.get_by_role("button", name="Give").count() == 0, "nobody gives the same twice"
    pharmacist.complaints.clear()
    await counter.unroute(FILL)
    await counter.keyboard.type(f"consilium:slip/{ramipril}\n")
    await counter.get_by_text("Give a part").click()
    await counter.get_by_label("How much, in tablets?").fill("3")
    # Both the response and the page's refresh are lost, so the pharmacist presses again.
    await pharmacist.intercept(FILL, _lose)
    await pharmacist.intercept(LOOK, _lose)
    async with counter.expect_event("requestfailed", lambda request: request.url.endswith("/look")):
        await counter.keyboard.press("Enter")
    await counter.unroute(FILL)
    await counter.unroute(LOOK)
    await counter.get_by_role("button", name="Give this much").click()
    await counter.get_by_text("51 tablets left of 60 tablets").wait_for()
    await counter.get_by_text("some of it was given here").wait_for()
    assert await counter.get_by_role("button", name="Give").count() == 0
    pharmacist.complaints.clear()
    await counter.keyboard.type(f"consilium:slip/{ramipril}\n")
    await counter.get_by_text("Give a part").click()
    await counter.get_by_label("How much, in tablets?").fill("4")
    await counter.keyboard.press("Enter")
    await counter.get_by_text("4 tablets given. Any pharmacy can give the rest.").wait_for()
    await counter.get_by_role("button", name="Next prescription").click()

    await patient.turn_to(f"medicines/{ibuprofen}")  # as a practice's link has it
    await mine.get_by_role("heading", name="Ibuprofen").wait_for()
    await mine.get_by_role("link", name="All my medicines").click()
    await mine.get_by_text("47 tablets left of 60 tablets").wait_for()
    # Ramipril is both in the chart and on a prescription, and the list has it once.
    merged = ["Ibuprofen 400 mg", "Metformin 500 mg", "Ramipril 5 mg"]
    await expect(current).to_have_text(merged)
    await patient.look("medicines")
    await patient.turn_to("home")
    await expect(mine.locator("[data-section=medicines] .name-of")).to_have_text(merged)
    await mine.locator("cs-home").get_by_role("link", name="Medicines").click()
    await mine.get_by_role("link", name="Ramipril").click()
    await mine.get_by_role("button", name="Order it from a pharmacy").click()
    await mine.get_by_label("Which pharmacy?").select_option(cluster.session(LINDEN).identity.hex())
    async with mine.expect_download() as downloading:
        await mine.get_by_role("button", name="Make the file").click()
    order = await (await downloading.value).path()
    raw = await asyncio.to_thread(order.read_bytes)
    assert permits.write(permits.read(raw)) == raw

    await counter.get_by_label("The file that the patient sent").set_input_files(order)
    await counter.get_by_role("button", name="Next prescription").click()
    await counter.get_by_role("button", name="Ramipril").click()  # it waits until somebody fetches it
    await counter.get_by_role("button", name="Give 47 tablets").click()
    await counter.get_by_text("47 tablets given.").wait_for()
    await counter.get_by_role("button", name="Take it back").click()
    await counter.get_by_role("dialog").get_by_role("button", name="Take it back").click()
    await counter.get_by_text("It was taken back.").wait_for()

    await patient.turn_to("medicines")
    await mine.get_by_role("link", name="Ibuprofen").click()
    await mine.get_by_role("button", name="Cancel it").click()
    await mine.get_by_role("dialog").get_by_role("button", name="Cancel it").click()
    await mine.get_by_text("It was cancelled.").wait_for()
    await cluster.wait_level()
    practice = cluster.session(PRACTICE)
    found = [await client.show(practice, slip.read(code).view) for code in (ramipril, ibuprofen)]
    assert [(one.state.state, one.left) for one in found] == [("issued", 47), ("cancelled", 20)]

    # Of what nobody vouches for any more, the patient reads why, and the page has all the others.
    assert found[0].text is not None
    await client.accredit(board, found[0].text.doctor, "prescribe", 1)
    await patient.turn_to("medicines")
    await mine.get_by_text("prescription.not_accredited").first.wait_for()
    await mine.get_by_role("link", name="Ramipril").click()
    await mine.get_by_role("button", name="Take it off this list").wait_for()


async def _order_a_delivered_prescription(
    cluster: Any, doctor: Wallet, patient: Visitor, pharmacist: Visitor
) -> None:
    """The patient sends a prescription that she has never typed, and the pharmacy finishes it on its worklist."""
    practice, account = cluster.session(PRACTICE), cluster.patient.wallet.identity
    await _deliver_prescription(cluster, doctor)
    portal, counter = patient.page, pharmacist.page

    async def send_and_open(*, may_write: bool, shares_lists: bool) -> None:
        await portal.get_by_role("button", name="Send to a pharmacy").click()
        await portal.get_by_label("Let the pharmacist see the allergies").set_checked(shares_lists)
        await portal.get_by_label("Let this pharmacy add to the chart").set_checked(may_write)
        await portal.get_by_role("button", name="Send", exact=True).click()
        await portal.get_by_text("It has been sent to").wait_for()
        await counter.get_by_role("button", name="Next prescription").click()
        await counter.get_by_role("button", name="Amoxicillin").click()
        await cluster.wait_level()
        basis = await practice.state(reasons.TIES, account, cluster.session(LINDEN).identity)
        assert (basis is not None and basis.invitation is not None) == may_write

    async def check_status(text: str) -> None:
        await cluster.wait_level()
        await portal.get_by_role("button", name="Check again").click()
        await portal.get_by_text(text).wait_for()

    await patient.turn_to("medicines")
    await portal.get_by_role("link", name="Amoxicillin").click()
    await send_and_open(may_write=False, shares_lists=False)
    await counter.get_by_text("Nothing was shared").wait_for()
    await counter.get_by_text("could not be checked for a stop").wait_for()
    await counter.get_by_role("button", name="Return it").click()
    await counter.get_by_label("Reason for the patient").select_option("out-of-stock")
    await counter.get_by_role("dialog").get_by_role("button", name="Return it").click()
    await counter.get_by_text("Any pharmacy can give it now.").wait_for()
    await check_status("The medicine is out of stock.")

    await send_and_open(may_write=True, shares_lists=True)
    await expect(counter.get_by_role("region", name="Allergies")).to_contain_text("Latex")
    await expect(counter.locator("cs-filling")).to_contain_text(re.compile("Born .*December.* 1985"))
    await expect(counter.locator("cs-filling")).to_contain_text("Prescribed by Dr Lee")
    await counter.get_by_role("button", name="Mark as ready").click()
    await counter.get_by_text("The patient can now see that it is ready.").wait_for()
    await pharmacist.look("order")
    await check_status("It is ready for collection at")
    await patient.turn_to("home")
    await portal.locator("[data-section='attention']").get_by_role("link", name="Collect Amoxicillin").click()
    await portal.get_by_text("It is ready for collection at").last.wait_for()
    await portal.get_by_role("button", name="Check again").wait_for()
    await patient.look("medicine-ready")
    await counter.get_by_role("button", name="Give 20 capsules").click()
    await counter.get_by_text("20 capsules given.").wait_for()
    await expect(counter.get_by_role("region", name="Allergies")).to_have_count(0)
    await check_status("You have been given all of it.")


async def _lose(route: Route) -> None:
    """The endpoint does it, and nobody hears the answer."""
    await route.fetch()
    await route.abort()
