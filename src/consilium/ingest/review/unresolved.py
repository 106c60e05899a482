"""Hold a notice for each change that an import could not match to exactly one record in the chart."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.database import Database
from consilium.ingest.matching.deduplication import UnresolvedChange
from consilium.ingest.review.items import NO_ORIGINAL, PARTLY_CONVERTED, Finding
from consilium.ingest.review.store import ReviewQueue


def hold_unresolved(
    database: Database, source: str, patient: bytes, changes: Sequence[UnresolvedChange]
) -> None:
    """Durably store the notices. This blocks, is idempotent, and raises Refused `database.*` or `erasure.erased`."""
    queue = ReviewQueue(database)
    for one in changes:
        notice = Finding(
            one.key,
            PARTLY_CONVERTED,
            source,
            one.label,
            NO_ORIGINAL,
            b"",
            message=one.reason,
            accounts=[patient],
        )
        queue.hold(notice, is_acknowledged=True)
