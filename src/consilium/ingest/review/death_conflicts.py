"""The review item that opens when staff check in a patient who is recorded as dead."""

from __future__ import annotations

from consilium.database import Database
from consilium.ingest.review.items import DEATH_CONFLICT, NO_ORIGINAL, Finding
from consilium.ingest.review.store import ReviewQueue


def hold_death_conflict(database: Database, patient: bytes, witness: bytes, occasion: bytes) -> None:
    """Open the item, once for each occasion. This blocks, and raises Refused `database.*` or `erasure.erased`."""
    finding = Finding(
        key=b"".join((b"reported alive", patient, occasion)),
        kind=DEATH_CONFLICT,
        source=f"staff {witness.hex()}",
        label="Check-in",
        format=NO_ORIGINAL,
        original=b"",
        message="Staff have checked in a patient who is recorded as dead. Check the identity, and correct the record.",
        accounts=[patient],
    )
    ReviewQueue(database).hold(finding, is_acknowledged=True)
