"""The index of events by kind, with which a search for rare events costs only as much as its matches.

Each kind has one row for each height at which it occurs. The index covers the heights below a stored mark. A commit
extends it if it is up to date. Otherwise, as in a store that an earlier release wrote, the node extends it in
steps, and searches scan the heights from the mark on. The index is local, and earlier releases ignore its rows.

Events with a single subject have rows of their own. That separates the few enrolments of institutions, which have no
sponsor, from those of all patients.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Iterable

from consilium.ledger.execution import Event
from consilium.storage import schema
from consilium.storage.kv import KeyValueReader, Write


def indexed_below(store: KeyValueReader) -> int:
    """Return the lowest height that the index does not cover."""
    return int.from_bytes(store.get(schema.KINDS_INDEXED) or b"", "big")


def height_writes(height: int, events: Iterable[Event]) -> list[Write]:
    """Return the writes that add the next height to the index."""
    return [*index_writes(height, events), (schema.KINDS_INDEXED, (height + 1).to_bytes(8, "big"))]


def index_writes(height: int, events: Iterable[Event]) -> list[Write]:
    """Return the index rows of a height, without moving the mark."""
    indexes_by_kind: defaultdict[tuple[str, bool], list[int]] = defaultdict(list)
    for index, event in enumerate(events):
        indexes_by_kind[event.kind, len(event.subjects) == 1].append(index)
    return [
        (schema.at_height(schema.kind_prefix(*kind), height), struct.pack(f">{len(indexes)}I", *indexes))
        for kind, indexes in indexes_by_kind.items()
    ]
