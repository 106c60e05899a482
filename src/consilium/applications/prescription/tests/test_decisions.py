"""A family doctor manages the medicines that she and a hospital ordered, in strict mode with the default consent."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import expect
from typer.testing import CliRunner

from consilium import sdk
from consilium.appkit import RouteError
from consilium.applications.prescription import client
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.routes.decisions import _require_write_basis
from consilium.applications.prescription.tests.messages import of_type, order, parameters, signature
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.status_text import state_of
from consilium.cli.main import app
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.records import Payload, import_records
from consilium.contracts.api import DAY_MS, classes
from consilium.contracts.records.records import RECORDS
from consilium.database import open_database
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.ordinary_care_fixtures import (
    HOSPITAL,
    PRACTICE,
    claimed_session,
    create,
    now,
    search,
    strict_gateway,
)
from tests.cluster.patient_fixtures import Patient
from tests.conftest import reserved_port as reserved_port
from tests.portal.charts import open_section
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import CHEAP, PASSPHRASE, STOPPED_ENDPOINTS, Visitor

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.cluster,
    pytest.mark.timeout(400),
    pytest.mark.extended,
]

DECISIONS = "/apps/prescription/decisions"
DRUG_TABLE = "system,code,name,ingredients\nrxnorm,861007,Metformin 500 mg,metformin\n"


@dataclass
class Town:
    """A hospital with a pharmacy, and a practice. The lists have one item for each of the two."""

    cluster: Any
    ada: Any
    gateways: list[Any]
    ehrs: list[Any]
    doctors: list[Any]
    counter: Any

    @property
    def patient(self) -> str:
        return self.ada.identity.hex()

    def days_ago(self, days: int) -> str:
        return (now(self.cluster) - timedelta(days=days)).isoformat()

    def order(self, name: str, days_ago: int = 10) -> dict[str, Any]:
        concept, authored_on = {"text": name}, self.days_ago(days_ago)
        return order(self.ada.identity, 0, medicationCodeableConcept=concept, authoredOn=authored_on)

    async def write(self, site: int, resource: dict[str, Any]) -> str:
        subject = {"reference": f"Patient/{self.patient}"}
        return await create(self.gateways[site], self.ehrs[site], resource | {"subject": subject})

    async def encounter(self, site: int, status: str, setting: str, **period: str) -> None:
        coding = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": setting}
        await self.write(
            site, {"resourceType": "Encounter", "status": status, "class": coding, "period": period}
        )

    async def prescribe(self, site: int, name: str, *, chart: bool = True) -> str:
        """Issue a prescription, wait until the practice sees its chart entry, and return its paper code."""
        ehr = self.ehrs[site]
        reply = await ehr.post(
            "/fhir/MedicationRequest/$draft", parameters(request=self.order(name), chart=chart)
        )
        assert reply.status == 201, reply.text
        (task,) = of_type(reply.json, "Task")
        reply = await ehr.post(
            f"/fhir/Task/{task['id']}/$sign", signature(task, ehr.wallet, self.ada.chain_id)
        )
        code = reply.json["identifier"][0]["value"]
        if chart:
            await self.find("MedicationRequest", chart_entries.order_id(slips.read(code)))
        await self.cluster.wait_level()
        return code

    async def find(self, resource_type: str, text: str, site: int = PRACTICE) -> dict[str, Any]:
        async def matches() -> list[dict[str, Any]]:
            resources = await search(self.doctors[site], resource_type, self.patient) or []
            return [resource for resource in resources if text in json.dumps(resource)]

        return (await LOCAL_POLL.poll(matches))[0]

    async def body(self, kind: str, name: str, **details: Any) -> dict[str, Any]:
        reference = f"MedicationRequest/{(await self.find('MedicationRequest', name))['id']}"
        return {
            "patient": self.patient,
            "record": reference,
            "kind": kind,
            "reason": "Kidney injury",
            **details,
        }

    async def decide(self, kind: str, name: str, **details: Any) -> dict[str, Any]:
        reply = await self.doctors[PRACTICE].post(DECISIONS, await self.body(kind, name, **details))
        assert reply.status == 200, reply.text
        return reply.json

    async def expect_states(self, expected: dict[str, str]) -> None:
        async def states() -> dict[str, str]:
            session = self.cluster.session(HOSPITAL)
            return {
                code: state_of(await client.look(session, slips.read(code)), session.clock_ms)
                for code in expected
            }

        assert await LOCAL_POLL.poll(states, expected.__eq__) == expected

    async def dispense(self, code: str) -> Any:
        return await self.counter.post("/fhir/MedicationDispense/$dispense", parameters(token=code))

    async def compartments(self, resource: dict[str, Any]) -> set[bytes]:
        record = await LOCAL_POLL.poll(lambda: self.ada.state(RECORDS, bytes.fromhex(resource["id"])))
        return {record.compartment, *record.also}


@pytest_asyncio.fixture(loop_scope="session")
async def town(portal_is_built: None, reserved_port: Any, tmp_path: Path) -> AsyncIterator[Town]:
    await asyncio.to_thread((table := tmp_path / "drugs.csv").write_text, DRUG_TABLE)
    async with LocalCluster(2) as cluster:
        ada = await claimed_session(cluster, reserved_port())
        for node in cluster.nodes:
            words = ["terminology", "load", str(table), "--node", str(node.path)]
            assert (await asyncio.to_thread(CliRunner().invoke, app, words)).exit_code == 0
        async with (
            strict_gateway(cluster, HOSPITAL, filing_delay_s="0") as hospital,
            strict_gateway(cluster, PRACTICE, filing_delay_s="0") as practice,
        ):
            town = Town(
                cluster, ada, [hospital, practice], [], [], await hospital.service("prescription.dispense")
            )
            until_ms = ada.clock_ms + 365 * DAY_MS
            for site, (gateway, name) in enumerate(((hospital, "Dr Moss"), (practice, "Dr Lee"))):
                doctor = await gateway.person(name, "clinician", "prescription.prescriber", licensed=True)
                town.doctors.append(doctor)
                ehr = await gateway.service(
                    "prescription.prescribe", scope="system/*.cruds", answers=doctor.wallet
                )
                town.ehrs.append(ehr)
                for subject in (cluster.session(site), doctor.wallet):
                    await client.accredit(cluster.session(1 - site), subject.identity, "prescribe", until_ms)
            for subject in (cluster.session(HOSPITAL), town.counter.wallet):
                await client.accredit(cluster.session(PRACTICE), subject.identity, "dispense", until_ms)
            for site in (HOSPITAL, PRACTICE):
                registrar = await town.gateways[site].service(scope="system/*.cruds")
                visit = {"resourceType": "Encounter", "status": "in-progress", "class": {"code": "AMB"}}
                visit |= {
                    "subject": {"reference": f"Patient/{town.patient}"},
                    "period": {"start": town.days_ago(0)},
                }
                await create(town.gateways[site], registrar, visit)
            yield town
            STOPPED_ENDPOINTS.add(practice.url)


async def test_a_doctor_stops_one_medicine_and_changes_another_after_a_discharge(
    town: Town, visitor: Visitor, tmp_path: Path
) -> None:
    ramipril = await town.prescribe(HOSPITAL, "Ramipril 5 mg")
    metformin = await town.prescribe(PRACTICE, "Metformin 500 mg")
    await town.encounter(HOSPITAL, "finished", "IMP", start=town.days_ago(5), end=town.days_ago(1))
    await town.write(HOSPITAL, town.order("Amlodipine 5 mg", days_ago=2))
    potassium = {"code": {"text": "Potassium"}, "valueQuantity": {"value": 6.9, "unit": "mmol/L"}}
    await town.write(PRACTICE, {"resourceType": "Observation", "status": "final", **potassium})
    supply = {
        "resourceType": "MedicationDispense",
        "status": "completed",
        "whenHandedOver": town.days_ago(20),
    }
    await town.write(HOSPITAL, supply | {"medicationCodeableConcept": {"text": "Omeprazole 20 mg"}})
    await town.find("MedicationDispense", "Omeprazole")
    page = visitor.page

    async def press(name: str, within: Any = page) -> None:
        await within.get_by_role("button", name=name).click()

    await visitor.go(town.cluster, PRACTICE)
    await press("I work here")
    await page.locator("cs-place").wait_for()
    await visitor.turn_to(f"chart/{town.patient}")
    await open_section(page, "medications")
    decision_form = page.locator("cs-medication-decision")
    for action in ("Pause", "Resume"):
        await press(f"{action}: Ramipril")
        if action == "Resume":
            await expect(decision_form).to_contain_text("Ramipril 5 mg with potassium 6.9")
            await expect(decision_form).not_to_contain_text(re.compile("Duplicate|Resume this medicine"))
            await decision_form.get_by_label("I will monitor the patient").check()
            await visitor.take_picture("resume-alert")
        await press(f"{action} this medicine")
        await page.get_by_text(f"Ramipril 5 mg is {action.lower()}d.").wait_for()
    await page.get_by_role("button", name="Close", exact=True).click()

    await press("Review medicines")
    review = page.locator("cs-reconciliation")
    await expect(review.locator("[data-change=added]")).to_contain_text("Amlodipine")
    await expect(review.locator("[data-change=unchanged]")).to_have_count(3)
    await press("Stop: Ramipril", review)
    await review.get_by_label("Reason").fill("High potassium")
    await visitor.look("reconciliation")
    await press("Stop this medicine")
    await expect(review.locator("[data-change=stopped]")).to_contain_text("Ramipril 5 mg is stopped.")
    await press("Change: Metformin", review)
    await expect(review).to_contain_text("No alerts")
    await press("Choose another", review)
    await review.get_by_label("Search for a drug").fill("Metformin 850 mg")
    await press("Use as free text", review)
    await review.locator("[name=dose]").fill("1")
    await review.locator("[name=doseUnit]").select_option("capsule")
    await review.locator("[name=frequency]").select_option("morning")
    await review.get_by_label("Further instructions").fill("One capsule every morning")
    await expect(review).not_to_contain_text("Duplicate")
    await page.evaluate("scrollTo(0, 0)")  # The sticky banner would cover a part of the header.
    await visitor.look("change")
    await page.locator("[name=quantity]").fill("30")
    await page.locator("[name=quantityUnit]").select_option("capsule")
    wallet = town.doctors[PRACTICE].wallet.sealed(PASSPHRASE, CHEAP)
    await asyncio.to_thread((wallet_file := tmp_path / "lee.wallet").write_bytes, wallet)
    await page.locator("input[type=file]").set_input_files(wallet_file)
    await page.locator("input[type=password]").fill(PASSPHRASE)
    await press("Sign and prescribe")
    new_code = await page.locator("p.slip").inner_text()
    changed_names = review.locator("[data-change=changed] .name-of")
    await expect(changed_names).to_have_text(["Metformin 500 mg", "Metformin 850 mg"])

    await expect(page.get_by_role("button", name="Finish the review")).to_have_count(0)
    for name in ("Amlodipine", "Omeprazole"):
        await press("Confirm", review.get_by_role("listitem").filter(has_text=name))
    await expect(review.get_by_text("Confirmed", exact=True)).to_have_count(4)
    await visitor.look("reconciled")
    await press("Finish the review")
    await page.get_by_text("Dr Lee reviewed this list on").wait_for()
    await expect(page.get_by_role("button", name="after the discharge")).to_have_count(0)
    await expect(page.locator(".current .name-of")).to_contain_text(["Amlodipine", "Metformin", "Omeprazole"])
    await expect(page.locator(".current .name-of").filter(has_text="Ramipril")).to_have_count(0)
    await visitor.look("reviewed")

    await page.get_by_role("button", name="Prescribe", exact=True).click()
    await page.get_by_label("Search for a drug").fill("Amlodipine 10 mg")
    await press("Use as free text")
    await expect(page.locator("cs-order-form")).to_contain_text("Duplicate")
    await page.get_by_label("Replace the earlier order").check()
    await expect(page.locator(".order-alerts .cds-cards")).not_to_contain_text("Duplicate")

    await town.expect_states({ramipril: "on_hold", metformin: "cancelled", new_code: "issued"})
    refusals = [(await town.dispense(code)).code for code in (ramipril, metformin)]
    assert refusals == ["prescription.on_hold", "prescription.cancelled"]
    assert "One capsule every morning" in (await town.dispense(new_code)).text
    items = (await town.doctors[HOSPITAL].get("/staff/inbox")).json["items"]
    assert [item["parts"][0]["title"] for item in items if item["kind"] == "medication-stop"] == [
        "Ramipril 5 mg"
    ]


async def test_decisions_reach_every_prescription_and_only_the_medicines_readers(town: Town) -> None:
    await _pause_resume_and_stop(town)
    await _only_prescribers_decide(town)
    await _no_unconfirmed_decision(town)
    await _exact_categories(town)
    await _stop_in_a_linked_account(town)


async def _pause_resume_and_stop(town: Town) -> None:
    foreign = await town.prescribe(HOSPITAL, "Ramipril 5 mg")
    foreign_unfiled = await town.prescribe(HOSPITAL, "Ramipril 10 mg", chart=False)
    reserved = await town.prescribe(PRACTICE, "Ramipril 2.5 mg")
    unfiled = await town.prescribe(PRACTICE, "Delix 5 mg", chart=False)
    unrelated = await town.prescribe(PRACTICE, "Metformin 500 mg")
    assert (await town.counter.post("/fhir/Task/$accept", parameters(token=reserved))).status == 200
    await town.cluster.wait_level()
    held = dict.fromkeys((foreign, foreign_unfiled, reserved, unfiled), "on_hold") | {unrelated: "issued"}
    await town.decide("pause", "Ramipril")
    await town.expect_states(held)
    await town.decide("resume", "Ramipril")
    await town.expect_states(dict.fromkeys(held, "issued") | {reserved: "claimed"})
    outcome = await town.decide("stop", "Ramipril", reason="Interacts with her HIV treatment")
    assert (len(outcome["notified"]), outcome["is_on_hold"], outcome["is_pending"]) == (1, True, False)
    await town.expect_states(held | {unfiled: "cancelled"})

    # A gateway that crashes after storing a decision leaves such a row.
    left = restrictions.Restriction(
        town.ada.identity, chart_entries.order_id(slips.read(unrelated)), "pause", 1
    )
    config, wallet = town.cluster.nodes[PRACTICE].config(), town.cluster.session(PRACTICE).wallet
    with open_database(config, wallet) as database, database.write() as transaction:
        restrictions.request(transaction, left)
    await town.expect_states({unrelated: "on_hold"})


async def _only_prescribers_decide(town: Town) -> None:
    nurse, ehr = (
        await town.gateways[PRACTICE].person("Nurse Kim", "clinician", licensed=True),
        town.ehrs[PRACTICE],
    )
    stop = await town.find("MedicationStatement", '"stop"')
    await town.compartments(stop)
    path = f"/fhir/MedicationStatement/{stop['id']}"
    plain = {name: value for name, value in stop.items() if name not in ("extension", "meta")}
    for caller in (nurse, ehr):
        assert (await caller.post(DECISIONS, await town.body("stop", "Metformin"))).status == 403
        replies = [await caller.post("/fhir/MedicationStatement", stop), await caller.put(path, plain)]
        for reply in (*replies, await caller.delete(path)):
            assert "only a prescriber" in reply.text
    for body in (
        await town.body("resume", "Ramipril"),
        await town.body("change", "Metformin", dosage=[{"timing": 3}]),
        await town.body("change", "Metformin", dosage=[{"text": "One tablet with the HIV drugs"}]),
    ):
        assert (await town.doctors[PRACTICE].post(DECISIONS, body)).code == "prescription.bad_decision"


async def _no_unconfirmed_decision(town: Town) -> None:
    # A basis lasts for a year, which a real cluster cannot skip, so the check gets a stranger's account.
    context = SimpleNamespace(session=town.cluster.session(PRACTICE))
    resources = [{"subject": {"reference": f"Patient/{account}"}} for account in (town.patient, "ff" * 16)]
    with pytest.raises(RouteError, match="no recent treatment or consent for the account ffff"):
        await _require_write_basis(context, resources)


async def _exact_categories(town: Town) -> None:
    class_map = await sdk.records.class_map_from(town.ada, town.ada.wallet)
    general, hiv = map(class_map.compartment, (classes.GENERAL, classes.HIV))
    stop = await town.find("MedicationStatement", '"stop"', HOSPITAL)
    assert (await town.compartments(stop), stop["statusReason"]) == (
        {general},
        [{"text": "Clinical decision"}],
    )
    assert general not in await town.compartments(await town.find("ClinicalImpression", "HIV treatment"))

    # Nothing in this order shows its category, and the practice does not know which compartment is which.
    header = HeaderFields("MedicationRequest", "", "application/fhir+json")
    payload = Payload(json.dumps(town.order("Cetirizine 10 mg")).encode(), header, (classes.HIV,))
    await import_records(town.cluster.session(HOSPITAL), town.ada.identity, [payload], class_map=class_map)
    practice, until_ms = town.cluster.session(PRACTICE).identity, town.ada.clock_ms + DAY_MS
    await sdk.consent.grant(town.ada, practice, ["TREAT"], not_after_ms=until_ms, compartments=[hiv])
    assert (await town.decide("stop", "Cetirizine"))["has_outside_orders"]
    assert await town.compartments(await town.find("MedicationStatement", "Cetirizine")) == {hiv}


async def _stop_in_a_linked_account(town: Town) -> None:
    linked, practice = await Patient.new(town.cluster), town.cluster.session(PRACTICE).identity
    await sdk.consent.grant(linked.session, practice, ["TREAT"], not_after_ms=town.ada.clock_ms + DAY_MS)
    await linked.record(town.order("Digoxin 0.1 mg") | {"subject": {"reference": f"Patient/{linked.id}"}})
    await sdk.linking.link(
        town.cluster.session(HOSPITAL), town.ada.wallet, linked.wallet, vaults=town.cluster.clients
    )
    await town.cluster.wait_level()
    doctor, reason = town.doctors[PRACTICE], {"Access-Reason": "Her earlier account"}
    orders = await doctor.get(f"/fhir/MedicationRequest?patient={linked.id}", headers=reason)
    (digoxin,) = [one for one in of_type(orders.json, "MedicationRequest") if "Digoxin" in json.dumps(one)]
    record = f"MedicationRequest/{digoxin['id']}"
    await LOCAL_POLL.poll(
        lambda: doctor.get(f"/fhir/Patient/{town.patient}"), lambda reply: linked.id in reply.text
    )
    reply = await doctor.post(
        DECISIONS, {"patient": town.patient, "record": record, "kind": "stop", "reason": "Slow pulse"}
    )
    assert reply.status == 200, reply.text
    summary = await LOCAL_POLL.poll(
        lambda: doctor.get(f"/fhir/Patient/{linked.id}/$summary", headers=reason),
        lambda reply: "Digoxin" not in reply.text,
    )
    assert (summary.status, "Digoxin" in summary.text) == (200, False)
