"""The 16-ary bucketed state trie. Applies a block's sorted changes in one pass, and builds proofs.

The shape (see `ledger.trie_proof`) depends only on the set of keys, so the trie is a map from node positions to
hashes (`ledger.trie_nodes`). An update reports both the new nodes, for storage, and *moves*: the old and new hash
at each non-root position, for reading earlier versions.

The code is pure: it reads from a `NodeReader` and returns a `TrieUpdate`. Nodes are edited as bytes, because most
of a node is unchanged when one child changes. Keep the native implementation (`ledger.compiled`) in step with this
one.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Final, NamedTuple

from consilium.ledger import codec, compiled
from consilium.ledger.crypto import Digest
from consilium.ledger.trie_nodes import (
    BITMAP_AT,
    BRANCH,
    BUCKET,
    BUCKET_HEAD,
    BYTES,
    DEPTHS,
    FULL_BYTES,
    HASHES_AT,
    HIGH_NIBBLES,
    NOTHING,
    PAIRS_AT,
    ROOT_KEY,
    Child,
    NodeReader,
    NodeRef,
    branch_hash,
    branch_head,
    branch_of,
    child_keys,
    children_of,
    insertion_offset,
    node_key,
    node_move,
)
from consilium.ledger.trie_proof import (
    BUCKET_KEYS_MAX,
    EMPTY_STATE_ROOT,
    PAIR_BYTES,
    BranchStep,
    TrieProof,
    key_hash,
    value_hash,
)

_GONE: Final = (b"", NOTHING)
_SAME_KIND: Final = tuple(BYTES[kind << 4 | kind] for kind in (NOTHING, BUCKET, BRANCH))
_BINARY_SEARCH_MIN: Final = 48
"""Above this many changes, binary search finds the end of a slot's changes instead of a linear scan."""


class TrieUpdate(NamedTuple):
    """The result of applying a block's changes. Nodes are keyed by position, with None for a deleted node."""

    root: NodeRef | None
    root_hash: Digest
    branches: dict[bytes, bytes | None]
    buckets: dict[bytes, bytes | None]
    moves: dict[bytes, bytes]


def root_hash_of(root: NodeRef | None) -> Digest:
    """Return the 32-byte state root that a block header carries."""
    return EMPTY_STATE_ROOT if root is None else Digest(root.hash)


def apply(
    reader: NodeReader, root: NodeRef | None, changes: Iterable[tuple[bytes, bytes | None]]
) -> TrieUpdate:
    """Apply a block's (key, value) changes to the state under `root`. A None value deletes the key.

    No-op changes produce no nodes. Raises ValueError for a duplicate key, and InvariantBroken for a missing node.
    """
    hashed_changes = [(key_hash(key), None if value is None else value_hash(value)) for key, value in changes]
    return apply_hashes(reader, root, hashed_changes)


def apply_hashes(
    reader: NodeReader, root: NodeRef | None, changes: Iterable[tuple[bytes, bytes | None]]
) -> TrieUpdate:
    """Apply changes to the state trie under `root`. They are (key hash, value hash or None) pairs of 32 bytes each, in
    any order.
    """
    sorted_changes = sorted(changes, key=lambda change: change[0])
    return apply_sorted(
        reader, root, [key for key, _ in sorted_changes], [value for _, value in sorted_changes]
    )


def apply_sorted(
    reader: NodeReader, root: NodeRef | None, keys: list[bytes], values: list[bytes | None]
) -> TrieUpdate:
    """Apply changes to the state trie under `root`. They are given as ascending key hashes and their value hashes."""
    new_root, branches, buckets, moves = _run_pass(reader, kind_of(root), keys, values)
    root = root_after(root, new_root)
    return TrieUpdate(root, root_hash_of(root), branches, buckets, moves)


def kind_of(node: NodeRef | None) -> int:
    """Return the kind of a trie node: NOTHING if it is absent, BUCKET for a leaf node, or BRANCH for an inner node."""
    return NOTHING if node is None else BRANCH if node.branch else BUCKET


def root_after(root: NodeRef | None, new_root: Child | None) -> NodeRef | None:
    """Return the root after an update pass. `new_root` is the pass's result, which is None if nothing changed."""
    if new_root is None:
        return root
    return None if new_root[1] == NOTHING else NodeRef(new_root[0], new_root[1] == BRANCH)


