"""Declare the jobs that notice relabelled records and those from the SDK, and that classify the queued charts again."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import sqlalchemy as sa

from consilium.client.content_ids import is_content
from consilium.client.operations.records.records import general_compartment
from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.contracts.records.records import COMPARTMENTS, COMPLETED, RECORDS, Completed
from consilium.contracts.writing.corrections import CORRECTED, Corrected
from consilium.database import DatabaseTransaction
from consilium.database.jobs import Follower, WorkQueue
from consilium.database.people import People
from consilium.gateway.shared.categories.reclassifier import Reclassifier
from consilium.gateway.shared.categories.unread_letters import unread_letters_job
from consilium.gateway.shared.files.storing import ContentStore
from consilium.ingest.matching import dependencies
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.matching.reconciliation import own_lines
from consilium.ingest.matching.tables import ACCOUNTS, BOOKMARKS, RECLASSIFICATIONS
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.runtime.jobs import BackgroundJob

CHARTS_AT_ONCE: Final = 4
CHART_TIMEOUT_S: Final = 3_600.0
"""The time for one chart, which may include copying large studies."""
RETRY_S_MAX: Final = 300.0
_FOLLOWER: Final = "categories.events"


def category_jobs(session: Session, journal: IntakeJournal, contents: ContentStore) -> list[BackgroundJob]:
    """Return the jobs. This blocks."""
    database, reclassifier = journal.database, Reclassifier(session, journal, contents)
    people = People(session, database)

    async def relabelled_patient(entry: EventAt) -> bytes | None:
        """Return the patient if the institution has given a record a version in a further sensitive compartment."""
        correction = codec.decode(entry.event.data, Corrected, EVENT_BYTES_MAX)
        if is_content(correction.record):
            return None
        new, old = await session.states(RECORDS, [correction.record, correction.outdated])
        if new is None or old is None or {new.compartment, *new.also} <= {old.compartment, *old.also}:
            return None
        compartment = await session.state(COMPARTMENTS, new.compartment)
        return None if compartment is None or compartment.general else correction.patient

    async def unclassified_patient(entry: EventAt) -> bytes | None:
        """Return the patient if a program has bypassed the journal, in a chart that has a category to inherit."""
        patient, author = entry.event.subjects[:2]
        bundle_id = codec.decode(entry.event.data, Completed, EVENT_BYTES_MAX).bundle
        if author != session.identity or await database.query_grouped(journal.has_started, bundle_id):
            return None
        lines = await own_lines(session, patient)
        record_ids = {line.record for line in lines if line.bundle == bundle_id}
        if record_ids <= await people.link_record_ids(patient):  # It has only content records or a link.
            return None
        general_id, _, _ = await general_compartment(session, patient)
        is_sensitive = any(line.compartment != general_id for line in lines)
        return patient if is_sensitive or await database.query(journal.has_marks, patient) else None

    async def handle(queued_chart: tuple[bytes, bytes]) -> None:
        await reclassifier.reclassify(queued_chart[0])
        await database.run(dependencies.finish, database, *queued_chart)

    queue = WorkQueue[tuple[bytes, bytes]](
        name="categories.charts",
        database=database,
        clock_ms=lambda: session.clock_ms,
        table=RECLASSIFICATIONS,
        read=_queued_chart,
        handle=handle,
        items_at_once=CHARTS_AT_ONCE,
        timeout_s=CHART_TIMEOUT_S,
        renews_claims=True,
        delay_s_max=RETRY_S_MAX,
    )
    bookmark_query = sa.select(BOOKMARKS.c.bookmark).where(BOOKMARKS.c.job == _FOLLOWER)
    follower = Follower[bytes](
        name=_FOLLOWER,
        database=database,
        rpc=session.rpc,
        clock_ms=lambda: session.clock_ms,
        kinds=[CORRECTED.name, COMPLETED.name],
        load_bookmark=lambda transaction: transaction.execute(bookmark_query).scalar(),
        save_bookmark=lambda transaction, text: transaction.upsert(
            BOOKMARKS, {"job": _FOLLOWER, "bookmark": text}
        ),
        find=lambda entry: (
            relabelled_patient if entry.event.kind == CORRECTED.name else unclassified_patient
        )(entry),
        apply=dependencies.queue,
        patient_of=lambda event: event.subjects[0],
        order_by=lambda event: event.subjects[0],
        on_applied=queue.wake,
        subject=session.identity,
        starts_now=True,
    )
    return [queue, follower, unread_letters_job(session, database, reclassifier.intake_for)]


def _queued_chart(transaction: DatabaseTransaction, rows: Sequence[sa.Row[Any]]) -> tuple[bytes, bytes]:
    """Return a chart's account and the id of the request. An upgrade queues a chart without its account."""
    (row,) = rows
    if row.account is not None:
        return transaction.decrypt(row.account), row.request
    person = transaction.execute(
        sa.select(ACCOUNTS.c.person).where(ACCOUNTS.c.patient == row.patient)
    ).scalar_one()
    return transaction.unpack(person, KnownPerson).identity, row.request
