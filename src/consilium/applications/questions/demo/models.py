"""The joint analyses of `consilium demo`: a model that three hospitals have fitted, and one that awaits approval."""

from __future__ import annotations

import asyncio
import json
from random import Random
from typing import Final

from consilium.appkit import DemoNetwork, DemoSite, demo_actors
from consilium.applications.questions import client, contract
from consilium.applications.questions.client.secure import reports
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.database.store import FOLDER, AnswerStore
from consilium.applications.questions.model import design, rows
from consilium.client import RESEARCH, EventCursor, consent
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

SITES: Final = (DemoSite.HOSPITAL, DemoSite.PHARMACY, DemoSite.INSURER)
PATIENTS_PER_SITE: Final = 6
OPEN_MS: Final = 365 * DAY_MS
WAIT_S: Final = 120.0
STUDY: Final = {
    "title": "Blood pressure in three hospitals",
    "smallest": 3,
    "columns": {
        "age": {"from": 18, "to": 110},
        "sex": {"values": ["female", "male"]},
        "bmi": {"from": 10, "to": 70, "digits": 1, "source": "Observation 39156-5"},
        "systolic": {"from": 60, "to": 260, "source": "Observation 8480-6"},
    },
    "questions": [{"histogram": "sex"}],
}
FITTED_MODEL: Final = {"model": "linear", "outcome": "systolic", "terms": ["age", "sex", "bmi"]}
WAITING: Final = {"model": "linear", "outcome": "bmi", "terms": ["age", "sex"]}


async def seed(demo: DemoNetwork) -> None:
    """Open a secure table of invented patients at three hospitals, fit one model, and request another."""
    university = demo.session(DemoSite.UNIVERSITY)
    study_digest = await client.publish(university, json.dumps(STUDY).encode())
    table_ids = await asyncio.gather(*(_open_secure_table(demo, site, study_digest) for site in SITES))
    fitted_id = await client.aggregate(university, table_ids, json.dumps(FITTED_MODEL).encode())

    async def take_part(site: DemoSite) -> None:
        await client.join(demo.session(site), fitted_id, _store(demo, site))
        await client.contribute(demo.session(site), fitted_id, _store(demo, site), WAIT_S)

    async def request_another() -> None:
        pending_id = await client.aggregate(university, table_ids, json.dumps(WAITING).encode())
        await asyncio.gather(
            *(client.join(demo.session(site), pending_id, _store(demo, site)) for site in SITES[1:])
        )

    await asyncio.gather(*map(take_part, SITES), request_another())


async def approve_requests(demo: DemoNetwork) -> None:
    """Join each new aggregation for the hospitals without a data steward. Their gateways compute the rounds."""
    observer = demo.session(SITES[1])
    async for event in EventCursor(observer.rpc, [version_2.CHANGED.name]).follow():
        aggregation_id = event.event.subjects[0]
        aggregation = await reports.read_aggregation_state(observer, aggregation_id)
        for site in SITES[1:]:
            session = demo.session(site)
            if aggregation.stopped is None and any(
                participant.owner == session.identity and not participant.key
                for participant in aggregation.participants
            ):
                try:
                    await client.join(session, aggregation_id, _store(demo, site))
                except Refused as refusal:
                    if (
                        refusal.code != contract.NOT_NOW.code
                    ):  # The visitor has refused it, or it has expired.
                        raise


def _store(demo: DemoNetwork, site: DemoSite) -> AnswerStore:
    return AnswerStore(demo.folder(site) / FOLDER, demo.database(site))


async def _open_secure_table(demo: DemoNetwork, site: DemoSite, study_digest: bytes) -> bytes:
    session, study_design = demo.session(site), design.design_of(STUDY)

    async def create_patient_row(number: int) -> rows.Row:
        patient_session = await demo_actors.patient(session)
        await consent.grant(patient_session, session.identity, [RESEARCH], not_after_ms=consent.FOREVER)
        rng = Random(site * PATIENTS_PER_SITE + number)
        age, bmi, is_male = rng.randint(30, 80), round(rng.uniform(20, 36), 1), number % 2
        systolic = round(65 + 0.5 * age + 1.3 * bmi + 2 * is_male + rng.uniform(-5, 5))
        values = {"age": age, "sex": ("female", "male")[is_male], "bmi": bmi, "systolic": systolic}
        return rows.row(study_design, patient_session.identity, values)

    patient_rows = await asyncio.gather(*map(create_patient_row, range(PATIENTS_PER_SITE)))
    until_ms = await session.tip_ms() + OPEN_MS
    table_id, _ = await client.open_secure(
        session, "Blood pressure", study_digest, until_ms, patient_rows, _store(demo, site)
    )
    return table_id
