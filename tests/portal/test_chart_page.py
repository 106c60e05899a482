"""A clinician types a number, reads another institution's chart, and asks a patient who has not let them."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any, Final

import pytest

from consilium import sdk
from consilium.cli.gateway.database import database_of
from consilium.client.wallet import Wallet
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from tests.cluster.desk import Desk
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import request_general_records
from tests.portal.links_page_fixtures import findings
from tests.portal.visitor import CHEAP, PASSPHRASE, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

DAY_MS = 86_400_000
HOSPITAL, CLINIC = 0, 1
NUMBERS: Final = "urn:clinic:mrn"
DENIED: Final = "403 (Forbidden)"
"""What a browser says of a chart that may not be read."""


def known_here() -> bytes:
    """What the clinic itself wrote of Ada: who she is."""
    patient = {
        "resourceType": "Patient",
        "identifier": [{"system": NUMBERS, "value": "A-1001"}],
        "name": [{"family": "Lovelace", "given": ["Ada"]}],
        "birthDate": "1966-02-01",
    }
    entry = {"fullUrl": "urn:uuid:00000000-0000-4000-8000-000000000001", "resource": patient}
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [entry]}).encode()


async def test_a_clinician_finds_a_chart_requests_access_and_reads_it(
    two_nodes: Any, visitor: Visitor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_INTAKE_RECORD_NUMBER_SYSTEMS", NUMBERS)
    page, ada, desk = visitor.page, two_nodes.patient, Desk(two_nodes, tmp_path)
    (tmp_path / "ada.wallet").write_bytes(ada.wallet.sealed(PASSPHRASE, CHEAP))
    (tmp_path / "ada.json").write_bytes(known_here())
    own = ("--node", desk.node(CLINIC), "--patient-wallet", desk.file("ada.wallet"))
    await desk.run("records", "import", desk.file("ada.json"), *own)
    ben = await two_nodes.new_patient("Ben")
    hospital = two_nodes.session(HOSPITAL)
    for one in (ada, ben):
        await sdk.fhir.import_bundle(hospital, one.wallet, findings(), two_nodes.clients)
    clinic = two_nodes.institution(CLINIC).identity
    await sdk.consent.grant(ada, clinic, ["TREAT"], not_after_ms=await ada.tip_ms() + DAY_MS)
    people = [
        {"entity": {"reference": f"Patient/{one.identity.hex()}", "display": name}}
        for one, name in ((ada, "Ada Lovelace"), (ben, "Ben Olsen"))
    ]
    ward = {"resourceType": "Group", "id": "ward-3", "type": "person", "actual": True, "name": "Ward 3"}
    with database_of(two_nodes.nodes[CLINIC].path) as database:
        PatientListStore(database).save("Group", "ward-3", {**ward, "member": people})

    async with endpoint_with(two_nodes, CLINIC, Wallet.create("Dr Lee", "practitioner")):
        await log_in(visitor, two_nodes, CLINIC, "Dr Lee")
        await page.get_by_role("link", name="Ben Olsen").wait_for()
        await page.locator("input[type=search]:focus").wait_for()
        await visitor.look("patients")
        begun = time.monotonic()
        await page.keyboard.type("love ada\n")
        match = page.locator(".patient-matches").get_by_role("button", name="Ada Lovelace")
        await match.get_by_text("born 1 February 1966 · A-1001").wait_for()
        await visitor.look("patients-found")
        await match.click()
        await page.get_by_text("Penicillin").first.wait_for()
        print(f"another institution's chart is open after {time.monotonic() - begun:.1f} s")
        await page.get_by_role("heading", name="Ada Lovelace").wait_for()
        await visitor.loaded()
        assert await page.title() == "A L · Consilium"
        await page.get_by_text("You see general records only.").wait_for()
        await visitor.look("chart")

        await page.evaluate("location.hash = '#/chart/b3e8d121-f742-438c-92e3-02135e4543d5'")
        await page.get_by_role("heading", name="Patient not found").wait_for()

        await visitor.turn_to("patients")
        await page.get_by_role("link", name="Ben Olsen").click()
        await page.get_by_text("You have no consent to read this chart").wait_for()
        await page.locator(".alerts").get_by_text("Withheld").wait_for()
        await request_general_records(page)
        link = await page.locator(".request-link a").get_attribute("href")
        assert link is not None
        await visitor.look("chart-asked")

        patient = await visitor.somebody_else()
        await patient.page.goto(link)
        await patient.open_file(ben.wallet)
        dialog = patient.page.get_by_role("dialog")
        await dialog.get_by_text("They can then read your general records for treatment.").wait_for()
        await dialog.get_by_role("button", name="Cancel").click()
        await patient.turn_to("notices")
        await patient.page.get_by_text("asked for records and was refused").wait_for()
        await patient.page.get_by_role("link", name="Let them read").click()
        await dialog.get_by_role("button", name="Let them read").click()
        await page.get_by_text("Penicillin").first.wait_for()
        await page.get_by_role("heading", name="Ben Olsen").wait_for()

        # What the patient takes back goes from the screen, and nothing seems to wait for an answer.
        await patient.turn_to("sharing")
        await patient.page.get_by_role("button", name="Take back").click()
        await dialog.get_by_role("button", name="Take back").click()
        await page.get_by_text("Your access has ended, because the consent").wait_for()
        assert await page.get_by_text("Penicillin").count() == 0
        await page.get_by_role("button", name="Request the general records").wait_for()
        assert all(DENIED in one for one in visitor.complaints)
        visitor.complaints.clear()
