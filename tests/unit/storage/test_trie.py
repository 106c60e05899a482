"""The trie on disk against one built from nothing: late branches, moves back and forth, and what a crash leaves."""

from __future__ import annotations

import random
from contextlib import closing
from functools import cache

import msgspec
import pytest

from consilium.ledger import trie_nodes, trie_proof
from consilium.ledger.errors import InvariantBroken
from consilium.ledger.state import Change
from consilium.ledger.trie import prove_hash, root_hash_of
from consilium.ledger.trie_parts import build
from consilium.storage import schema, trie as trie_module
from consilium.storage.bucket_ring import RING_BYTES_MAX, BucketRing
from consilium.storage.dirty_branches import DirtyBranches, DirtySnapshot
from consilium.storage.kv import MemoryKV
from consilium.storage.state import NODE_CACHE_BYTES, StateStore
from consilium.storage.trie import OLD_BUCKETS_PER_COMMIT
from tests.support.compiled_path import in_python, needs_compiled

HEIGHTS = 90
EXPECTED_ROOTS: dict[int, bytes] = {}
"""The root of each state that was built from scratch. Most tests go through the same states."""


@cache
def hashed(entry: tuple[bytes, bytes]) -> tuple[bytes, bytes]:
    return trie_proof.key_hash(entry[0]), trie_proof.value_hash(entry[1])


class History:
    """A state under random changes, large enough for two levels of branches; with what every height held."""

    def __init__(
        self, seed: int, proof_heights: int = 512, cache_bytes: int = NODE_CACHE_BYTES, ring=None
    ) -> None:
        self.ring = ring
        self.store = MemoryKV()
        self.cache_bytes = cache_bytes
        self.proof_heights = proof_heights
        self.state = self.opened()
        self.draw = random.Random(seed)
        self.values: list[dict[bytes, bytes]] = []

    def opened(self, store: MemoryKV | None = None) -> StateStore:
        return StateStore(
            store or self.store,
            proof_heights=self.proof_heights,
            node_cache_bytes=self.cache_bytes,
            ring=self.ring,
        )

    def add(self, count: int, deleted: float = 0.3, reopen: bool = False) -> None:
        if reopen:
            self.state = self.opened()
        values = dict(self.values[-1]) if self.values else {}
        changes: list[Change] = []
        for number in self.draw.sample(range(900), count):
            key = b"key %d" % number
            value = b"%d" % self.draw.randrange(10**6)
            if self.draw.random() < deleted:
                values.pop(key, None)
                changes.append((key, None))
            else:
                values[key] = value
                changes.append((key, value))
        update = self.state.prepare(changes)
        self.store.write(self.state.writes(len(self.values), changes, update), sync=True)
        self.state.committed(changes, update)
        self.values.append(values)
        assert root_hash_of(update.root) == self.root(-1)

    def pairs(self, height: int) -> list[tuple[bytes, bytes]]:
        values = self.values[height]
        return sorted(map(hashed, values.items()))

    def root(self, height: int) -> bytes:
        fingerprint = hash(frozenset(self.values[height].items()))
        if fingerprint not in EXPECTED_ROOTS:
            pairs = self.pairs(height)
            EXPECTED_ROOTS[fingerprint] = build(pairs, b"")[0].hash if pairs else trie_proof.EMPTY_STATE_ROOT
        return EXPECTED_ROOTS[fingerprint]


def history(
    seed: int = 1, proof_heights: int = 512, cache_bytes: int = NODE_CACHE_BYTES, ring=None
) -> History:
    made = History(seed, proof_heights, cache_bytes, ring)
    made.add(800, deleted=0)
    for number in range(HEIGHTS - 1):
        # Now and then most of it goes, so that branches collapse, and comes again.
        heavy = number % 30
        made.add(
            {20: 700, 25: 800}.get(heavy, 1 + number % 9),
            deleted={20: 0.97, 25: 0.05}.get(heavy, 0.3),
            reopen=number % 17 == 3,
        )
    return made


