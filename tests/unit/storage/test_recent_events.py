"""The events in memory, compared with those in the store."""

from __future__ import annotations

from hypothesis import given, strategies as st

from consilium.ledger.execution import Event
from consilium.storage.events import EVENT_INDEX_LAST, Place, event_writes, read_events_of_kinds
from consilium.storage.kv import MemoryKV
from consilium.storage.recent_events import OVERHEAD_BYTES, RecentEvents


def events_of(kinds: str) -> list[Event]:
    return [Event(kind, [bytes(16)], bytes(32), 0, number, b"") for number, kind in enumerate(kinds)]


@given(
    st.lists(st.text("abc", max_size=6), min_size=1, max_size=5),
    st.builds(Place, st.integers(0, 5), st.integers(-1, 7) | st.just(EVENT_INDEX_LAST)),
    st.integers(1, 20),
    st.text("abd"),
    st.integers(0, 1),
)
def test_recent_events_returns_the_same_results_as_the_store(
    heights, after, limit, kinds, unpublished
) -> None:
    store, recent, tip = MemoryKV(), RecentEvents(), len(heights) - 1 - unpublished
    for height, events in enumerate(map(events_of, heights)):
        store.write(event_writes(height, events), sync=False)
        recent.add(height, events)
    assert recent.of_kinds(after, limit, kinds, tip) == read_events_of_kinds(store, after, limit, kinds, tip)


def test_recent_events_drops_the_oldest_heights_and_stops_serving_them() -> None:
    recent = RecentEvents(6 * OVERHEAD_BYTES)
    for height in (7, 8, 9):
        recent.add(height, events_of("ab"))
    assert recent.of_kinds(Place(7, -1), 10, "a", 9) is None
    assert recent.of_kinds(Place(8, -1), 10, "a", 9) == (events_of("a") * 2, Place(9, 1))
    recent.add(10, events_of("a" * 6))
    assert recent.of_kinds(Place(10, -1), 10, "a", 10) is None
    recent.add(11, events_of("a"))
    assert recent.of_kinds(Place(11, -1), 10, "a", 11) == (events_of("a"), Place(11, 0))
