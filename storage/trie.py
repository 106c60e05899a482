"""The state trie on disk. Its inner nodes are *branches*, and its leaf nodes are *buckets* of key and value hashes.

Writing branches used to dominate commit time. Each height now writes one row of *moves*: the old and new hash at
each changed position. Dirty branches stay in memory for up to BRANCH_HEIGHTS_MAX heights
(`storage.dirty_branches`), and are recovered at startup by replaying the moves. Reversing the moves gives the trie
at an earlier height.

Buckets are not stored, because the state rows are in trie order and a short range scan rebuilds one. That scan
touches every LevelDB level, so evicted buckets go to an on-disk ring (`storage.bucket_ring`) and are verified
against their parent's hash when read.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec

from consilium.ledger import compiled, trie, trie_nodes
from consilium.ledger.errors import InvariantBroken
from consilium.ledger.trie_nodes import BRANCH_HEAD, BUCKET_HEAD, NodeRef
from consilium.ledger.trie_parts import bucket_of
from consilium.ledger.trie_proof import DEPTH_MAX, VALUE_TAG
from consilium.storage import schema
from consilium.storage.bucket_ring import BucketRing
from consilium.storage.dirty_branches import DirtyBranches, DirtySnapshot
from consilium.storage.kv import KeyValue, KeyValueReader, Write, get_without_compaction
from consilium.storage.node_cache import new_node_cache

BRANCHES_OF_CACHE: Final = 2
"""Branches use at most 1/BRANCHES_OF_CACHE of the cache, and buckets the rest.

A key takes 2 to 38 bytes in branches and 70 to 150 in its bucket, but a missing branch must be read from the store.
"""
OLD_BUCKETS_PER_COMMIT: Final = 512
"""The number of obsolete `schema.BUCKET` rows deleted per height."""

Moves = Mapping[bytes, bytes]

_MISSING: Final = b"missing"
_moves_decoder = msgspec.msgpack.Decoder(dict[bytes, bytes])


class Undo(NamedTuple):
    """The values that a height overwrote, by key hash, and a sorted list of those hashes."""

    values: Mapping[bytes, bytes | None]
    paths: Sequence[bytes]


class PreparedTrie(NamedTuple):
    """A block's trie update (`ledger.trie.TrieUpdate`) in the form in which the store writes and caches it."""

    root: NodeRef | None
    branches: dict[bytes, bytes | None]
    buckets: compiled.ChangedNodes
    moves: bytes
    """The value of the height's `schema.MOVES` row."""

    @property
    def root_hash(self) -> bytes:
        """The state root that the next header carries."""
        return trie.root_hash_of(self.root)


class TrieHistoryReaders(NamedTuple):
    """The functions that read a height's moves and undo data from a given source."""

    moves: Callable[[int, KeyValueReader], Moves]
    undo: Callable[[int, KeyValueReader], Undo]