@pytest.mark.integration
def test_every_height_can_be_proved_while_branches_are_unwritten() -> None:
    made = history()
    assert made.state.dirty_branches.branches
    for state in (made.state, made.opened()):
        for height in (0, 1, 19, 20, 21, 25, 26, 50, HEIGHTS - 2, HEIGHTS - 1):
            root = made.root(height)
            for number in (*range(0, 900, 61), 10**6):
                key = b"key %d" % number
                value, proof = state.prove(key, height)
                assert value == made.values[height].get(key)
                assert trie_proof.verify_state(root, key, value, proof)


def test_dirty_and_stored_branches_form_the_trie_and_are_flushed_in_time() -> None:
    made = history()
    whole = dict(build(made.pairs(-1), b"")[1])
    rows = {key[1:]: trie_nodes.BRANCH_HEAD + row for key, row in made.store.iterate(schema.BRANCH)}
    assert rows != whole
    waiting = made.state.dirty_branches.branches
    stand = {**rows, **waiting}
    assert {key: node for key, node in stand.items() if node is not None} == whole
    for _ in range(schema.BRANCH_HEIGHTS_MAX):
        made.add(0)
    assert not made.state.dirty_branches.branches
    assert {key[1:]: trie_nodes.BRANCH_HEAD + row for key, row in made.store.iterate(schema.BRANCH)} == whole


@pytest.mark.integration
def test_dirty_branches_are_recovered_at_startup() -> None:
    made = history(seed=2)
    opened = made.opened()
    before, after = made.state.dirty_branches, opened.dirty_branches
    assert after.height == before.height
    assert before.branches.items() <= after.branches.items()  # it also finds some that were written since
    whole = dict(build(made.pairs(-1), b"")[1])
    assert {key: node for key, node in after.branches.items() if node is not None}.items() <= whole.items()
    # Fewer heights are kept than branches may wait, or were when it was written.
    for kept in (1, 3):
        short = history(seed=3, proof_heights=kept)
        short.proof_heights = 512
        short.add(30, reopen=True)
        whole = dict(build(short.pairs(-1), b"")[1])
        stand = {
            **{key[1:]: trie_nodes.BRANCH_HEAD + row for key, row in short.store.iterate(schema.BRANCH)},
            **short.state.dirty_branches.branches,
        }
        assert {key: node for key, node in stand.items() if node is not None} == whole


def test_the_number_of_dirty_branches_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.storage.dirty_branches.WAITING_BRANCHES_MAX", 5)
    made = History(4)
    made.add(800, deleted=0)
    for count in (3, 700, 2, 300):
        made.add(count)
        assert len(made.state.dirty_branches.branches) <= 5


def test_dirty_branches_are_flushed_at_the_same_heights_as_in_the_first_release() -> None:
    """Or one could wait for longer than a start looks back, across an upgrade."""
    places = [b"\x00", b"\x01\x30", b"\x02\x35", b"\x03\x36\x70", b"\x04\x37\x71", b"\x05\x37\x72\x10"]
    waiting = DirtyBranches(schema.BRANCH_HEIGHTS_MAX, DirtySnapshot(63, dict.fromkeys(places, b"branch")))
    written = {}
    for height in range(64, 128):
        written |= dict.fromkeys(waiting.due(height, {}), height)
        waiting.committed(height, {})
    assert [written[place] for place in places] == [64, 64, 104, 112, 120, 80]


def test_proofs_are_valid_with_a_stale_view_of_the_dirty_branches() -> None:
    """What waits is asked for before the snapshot is taken; a commit may come in between, or be half told."""
    made = history(seed=5)
    stale = made.state.dirty_branches
    for _ in range(3):
        made.add(40)
    with made.store.snapshot() as snapshot:
        for height in range(HEIGHTS - 3, HEIGHTS + 3):
            nodes = made.state.trie_at(height, snapshot, stale)
            root = made.state.root_at(height, snapshot)
            for number in range(0, 900, 97):
                path = trie_proof.key_hash(b"key %d" % number)
                value = made.values[height].get(b"key %d" % number)
                hashed = None if value is None else trie_proof.value_hash(value)
                proof = prove_hash(nodes, root, path)
                assert trie_proof.verify_state_hashes(made.root(height), path, hashed, proof)


