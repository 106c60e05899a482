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
"""This holds a few seconds of events at full load. A service that is further behind reads the store."""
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

    def of_kinds(
        self, after: Place, limit: int, kinds: Iterable[str], tip: int
    ) -> tuple[list[Event], Place] | None:
        """Answer like `events.read_events_of_kinds`, or return None if a height is not in memory."""
        wanted, found, upto = frozenset(kinds), list[Event](), after
        left, first = min(limit, EVENTS_READ_MAX), after.index + 1
        for height in range(after.height, tip + 1):
            held = self._heights.get(height)
            if held is None:
                return None
            end = min(len(held.events), first + left)
            if end > first:
                if not wanted.isdisjoint(held.distinct_kinds):
                    found += compress(held.events[first:end], map(wanted.__contains__, held.kinds[first:end]))
                upto, left = Place(height, end - 1), left - (end - first)
            if left <= 0:
                break
            first = 0
        return found, upto
