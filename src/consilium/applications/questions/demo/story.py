"""`consilium demo questions`: four institutions answer a federated query, and one breaks its commitment."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from consilium.appkit import Stage, demo_actors
from consilium.applications.questions import client, contract
from consilium.applications.questions.client import queries
from consilium.applications.questions.client.queries import InquiryReport, Table
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.model import design, rows
from consilium.applications.questions.model.rows import Row
from consilium.client import Session, consent
from consilium.contracts.api import DAY_MS

INSTITUTIONS: Final = ("North Hospital", "Lake University", "Harbour Clinic", "Hill Practice")
UNIVERSITY, CLINIC = 1, 2
PATIENTS: Final = 4
"""The number of patients per institution."""
BUDGET: Final = 1_000_000
COST: Final = 400_000
MONTH_MS: Final = 30 * DAY_MS
COLUMNS: Final[dict[str, Any]] = {
    "sex": {"values": ["female", "male"]},
    "diagnoses": {"several": True},
}
LIST: Final = {
    "title": "Asthma, exactly",
    "smallest": 3,
    "columns": COLUMNS,
    "questions": [{"count": {"diagnoses": "asthma"}}, {"count": {"diagnoses": "asthma", "sex": "female"}}],
}
FREE: Final = {"title": "Asthma, with noise", "columns": COLUMNS}
ASKED: Final = b'[{"count": {"diagnoses": "asthma"}}]'


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    teller, sessions = stage.teller, list(stage.sessions)
    university = sessions[UNIVERSITY]
    people = await asyncio.gather(*map(patients, stage.sessions))
    with TemporaryDirectory() as folder:
        shelves = [AnswerStore(Path(folder) / str(place)) for place in range(len(sessions))]

        teller.heading("Questions that would identify a patient")
        teller.tell(
            f"{INSTITUTIONS[0]} has {PATIENTS} fictional patients with asthma, one of them a man. It is "
            "asked how many patients have asthma, and how many of them are women. Neither count alone "
            "reveals him, but their difference does:"
        )
        listed = await client.publish(university, json.dumps(LIST).encode())
        until_ms = await university.tip_ms() + MONTH_MS
        with stage.refusal("questions", show_detail=True):
            await client.open(
                sessions[0],
                "Asthma, exactly",
                listed,
                until_ms,
                people[0],
                AnswerStore(Path(folder) / "none"),
            )

        teller.heading("Four institutions answer without sharing any record")
        described = await client.publish(university, json.dumps(FREE).encode())
        tables = [
            await client.open(one, "Asthma", described, until_ms, its, shelf, budget=BUDGET)
            for one, its, shelf in zip(sessions, people, shelves, strict=True)
        ]
        bar = (await _ask(sessions, people, shelves, tables, departs=None)).told[0].bars[0]
        teller.tell(
            f"{INSTITUTIONS[UNIVERSITY]} asks all four how many patients have asthma. Each counts locally, "
            "adds noise, and commits to its answer before it sees any other. The true number is "
            f"{PATIENTS * len(sessions)}:"
        )
        teller.answer(f"{bar.count}, give or take {bar.margin:.0f}", True)
        left = (await queries.table(university, tables[0].id)).about.left
        teller.row(
            f"Each table has {left:,} of its privacy budget of {BUDGET:,} left, shared by all requesters."
        )

        teller.heading("One institution breaks its commitment")
        found = await _ask(sessions, people, shelves, tables, departs=CLINIC)
        teller.tell(
            f"Asked again, {INSTITUTIONS[CLINIC]} sees the other answers and reveals a larger one. Every "
            "node reports:"
        )
        for name, site in zip(INSTITUTIONS, found.sites, strict=True):
            teller.row(f"{name}: {site.standing}")


async def _ask(
    sessions: list[Session],
    people: list[list[Row]],
    shelves: list[AnswerStore],
    tables: list[Table],
    departs: int | None,
) -> InquiryReport:
    """Run one inquiry and return its results. The institution at index `departs` reveals a mismatching answer."""
    university = sessions[UNIVERSITY]
    inquiry = await client.ask(university, [one.id for one in tables], ASKED, COST)
    for session, its, shelf in zip(sessions, people, shelves, strict=True):
        await client.commit(session, inquiry, its, shelf)
    for place, (session, shelf) in enumerate(zip(sessions, shelves, strict=True)):
        if place != departs:
            await client.reveal(session, inquiry, shelf)
            continue
        other = contract.Reveal(inquiry, tables[place].id, bytes(32), b'{"counts":[400],"sums":[null]}')
        await session.act("questions.reveal", other)
    return await queries.inquiry(university, inquiry)


async def patients(institution: Session) -> list[Row]:
    """Create an institution's demo patients, who all consent to research. One of them is a man."""
    has, found = design.design_of({"columns": COLUMNS}), []
    for place in range(PATIENTS):
        own = await demo_actors.patient(institution)
        await consent.grant(own, institution.identity, [client.RESEARCH], not_after_ms=consent.FOREVER)
        said = {"sex": "female" if place else "male", "diagnoses": ["asthma"]}
        found.append(rows.row(has, own.identity, said))
    return found
