"""Add a notice to the review queue for each change that an import could not match to exactly one record."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.database import Database
from consilium.ingest.matching.chart_changes import UnresolvedChange
from consilium.ingest.review.items import NO_ORIGINAL, PARTLY_CONVERTED, Finding
from consilium.ingest.review.store import ReviewQueue


def hold_unresolved(
    database: Database, source: str, patient: bytes, changes: Sequence[UnresolvedChange]
) -> None:
    """Durably store the notices. This blocks, is idempotent, and raises Refused `database.*` or `erasure.erased`."""
    queue = ReviewQueue(database)
    for change in changes:
        notice = Finding(
            change.key,
            PARTLY_CONVERTED,
            source,
            change.label,
            NO_ORIGINAL,
            b"",
            message=change.reason,
            accounts=[patient],
        )
        queue.hold(notice, is_acknowledged=True)
