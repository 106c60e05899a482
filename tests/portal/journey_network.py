"""The network of the journey of care: two hospitals, a pharmacy and a payer."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from importlib.resources import files
from pathlib import Path
from typing import Any, Final

from consilium.appkit import DemoPatient, DemoRole, DemoSite, load_table
from consilium.applications.claims.demo import data as claims_demo
from consilium.applications.claims.tests.x12_messages import Person
from consilium.applications.directory import client as directory
from consilium.applications.directory.demo import sample
from consilium.applications.prescription import client as prescriptions
from consilium.applications.prescription.contract import Task
from consilium.applications.prescription.demo import alerts, data as prescription_demo
from consilium.applications.prescription.tests.messages import of_type
from consilium.applications.visit import hooks as visit_hooks
from consilium.cli.demo.roles.application_view import ApplicationView
from consilium.cli.demo.roles.institutions import REGISTRAR
from consilium.cli.demo.roles.seeding import PATIENT
from consilium.cli.demo.story import HOSPITALS
from consilium.client.operations.charts.patient_data import staff_reads_of
from consilium.contracts.api import DAY_MS
from consilium.formats import decision_support
from tests.cluster.application_gateway import LOCAL_POLL
from tests.portal.demo import Demo, demo_of, few_people

RIVERSIDE, ST_ANNA = DemoSite.HOSPITAL, DemoSite.UNIVERSITY
DOCTOR_ROLES: Final = ("prescription.prescriber", "visit.clinician")
FIBRILLATION: Final = {
    "system": "http://hl7.org/fhir/sid/icd-10-cm",
    "code": "I48.91",
    "display": "Atrial fibrillation",
}


def _staff(name: str, person: str, site: DemoSite, page: str, *roles: str) -> DemoRole:
    return DemoRole(
        name=name,
        person=person,
        site=site,
        page=page,
        staff_roles=roles,
        licensed=roles == DOCTOR_ROLES,
        title={},
        description={},
    )


RECEPTIONIST: Final = _staff("receptionist", "Rosa Lindgren", RIVERSIDE, "patients", "visit.reception")
FAMILY_DOCTOR: Final = _staff("doctor", "Dr Lee", RIVERSIDE, "appointments", *DOCTOR_ROLES)
SPECIALIST: Final = _staff("specialist", "Dr Elif Demir", ST_ANNA, "appointments", *DOCTOR_ROLES)
(PHARMACIST,) = prescription_demo.ROLES
CLERK, REVIEWER = claims_demo.ROLES
STAFF: Final = (RECEPTIONIST, FAMILY_DOCTOR, SPECIALIST, PHARMACIST, CLERK, REVIEWER)
READERS: Final = {f"{role.person}, {HOSPITALS[role.site]}" for role in STAFF} | {f"{REGISTRAR}, Riverside"}
"""Everybody who sees a patient's data during the journey, or when Riverside registers the patient."""


@asynccontextmanager
async def journey_network(parent: Path) -> AsyncIterator[Demo]:
    """Start the network. Riverside has registered two patients, and St. Anna has never seen them."""
    async with demo_of(parent, people=few_people(2, PATIENT, *STAFF)) as demo:
        network = demo.network
        plan = json.loads(files(claims_demo.__package__).joinpath("plan.json").read_bytes())
        await asyncio.gather(
            _open_hospital(network, FAMILY_DOCTOR, "family"),
            _open_hospital(network, SPECIALIST, "skin"),
            _accredit(network, PHARMACIST, "dispense"),
            network.request(REVIEWER.name, "POST", "/apps/claims/plans", plan),
        )
        await demo.wait_level()
        yield demo


async def insure(network: ApplicationView, patient: DemoPatient) -> dict[str, Any]:
    """Let the payer cover a patient, and return the member card."""
    member = Person(f"OH{patient.identifier['value']}", patient.given, patient.family, patient.born)
    coverage = member.coverage() | {"payor": [{"display": "Oak Hill"}]}
    terms = {"plan": "oak-hill-silver", "resource": coverage, "payor": "Oak Hill"}
    return await network.request(
        REVIEWER.name, "POST", "/apps/claims/coverages", {"patient": patient.account.hex(), **terms}
    )


async def read_chart(
    network: ApplicationView, doctor: DemoRole, patient: DemoPatient, resource_type: str, count: int
) -> list[dict[str, Any]]:
    """Wait until a doctor sees `count` resources of one type in a chart, and return them."""

    async def search() -> list[dict[str, Any]]:
        path = f"/fhir/{resource_type}?patient={patient.account.hex()}"
        return of_type(await network.request(doctor.name, "GET", path), resource_type)

    resources = await LOCAL_POLL.poll(search, lambda resources: len(resources) >= count)
    assert len(resources) == count, resources
    return resources


async def wait_for_orders_on_ledger(network: ApplicationView, patient: DemoPatient, count: int) -> None:
    """Wait until Riverside's batches have recorded a patient's `count` orders."""

    def is_anchored(status: dict[str, Any]) -> bool:
        return any(parameter.get("valueCode") == "anchored" for parameter in status["parameter"])

    for order in await read_chart(network, FAMILY_DOCTOR, patient, "MedicationRequest", count):
        read_status = partial(
            network.request, FAMILY_DOCTOR.name, "GET", f"/fhir/MedicationRequest/{order['id']}/$anchor"
        )
        assert is_anchored(await LOCAL_POLL.poll(read_status, is_anchored))


async def logged_readers(network: ApplicationView, patient: DemoPatient) -> set[bytes]:
    """Wait until the gateways have logged a read by each staff member, and return the ids of all readers."""

    async def readers() -> set[bytes]:
        reads_by_institution = (await staff_reads_of(patient.session)).items
        return {bytes.fromhex(read.reader) for reads in reads_by_institution.values() for read in reads}

    staff_ids = {network.staff(role.name).wallet.identity for role in STAFF}
    return await LOCAL_POLL.poll(readers, staff_ids.issubset)


async def _open_hospital(network: ApplicationView, doctor: DemoRole, service: str) -> None:
    """Publish a doctor's service and free slots, and load the tables that prescribing needs."""
    hospital, wallet = network.session(doctor.site), network.staff(doctor.name).wallet
    listing = sample.bundle(
        HOSPITALS[doctor.site], {service: wallet.identity}, {}, has_office_visit=service == "family"
    )
    interactions = decision_support.read_rules(alerts.TABLES["demo-interactions"].encode(), "interactions")
    assert interactions is not None
    for table in (alerts.drug_table(), interactions):
        await load_table(network.database(doctor.site), table)
    await asyncio.gather(
        visit_hooks.demo_slots(hospital, network.session(DemoSite.INSURER), wallet, sample.REGION),
        directory.list(hospital, listing),
        _accredit(network, doctor, "prescribe"),
        network.institutions[doctor.site].configure("visit", {"diagnoses": [FIBRILLATION]}),
    )


async def _accredit(network: ApplicationView, role: DemoRole, task: Task) -> None:
    board = network.session(DemoSite.INSURER)
    until_ms = await board.tip_ms() + 365 * DAY_MS
    subjects = (network.session(role.site).identity, network.staff(role.name).wallet.identity)
    await asyncio.gather(*(prescriptions.accredit(board, subject, task, until_ms) for subject in subjects))