def test_a_proof_for_an_old_height_loads_only_the_changes_on_its_path() -> None:
    """Anybody may ask for one, of hundreds of blocks ago, each of which may have changed thousands of places."""
    made = history(seed=6)
    path = trie_proof.key_hash(b"key 1")
    with made.store.snapshot() as snapshot:
        whole = made.state.trie_at(0, snapshot, made.state.dirty_branches)
        along = made.state.trie_at(0, snapshot, made.state.dirty_branches, path)
        ref = made.state.root_at(0, snapshot)
        assert prove_hash(along, ref, path) == prove_hash(whole, ref, path)
    held = [len(moves) for moves in along._moves_to_revert]
    assert 0 < sum(held) < sum(map(len, whole._moves_to_revert)) // 4
    assert max(held) <= 3 * 16  # the trie has two levels of branches, and now and then a third


def test_a_missing_trie_change_log_entry_or_branch_row_is_detected_at_startup() -> None:
    made = history(seed=6)
    values = dict(made.store.iterate(b""))
    tip = schema.at_height(schema.MOVES, HEIGHTS - 1)
    moves = msgspec.msgpack.decode(values[tip])
    deepest = max(moves, key=len)
    less = {key: move for key, move in moves.items() if key != deepest}
    with pytest.raises(InvariantBroken, match="does not fit"):
        made.opened(MemoryKV({**values, tip: msgspec.msgpack.encode(less)}))
    short = History(8)
    short.add(800, deleted=0)
    short.add(3)
    gone = dict(short.store.iterate(b""))
    del gone[schema.BRANCH + trie_nodes.ROOT_KEY]
    with pytest.raises(InvariantBroken, match="does not fit"):
        made.opened(MemoryKV(gone))


def test_a_bucket_or_branch_without_its_rows_halts_the_node() -> None:
    made = history(seed=7)
    trie = made.opened(MemoryKV(dict(made.store.iterate(b""))))._trie
    absent = trie_nodes.node_key(20, bytes(32))
    with pytest.raises(InvariantBroken, match="no rows"):
        trie.bucket(absent)
    with pytest.raises(InvariantBroken, match="not in the store"):
        trie.branch(absent)


@pytest.mark.parametrize("depth", [0, 1, 2, 7, 8, 63, 64])
def test_a_bucket_is_built_only_from_the_rows_in_its_key_range(depth: int) -> None:
    draw = random.Random(depth)
    path = draw.randbytes(32)
    nibbles = path.hex()
    rows: dict[bytes, bytes] = {}
    for near in range(64):
        # Others that leave the path at each place, above and below it.
        other = nibbles[:near] + f"{(int(nibbles[near], 16) + 1) % 16:x}" + draw.randbytes(32).hex()
        rows[bytes.fromhex(other[:64])] = b"%d" % near
    rows[path] = b"own"
    store = MemoryKV({schema.STATE + one: schema.state_row(b"k", value) for one, value in rows.items()})
    inside = {one: value for one, value in rows.items() if one.hex()[:depth] == nibbles[:depth]}
    expected = b"".join(one + trie_proof.value_hash(inside[one]) for one in sorted(inside))
    bucket = StateStore(store)._trie.bucket(trie_nodes.node_key(depth, path))
    assert bucket == trie_nodes.BUCKET_HEAD + expected


SMALL_CACHE_BYTES = 60_000
"""Holds some of the buckets of a history, and not all."""


@pytest.fixture
def ring(tmp_path):
    with closing(BucketRing(tmp_path)) as made:
        yield made


def test_no_bucket_is_written_while_all_buckets_fit_in_the_cache(ring) -> None:
    history(ring=ring)
    assert ring._file is None


