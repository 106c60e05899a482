"""Declare the job that ends a death whose report was corrected without an import, as by `consilium records correct`."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.contracts.writing.corrections import CORRECTED
from consilium.database import DatabaseTransaction
from consilium.database.jobs import Follower
from consilium.ingest.matching import care_events, recorded_care
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import BOOKMARKS

JOB: Final = "deaths.corrections"

type _CorrectedReports = tuple[bytes, set[bytes]]


def corrected_deaths_job(session: Session, journal: IntakeJournal) -> Follower[_CorrectedReports]:
    """Return the job. It starts at the first event, because earlier releases did not follow the corrections."""

    async def find(entry: EventAt) -> _CorrectedReports | None:
        patient = entry.event.subjects[0]
        record_ids = await recorded_care.corrected_deaths(session, journal, patient)
        return (patient, record_ids) if record_ids else None

    def forget(transaction: DatabaseTransaction, reports: _CorrectedReports) -> None:
        patient, record_ids = reports
        care_events.change_deaths(transaction, patient, (), record_ids, session.clock_ms)

    bookmark_query = sa.select(BOOKMARKS.c.bookmark).where(BOOKMARKS.c.job == JOB)
    return Follower[_CorrectedReports](
        name=JOB,
        database=journal.database,
        rpc=session.rpc,
        clock_ms=lambda: session.clock_ms,
        kinds=[CORRECTED.name],
        load_bookmark=lambda transaction: transaction.execute(bookmark_query).scalar(),
        save_bookmark=lambda transaction, text: transaction.upsert(BOOKMARKS, {"job": JOB, "bookmark": text}),
        find=find,
        apply=forget,
        patient_of=lambda event: event.subjects[0],
        subject=session.identity,
    )
