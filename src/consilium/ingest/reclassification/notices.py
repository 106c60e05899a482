"""Tell the privacy officer, through the review queue, about records that were less protected than they should be."""

from __future__ import annotations

from typing import Final

from consilium.client.session import Session
from consilium.database import Database
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.reclassification.earlier_reads import earlier_reads
from consilium.ingest.reclassification.stored_chart import StoredChart
from consilium.ingest.review.items import NO_ORIGINAL, NOT_RECORDED, READ_BEFORE_SENSITIVE, Finding
from consilium.ingest.review.store import ReviewQueue

_SOURCE: Final = "classification"
_WAS_READ: Final = (
    "These records became sensitive after other institutions had been allowed to read them. The privacy officer must "
    "assess these reads. The audit log has those of our own staff."
)
_IS_UNPROTECTED: Final = (
    "This record belongs to a sensitive one, but it cannot be read, so it keeps its category. Move it with "
    "`consilium records move`, or store it again with a label and erase this copy."
)


async def report_readers(session: Session, database: Database, chart: StoredChart) -> None:
    """Open one item for each bundle of new versions whose less protected predecessors had other readers."""
    for bundle_id, details in (await earlier_reads(session, chart)).items():
        finding = Finding(
            b"read before sensitive " + bundle_id,
            READ_BEFORE_SENSITIVE,
            _SOURCE,
            "Records that became sensitive",
            NO_ORIGINAL,
            b"",
            message=_WAS_READ,
            details=details,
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