@pytest.mark.integration
@pytest.mark.parametrize("ring_bytes", [0, 50_000, RING_BYTES_MAX])
def test_a_state_larger_than_the_cache_has_the_same_roots_and_proofs(tmp_path, ring_bytes) -> None:
    """`History.add` holds every root against the twin's."""
    with closing(BucketRing(tmp_path, ring_bytes)) as ring:
        made = history(cache_bytes=SMALL_CACHE_BYTES, ring=ring)
        assert (ring._file is not None) == bool(ring_bytes)
    assert not list(made.store.iterate(schema.BUCKET))
    for height in (1, 20, 25, 50, HEIGHTS - 1):
        for number in range(0, 900, 91):
            key = b"key %d" % number
            value, proof = made.state.prove(key, height)
            assert value == made.values[height].get(key)
            assert trie_proof.verify_state(made.root(height), key, value, proof)


def test_an_evicted_bucket_is_read_from_the_disk_ring_buffer_instead_of_being_rebuilt(
    ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = history(cache_bytes=SMALL_CACHE_BYTES, ring=ring)
    for _ in range(2):
        made.add(800, deleted=0)  # every bucket is in the cache or in the ring now
    scanned: list[bytes] = []
    scan = trie_module._bucket_in

    def counted(source: object, key: bytes, before: object) -> bytes:
        scanned.append(key)
        return scan(source, key, before)  # type: ignore[arg-type]

    monkeypatch.setattr(trie_module, "_bucket_in", counted)
    made.add(300)
    assert not scanned
    ring.close()
    made.add(300)
    assert len(scanned) > 30


def test_the_bucket_ring_buffer_is_refilled_in_row_order_after_a_restart(ring, monkeypatch) -> None:
    made = history(cache_bytes=SMALL_CACHE_BYTES, ring=ring)
    made.add(900, deleted=0)
    ring.close()
    made.add(0, reopen=True)
    monkeypatch.setattr(trie_module, "_bucket_in", None)
    made.add(300)


def test_warming_the_ring_in_small_batches_loses_no_bucket(ring, monkeypatch) -> None:
    made = history(cache_bytes=SMALL_CACHE_BYTES, ring=ring)
    made.add(900, deleted=0)
    ring.close()
    made.state = made.opened()
    while not made.state.is_warm:
        made.state.preload(7)
    monkeypatch.setattr(trie_module, "_bucket_in", None)
    made.add(900)


def test_applying_a_block_makes_no_point_lookup_of_state_or_branch_rows(ring) -> None:
    made, asked = history(cache_bytes=SMALL_CACHE_BYTES, ring=ring), set()

    class Watched(MemoryKV):
        def get(self, key):
            asked.add(key[:1])
            return super().get(key)

    rows, made.store = list(made.store.iterate(b"")), Watched()
    made.store.write(rows, sync=True)
    made.add(300, reopen=True)
    assert schema.ROOT in asked
    assert not asked & {schema.STATE, schema.BRANCH}


def test_stale_and_damaged_buckets_in_the_ring_are_ignored(ring) -> None:
    made = history(cache_bytes=SMALL_CACHE_BYTES, ring=ring)
    made.add(800, deleted=0)
    places = {trie_nodes.node_key(depth, path) for path, _ in made.pairs(-1) for depth in (1, 2)}
    old = {key: node for key in sorted(places) if (node := ring.get(key))}
    assert len(old) > 100
    for number in range(12):
        made.add(200, reopen=number % 3 == 0)
        others = list(old.values())
        ring.put_all(
            {
                key: made.draw.choice([node, node[:-1], bytes(len(node)), b"", made.draw.choice(others)])
                for key, node in old.items()
            }
        )
    assert made.state.root == made.opened().root


def test_the_first_releases_bucket_rows_are_deleted_a_few_per_commit() -> None:
    made = history()
    rows = [(schema.BUCKET + number.to_bytes(3), b"old") for number in range(OLD_BUCKETS_PER_COMMIT + 5)]
    made.store.write(rows, sync=True)
    made.add(3, reopen=True)
    assert len(list(made.store.iterate(schema.BUCKET))) == 5
    made.add(3)
    assert not list(made.store.iterate(schema.BUCKET))


@needs_compiled
def test_the_compiled_and_python_implementations_store_the_same_rows() -> None:
    with in_python():
        plain = history()
    assert list(history().store.iterate(b"")) == list(plain.store.iterate(b""))
