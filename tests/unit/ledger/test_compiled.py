"""Each compiled loop against its twin in Python: the same bytes in the same order, and the same refusals."""

from __future__ import annotations

import random
import sys
from types import SimpleNamespace

import pytest
from hypothesis import given, settings, strategies as st

from consilium.ledger import compiled, merkle, trie, trie_nodes
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import InvariantBroken
from tests.support.compiled_path import in_python, needs_compiled
from tests.unit.ledger.trie_fixtures import Nodes

TAG = Tag("consilium/test/1")


def both(work):
    """What `work` gives or raises, which is the same on either path."""

    def outcome():
        try:
            return work()
        except (InvariantBroken, ValueError, LookupError) as error:
            return type(error), str(error)

    with in_python():
        expected = outcome()
    assert repr(outcome()) == repr(expected)  # which has the order of dicts
    return expected


def path_near(draw: random.Random, stems: list[bytes]) -> bytes:
    """Keys that share their beginning make deep tries of few keys."""
    stem = draw.choice(stems)
    return stem + draw.randbytes(32 - len(stem))


def block(draw: random.Random, stems: list[bytes], held: dict[bytes, bytes]) -> dict[bytes, bytes | None]:
    changes = {path_near(draw, stems): draw.randbytes(32) for _ in range(draw.choice([0, 1, 5, 30, 200]))}
    changes[path_near(draw, stems)] = None
    deleted = draw.choice([0, 0.1, 0.6, 1])
    for path in draw.sample(sorted(held), round(len(held) * draw.choice([0.02, 0.3, 1]))):
        changes[path] = None if draw.random() < deleted else draw.choice([held[path], draw.randbytes(32)])
    return changes


def test_an_extension_with_another_interface_version_is_ignored(monkeypatch) -> None:
    fitting, other = (SimpleNamespace(INTERFACE=compiled.INTERFACE + more) for more in (0, 1))
    for module, found in ((fitting, fitting), (other, None), (None, None)):
        monkeypatch.setitem(sys.modules, "consilium.ledger._native", module)
        monkeypatch.setattr("consilium.ledger._native", module, raising=False)
        assert compiled._load_extension() is found


def test_the_obsolete_consilium_compiled_package_is_not_loaded_as_the_extension(monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "consilium.ledger._native", None)
    monkeypatch.setitem(sys.modules, "consilium_compiled", SimpleNamespace(INTERFACE=compiled.INTERFACE))
    assert compiled._load_extension() is None


@needs_compiled
@given(st.lists(st.none() | st.binary(max_size=300), max_size=70))
def test_native_digests_and_roots_match_python(parts) -> None:
    leaves = [part for part in parts if part is not None]
    assert both(lambda: TAG.digests(parts)) == [None if one is None else TAG.digest(one) for one in parts]
    assert both(lambda: list(map(TAG.digest_of, leaves))) == list(map(TAG.digest, leaves))
    both(lambda: merkle.merkle_root(leaves))


@pytest.mark.integration
@needs_compiled
@settings(max_examples=60)
@given(st.integers())
def test_native_trie_updates_match_python_without_falling_back(seed) -> None:
    draw, nodes, held = random.Random(seed), Nodes(), {}
    stems = [draw.randbytes(draw.choice([0, 1, 2, 7, 31])) for _ in range(3)]
    for _ in range(10):
        changes = block(draw, stems, held)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(trie, "_Pass", None)
            update = trie.apply_hashes(nodes, nodes.root, changes.items())
        with in_python():
            assert repr(update) == repr(trie.apply_hashes(nodes, nodes.root, changes.items()))
        nodes.take(update)
        held = {path: value for path, value in {**held, **changes}.items() if value is not None}


@pytest.mark.integration
@needs_compiled
@settings(max_examples=300)
@given(st.integers())
def test_damaged_nodes_give_the_same_result_natively_and_in_python(seed) -> None:
    draw, nodes = random.Random(seed), Nodes()
    held = {draw.randbytes(32): draw.randbytes(32) for _ in range(draw.choice([10, 60, 500]))}
    nodes.take(trie.apply_hashes(nodes, None, held.items()))
    kept = draw.choice([nodes.branches or nodes.buckets, nodes.buckets])
    key = draw.choice(sorted(kept))
    node = kept.pop(key)
    at = draw.choice([draw.randrange(len(node)), trie_nodes.BITMAP_AT, len(node) - 1])
    flipped = node[:at] + bytes([node[at] ^ 1 << draw.randrange(8)]) + node[at + 1 :]
    damaged = draw.choice([flipped, flipped, node[:at], node + node[at:], draw.randbytes(len(node)), None])
    if damaged is not None:
        kept[key] = damaged
    changes = block(draw, [b""], held)
    both(lambda: trie.apply_hashes(nodes, nodes.root, changes.items()))


@needs_compiled
@given(
    st.lists(st.tuples(st.binary(min_size=30, max_size=33), st.none() | st.binary(max_size=33)), max_size=30)
)
def test_unsorted_or_wrong_length_keys_give_the_same_result_natively_and_in_python(changes) -> None:
    both(lambda: trie.apply_sorted(Nodes(), None, [key for key, _ in changes], [one for _, one in changes]))
