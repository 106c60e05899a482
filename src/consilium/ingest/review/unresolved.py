"""Add a notice to the review queue for each change that an import could not apply to exactly one record."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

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
KEPT_OUT_TITLE: Final = "A result that only the sender's system shows"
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

    for raw_result, final_record_id, essence in skipped_results:
        if not (results := held_results(raw_result, FILE, NOT_RECORDED, database.config, wall_ms())):
            continue
        key = b"late preliminary " + hashlib.sha256(patient + repr(results).encode()).digest()
        if essence:  # It may be the erased result with a new comment, so the notice has neither its name nor its value.
            key, most_serious = b"kept out " + essence, results[0]
            results = (replace(most_serious, title=KEPT_OUT_TITLE, value="", flag=""),)
        notice = Finding(
            key,
            NOT_RECORDED,
            source,
            "A result" if essence else "A preliminary result",
            NO_ORIGINAL,
            b"",
            message=KEPT_OUT_RESULT if essence else LATE_PRELIMINARY,
            accounts=[patient],
            context={FINAL_RECORD: final_record_id.hex()},
            results=results,
        )
        ReviewQueue(database).hold(notice, is_acknowledged=True)
