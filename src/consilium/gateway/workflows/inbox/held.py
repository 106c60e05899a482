"""Load the content of an inbox item whose results wait in the review queue."""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.database.inbox import Item, Part
from consilium.formats.fhir.display import join
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused

ERASED: Final = (
    "The message that held this result was erased or cannot be read. Ask the laboratory whom it concerned"
)


class HeldContent(NamedTuple):
    """An item's results, and the accounts of all the patients whom they may concern."""

    parts: list[Part]
    accounts: set[bytes]


def held_content(review: ReviewQueue, item: Item) -> HeldContent:
    """Return what an item shows. No classifier has seen the results, so they count as sensitive. This blocks."""
    (placeholder,) = item.parts
    try:
        review_item = review.get(item.review_item)
    except Refused as refusal:
        if refusal.code not in ("review.unknown_item", "database.erased", "database.damaged"):
            raise
        return HeldContent([replace(placeholder, title=ERASED)], set())
    if review_item.description.code == "erasure.erased" and not review_item.description.results:
        return HeldContent([replace(placeholder, title=ERASED)], set())
    parts = [
        Part(
            join([result.patient, result.title], ": "),
            resource_type="Observation",
            value=result.value,
            time_ms=result.time_ms,
            flag=result.flag,
            is_critical=result.is_critical,
            is_sensitive=True,
            change=placeholder.change,
            is_unclear=not result.is_critical,
        )
        for result in review_item.description.results
    ]
    return HeldContent(parts or [placeholder], review.accounts_of(review_item))
