"""Add a notice to the review queue for each change that an import could not apply to exactly one record."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

from consilium.database import Database
from consilium.ingest.matching.chart_changes import SkippedResult, UnresolvedChange
from consilium.ingest.review.items import (
    FILE,
    FINAL_RECORD,
    NO_ORIGINAL,
    NOT_RECORDED,
    PARTLY_CONVERTED,
    Finding,
)
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.clock import wall_ms

LATE_PRELIMINARY: Final = (
    "A preliminary result that is critical, or could be, arrived after the same result had become final or had been "
    "cancelled. It did not change the chart. Ask the sender which version is right, and then discard this item."
)
KEPT_OUT_RESULT: Final = (
    "A result that is critical, or could be, has the identity of an erased record, so it is not in the chart. Check it "
    "in the sender's system, and then discard this item."
)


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


def hold_skipped_results(
    database: Database, source: str, patient: bytes, skipped_results: Sequence[SkippedResult]
) -> None:
    """Show clinicians the skipped results that need a person. This behaves like `hold_unresolved`."""
    from consilium.ingest.review.held_results import held_results  # Most imports need no converter.

    for raw_result, final_record_id in skipped_results:
        if results := held_results(raw_result, FILE, NOT_RECORDED, database.config, wall_ms()):
            notice = Finding(
                b"late preliminary " + hashlib.sha256(patient + repr(results).encode()).digest(),
                NOT_RECORDED,
                source,
                "A preliminary result" if final_record_id else "A result",
                NO_ORIGINAL,
                b"",
                message=LATE_PRELIMINARY if final_record_id else KEPT_OUT_RESULT,
                accounts=[patient],
                context={FINAL_RECORD: final_record_id.hex()},
                results=results,
            )
            ReviewQueue(database).hold(notice, is_acknowledged=True)
