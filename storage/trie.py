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
    """The functions that read a past block's trie changes (`moves`) and overwritten values (`undo`) from a store or
    snapshot.
    """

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
        self._obsolete_start_key: bytes | None = schema.BUCKET
        """The key from which obsolete bucket rows may remain."""
        self.dirty = DirtyBranches(
            min(schema.BRANCH_HEIGHTS_MAX, proof_heights),
            DirtySnapshot(height, self._recover_branches(height)),
        )
        self._written_height = height

    # --- at the tip, for the thread that applies blocks ---------------------------------------------------------------

    def prepare(self, paths: list[bytes], value_hashes: list[bytes | None]) -> PreparedTrie:
        """Compute the update for ascending key hashes and their value hashes, without changing the trie."""
        if compiled.loops is not None and self._has_native_caches:
            with suppress(compiled.loops.Irregular):
                new_root, branches, buckets, moves = compiled.loops.apply_sorted(
                    self, trie.kind_of(self.root), paths, value_hashes, (self._branches, self._buckets)
                )
                return PreparedTrie(trie.root_after(self.root, new_root), branches, buckets, moves)
        update = trie.apply_sorted(self, self.root, paths, value_hashes)
        return PreparedTrie(
            update.root, update.branches, update.buckets, msgspec.msgpack.encode(update.moves)
        )

    def branch(self, position: bytes) -> bytes:
        """Return the branch (inner node) at a trie position. Raises InvariantBroken if it is missing."""
        node = self._branches.get(position)
        if node is None:
            dirty_branch = self.dirty.get(position, _MISSING)
            node = dirty_branch if dirty_branch is not _MISSING else _branch_in(self._store, position)
            if node is None:
                raise InvariantBroken(f"the state trie's branch {position.hex()} is not in the store")
            self._branches.put_all({position: node})
        return node

    def bucket(self, position: bytes) -> bytes:
        """Return the bucket (leaf node) at a trie position, from a cache or rebuilt from the state rows.

        Raises InvariantBroken if the position has no rows.
        """
        return (
            self._buckets.get(position)
            or self._ring_bucket(position)
            or _bucket_in(self._store, position, {})
        )

    def _ring_bucket(self, position: bytes) -> bytes | None:
        """Return the bucket from the on-disk ring, if it still matches its parent's hash."""
        node = None if self._ring is None else self._ring.get(position)
        if node is None or self.root is None:
            return None
        expected_hash = self.root.hash
        if position != trie_nodes.ROOT_KEY:
            expected_hash = trie_nodes.child_hash(
                self.branch(trie_nodes.parent_key(position)), trie_nodes.slot_of(position)
            )
        return node if sha256(node).digest() == expected_hash else None

    def writes(self, height: int, update: PreparedTrie) -> list[Write]:
        """Return the trie's writes for a height, to include in that height's write batch."""
        due_branches, head_bytes = self.dirty.due(height, update.branches), len(BRANCH_HEAD)
        writes: list[Write] = [
            (schema.BRANCH + key, None if (node := due_branches[key]) is None else node[head_bytes:])
            for key in sorted(due_branches)
        ]
        self._written_height = height
        writes.append((schema.at_height(schema.ROOT, height), schema.root_row(update.root)))
        if self._obsolete_start_key is not None:
            rows = self._store.iterate(
                schema.BUCKET, start=self._obsolete_start_key, limit=OLD_BUCKETS_PER_COMMIT
            )
            obsolete_keys = [key for key, _ in rows]
            writes += [(key, None) for key in obsolete_keys]
            self._obsolete_start_key = obsolete_keys[-1] if obsolete_keys else None
        if height > 0:  # Genesis has no earlier trie to restore.
            writes.append((schema.at_height(schema.MOVES, height), update.moves))
        return writes

    def committed(self, update: PreparedTrie) -> None:
        """Update the caches after the batch from the last `writes` call is durable."""
        self.root = update.root
        self.dirty.committed(self._written_height, update.branches)
        self._branches.put_all(update.branches)
        self._buckets.put_all(update.buckets)
        self._evict()

    def preload(self, paths: Sequence[bytes], values: Sequence[bytes]) -> None:
        """Cache the buckets that lie entirely within a run of state rows."""
        if self.root is None or not paths:
            return
        pairs = list(map(bytes.__add__, paths, VALUE_TAG.digests(values), strict=True))
        buckets: dict[bytes, bytes] = {}
        pending_nodes = [(trie_nodes.ROOT_KEY, self.root, 0, len(paths))]
        while pending_nodes:
            position, node_ref, low, high = pending_nodes.pop()
            if not node_ref.branch:
                node = BUCKET_HEAD + b"".join(pairs[low:high])
                if sha256(node).digest() == node_ref.hash:
                    buckets[position] = node
                continue
            child_positions = trie_nodes.child_keys(position)
            for slot, child in trie_nodes.children_of(self.branch(position)):
                end = bisect_right(paths, _bounds(child_positions[slot])[1], low, high)
                if end > low:
                    pending_nodes.append((child_positions[slot], child, low, end))
                low = end
        self._buckets.put_all(buckets)
        self._evict()

    def _evict(self) -> None:
        self._branches.evict(self._cache_bytes // BRANCHES_OF_CACHE)
        evicted_buckets = self._buckets.evict(self._cache_bytes - self._branches.bytes_held)
        if evicted_buckets and self._ring is not None:
            self._ring.put_all(evicted_buckets)

    def _recover_branches(self, tip_height: int) -> dict[bytes, bytes | None]:
        """Rebuild the branches that recent heights changed by replaying their moves, even if they were already
        written.
        """
        latest_moves: dict[bytes, bytes] = {}
        for height in range(max(1, tip_height - schema.BRANCH_HEIGHTS_MAX + 1), tip_height + 1):
            # Heights before a snapshot or migration have no moves, because both write all branches.
            latest_moves |= read_moves(height, self._store)
        children_by_parent: dict[bytes, dict[int, NodeRef]] = {}
        for position, move in latest_moves.items():
            parent_key = trie_nodes.parent_key(position)
            children = children_by_parent.get(parent_key)
            if children is None:
                children = children_by_parent[parent_key] = dict(_children_in(self._store, parent_key))
            _set_child(children, trie_nodes.slot_of(position), trie_nodes.moved_to(move))
        branches: dict[bytes, bytes | None] = {}
        for position, children in children_by_parent.items():
            node = trie_nodes.branch_of(sorted(children.items())) if children else None
            node_ref = self.root if position == trie_nodes.ROOT_KEY else None
            if position in latest_moves:
                node_ref = trie_nodes.moved_to(latest_moves[position])
            is_branch = node_ref is not None and node_ref.branch
            if (node is not None) != is_branch or (
                node and node_ref and trie_nodes.branch_hash(node) != node_ref.hash
            ):
                raise InvariantBroken(f"the state trie's branch {position.hex()} does not fit its parent")
            branches[position] = node
        return branches


class TrieAt:
    """A `ledger.trie` node reader for a past height, backed by a store snapshot.

    `dirty_branches` must be copied before the snapshot is taken. A position that no later height changed has its
    current node. There may be hundreds of later heights of a megabyte each, so with `path` only the moves along that
    key are kept, and undo data is read one height at a time.
    """

    __slots__ = (
        "_dirty_branches",
        "_later_heights",
        "_moves_to_replay",
        "_moves_to_revert",
        "_snapshot",
        "_undo",
    )

    def __init__(
        self,
        height: int,
        snapshot: KeyValueReader,
        dirty_branches: DirtySnapshot,
        history: TrieHistoryReaders,
        path: bytes | None = None,
    ) -> None:
        self._snapshot = snapshot
        self._dirty_branches = dirty_branches.branches
        self._undo = history.undo
        self._later_heights = range(last_height(snapshot), height, -1)
        heights_since_copy = range(dirty_branches.height + 1, height + 1)
        self._moves_to_revert = [
            _moves_on_path(path, history.moves(move_height, snapshot)) for move_height in self._later_heights
        ]
        self._moves_to_replay = [
            _moves_on_path(path, history.moves(move_height, snapshot)) for move_height in heights_since_copy
        ]

    def branch(self, position: bytes) -> bytes:
        """Return the branch (inner node) at a trie position at this height.

        Raises InvariantBroken if it is missing.
        """
        node = self._dirty_branches.get(position, _MISSING)
        if node is _MISSING:
            node = _branch_in(self._snapshot, position)
        if self._moves_to_revert or self._moves_to_replay:
            child_positions = trie_nodes.child_keys(position)
            if node is not None and not any(
                child_position in moves
                for moves in (*self._moves_to_replay, *self._moves_to_revert)
                for child_position in child_positions
            ):
                return node
            children = dict(trie_nodes.children_of(node)) if node is not None else {}
            for slot, child_position in enumerate(child_positions):
                for moves in self._moves_to_replay:
                    if child_position in moves:
                        _set_child(children, slot, trie_nodes.moved_to(moves[child_position]))
                for moves in self._moves_to_revert:
                    if child_position in moves:
                        _set_child(children, slot, trie_nodes.moved_from(moves[child_position]))
            node = trie_nodes.branch_of(sorted(children.items())) if children else None
        if node is None:
            raise InvariantBroken(f"the state trie's branch {position.hex()} is not in the store")
        return node

    def bucket(self, position: bytes) -> bytes:
        """Rebuild the bucket (leaf node) at a trie position at this height.

        Raises InvariantBroken if it has no rows.
        """
        old_values: dict[bytes, bytes | None] = {}
        low, high = _bounds(position)
        for later_height in self._later_heights:
            undo = self._undo(later_height, self._snapshot)
            bucket_paths = undo.paths[bisect_left(undo.paths, low) : bisect_right(undo.paths, high)]
            old_values.update({path: undo.values[path] for path in bucket_paths})
        return _bucket_in(self._snapshot, position, old_values)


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


def _moves_on_path(path: bytes | None, moves: Moves) -> Moves:
    """Keep only the recorded node changes (moves) of the children of the branches on one key's path.

    A changed branch always appears among the changes of its parent's children.
    """
    if path is None:
        return moves
    path_moves: dict[bytes, bytes] = {}
    depth, position = 0, trie_nodes.ROOT_KEY
    while depth < DEPTH_MAX and (depth == 0 or position in path_moves):
        path_moves.update(
            (child_position, moves[child_position])
            for child_position in trie_nodes.child_keys(position)
            if child_position in moves
        )
        depth += 1
        position = trie_nodes.node_key(depth, path)
    return path_moves


def _set_child(children: dict[int, NodeRef], slot: int, child_ref: NodeRef | None) -> None:
    if child_ref is None:
        children.pop(slot, None)
    else:
        children[slot] = child_ref


def _branch_in(source: KeyValueReader, position: bytes) -> bytes | None:
    row = get_without_compaction(source, schema.BRANCH + position)
    return None if row is None else BRANCH_HEAD + row


def _children_in(source: KeyValueReader, position: bytes) -> list[tuple[int, NodeRef]]:
    node = _branch_in(source, position)
    return [] if node is None else trie_nodes.children_of(node)


def _bounds(position: bytes) -> tuple[bytes, bytes]:
    """Return the lowest and highest key hash under a trie position."""
    packed_nibbles = position[1:]
    highest_prefix = (
        packed_nibbles[:-1] + bytes((packed_nibbles[-1] | 15,)) if position[0] & 1 else packed_nibbles
    )
    return packed_nibbles.ljust(32, b"\x00"), highest_prefix.ljust(32, b"\xff")


def _bucket_in(source: KeyValueReader, position: bytes, old_values: Mapping[bytes, bytes | None]) -> bytes:
    """Rebuild the bucket at a position from state rows, using the earlier values in `old_values`."""
    low, high = _bounds(position)
    last_row_key = schema.STATE + high
    values: dict[bytes, bytes] = {}
    for row_key, row in source.iterate(schema.STATE + low[: position[0] >> 1], start=schema.STATE + low):
        if row_key > last_row_key:
            break
        path = row_key[1:]
        if path not in old_values:
            values[path] = row[1 + row[0] :]
    values.update({path: value for path, value in old_values.items() if value is not None})
    if not values:
        raise InvariantBroken(f"the state trie's bucket {position.hex()} has no rows in the store")
    return bucket_of(sorted(zip(values, VALUE_TAG.digests(list(values.values())), strict=True)))
