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
NOISY_STUDY: Final = {"title": "Asthma, with noise", "columns": COLUMNS}
ASTHMA_QUESTION: Final = b'[{"count": {"diagnoses": "asthma"}}]'


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    narrator, sessions = stage.teller, list(stage.sessions)
    university = sessions[UNIVERSITY]
    rows_per_site = await asyncio.gather(*map(patients, stage.sessions))
    with TemporaryDirectory() as folder:
        stores = [AnswerStore(Path(folder) / str(index)) for index in range(len(sessions))]

        narrator.heading("Questions that would identify a patient")
        narrator.tell(
            f"{INSTITUTIONS[0]} has {PATIENTS} fictional patients with asthma, one of them a man. It is "
            "asked how many patients have asthma, and how many of them are women. Neither count alone "
            "reveals him, but their difference does:"
        )
        exact_study = await client.publish(university, json.dumps(LIST).encode())
        until_ms = await university.tip_ms() + MONTH_MS
        with stage.refusal("questions", show_detail=True):
            await client.open(
                sessions[0],
                "Asthma, exactly",
                exact_study,
                until_ms,
                rows_per_site[0],
                AnswerStore(Path(folder) / "none"),
            )

        narrator.heading("Four institutions answer without sharing any record")
        noisy_study = await client.publish(university, json.dumps(NOISY_STUDY).encode())
        tables = [
            await client.open(session, "Asthma", noisy_study, until_ms, site_rows, store, budget=BUDGET)
            for session, site_rows, store in zip(sessions, rows_per_site, stores, strict=True)
        ]
        bar = (await _ask(sessions, rows_per_site, stores, tables, cheating_index=None)).told[0].bars[0]
        narrator.tell(
            f"{INSTITUTIONS[UNIVERSITY]} asks all four how many patients have asthma. Each counts locally, "
            "adds noise, and commits to its answer before it sees any other. The true number is "
            f"{PATIENTS * len(sessions)}:"
        )
        narrator.answer(f"{bar.count}, give or take {bar.margin:.0f}", True)
        remaining_budget = (await queries.table(university, tables[0].id)).about.left
        narrator.row(
            f"Each table has {remaining_budget:,} of its privacy budget of {BUDGET:,} left, shared by all requesters."
        )

        narrator.heading("One institution breaks its commitment")
        report = await _ask(sessions, rows_per_site, stores, tables, cheating_index=CLINIC)
        narrator.tell(
            f"Asked again, {INSTITUTIONS[CLINIC]} sees the other answers and reveals a larger one. Every "
            "node reports:"
        )
        for name, site in zip(INSTITUTIONS, report.sites, strict=True):
            narrator.row(f"{name}: {site.standing}")


async def _ask(
    sessions: list[Session],
    rows_per_site: list[list[Row]],
    stores: list[AnswerStore],
    tables: list[Table],
    cheating_index: int | None,
) -> InquiryReport:
    """Run one inquiry and return its results. The institution at index `cheating_index` reveals a mismatching
    answer.
    """
    university = sessions[UNIVERSITY]
    inquiry_id = await client.ask(university, [table.id for table in tables], ASTHMA_QUESTION, COST)
    for session, site_rows, store in zip(sessions, rows_per_site, stores, strict=True):
        await client.commit(session, inquiry_id, site_rows, store)
    for index, (session, store) in enumerate(zip(sessions, stores, strict=True)):
        if index != cheating_index:
            await client.reveal(session, inquiry_id, store)
            continue
        false_reveal = contract.Reveal(
            inquiry_id, tables[index].id, bytes(32), b'{"counts":[400],"sums":[null]}'
        )
        await session.act("questions.reveal", false_reveal)
    return await queries.inquiry(university, inquiry_id)


async def patients(institution: Session) -> list[Row]:
    """Create an institution's demo patients, who all consent to research. One of them is a man."""
    study_design = design.design_of({"columns": COLUMNS})

    async def patient(sex: str) -> Row:
        patient_session = await demo_actors.patient(institution)
        await consent.grant(
            patient_session, institution.identity, [client.RESEARCH], not_after_ms=consent.FOREVER
        )
        return rows.row(study_design, patient_session.identity, {"sex": sex, "diagnoses": ["asthma"]})

    return await asyncio.gather(*(patient("female" if index else "male") for index in range(PATIENTS)))
