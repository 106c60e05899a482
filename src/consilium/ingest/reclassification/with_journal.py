"""Classify a chart again with the institution's database, which queues the charts and tells the privacy officer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.database import Database
from consilium.ingest.classification.inheritance import names_to_note
from consilium.ingest.classification.table import Table
from consilium.ingest.intake import Intake
from consilium.ingest.matching import dependencies
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.reclassification.notices import report_readers, report_unprotected
from consilium.ingest.reclassification.stored_chart import StoredChart
from consilium.ingest.reclassification.versions import PASSES, ContentWriter, VersionWriter
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

CLAIM_MS: Final = 300_000
"""After this time, a gateway takes over a chart that a command or a program has not finished."""
CLAIM_WAIT: Final = Retry(first_s=0.25, within_s=30)
"""How long an import waits for another process that has claimed the chart."""


async def reclassify(
    session: Session,
    journal: IntakeJournal,
    intake: Intake,
    table: Table,
    patient: bytes,
    class_map: ClassMap | None,
    store: ContentWriter,
) -> tuple[StoredChart, VersionWriter]:
    """Protect what has become sensitive. Each new version queues the chart again, for its parts and its readers.

    Returns:
        The chart as it was before this pass, and its writer.

    Raises:
        Refused: `database.*`, `rpc.*`, `vault.*` or a ledger error. Calling it again resumes.
    """
    database, earlier_classes = journal.database, EarlierClasses(journal, session.wallet)
    chart = StoredChart(session, patient, class_map, table)
    await chart.load(await intake.own_records(patient), partial(earlier_classes.by_reference, patient))
    stored_records = [record.stored for record in chart.records.values()]
    sources = {name for stored in stored_records for name in stored.sources}
    await database.run(journal.note_dependencies, patient, sources)
    writer = VersionWriter(
        session,
        table,
        partial(intake.write_versions, patient),
        store,
        partial(report_unprotected, database, patient),
    )
    await writer.write_versions(chart, chart.exposed_records())
    await database.run(
        partial(earlier_classes.note, is_propagated=True), patient, names_to_note(stored_records)
    )
    await writer.close_old_content(chart)
    await report_readers(session, database, chart)
    return chart, writer


async def protect_queued(
    session: Session, journal: IntakeJournal, patient: bytes, run_pass: Callable[[], Awaitable[object]]
) -> None:
    """Do a gateway's work for a queued chart, or wait for the process that is doing it.

    Raises:
        Refused: `bundle.not_protected` if the wait ends first, or the error of a pass. The chart then stays queued.
    """
    database = journal.database
    if (request := await _claim_when_free(session, database, patient)) is None:
        return
    try:
        for _ in range(PASSES):
            await wait_until_visible(session.rpc)
            await run_pass()
    except Refused:
        await database.run(journal.queue_reclassification, patient)
        raise
    await database.run(dependencies.finish, database, patient, request)


async def _claim_when_free(session: Session, database: Database, patient: bytes) -> bytes | None:
    """Claim a chart and return its request, or return None as soon as the chart is not queued."""
    async for _ in CLAIM_WAIT.schedule():
        if not await database.query(dependencies.is_queued, database, patient, session.clock_ms):
            return None
        request = await database.run(dependencies.claim, database, patient, session.clock_ms, CLAIM_MS)
        if request is not None:
            return request
    raise Refused(
        "bundle.not_protected",
        f"the import is recorded, but earlier records of patient {patient.hex()} may have become sensitive, and "
        f"another process has not finished protecting them within {CLAIM_WAIT.within_s} seconds",
    )
