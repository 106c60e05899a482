"""Read a chain's events in pages for a peer, and turn a peer's pages into writes.

The same request gives the same bytes on every node, so the digests of different nodes can be compared.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

from consilium.ledger import codec
from consilium.storage import kind_index
from consilium.storage.events import STORED_EVENT_BYTES_MAX, Place, decode_event, event_writes, raw_heights
from consilium.storage.kv import KeyValueReader, Write

PAGE_BYTES: Final = 256 * 1024
"""A page ends with the event that reaches this size. All nodes must use the same value."""
EVENT_OVERHEAD_BYTES: Final = 16
PAGE_BYTES_MAX: Final = PAGE_BYTES + STORED_EVENT_BYTES_MAX + 128


class EventPage(codec.Wire, frozen=True):
    """Consecutive encoded events, each with its height. `resume_at` is the next event's height and index, if any."""

    events: list[tuple[codec.Uint, bytes]]
    resume_at: tuple[codec.Uint, codec.Uint] | None


def read_page(store: KeyValueReader, first: Place, last_height: int) -> bytes:
    """Return the encoded page that begins at a position, and has no event above `last_height`."""
    events: list[tuple[int, bytes]] = []
    size_bytes = 0
    for height, raw_events in raw_heights(store, first.height):
        if height > last_height:
            break
        for index in range(first.index if height == first.height else 0, len(raw_events)):
            if size_bytes >= PAGE_BYTES:
                return codec.encode(EventPage(events, (height, index)))
            events.append((height, raw_events[index]))
            size_bytes += len(raw_events[index]) + EVENT_OVERHEAD_BYTES
    return codec.encode(EventPage(events, None))


def page_writes(events: Sequence[tuple[int, bytes]]) -> list[Write]:
    """Return the writes that store and index the events of some whole heights."""
    writes: list[Write] = []
    for height, entries in itertools.groupby(events, lambda entry: entry[0]):
        decoded_events = [decode_event(raw) for _, raw in entries]
        writes += event_writes(height, decoded_events) + kind_index.index_writes(height, decoded_events)
    return writes
