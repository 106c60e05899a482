"""Describe review items as JSON, for the commands and the portal."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from consilium.gateway.review import merges
from consilium.ingest.review import items
from consilium.ingest.review.items import Item
from consilium.ingest.review.store import ReviewQueue

SHOWN_BYTES_MAX: Final = 256 * 1024
"""A longer original is shortened in a view. `consilium review show --original` saves all of it."""


def summary(item: Item) -> dict[str, Any]:
    """Return what a list shows of an item."""
    held = item.description
    return {
        "id": item.number,
        "kind": item.kind,
        "state": item.state.value,
        "held_ms": item.held_ms,
        "source": held.source,
        "label": held.label,
        "code": held.code,
        "message": held.message,
        "accounts": [one.hex() for one in held.accounts],
    }


def detailed(queue: ReviewQueue, item: Item, actions: Sequence[str]) -> dict[str, Any]:
    """Return all of an item. This blocks.

    `original` is the text of its latest revision. `is_editable` means that this text is complete and exact.
    """
    held = item.description
    original = queue.original(item.number, held.revision)
    text = original[:SHOWN_BYTES_MAX].decode(errors="replace")
    return summary(item) | {
        "format": held.format,
        "details": msgspec.to_builtins(held.details),
        "identifiers": [[_identifier(one) for one in patient] for patient in held.identifiers],
        "assigned": None if held.assigned is None else held.assigned.hex(),
        "merge": merges.describe(queue, item) if item.kind == items.MERGE else None,
        "revision": held.revision,
        "original": text,
        "original_bytes": len(original),
        "is_editable": text.encode() == original,
        "decisions": msgspec.to_builtins(item.decisions),
        "actions": list(actions),
    }


def _identifier(identifier: dict[str, Any]) -> dict[str, str]:
    return {name: str(identifier.get(name, "")) for name in ("system", "value")}
