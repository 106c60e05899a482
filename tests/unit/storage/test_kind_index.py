"""Searches by kind against a list that is searched from its beginning."""

from unittest import mock

import pytest
from hypothesis import given, strategies as st

from consilium.ledger.execution import Event
from consilium.node.stores import event_indexing, event_search
from consilium.node.stores.event_search import Query
from consilium.storage import kind_index, schema
from consilium.storage.events import EVENTS_PER_ROW, Place, event_writes
from consilium.storage.kv import MemoryKV
from tests.unit.storage.chain_fixtures import Run

ADA, BEN = b"a" * 16, b"b" * 16
KINDS = ["test.rare", "test.rare_too", "test.common"]
BEFORE_ALL = Place(-1, -1)


def event(kind, *subjects):
    return Event(kind, list(subjects), bytes(32), 0, 0, b"")


def store_of(heights, mark):
    store = MemoryKV()
    for height, events in enumerate(heights):
        index_writes = kind_index.height_writes(height, events) if height < mark else []
        store.write([*event_writes(height, events), *index_writes], sync=False)
    return store


def all_found(store, query, tip_height, after=BEFORE_ALL, limit=1_000):
    found = []
    while after is not None:
        page, after = event_search.search(
            store, query, after, limit, kind_index.indexed_below(store), tip_height
        )
        assert len(page) <= limit
        found += page
    return found


events = st.builds(
    lambda kind, subjects: event(kind, *subjects),
    st.sampled_from(KINDS),
    st.sampled_from([(ADA,), (BEN,), (ADA, BEN)]),
)
runs = st.tuples(events, st.sampled_from([1, 1, 2, EVENTS_PER_ROW + 1]))
blocks = st.lists(runs, max_size=3).map(lambda runs: [one for one, count in runs for _ in range(count)])
queries = st.builds(Query, st.sets(st.sampled_from(KINDS)), st.sampled_from([None, ADA]), st.booleans())


@given(
    st.lists(blocks, min_size=1, max_size=12),
    queries,
    st.builds(Place, st.integers(-1, 6), st.integers(-1, 40)),
    st.integers(0, 12),
    st.sampled_from([1, 7, 1_000]),
)
def test_a_search_matches_a_list_at_every_stage_of_the_index(heights, query, after, mark, limit):
    tip_height = len(heights) - 2  # The last height is still being committed.
    expected = [
        (Place(height, index), one)
        for height, block in enumerate(heights[:-1])
        for index, one in enumerate(block)
        if Place(height, index) > after
        and one.kind in query.kinds
        and query.subject in (None, *one.subjects)
        and (len(one.subjects) == 1 or not query.has_single_subject)
    ]
    store = store_of(heights, mark)
    with (
        mock.patch.object(event_indexing, "CATCH_UP_EVENTS", 30),
        mock.patch.multiple(event_search, SCANNED_EVENTS_MAX=20, MISSES_MAX=2),
    ):
        assert all_found(store, query, tip_height, after, limit) == expected
        while (mark := kind_index.indexed_below(store)) <= tip_height:
            store.write(event_indexing.catch_up_writes(store, mark, tip_height)[0], sync=False)
            assert all_found(store, query, tip_height, after, limit) == expected


@pytest.mark.parametrize("subject", [None, ADA])
def test_a_rare_kind_costs_the_same_rows_with_ten_times_the_history(subject):
    def rows_read(height_count):
        common = [[event("test.common", ADA)] * 40] * height_count
        heights = [*common, [event("test.rare", ADA)], *common]
        store, rows = store_of(heights, len(heights)), []
        counting = mock.Mock(
            get=lambda key: rows.append(key) or store.get(key),
            iterate=lambda *prefix, **bounds: (
                rows.append(row) or row for row in store.iterate(*prefix, **bounds)
            ),
        )
        assert len(all_found(counting, Query(["test.rare"], subject), len(heights) - 1)) == 1
        return len(rows)

    assert rows_read(10) == rows_read(100)


def test_a_store_without_the_index_builds_it_across_commits_and_restarts(monkeypatch):
    monkeypatch.setattr(event_indexing, "CATCH_UP_EVENTS", 1)
    store = MemoryKV()
    run = Run(store)
    run.add_many(6)
    index_keys = [schema.KINDS_INDEXED, *(key for key, _ in store.iterate(schema.KIND))]
    store.write([(key, None) for key in index_keys], sync=True)
    for _ in range(2):
        run.chain = run.open()
        assert run.chain.index_kinds(event_indexing.catch_up_writes)
        run.add_many(1)
    while run.chain.index_kinds(event_indexing.catch_up_writes):
        pass
    run.add_many(1)
    assert kind_index.indexed_below(store) == run.chain.tip.height + 1
    everything = run.chain.events(BEFORE_ALL, 1_000)
    query = Query({one.kind for _, one in everything})
    assert event_search.find_events(run.chain, query, BEFORE_ALL, 1_000) == (everything, None)
