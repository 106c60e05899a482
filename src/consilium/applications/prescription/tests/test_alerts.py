"""`prescription issue` and the prescribing page warn of an allergy, and need a reason to go ahead."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Page, expect
from typer.testing import CliRunner

from consilium.appkit import DemoSite, sensitivity, utc_now
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.prescription import client
from consilium.applications.prescription.demo import data as demo_data
from consilium.applications.prescription.demo.alerts import ALLERGIC_PATIENT
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.document import account_of
from consilium.applications.prescription.tests.fhir_fixtures import bundle, raw, request
from consilium.applications.prescription.tests.messages import order
from consilium.cli.demo.roles.seeding import DOCTOR
from consilium.cli.main import app
from consilium.client import wallet as wallets
from tests.cluster.application_gateway import LOCAL_POLL
from tests.portal.charts import open_section
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import Demo, demo_of, few_people
from tests.portal.picker import pick_patient
from tests.portal.visitor import CHEAP, PASSPHRASE, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

INTERACTION = "Interaction (serious): Ibuprofen 600 mg and Warfarin 5 mg"


async def test_prescribing_penicillin_for_an_allergic_patient_raises_an_alert(
    visitor: Visitor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    monkeypatch.setattr(demo_data, "PRESCRIPTIONS", ())
    async with demo_of(
        tmp_path, "prescription", nodes=[DemoSite.HOSPITAL], people=few_people(3, DOCTOR)
    ) as demo:
        await _in_the_browser(demo, visitor)
        await _with_warfarin_prescribed_in_the_chart(demo, visitor)
        await _with_imported_warfarin(demo, visitor, tmp_path)
        await _with_the_command(demo, tmp_path)
        await _overdue_care(demo, visitor)


async def _choose_drug(page: Page, text: str, name: str) -> None:
    await expect(page.get_by_label("Search for a drug")).to_be_focused()
    await page.keyboard.type(text)
    await page.get_by_role("button", name=name).click()


async def _change_dosage(page: Page, unit: str) -> None:
    await page.get_by_role("button", name="Change the dosage").click()
    await page.locator("[name=dose]").fill("2")
    await page.locator("[name=doseUnit]").select_option(unit)
    await page.get_by_label("How often").select_option(label="Once a day")


async def _in_the_browser(demo: Demo, visitor: Visitor) -> None:
    page, (name,) = visitor.page, demo.codes("doctor")
    sign = page.get_by_role("button", name="Sign and prescribe")

    # A nickname does not lead past the chart of a known patient.
    await demo.log_in(visitor, "doctor", "prescribe/paper")
    await page.get_by_label("The person's name").fill(f"Jim {name.split()[-1]}")
    await page.get_by_label("Date of birth").fill("1950-01-01")
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_role("button", name=f"Open the chart of {name}").click()

    await _choose_drug(page, "amox 500", "Amoxicillin 500 mg")
    await page.get_by_role("heading", name="Allergy: Amoxicillin 500 mg (Allergy to penicillin)").wait_for()
    await page.get_by_label("How often").select_option(label="Three times a day")
    await page.get_by_text("Dispense 90 capsules.").wait_for()
    await page.get_by_label("Stop after days").fill("7")
    await page.get_by_text("Dispense 21 capsules.").wait_for()
    await expect(sign).to_have_count(0)
    await visitor.look("alerts")
    await page.get_by_label("The patient has tolerated this before").check()
    await sign.click()
    await page.get_by_role("button", name="Print").wait_for()  # She may have no phone.
    patient = demo.network.patients[ALLERGIC_PATIENT].account.hex()
    found = await demo.network.request("doctor", "GET", f"/fhir/DetectedIssue?patient={patient}")
    (issue,) = [one["resource"] for one in found["entry"] if one["search"]["mode"] == "match"]
    assert issue["mitigation"][0]["action"]["coding"][0]["code"] == "tolerated"
    # The queue records in order, so the command will find the allergy on the ledger.
    await LOCAL_POLL.poll(
        lambda: demo.network.request("doctor", "GET", f"/fhir/DetectedIssue/{issue['id']}/$anchor"),
        lambda status: '"anchored"' in json.dumps(status),
    )
    await demo.wait_level()
    code = await page.locator("p.slip").inner_text()
    status = await client.show(demo.network.session(DemoSite.HOSPITAL), slips.read(code))
    assert status.text is not None
    assert account_of(status.text.prescription.patient) == bytes.fromhex(patient)

    # Among the chart's medicines, it takes two actions to refill the order, and one more to override the alert.
    await page.get_by_role("button", name="Close", exact=True).click()
    await open_section(page, "medications")
    await page.get_by_role("button", name="Refill: Amoxicillin 500 mg").click()
    await page.get_by_label("The patient has tolerated this before").check()
    await expect(page.locator(".order-summary")).to_contain_text(
        re.compile("3 times a day.*7 days.*Dispense 21 capsules")
    )
    await sign.click()
    await page.get_by_text("Amoxicillin 500 mg is prescribed.").wait_for()

    # A change of dosage ends the first prescription, and the form says so before the signature.
    await page.get_by_role("button", name="Close", exact=True).click()
    await page.get_by_role("button", name="Refill: Amoxicillin 500 mg").first.click()
    await _change_dosage(page, "capsule")
    await page.get_by_label("The patient has tolerated this before").check()
    await page.get_by_text("Signing ends the earlier prescription").wait_for()
    await expect(page.get_by_text("was written elsewhere")).to_have_count(0)
    await sign.click()
    await page.get_by_text("Amoxicillin 500 mg is prescribed.").wait_for()
    await demo.wait_level()
    status = await client.show(demo.network.session(DemoSite.HOSPITAL), slips.read(code))
    assert status.state.state in ("cancelled", "replaced")

    await page.get_by_role("button", name="Next prescription").click()
    await _choose_drug(page, "Herbal drops", "Use as free text (not fully checked)")
    await page.get_by_role("heading", name="Herbal drops Not fully checked").wait_for()
    await page.get_by_role("region", name="Alerts").wait_for()
    await expect(sign).to_have_count(0)  # The order has no dosage.


async def _with_warfarin_prescribed_in_the_chart(demo: Demo, visitor: Visitor) -> None:
    page, patient = visitor.page, demo.network.patients[2]
    sign = page.get_by_role("button", name="Sign and prescribe")
    await visitor.turn_to("prescribe")
    await pick_patient(page, patient.name, patient.name)
    await _choose_drug(page, "warf", "Warfarin 5 mg")
    await page.get_by_label("How often").select_option(label="Every evening")
    await sign.dblclick()
    await expect(page.locator(".current .name-of").filter(has_text="Warfarin 5 mg")).to_have_count(1)
    await page.get_by_role("button", name="Next prescription").click()
    await _choose_drug(page, "ibu 600", "Ibuprofen 600 mg")
    await page.get_by_role("heading", name=INTERACTION).wait_for()

    # The patient keeps the second order out of the chart, so the prescription itself has the reason for the override.
    await page.get_by_label("How often").select_option(label="Once a day")
    await page.get_by_label("The benefit outweighs the risk").check()
    await page.get_by_label("The patient declines an entry in the chart").check()
    await page.evaluate("scrollTo(0, 0)")  # Otherwise the fixed banner covers a part of some control.
    await visitor.look("interaction")
    await sign.click()
    slip = slips.read(await page.locator("p.slip").inner_text())
    status = await client.show(demo.network.session(DemoSite.HOSPITAL), slip)
    assert status.text is not None
    assert b"Alert overridden: " in status.text.prescription.bundle
    query = f"/fhir/MedicationRequest?patient={patient.account.hex()}"
    chart_text = json.dumps(await demo.network.request("doctor", "GET", query))
    assert (chart_text.count('"text": "Warfarin 5 mg"'), "Ibuprofen 600 mg" in chart_text) == (1, False)

    await open_section(page, "medications")
    await page.get_by_role("button", name="Cancel prescription: Warfarin 5 mg").click()
    await page.get_by_role("button", name="Cancel this prescription").click()
    await page.get_by_text("This prescription was cancelled").wait_for()
    await expect(page.locator(".current .name-of").filter(has_text="Warfarin 5 mg")).to_have_count(0)
    await visitor.look("cancelled")


async def _with_imported_warfarin(demo: Demo, visitor: Visitor, folder: Path) -> None:
    """An import adds a second Patient resource to an account, which must remain one choice."""
    page, patient, file = visitor.page, demo.network.patients[0], folder / "warfarin.json"
    given_name, family_name = patient.name.split()
    patient_url = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7b01"
    person = {"name": [{"family": family_name, "given": [given_name]}], "birthDate": patient.born.isoformat()}
    warfarin = order(
        patient.account,
        demo.network.session(DemoSite.HOSPITAL).clock_ms,
        medicationCodeableConcept={"text": "Warfarin 5 mg"},
        subject={"reference": patient_url},
    )
    entries = [
        {"fullUrl": patient_url, "resource": {"resourceType": "Patient", **person}},
        {"resource": warfarin},
    ]
    # The second order is sensitive only because it refers to a sensitive diagnosis.
    diagnosis_url = f"{patient_url[:-1]}2"
    diagnosis = {
        "resourceType": "Condition",
        "code": {"text": "HIV infection"},
        "subject": {"reference": patient_url},
    }
    sensitive_order = warfarin | {
        "identifier": [{"system": "https://practice.example/orders", "value": "cetirizine"}],
        "medicationCodeableConcept": {"text": "Cetirizine 10 mg"},
        "reasonReference": [{"reference": diagnosis_url}],
    }
    entries += [{"fullUrl": diagnosis_url, "resource": diagnosis}, {"resource": sensitive_order}]
    await asyncio.to_thread(
        file.write_text, json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries})
    )
    options = ["--node", str(demo.network.folder(DemoSite.HOSPITAL)), "--patient", patient.account.hex()]
    imported = await asyncio.to_thread(CliRunner().invoke, app, ["records", "import", str(file), *options])
    assert imported.exit_code == 0, imported.output
    await demo.wait_level()
    await visitor.turn_to("prescribe")
    await pick_patient(page, patient.name, patient.name)  # This fails if two matches have the name.
    await _choose_drug(page, "ibu 600", "Ibuprofen 600 mg")
    await page.get_by_role("heading", name=INTERACTION).wait_for()

    await page.get_by_role("button", name="Close", exact=True).click()
    await open_section(page, "medications")
    await page.get_by_role("button", name="Refill: Warfarin 5 mg").click()
    await _change_dosage(page, "tablet")
    await page.get_by_text("was written elsewhere").wait_for()

    await page.get_by_role("button", name="Close", exact=True).click()
    await page.get_by_role("button", name="Refill: Cetirizine 10 mg").click()
    await page.get_by_role("button", name="Sign and prescribe").click()
    slip = slips.read(await page.locator("p.slip").inner_text())
    status = await client.show(demo.network.session(DemoSite.HOSPITAL), slip)
    assert status.text is not None
    assert sensitivity.categories_of(status.text.prescription.bundle)


async def _overdue_care(demo: Demo, visitor: Visitor) -> None:
    page, (name,) = visitor.page, demo.codes("doctor")
    await visitor.turn_to("patients")
    await page.get_by_role("link", name="Overdue care").click()
    await page.get_by_text("3 of 3 patients were checked.").wait_for()
    await expect(
        page.get_by_role("row").filter(has_text=name).filter(has_text="Influenza vaccination")
    ).to_have_count(1)
    await visitor.look("overdue")


async def _with_the_command(demo: Demo, folder: Path) -> None:
    patient, wallet, file = (
        demo.network.patients[ALLERGIC_PATIENT],
        folder / "lee.wallet",
        folder / "order.json",
    )
    today = utc_now().isoformat()
    await asyncio.to_thread(wallets.save, demo.network.staff("doctor").wallet, wallet, PASSPHRASE, CHEAP)
    await asyncio.to_thread(
        file.write_bytes, raw(bundle(request(authoredOn=today, dispenseRequest={"quantity": {"value": 20}})))
    )

    async def issue(*words: str) -> Any:
        shared = ["--node", str(demo.network.folder(DemoSite.HOSPITAL)), "--doctor", str(wallet)]
        return await asyncio.to_thread(CliRunner().invoke, app, ["prescription", "issue", *words, *shared])

    typed = (
        "--medicine",
        "Penicillin V",
        "--amount",
        "20",
        "--for",
        patient.name,
        "--patient",
        patient.account.hex(),
    )
    for words in (typed, (str(file), "--chart", patient.account.hex())):
        refused = json.loads((await issue(*words, "--json")).stdout)
        assert (refused["error"]["code"], refused["slips"]) == ("prescription.critical_alert", [])
        assert refused["cards"][0]["summary"].startswith("Allergy")
    done = await issue(*typed, "--override", "Desensitised")
    assert done.exit_code == 0, done.output
    assert "CRITICAL: Allergy: Penicillin V" in done.stderr
    assert "recorded by Riverside" in done.stderr
    assert "Alert overridden: Desensitised" in done.stdout

    # An order that the command files is in the next check, although it may still wait for its batch.
    patient_options = ("--amount", "20", "--for", patient.name, "--patient", patient.account.hex())
    filed = await issue("--medicine", "Warfarin 5 mg", *patient_options, "--file-in-chart")
    assert filed.exit_code == 0, filed.output
    refused = json.loads((await issue("--medicine", "Ibuprofen 600 mg", *patient_options, "--json")).stdout)
    assert refused["cards"][0]["summary"] == INTERACTION
