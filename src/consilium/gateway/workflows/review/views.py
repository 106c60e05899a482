"""Describe review items as JSON, for the commands and the portal."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from consilium.gateway.workflows.review import merges
from consilium.ingest.review import items, ranking
from consilium.ingest.review.items import Item
from consilium.ingest.review.store import ReviewQueue

SHOWN_BYTES_MAX: Final = 256 * 1024
"""The maximum number of bytes of an item's original message or file that a view shows. `consilium review show
--original` saves all of it.
"""
SHOWN_REPEATS_MAX: Final = 20


def summary(review_item: Item) -> dict[str, Any]:
    """Return the fields of an item that the review list shows."""
    description = review_item.description
    return {
        "id": review_item.number,
        "kind": review_item.kind,
        "state": review_item.state.value,
        "harm": ranking.harm_of(review_item).value,
        "has_critical_result": ranking.has_critical_result(review_item),
        "cause": ranking.cause_of(review_item),
        "held_ms": review_item.held_ms,
        "source": description.source,
        "label": description.label,
        "code": description.code,
        "message": description.message,
        "accounts": [account.hex() for account in description.accounts],
    }


def group_summary(group: ranking.Group) -> dict[str, Any]:
    """Return a group's oldest item, with the number of its items and the ids of the next few."""
    return summary(group.first) | {
        "count": len(group.numbers),
        "repeats": group.numbers[1 : SHOWN_REPEATS_MAX + 1],
    }


def detailed(queue: ReviewQueue, review_item: Item, actions: Sequence[str]) -> dict[str, Any]:
    """Return all the details of an item as JSON. This does blocking I/O.

    `original` is the text of its latest revision. `is_editable` means that this text is complete and exact.
    """
    description = review_item.description
    original = queue.original(review_item.number, description.revision)
    text = original[:SHOWN_BYTES_MAX].decode(errors="replace")
    return summary(review_item) | {
        "format": description.format,
        "details": msgspec.to_builtins(description.details),
        "identifiers": [
            [_identifier(identifier) for identifier in patient_identifiers]
            for patient_identifiers in description.identifiers
        ],
        "assigned": None if description.assigned is None else description.assigned.hex(),
        "merge": merges.describe(queue, review_item) if review_item.kind == items.MERGE else None,
        "record": description.context["record"] if review_item.kind == items.CORRECTION_REQUEST else None,
        "revision": description.revision,
        "original": text,
        "original_bytes": len(original),
        "is_editable": text.encode() == original,
        "decisions": msgspec.to_builtins(review_item.decisions),
        "actions": list(actions),
    }


def _identifier(identifier: dict[str, Any]) -> dict[str, str]:
    return {name: str(identifier.get(name, "")) for name in ("system", "value")}