def _run_pass(
    reader: NodeReader, kind: int, keys: list[bytes], values: list[bytes | None]
) -> tuple[Child | None, compiled.Nodes, compiled.Nodes, dict[bytes, bytes]]:
    """Apply sorted changes to the trie in one traversal.

    Return the new root (None if unchanged), the changed branches, the changed buckets, and the old and new hash at each
    changed position.
    """
    if compiled.loops is not None:
        with suppress(compiled.loops.Irregular):
            new_root, branches, buckets, moves = compiled.loops.apply_sorted(reader, kind, keys, values, None)
            return (
                new_root,
                branches,
                dict(buckets.items()),
                codec.decode(moves, dict[bytes, bytes], len(moves)),
            )
    if any(map(bytes.__ge__, keys, keys[1:], strict=False)):
        raise ValueError("keys are not ascending, or one is changed twice in one update")
    update_pass = _Pass(reader, keys, values)
    descend = (
        update_pass.grow if kind == NOTHING else update_pass.branch if kind == BRANCH else update_pass.bucket
    )
    new_root = descend(ROOT_KEY, 0, 0, len(keys)) if keys else None
    return new_root, update_pass.branches, update_pass.buckets, update_pass.moves


class _Pass:
    """One recursive update of the trie. Methods return the new child, `_GONE`, or None if nothing changed.

    This is the hottest loop of block execution, so it edits node bytes directly and inlines helper calls.
    """

    __slots__ = (
        "branches",
        "buckets",
        "has_deletes",
        "keys",
        "moves",
        "read_branch",
        "read_bucket",
        "ready",
        "values",
    )

    def __init__(self, reader: NodeReader, keys: list[bytes], values: list[bytes | None]) -> None:
        self.read_branch = reader.branch
        self.read_bucket = reader.bucket
        self.keys = keys
        self.values = values
        self.has_deletes = None in values
        self.branches: dict[bytes, bytes | None] = {}
        self.buckets: dict[bytes, bytes | None] = {}
        self.moves: dict[bytes, bytes] = {}

    def branch(self, position: bytes, depth: int, low: int, high: int) -> Child | None:
        """Apply the changes [low, high) to the branch at `position`, which is at `depth` on their common path."""
        node = self.read_branch(position)
        bitmap, branch_bitmap = branch_head(node)
        keys = self.keys
        byte_index, shift = depth >> 1, 0 if depth & 1 else 4
        depth_prefix, whole_bytes, is_odd_depth = DEPTHS[depth + 1], depth + 1 >> 1, not depth & 1
        changed_children: list[tuple[bytes, int, Child]] = []
        while low < high:
            path = keys[low]
            prefix = path[byte_index] >> shift
            end = low + 1
            if high - low > _BINARY_SEARCH_MIN:
                next_prefix = prefix + 1 << shift
                end = (
                    high
                    if next_prefix > 255
                    else bisect_left(keys, path[:byte_index] + BYTES[next_prefix], low, high)
                )
            else:
                while end < high and keys[end][byte_index] >> shift == prefix:
                    end += 1
            bit = 1 << (prefix & 15)
            child_key = (
                depth_prefix + path[:whole_bytes] + HIGH_NIBBLES[path[whole_bytes]]
                if is_odd_depth
                else depth_prefix + path[:whole_bytes]
            )
            if not bitmap & bit:
                new_child = self.grow(child_key, depth + 1, low, end)
            elif branch_bitmap & bit:
                new_child = self.branch(child_key, depth + 1, low, end)
            elif end - low == 1:
                new_child = self.pair(child_key, depth + 1, low)
            else:
                new_child = self.bucket(child_key, depth + 1, low, end)
            if new_child is not None:
                changed_children.append((child_key, bit, new_child))
            low = end
        if len(changed_children) == 1 and (branch_bitmap or not self.has_deletes):
            child_key, bit, (digest, kind) = changed_children[0]
            if kind == ((BRANCH if branch_bitmap & bit else BUCKET) if bitmap & bit else NOTHING):
                # In most branches, only the hash of one child changes.
                offset = HASHES_AT + 32 * (bitmap & bit - 1).bit_count()
                self.moves[child_key] = b"".join((node[offset : offset + 32], digest, _SAME_KIND[kind]))
                node = b"".join((node[:offset], digest, node[offset + 32 :]))
                self.branches[position] = node
                return sha256(node[:-2]).digest(), BRANCH
        return (
            self._rebuild_branch(position, bytearray(node), bitmap, branch_bitmap, changed_children)
            if changed_children
            else None
        )

    def _rebuild_branch(
        self,
        position: bytes,
        body: bytearray,
        bitmap: int,
        branch_bitmap: int,
        changed_children: list[tuple[bytes, int, Child]],
    ) -> Child:
        """Rebuild the branch at `position` from its changed children, and return its hash and kind."""
        moves = self.moves
        for child_key, bit, (digest, kind) in changed_children:
            offset = HASHES_AT + 32 * (bitmap & bit - 1).bit_count()
            old_kind, end = (
                ((BRANCH if branch_bitmap & bit else BUCKET), offset + 32)
                if bitmap & bit
                else (NOTHING, offset)
            )
            if kind == old_kind:
                moves[child_key] = b"".join((body[offset:end], digest, _SAME_KIND[kind]))
                body[offset:end] = digest
                continue
            moves[child_key] = node_move(body[offset:end], digest, old_kind, kind)
            body[offset:end] = digest
            bitmap = bitmap | bit if kind else bitmap & ~bit
            branch_bitmap = branch_bitmap | bit if kind == BRANCH else branch_bitmap & ~bit
        body[BITMAP_AT:HASHES_AT] = bitmap.to_bytes(2, "big")
        body[-2:] = branch_bitmap.to_bytes(2, "big")
        if self.has_deletes and not branch_bitmap:
            pairs = self._pairs_below(position, bitmap)
            if pairs is not None:
                return self._collapse(position, body, pairs)
        node = bytes(body)
        self.branches[position] = node
        return branch_hash(node), BRANCH

    def pair(self, position: bytes, depth: int, index: int) -> Child | None:
        """Apply a single change to a bucket. This is the fast path of `bucket` for the most common case."""
        path, new_value_hash = self.keys[index], self.values[index]
        node = self.read_bucket(position)
        offset = node.find(path, PAIRS_AT)
        if new_value_hash is None or (offset < 0 and len(node) >= FULL_BYTES):
            return self.bucket(position, depth, index, index + 1)
        if offset < 0:
            offset = insertion_offset(node, path)
            node = b"".join((node[:offset], path, new_value_hash, node[offset:]))
        elif (offset - PAIRS_AT) % PAIR_BYTES:  # The match straddles two other hashes.
            return self.bucket(position, depth, index, index + 1)
        else:
            offset += 32
            if node.startswith(new_value_hash, offset):
                return None
            node = b"".join((node[:offset], new_value_hash, node[offset + 32 :]))
        self.buckets[position] = node
        return sha256(node).digest(), BUCKET

    def bucket(self, position: bytes, depth: int, low: int, high: int) -> Child | None:
        """Apply the changes [low, high) to the bucket at `position`, which is at `depth` on their common path."""
        node = old_node = self.read_bucket(position)
        for index in range(low, high):
            node = _bucket_with(node, self.keys[index], self.values[index])
        if node == old_node:
            return None
        if len(node) == PAIRS_AT:
            self.buckets[position] = None
            return _GONE
        if len(node) <= FULL_BYTES:
            self.buckets[position] = node
            return sha256(node).digest(), BUCKET
        self.buckets[position] = None
        return self._build(
            position,
            [(node[offset : offset + 32], node[offset + 32 : offset + 64]) for offset in _pair_offsets(node)],
            depth,
        )

    def grow(self, position: bytes, depth: int, low: int, high: int) -> Child | None:
        """Apply the changes [low, high) at an empty position. Return None if all of them are deletions."""
        pairs = [
            (self.keys[index], value)
            for index in range(low, high)
            if (value := self.values[index]) is not None
        ]
        return self._build(position, pairs, depth) if pairs else None

    def _build(self, position: bytes, pairs: Sequence[tuple[bytes, bytes]], depth: int) -> Child:
        """Build the subtree over one or more sorted pairs that share their first `depth` nibbles."""
        if len(pairs) <= BUCKET_KEYS_MAX:
            node = BUCKET_HEAD + b"".join([path + value for path, value in pairs])
            self.buckets[position] = node
            return sha256(node).digest(), BUCKET
        byte_index, shift = depth >> 1, 0 if depth & 1 else 4
        pairs_by_slot: list[list[tuple[bytes, bytes]]] = [[] for _ in range(16)]
        for pair in pairs:
            pairs_by_slot[pair[0][byte_index] >> shift & 15].append(pair)
        children: list[tuple[int, NodeRef]] = []
        for slot, slot_pairs in enumerate(pairs_by_slot):
            if slot_pairs:
                child_key = node_key(depth + 1, slot_pairs[0][0])
                digest, kind = self._build(child_key, slot_pairs, depth + 1)
                self.moves[child_key] = node_move(b"", digest, NOTHING, kind)
                children.append((slot, NodeRef(digest, kind == BRANCH)))
        branch = branch_of(children)
        self.branches[position] = branch
        return branch_hash(branch), BRANCH

    def _pairs_below(self, position: bytes, bitmap: int) -> list[bytes] | None:
        """Return the pairs of the buckets below a branch, or None if they do not fit in one bucket."""
        bucket_pairs: list[bytes] = []
        size_bytes = 0
        for slot, child_key in enumerate(child_keys(position)):
            if bitmap >> slot & 1:
                node = self.buckets.get(child_key) or self.read_bucket(child_key)
                size_bytes += len(node) - PAIRS_AT
                if size_bytes > BUCKET_KEYS_MAX * PAIR_BYTES:
                    return None
                bucket_pairs.append(node[PAIRS_AT:])
        return bucket_pairs

    def _collapse(self, position: bytes, body: bytearray, pairs: list[bytes]) -> Child:
        """Replace a branch that has too few keys with a single bucket that holds all its pairs."""
        self.branches[position] = None
        keys_by_slot = child_keys(position)
        for slot, child_ref in children_of(bytes(body)):
            child_key = keys_by_slot[slot]
            self.buckets[child_key] = None
            move = self.moves.get(child_key)
            old_hash, kind = (child_ref.hash, BUCKET) if move is None else (move[:32], move[64] >> 4)
            if kind == NOTHING:
                del self.moves[child_key]
            else:
                self.moves[child_key] = node_move(old_hash, b"", kind, NOTHING)
        if not pairs:
            return _GONE
        node = BUCKET_HEAD + b"".join(pairs)
        self.buckets[position] = node
        return sha256(node).digest(), BUCKET


