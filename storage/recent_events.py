"""The events of the newest heights, in memory, for the services that follow the chain.

Several services read every new event, and most of them want only rare kinds. Reading and decoding the same rows for
each would cost a node more than verifying the signatures.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import compress
from operator import attrgetter
from typing import Final, NamedTuple

from consilium.ledger.execution import Event
from consilium.storage.events import EVENTS_READ_MAX, Place

RECENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""The cache's size limit, enough for a few seconds of events at full load. Slower services read the store."""
OVERHEAD_BYTES: Final = 320
"""Python's approximate memory overhead for an event or a height."""


class _Height(NamedTuple):
    events: Sequence[Event]
    kinds: list[str]
    distinct_kinds: frozenset[str]
    size_bytes: int


class RecentEvents:
    """The events of consecutive heights. One thread adds heights, and any thread may read."""

    def __init__(self, bytes_max: int = RECENT_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._heights: dict[int, _Height] = {}

    def add(self, height: int, events: Sequence[Event]) -> None:
        """Add the next height, and drop the oldest ones that no longer fit."""
        kinds = list(map(attrgetter("kind"), events))
        size_bytes = sum(map(len, map(attrgetter("data"), events))) + (len(events) + 1) * OVERHEAD_BYTES
        self._heights[height] = _Height(events, kinds, frozenset(kinds), size_bytes)
        self._bytes += size_bytes
        while self._bytes > self._bytes_max:
            self._bytes -= self._heights.pop(height + 1 - len(self._heights)).size_bytes

    def page(self, after: Place, limit: int, tip_height: int) -> list[tuple[Place, Event]] | None:
        """Return the same result as `events.read_events`, or None if a required height is not in memory."""
        positioned_events: list[tuple[Place, Event]] = []
        limit = min(limit, EVENTS_READ_MAX)
        for height in range(after.height, tip_height + 1):
            if (cached_height := self._heights.get(height)) is None:
                return None
            first_index = after.index + 1 if height == after.height else 0
            events = cached_height.events[first_index : first_index + limit - len(positioned_events)]
            positioned_events += [
                (Place(height, index), event) for index, event in enumerate(events, first_index)
            ]
        return positioned_events

    def of_kinds(
        self, after: Place, limit: int, kinds: Iterable[str], tip_height: int
    ) -> tuple[list[Event], Place] | None:
        """Return the same result as `events.read_events_of_kinds`, or None if a required height is not in memory."""
        wanted_kinds, matching_events, last_scanned = frozenset(kinds), list[Event](), after
        remaining_count, first_index = min(limit, EVENTS_READ_MAX), after.index + 1
        for height in range(after.height, tip_height + 1):
            cached_height = self._heights.get(height)
            if cached_height is None:
                return None
            end_index = min(len(cached_height.events), first_index + remaining_count)
            if end_index > first_index:
                if not wanted_kinds.isdisjoint(cached_height.distinct_kinds):
                    matching_events += compress(
                        cached_height.events[first_index:end_index],
                        map(wanted_kinds.__contains__, cached_height.kinds[first_index:end_index]),
                    )
                last_scanned, remaining_count = (
                    Place(height, end_index - 1),
                    remaining_count - (end_index - first_index),
                )
            if remaining_count <= 0:
                break
            first_index = 0
        return matching_events, last_scanned
