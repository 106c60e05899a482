"""Replace the files of the studies that release 0.5.0 moved to another chart unchanged."""

from __future__ import annotations

from consilium.client.operations.charts.moving import MARK_SYSTEM, withdraw
from consilium.client.session import Session
from consilium.formats.dicom.layout import batches_of
from consilium.gateway.shared.files.renaming import image_renamer
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue.inbox import schedule_erasure
from consilium.ingest.reclassification.stored_chart import CurrentRecord, StoredChart
from consilium.ingest.reclassification.versions import VersionWriter
from consilium.ingest.validation.sender_addresses import FIRST_VERSION


async def rename_moved_images(journal: IntakeJournal, chart: StoredChart, writer: VersionWriter) -> None:
    """Give each such study renamed files. The chart's next pass withdraws the old ones."""
    rewritten_records = chart.exposed_records()
    for record in chart.records.values():
        if record.content_ids and record.version.kind == "ImagingStudy" and record not in rewritten_records:
            await _rename_study(journal, chart, writer, record)


async def _rename_study(
    journal: IntakeJournal, chart: StoredChart, writer: VersionWriter, record: CurrentRecord
) -> None:
    session, database = writer.session, journal.database
    if (first := await read_own_record(session, record.lines[-1].record)) is None:
        return
    if FIRST_VERSION.encode() not in first.raw and not await _has_note_of_move(session, chart, record):
        return
    versions = [*[await read_own_record(session, line.record) for line in record.lines[:-1]], first]
    if (current := versions[0]) is None:
        return
    living_ids = {line.record for line in chart.lines.values() if line.visible}
    moved_count = len(batches_of(first.resource))  # Later batches were sent for the right patient.
    needed_ids = {content_id for other in chart.records.values() for content_id in other.content_ids}
    for version in filter(None, versions):
        renamer, batches = (
            image_renamer(session, journal, chart.patient),
            batches_of(version.resource)[:moved_count],
        )
        content_ids = {content_id for batch in batches for content_id in (batch.index_id, *batch.content_ids)}
        if content_ids <= living_ids:
            await renamer.prepare(batches)
        if renamer.has_wrong_patient and version is current:
            await writer.write_versions(chart, [record], renamer)
            await database.run(journal.queue_reclassification, chart.patient)
            return
        for content_id in sorted(content_ids - needed_ids) if renamer.has_wrong_patient else ():
            if (verdict := await withdraw(session, content_id)).outcome == "pending":
                await database.run(schedule_erasure, database, verdict.erasure, verdict.due_ms)


async def _has_note_of_move(session: Session, chart: StoredChart, record: CurrentRecord) -> bool:
    """Return whether the SDK has brought a record from another chart. It stores a note in the same bundle."""
    first = record.lines[-1]
    for line in chart.lines.values() if first.count == 2 else ():
        if line.bundle == first.bundle and line.record != first.record:
            note = await read_own_record(session, line.record)
            return note is not None and MARK_SYSTEM.encode() in note.raw
    return False