def prove(reader: NodeReader, root: NodeRef | None, key: bytes) -> TrieProof:
    """Build a proof of the presence or absence of `key` in the state under `root`."""
    return prove_hash(reader, root, key_hash(key))


def prove_hash(reader: NodeReader, root: NodeRef | None, path: bytes) -> TrieProof:
    """Build a proof of the presence or absence of the key with the 32-byte hash `path` in the state under `root`."""
    steps: list[BranchStep] = []
    node_ref = root
    while node_ref is not None:
        depth = len(steps)
        position = node_key(depth, path)
        if not node_ref.branch:
            return TrieProof(tuple(steps), reader.bucket(position)[PAIRS_AT:])
        node = reader.branch(position)
        bitmap, branch_bitmap = branch_head(node)
        bit = 1 << (path[depth >> 1] >> (0 if depth & 1 else 4) & 15)
        offset = HASHES_AT + 32 * (bitmap & bit - 1).bit_count()
        hashes_before, hashes_after = node[HASHES_AT:offset], node[offset:-2]
        node_ref = None
        if bitmap & bit:
            node_ref, hashes_after = NodeRef(hashes_after[:32], bool(branch_bitmap & bit)), hashes_after[32:]
        steps.append(BranchStep(bitmap, hashes_before + hashes_after))
    return TrieProof(tuple(steps), b"")


def _pair_offsets(node: bytes) -> range:
    return range(PAIRS_AT, len(node), PAIR_BYTES)


def _bucket_with(node: bytes, path: bytes, new_value_hash: bytes | None) -> bytes:
    """Return the bucket with one key set to a value hash, or with that key removed if `new_value_hash` is None."""
    offset = node.find(path, PAIRS_AT)
    while offset >= 0 and (offset - PAIRS_AT) % PAIR_BYTES:  # The match straddles two other hashes.
        offset = node.find(path, offset + 1)
    if offset >= 0:
        return (
            node[:offset]
            + (path + new_value_hash if new_value_hash is not None else b"")
            + node[offset + PAIR_BYTES :]
        )
    if new_value_hash is None:
        return node
    offset = insertion_offset(node, path)
    return b"".join((node[:offset], path, new_value_hash, node[offset:]))
