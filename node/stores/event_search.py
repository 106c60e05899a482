"""Search the chain's events by kind. `storage.kind_index` describes the index."""

from __future__ import annotations

import bisect
import heapq
import itertools
from collections.abc import Collection, Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Final, NamedTuple

from consilium.ledger.execution import Event
from consilium.storage import events as event_log, schema
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, EVENTS_PER_ROW, Place
from consilium.storage.kv import KeyValueReader

SCANNED_EVENTS_MAX: Final = 10_000
"""The events that one call of `search` examines, at the end of a height."""
MISSES_MAX: Final = 4
"""After this many of a subject's heights without a match, a search skips to the next height that has the kind."""


class Query(NamedTuple):
    """The events of some kinds, optionally only those about a subject, or only those with no second subject."""

    kinds: Collection[str]
    subject: bytes | None = None
    has_single_subject: bool = False


class EventMatches(NamedTuple):
    """Matching events, and the cursor from which to search on, which is None at the tip."""

    events: list[tuple[Place, Event]]
    resume_after: Place | None


def find_events(chain: ChainStore, query: Query, after: Place, limit: int) -> EventMatches:
    """Search for events after a cursor, with bounded work. This blocks, and raises like `chain.events`."""
    store, mark = chain.event_index(after)
    return search(store, query, after, limit, mark, chain.tip.height)


def search(
    store: KeyValueReader, query: Query, after: Place, limit: int, mark: int, tip_height: int
) -> EventMatches:
    """Return up to `limit` matching events after a cursor. The index covers the heights below `mark`."""
    found: list[tuple[Place, Event]] = []
    kind_prefixes, scanned_count = event_log.kind_prefixes(query.kinds), 0
    searcher = _Searcher(store, query, after, min(mark, tip_height + 1))
    for height, indexed_events in searcher.heights():
        if height > tip_height:
            break
        for index, raw in indexed_events:
            scanned_count += 1
            if not raw.startswith(kind_prefixes) or (place := Place(height, index)) <= after:
                continue
            event = event_log.decode_event(raw)
            if len(event.subjects) == 1 or not query.has_single_subject:
                found.append((place, event))
                searcher.misses = 0
                if len(found) >= limit:
                    return EventMatches(found, place)
        if (scanned_count := scanned_count + 1) >= SCANNED_EVENTS_MAX:
            return EventMatches(found, Place(height, EVENT_INDEX_LAST))
    return EventMatches(found, None)


class _Searcher:
    """Chooses the events that one search examines."""

    def __init__(self, store: KeyValueReader, query: Query, after: Place, mark: int) -> None:
        self._store, self._subject, self._after, self._mark = store, query.subject, after, mark
        flags = (True,) if query.has_single_subject else (True, False)
        self._prefixes = [schema.kind_prefix(kind, flag) for kind in {*query.kinds} for flag in flags]
        self.misses = 0
        """The subject's heights since the last match."""

    def heights(self) -> Iterator[tuple[int, Iterable[tuple[int, bytes]]]]:
        """Yield ascending heights, each with the indexes and bytes of the events that may match."""
        first_height = max(0, self._after.height + (self._after.index >= EVENT_INDEX_LAST))
        if self._subject is not None:
            for height, indexes in self._of_subject(schema.SUBJECT + self._subject, first_height):
                yield height, self._events_at(height, indexes)
            return
        rows = heapq.merge(*(self._kind_rows(prefix, first_height) for prefix in self._prefixes))
        for height, rows_of_height in itertools.groupby(rows, itemgetter(0)):
            indexes = sorted(index for _, row in rows_of_height for index in event_log.indexes_in(row))
            yield height, self._events_at(height, indexes)
        for height, raw_events in event_log.raw_heights(self._store, max(first_height, self._mark)):
            yield height, enumerate(raw_events)

    def _events_at(self, height: int, indexes: Sequence[int]) -> Iterator[tuple[int, bytes]]:
        start = bisect.bisect(indexes, self._after.index) if height == self._after.height else 0
        return event_log.raw_events_at(self._store, height, indexes[start:])

    def _of_subject(self, prefix: bytes, first_height: int) -> Iterator[tuple[int, Sequence[int]]]:
        while True:
            for height, row in event_log.index_rows(self._store, prefix, first_height):
                indexes = event_log.indexes_in(row)
                if len(indexes) > EVENTS_PER_ROW and height < self._mark:
                    indexes = sorted(self._indexes_at(height).intersection(indexes))
                self.misses += 1
                yield height, indexes
                if self.misses >= MISSES_MAX and height + 1 < self._mark:
                    first_height, self.misses = self._next_height(height + 1), 0
                    break
            else:
                return

    def _kind_rows(self, prefix: bytes, first_height: int) -> Iterator[tuple[int, bytes]]:
        rows = event_log.index_rows(self._store, prefix, first_height)
        return itertools.takewhile(lambda row: row[0] < self._mark, rows)

    def _indexes_at(self, height: int) -> set[int]:
        rows = (self._store.get(schema.at_height(prefix, height)) or b"" for prefix in self._prefixes)
        return {index for row in rows for index in event_log.indexes_in(row)}

    def _next_height(self, first_height: int) -> int:
        """Return the next height that has one of the kinds, or the mark."""
        heights = (
            height
            for prefix in self._prefixes
            for height, _ in event_log.index_rows(self._store, prefix, first_height, limit=1)
        )
        return min((self._mark, *heights))
