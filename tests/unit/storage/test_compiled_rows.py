"""A store writes the same rows with and without the native extension."""

from __future__ import annotations

import random

import pytest
from hypothesis import given, strategies as st

from consilium.ledger import codec, compiled
from consilium.ledger.execution import Event
from consilium.ledger.trie_nodes import NOTHING, node_key
from consilium.ledger.trie_proof import KEY_TAG
from consilium.storage.changes import sort_changes
from consilium.storage.events import event_writes
from consilium.storage.key_filter import EVERYTHING, KeyFilter, new_key_filter
from consilium.storage.kv import MemoryKV
from consilium.storage.node_cache import NodeCache, new_node_cache
from consilium.storage.state import StateStore
from tests.support.compiled_path import in_python, needs_compiled
from tests.unit.ledger.trie_fixtures import Nodes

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
def test_the_native_and_python_code_write_the_same_rows_in_the_same_order(node_cache_bytes):
    with in_python():
        expected = written(node_cache_bytes)
    assert written(node_cache_bytes) == expected


def test_a_key_that_is_changed_twice_is_rejected():
    with pytest.raises(ValueError, match="twice"):
        sort_changes([(b"a", b"1"), (b"b", None), (b"a", None)])


SUBJECTS = st.lists(st.sampled_from([bytes([number]) * 16 for number in range(4)]), max_size=4)


@given(st.lists(st.tuples(SUBJECTS | SUBJECTS.map(tuple), st.integers(1, 3)), max_size=20))
def test_the_native_and_python_code_build_the_same_event_index(groups):
    """The events of one group share their list of subjects, which may name a subject twice."""
    events = [
        Event("a.b", subjects, bytes(32), 0, 1, b"") for subjects, count in groups for _ in range(count)
    ]
    with in_python():
        expected = event_writes(3, events)
    assert event_writes(3, events) == expected


def test_native_event_encoding_matches_python_at_every_messagepack_boundary():
    numbers = [0, *(2**bits + more for bits in (7, 8, 16, 32) for more in (-1, 0)), 2**63 - 1]
    events = [Event("a.b", [], bytes(32), number, number, b"") for number in numbers]
    events += [Event("é" + "k" * size, [bytes(16)] * 8, bytes(32), 0, 0, b"") for size in (0, 29, 30, 62)]
    events += [
        Event("a.b", [], bytes(32), 0, 0, bytes(size)) for size in (*range(200, 258), 2**16 - 1, 2**16)
    ]
    for count in (15, 16, len(events)):
        assert compiled.loops.event_rows(events[:count], 100)[0] == [
            codec.encode([codec.encode(event) for event in events[:count]])
        ]


@pytest.mark.parametrize("fields", [{"operation": True}, {"time_ms": -1}, {"data": "text"}, {"kind": b"a"}])
def test_an_event_with_an_unusual_field_type_falls_back_to_the_python_encoder(fields):
    regular = {
        "kind": "a.b",
        "subjects": [],
        "transaction": bytes(32),
        "operation": 0,
        "time_ms": 0,
        "data": b"",
    }
    event = Event(**regular | fields)
    assert event_writes(1, [event])[0][1] == codec.encode([codec.encode(event)])


def test_a_trie_update_with_more_than_65535_node_moves_is_encoded_canonically():
    paths = [(number << 239).to_bytes(32) for number in range(2**17)]  # Two keys in each bucket of depth 4.
    *_, moves = compiled.loops.apply_sorted(Nodes(), NOTHING, paths, paths, None)
    assert len(codec.decode(moves, dict[bytes, bytes], len(moves))) == 16 + 16**2 + 16**3 + 16**4


def test_the_native_and_python_node_caches_hold_and_evict_the_same_nodes():
    draw, native, reference = random.Random(3), new_node_cache(), NodeCache()
    places = [node_key(draw.choice([0, 1, 2, 5, 14]), draw.randbytes(32)) for _ in range(60)]
    for _ in range(500):
        nodes = {one: None if draw.random() < 0.4 else draw.randbytes(99) for one in draw.sample(places, 9)}
        limit = draw.choice([10**6] * 20 + [4_000, 1_000, 0])
        found = []
        for cache in (native, reference):
            cache.put_all(nodes)
            found.append(
                ([*cache.evict(limit).items()], [*map(cache.get, places)], cache.bytes_held, len(cache))
            )
        assert found[0] == found[1]


def test_the_native_cache_omits_a_node_below_depth_14():
    cache, place = new_node_cache(), node_key(15, bytes(32))
    cache.put_all({place: b"node"})
    assert (cache.get(place), cache.bytes_held) == (None, 0)


@given(st.lists(st.sets(st.integers(0, 99)), max_size=4), st.just(EVERYTHING) | st.binary(max_size=33))
def test_the_native_and_python_key_filters_give_the_same_answers(rounds, upto):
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


def test_the_key_filter_can_be_read_while_it_receives_new_keys():
    """Iterating over an argument can start a garbage collection, during which a reader's thread may run."""
    known, path, answers = new_key_filter(), KEY_TAG.digest_of(b"a"), []
    known.upto = EVERYTHING

    class Interrupted(list):
        def __iter__(self):
            answers.append(known.locate(b"b"))
            return super().__iter__()

    known.note(Interrupted([path]))
    assert set(answers) == {None}
    assert known.locate(b"a") == path
