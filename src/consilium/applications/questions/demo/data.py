"""The data steward and the researcher of `consilium demo`, with two studies and a few inquiries.

Both roles also use the datasets application, which adds its own data for them.
"""

from __future__ import annotations

import asyncio
import json
from typing import Any, Final

from consilium.appkit import DemoNetwork, DemoRole, DemoSite
from consilium.applications.questions import client
from consilium.applications.questions.database.store import FOLDER, AnswerStore
from consilium.applications.questions.demo import models as demo_models
from consilium.applications.questions.formats import engine
from consilium.client import RESEARCH, consent
from consilium.contracts.api import DAY_MS

ROLES: Final = (
    DemoRole(
        name="data-steward",
        person="Ruth Lindqvist",
        site=DemoSite.HOSPITAL,
        page="inquiries",
        staff_roles=("questions.data-steward", "datasets.data-steward"),
        title={"en": "Data steward", "de": "Datenfreigabe"},
        description={
            "en": "Approve or refuse research inquiries and licence requests, and deliver a dataset.",
            "de": "Entscheiden Sie über Forschungsanfragen und Nutzungsanträge und liefern Sie einen Datensatz aus.",
        },
    ),
    DemoRole(
        name="researcher",
        person="Dr. Kenji Mori",
        site=DemoSite.UNIVERSITY,
        page="questions",
        staff_roles=("questions.researcher", "datasets.researcher"),
        title={"en": "Researcher", "de": "Forschung"},
        description={
            "en": "Count another hospital's patients, fit a model across three hospitals, and request a dataset.",
            "de": "Fragen Sie Fallzahlen ab, schätzen Sie ein Modell über drei Kliniken und beantragen Sie Daten.",
        },
    ),
)
BUDGET: Final = 5_000_000
COST: Final = 400_000
OPEN_MS: Final = 365 * DAY_MS

_DIAGNOSES: Final = {
    "resourceType": "ViewDefinition",
    "resource": "Condition",
    "select": [{"forEach": "code.coding", "column": [{"name": "diagnosis", "path": "display"}]}],
}
CHRONIC: Final = {
    "title": "Chronic conditions in adults",
    "view": _DIAGNOSES,
    "columns": {"sex": {"values": ["female", "male"]}, "age": {"from": 20, "to": 99}},
}
MEDICATIONS: Final = {
    "resourceType": "ViewDefinition",
    "title": "Prescribed medications",
    "resource": "MedicationRequest",
    "select": [
        {
            "forEach": "medication.ofType(CodeableConcept).coding",
            "column": [{"name": "medication", "path": "display"}],
        }
    ],
}
ANSWERED_QUESTIONS: Final = [{"histogram": "sex"}, {"count": {"age": {"from": 50}}}]
WAITING: Final[tuple[list[dict[str, Any]], ...]] = (
    [{"histogram": "age", "step": 20}],
    [{"count": {"diagnosis": "type 2 diabetes mellitus"}}],
)


async def seed(demo: DemoNetwork) -> None:
    """Publish two studies, open a table for one, answer one inquiry and leave two waiting."""
    hospital, university = demo.session(DemoSite.HOSPITAL), demo.session(DemoSite.UNIVERSITY)
    study_digest = await client.publish(university, json.dumps(CHRONIC).encode())
    await client.publish(university, json.dumps(MEDICATIONS).encode())
    if not engine.is_installed():
        for role in ROLES:
            demo.require_extra(role.name, "questions")
        return
    if not await demo.wait_for("datasets"):  # That application obtains the same consents.
        await asyncio.gather(
            *(
                consent.grant(patient.session, hospital.identity, [RESEARCH], not_after_ms=consent.FOREVER)
                for patient in demo.patients[1:]
            )
        )
    store = AnswerStore(demo.folder(DemoSite.HOSPITAL) / FOLDER, demo.database(DemoSite.HOSPITAL))
    rows = await client.read_charts(hospital, await client.read_document(hospital, study_digest))
    until_ms = await hospital.tip_ms() + OPEN_MS
    table = await client.open(
        hospital, "Chronic conditions", study_digest, until_ms, rows, store, budget=BUDGET
    )
    inquiry_id = await client.ask(university, [table.id], json.dumps(ANSWERED_QUESTIONS).encode(), COST)

    async def answer() -> None:
        await client.commit(hospital, inquiry_id, rows, store)
        await client.reveal(hospital, inquiry_id, store)

    async def ask_more() -> None:
        for questions in WAITING:
            await client.ask(university, [table.id], json.dumps(questions).encode(), COST)
        await demo_models.seed(demo)  # The university can publish only one document at a time.

    await asyncio.gather(answer(), ask_more())


async def run(demo: DemoNetwork) -> None:
    """Play the data stewards of the other hospitals, who approve every joint analysis."""
    await demo_models.approve_requests(demo)