class TrieStore:
    """The current state trie, for the thread that applies blocks. Other threads read through `TrieAt`."""

    def __init__(
        self, store: KeyValue, proof_heights: int, cache_bytes: int, ring: BucketRing | None
    ) -> None:
        """Recover the unwritten branches. Raises InvariantBroken if they do not match the roots."""
        self._store = store
        self._ring = ring
        self._cache_bytes = cache_bytes
        self._branches, self._buckets = new_node_cache(), new_node_cache()
        self._has_native_caches = compiled.loops is not None
        height = last_height(store)
        row = store.get(schema.at_height(schema.ROOT, height)) if height >= 0 else b""
        self.root = schema.root_of(row or b"")
        self._old_buckets: bytes | None = schema.BUCKET
        """The key from which obsolete bucket rows may remain."""
        self.waiting = DirtyBranches(
            min(schema.BRANCH_HEIGHTS_MAX, proof_heights), DirtySnapshot(height, self._recovered(height))
        )
        self._written = height

    # --- at the tip, for the thread that applies blocks ---------------------------------------------------------------

    def prepare(self, paths: list[bytes], value_hashes: list[bytes | None]) -> PreparedTrie:
        """Compute the update for ascending key hashes and their value hashes, without changing the trie."""
        if compiled.loops is not None and self._has_native_caches:
            with suppress(compiled.loops.Irregular):
                after, branches, buckets, moves = compiled.loops.apply_sorted(
                    self, trie.kind_of(self.root), paths, value_hashes, (self._branches, self._buckets)
                )
                return PreparedTrie(trie.root_after(self.root, after), branches, buckets, moves)
        update = trie.apply_sorted(self, self.root, paths, value_hashes)
        return PreparedTrie(
            update.root, update.branches, update.buckets, msgspec.msgpack.encode(update.moves)
        )

    def branch(self, key: bytes) -> bytes:
        """Return the branch (inner node) at a trie position. Raises InvariantBroken if it is missing."""
        node = self._branches.get(key)
        if node is None:
            waits = self.waiting.get(key, _MISSING)
            node = waits if waits is not _MISSING else _branch_in(self._store, key)
            if node is None:
                raise InvariantBroken(f"the state trie's branch {key.hex()} is not in the store")
            self._branches.put_all({key: node})
        return node

    def bucket(self, key: bytes) -> bytes:
        """Return the bucket (leaf node) at a trie position, from a cache or rebuilt from the state rows.

        Raises InvariantBroken if the position has no rows.
        """
        return self._buckets.get(key) or self._kept_bucket(key) or _bucket_in(self._store, key, {})

    def _kept_bucket(self, key: bytes) -> bytes | None:
        """Return the bucket from the on-disk ring, if it still matches its parent's hash."""
        node = None if self._ring is None else self._ring.get(key)
        if node is None or self.root is None:
            return None
        expected = self.root.hash
        if key != trie_nodes.ROOT_KEY:
            expected = trie_nodes.child_hash(self.branch(trie_nodes.parent_key(key)), trie_nodes.slot_of(key))
        return node if sha256(node).digest() == expected else None

    def writes(self, height: int, update: PreparedTrie) -> list[Write]:
        """Return the trie's writes for a height, to include in that height's write batch."""
        due, head = self.waiting.due(height, update.branches), len(BRANCH_HEAD)
        writes: list[Write] = [
            (schema.BRANCH + key, None if (node := due[key]) is None else node[head:]) for key in sorted(due)
        ]
        self._written = height
        writes.append((schema.at_height(schema.ROOT, height), schema.root_row(update.root)))
        if self._old_buckets is not None:
            rows = self._store.iterate(schema.BUCKET, start=self._old_buckets, limit=OLD_BUCKETS_PER_COMMIT)
            old = [key for key, _ in rows]
            writes += [(key, None) for key in old]
            self._old_buckets = old[-1] if old else None
        if height > 0:  # Genesis has no earlier trie to restore.
            writes.append((schema.at_height(schema.MOVES, height), update.moves))
        return writes

    def committed(self, update: PreparedTrie) -> None:
        """Update the caches after the batch from the last `writes` call is durable."""
        self.root = update.root
        self.waiting.committed(self._written, update.branches)
        self._branches.put_all(update.branches)
        self._buckets.put_all(update.buckets)
        self._evict()

    def learn(self, paths: Sequence[bytes], values: Sequence[bytes]) -> None:
        """Cache the buckets that lie entirely within a run of state rows."""
        if self.root is None or not paths:
            return
        pairs = list(map(bytes.__add__, paths, VALUE_TAG.digests(values)))
        buckets: dict[bytes, bytes] = {}
        below = [(trie_nodes.ROOT_KEY, self.root, 0, len(paths))]
        while below:
            key, ref, low, high = below.pop()
            if not ref.branch:
                node = BUCKET_HEAD + b"".join(pairs[low:high])
                if sha256(node).digest() == ref.hash:
                    buckets[key] = node
                continue
            places = trie_nodes.child_keys(key)
            for slot, child in trie_nodes.children_of(self.branch(key)):
                end = bisect_right(paths, _bounds(places[slot])[1], low, high)
                if end > low:
                    below.append((places[slot], child, low, end))
                low = end
        self._buckets.put_all(buckets)
        self._evict()

    def _evict(self) -> None:
        self._branches.evict(self._cache_bytes // BRANCHES_OF_CACHE)
        oldest = self._buckets.evict(self._cache_bytes - self._branches.bytes_held)
        if oldest and self._ring is not None:
            self._ring.put_all(oldest)

    def _recovered(self, tip: int) -> dict[bytes, bytes | None]:
        """Rebuild the branches that recent heights changed by replaying their moves, even if they were already
        written.
        """
        last: dict[bytes, bytes] = {}
        for height in range(max(1, tip - schema.BRANCH_HEIGHTS_MAX + 1), tip + 1):
            # Heights before a snapshot or migration have no moves, because both write all branches.
            last |= read_moves(height, self._store)
        found: dict[bytes, dict[int, NodeRef]] = {}
        for key, move in last.items():
            parent = trie_nodes.parent_key(key)
            children = found.get(parent)
            if children is None:
                children = found[parent] = dict(_children_in(self._store, parent))
            _set(children, trie_nodes.slot_of(key), trie_nodes.moved_to(move))
        branches: dict[bytes, bytes | None] = {}
        for key, children in found.items():
            node = trie_nodes.branch_of(sorted(children.items())) if children else None
            ref = self.root if key == trie_nodes.ROOT_KEY else None
            if key in last:
                ref = trie_nodes.moved_to(last[key])
            stands = ref is not None and ref.branch
            if (node is not None) != stands or (node and ref and trie_nodes.branch_hash(node) != ref.hash):
                raise InvariantBroken(f"the state trie's branch {key.hex()} does not fit its parent")
            branches[key] = node
        return branches


class TrieAt:
    """A `ledger.trie` node reader for a past height, backed by a store snapshot.

    `waiting` must be copied before the snapshot is taken. A position that no later height changed has its current
    node. There may be hundreds of later heights of a megabyte each, so with `path` only the moves along that key
    are kept, and undo data is read one height at a time.
    """

    __slots__ = ("_above", "_forth", "_later", "_snapshot", "_undo", "_waiting")

    def __init__(
        self,
        height: int,
        snapshot: KeyValueReader,
        waiting: DirtySnapshot,
        later: TrieHistoryReaders,
        path: bytes | None = None,
    ) -> None:
        self._snapshot = snapshot
        self._waiting = waiting.branches
        self._undo = later.undo
        self._above = range(last_height(snapshot), height, -1)
        since = range(waiting.height + 1, height + 1)
        self._later = [_along(path, later.moves(above, snapshot)) for above in self._above]
        self._forth = [_along(path, later.moves(above, snapshot)) for above in since]

    def branch(self, key: bytes) -> bytes:
        """Return the branch (inner node) at a trie position at this height.

        Raises InvariantBroken if it is missing.
        """
        node = self._waiting.get(key, _MISSING)
        if node is _MISSING:
            node = _branch_in(self._snapshot, key)
        if self._later or self._forth:
            places = trie_nodes.child_keys(key)
            if node is not None and not any(
                child in moves for moves in (*self._forth, *self._later) for child in places
            ):
                return node
            children = dict(trie_nodes.children_of(node)) if node is not None else {}
            for slot, child in enumerate(places):
                for moves in self._forth:
                    if child in moves:
                        _set(children, slot, trie_nodes.moved_to(moves[child]))
                for moves in self._later:
                    if child in moves:
                        _set(children, slot, trie_nodes.moved_from(moves[child]))
            node = trie_nodes.branch_of(sorted(children.items())) if children else None
        if node is None:
            raise InvariantBroken(f"the state trie's branch {key.hex()} is not in the store")
        return node

    def bucket(self, key: bytes) -> bytes:
        """Rebuild the bucket (leaf node) at a trie position at this height.

        Raises InvariantBroken if it has no rows.
        """
        before: dict[bytes, bytes | None] = {}
        low, high = _bounds(key)
        for above in self._above:
            undo = self._undo(above, self._snapshot)
            inside = undo.paths[bisect_left(undo.paths, low) : bisect_right(undo.paths, high)]
            before.update({path: undo.values[path] for path in inside})
        return _bucket_in(self._snapshot, key, before)


def last_height(reader: KeyValueReader) -> int:
    """Return the last committed height, or -1 before genesis."""
    for key, _ in reader.iterate(schema.ROOT, reverse=True, limit=1):
        return schema.height_in(key)
    return -1


def read_moves(height: int, source: KeyValueReader) -> Moves:
    """Return the old and new hashes of the trie positions that a height changed.

    It is empty if they are not stored.
    """
    raw = source.get(schema.at_height(schema.MOVES, height))
    return MappingProxyType(_moves_decoder.decode(raw) if raw is not None else {})


def _along(path: bytes | None, moves: Moves) -> Moves:
    """Filter moves to the children of the branches on a path.

    A changed branch always appears in its parent's moves.
    """
    if path is None:
        return moves
    found: dict[bytes, bytes] = {}
    depth, key = 0, trie_nodes.ROOT_KEY
    while depth < DEPTH_MAX and (depth == 0 or key in found):
        found.update((child, moves[child]) for child in trie_nodes.child_keys(key) if child in moves)
        depth += 1
        key = trie_nodes.node_key(depth, path)
    return found


def _set(children: dict[int, NodeRef], slot: int, ref: NodeRef | None) -> None:
    if ref is None:
        children.pop(slot, None)
    else:
        children[slot] = ref


def _branch_in(source: KeyValueReader, key: bytes) -> bytes | None:
    row = get_without_compaction(source, schema.BRANCH + key)
    return None if row is None else BRANCH_HEAD + row


def _children_in(source: KeyValueReader, key: bytes) -> list[tuple[int, NodeRef]]:
    node = _branch_in(source, key)
    return [] if node is None else trie_nodes.children_of(node)


def _bounds(key: bytes) -> tuple[bytes, bytes]:
    """Return the lowest and highest key hash under a trie position."""
    packed = key[1:]
    last = packed[:-1] + bytes((packed[-1] | 15,)) if key[0] & 1 else packed
    return packed.ljust(32, b"\x00"), last.ljust(32, b"\xff")


def _bucket_in(source: KeyValueReader, key: bytes, before: Mapping[bytes, bytes | None]) -> bytes:
    """Rebuild the bucket at a position from state rows, using the earlier values in `before`."""
    low, high = _bounds(key)
    beyond = schema.STATE + high
    values: dict[bytes, bytes] = {}
    for stored, row in source.iterate(schema.STATE + low[: key[0] >> 1], start=schema.STATE + low):
        if stored > beyond:
            break
        path = stored[1:]
        if path not in before:
            values[path] = row[1 + row[0] :]
    values.update({path: value for path, value in before.items() if value is not None})
    if not values:
        raise InvariantBroken(f"the state trie's bucket {key.hex()} has no rows in the store")
    return bucket_of(sorted(zip(values, VALUE_TAG.digests(list(values.values())), strict=True)))
