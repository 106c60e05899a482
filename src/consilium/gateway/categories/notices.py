"""Tell the privacy officer, through the review queue, about records that were less protected than they should be."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from consilium.client.operations.records.readers import readers_of
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.database import Database
from consilium.formats import dates
from consilium.gateway.categories.stored_chart import StoredChart
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.review.items import NO_ORIGINAL, NOT_RECORDED, READ_BEFORE_SENSITIVE, Detail, Finding
from consilium.ingest.review.store import ReviewQueue

LISTED_READS_MAX: Final = 50
_SOURCE: Final = "classification"
_WAS_READ: Final = (
    "These records became sensitive after other institutions had been allowed to read them. The privacy officer must "
    "assess these reads. The audit log has those of our own staff."
)
_IS_UNPROTECTED: Final = (
    "This record belongs to a sensitive one, but the gateway cannot read it, so it keeps its category. Move it with "
    "`consilium records move`, or store it again with a label and erase this copy."
)


async def report_readers(session: Session, database: Database, chart: StoredChart) -> None:
    """Open one item for each bundle of new versions whose less protected predecessors had other readers."""
    open_ids = [line.record for record in chart.records.values() for line in chart.open_versions(record)]
    if not open_ids:
        return
    entries = dict(zip(open_ids, await session.states(RECORDS, open_ids), strict=True))
    reads_by_id = await readers_of(
        session, chart.patient, {record_id: entry for record_id, entry in entries.items() if entry}
    )
    details_by_bundle: defaultdict[bytes, dict[tuple[bytes, bytes], Detail]] = defaultdict(dict)
    for record in chart.records.values():
        for line in chart.open_versions(record):
            later_lines = reversed(record.lines[: record.lines.index(line)])
            protected = next(later for later in later_lines if chart.is_less_protected(line, later))
            first_id = record.lines[-1].record
            for read in reads_by_id.get(line.record, ()):
                is_outsider = {read.reader, read.institution}.isdisjoint((chart.patient, session.identity))
                if is_outsider and read.time_ms <= protected.anchored_ms:
                    reason = f"read {record.version.kind}/{first_id.hex()} from"
                    detail = Detail(read.reader.hex(), reason, dates.format_instant(read.time_ms))
                    details_by_bundle[protected.bundle].setdefault((read.reader, first_id), detail)
    for bundle_id, details in details_by_bundle.items():
        finding = Finding(
            b"read before sensitive " + bundle_id,
            READ_BEFORE_SENSITIVE,
            _SOURCE,
            "Records that became sensitive",
            NO_ORIGINAL,
            b"",
            message=_WAS_READ,
            details=list(details.values())[:LISTED_READS_MAX],
            accounts=[chart.patient],
        )
        await database.run(_hold, database, finding)


async def report_unprotected(database: Database, patient: bytes, version: RecordFingerprint) -> None:
    """Open an item for a record that cannot get its new categories."""
    label = f"{version.kind}/{version.record.hex()}"
    key = b"unprotected " + version.record
    finding = Finding(
        key, NOT_RECORDED, _SOURCE, label, NO_ORIGINAL, b"", message=_IS_UNPROTECTED, accounts=[patient]
    )
    await database.run(_hold, database, finding)


def _hold(database: Database, finding: Finding) -> None:
    ReviewQueue(database).hold(finding, is_acknowledged=True)
