"""A store writes the same rows with and without the native extension."""

from __future__ import annotations

import random

import pytest
from hypothesis import given, strategies as st

from consilium.ledger.execution import Event
from consilium.ledger.trie_proof import KEY_TAG
from consilium.storage.changes import sort_changes
from consilium.storage.events import event_writes
from consilium.storage.key_filter import EVERYTHING, KeyFilter, new_key_filter
from consilium.storage.kv import MemoryKV
from consilium.storage.state import StateStore
from tests.compiled_path import in_python, needs_compiled

pytestmark = needs_compiled


def written(node_cache_bytes):
    """Apply insertions, updates and deletions, with a restart. Return the writes, reads and cache sizes."""
    draw, store, seen = random.Random(5), MemoryKV(), []
    keys = [draw.randbytes(draw.choice([1, 17, 128])) for _ in range(1_500)]
    for height in range(14):
        if height % 7 == 0:
            state = StateStore(
                store, proof_heights=8, node_cache_bytes=node_cache_bytes, value_cache_bytes=9_000
            )
        deleted = 0.95 if height in (9, 10, 11) else 0.1
        values = {
            key: None if draw.random() < deleted else draw.randbytes(draw.choice([0, 40, 300]))
            for key in draw.sample(keys, 700 if height % 4 != 3 else 2)
        }
        changes = sorted(values.items())
        update = state.prepare(changes)
        writes = state.writes(height, changes, update)
        store.write(writes, sync=True)
        state.committed(changes, update)
        sizes = state._trie._branches.bytes_held, state._trie._buckets.bytes_held
        seen.append((writes, [state.get(key) for key in keys[::10]], sizes))
    return seen


@pytest.mark.parametrize("node_cache_bytes", [20_000, 10**8])
def test_a_history_writes_the_same_rows_in_the_same_order(node_cache_bytes):
    with in_python():
        expected = written(node_cache_bytes)
    assert written(node_cache_bytes) == expected


def test_a_key_that_is_changed_twice_is_rejected():
    with pytest.raises(ValueError, match="twice"):
        sort_changes([(b"a", b"1"), (b"b", None), (b"a", None)])


SUBJECTS = st.lists(st.sampled_from([bytes([number]) * 16 for number in range(4)]), max_size=4)


@given(st.lists(st.tuples(SUBJECTS | SUBJECTS.map(tuple), st.integers(1, 3)), max_size=20))
def test_events_have_the_same_index(groups):
    """The events of one group share their list of subjects, which may name a subject twice."""
    events = [
        Event("a.b", subjects, bytes(32), 0, 1, b"") for subjects, count in groups for _ in range(count)
    ]
    with in_python():
        expected = event_writes(3, events)
    assert event_writes(3, events) == expected


@given(st.lists(st.sets(st.integers(0, 99)), max_size=4), st.just(EVERYTHING) | st.binary(max_size=33))
def test_the_key_filter_gives_the_same_answers(rounds, upto):
    keys = [b"%d" % number for number in range(100)]
    paths, answers = KEY_TAG.digests(keys), []
    for known in (new_key_filter(8, 64), KeyFilter(8, 64)):
        known.upto = upto
        for numbers in rounds:
            known.note([paths[number] for number in numbers])
        answers.append(
            (known.may_have(paths), [*map(known.lacks, paths)], [*map(known.locate, keys)], known.upto)
        )
    assert answers[0] == answers[1]
