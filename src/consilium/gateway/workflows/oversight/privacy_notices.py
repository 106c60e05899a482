"""The open review items that the privacy officer must assess. Her role does not open the review queue."""

from __future__ import annotations

from typing import Any, Final

from consilium.database import Database
from consilium.ingest.review.items import LINK_UNDONE, READ_AFTER_RESTRICTION, READ_BEFORE_SENSITIVE
from consilium.ingest.review.store import ReviewQueue

KINDS: Final = (READ_BEFORE_SENSITIVE, READ_AFTER_RESTRICTION, LINK_UNDONE)
NOTICES_PER_KIND_MAX: Final = 100


def open_notices(database: Database) -> list[dict[str, Any]]:
    """Return the oldest open items of each kind, with the reads that they list. This blocks."""
    queue = ReviewQueue(database)
    return [
        {
            "id": review_item.number,
            "kind": kind,
            "time_ms": review_item.held_ms,
            "patients": [account.hex() for account in review_item.description.accounts],
            "details": review_item.description.details,
        }
        for kind in KINDS
        for review_item in queue.page(kind=kind, limit=NOTICES_PER_KIND_MAX)
    ]
