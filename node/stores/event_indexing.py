"""Extend the index of events by kind (`storage.kind_index`) to the blocks that were stored without it."""

from __future__ import annotations

from typing import Final

from consilium.storage import events as event_log
from consilium.storage.kind_index import height_writes
from consilium.storage.kv import KeyValueReader, Write

CATCH_UP_EVENTS: Final = 5_000
"""The events after which a step of catching up ends, at the end of a height."""


def catch_up_writes(store: KeyValueReader, first_height: int, tip_height: int) -> tuple[list[Write], int]:
    """Return the writes that index some heights from `first_height` on, and the new mark."""
    writes: list[Write] = []
    event_count = 0
    for height, raw_events in event_log.raw_heights(store, first_height):
        if height > tip_height:
            break
        writes += height_writes(height, map(event_log.decode_event, raw_events))
        if (event_count := event_count + len(raw_events)) >= CATCH_UP_EVENTS:
            return writes, height + 1
    return [*writes, *height_writes(tip_height, ())], tip_height + 1
