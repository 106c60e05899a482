"""Build, locate and join subtrees of the state trie, which snapshots transfer.

A subtree is identified by its *prefix*, the nibbles that lead to it (one byte of 0 to 15 each, at most 64), and
authenticated by its hash. The node layout matches `ledger.trie`, and a test checks this.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.ledger.trie_nodes import (
    BUCKET_HEAD,
    NodeReader,
    NodeRef,
    branch_hash,
    branch_of,
    children_of,
    node_key,
)
from consilium.ledger.trie_proof import BUCKET_KEYS_MAX, BUCKET_TAG, DEPTH_MAX

_HEX: Final = b"0123456789abcdef" + bytes(240)

Node = tuple[bytes, bytes]
"""A branch's position and bytes, as in `ledger.trie`. Buckets are derived from the pairs."""
Pair = tuple[bytes, bytes]
"""A state entry as the trie stores it: the hash of its key and the hash of its value, 32 bytes each."""


def pack_prefix(prefix: bytes) -> bytes:
    """Pack the nibbles into 32 bytes, padded with zeros. The result is the lowest path with this prefix."""
    return bytes.fromhex(_digits(prefix).ljust(DEPTH_MAX, "0"))


def _digits(prefix: bytes) -> str:
    return prefix.translate(_HEX).decode("ascii")


def is_prefix(prefix: bytes) -> bool:
    """Return whether the bytes are a valid prefix: at most DEPTH_MAX values from 0 to 15."""
    return len(prefix) <= DEPTH_MAX and all(nibble < 16 for nibble in prefix)


def starts_with(path: bytes, prefix: bytes) -> bool:
    """Whether a path (32 bytes) begins with these nibbles."""
    return path.hex().startswith(_digits(prefix))


def build(pairs: Sequence[Pair], prefix: bytes) -> tuple[NodeRef, list[Node]]:
    """Build a subtree, and return its root and all its branches.

    There must be at least one pair. The pairs must be in ascending order and begin with the prefix.
    """
    nodes: list[Node] = []
    return _build(pairs, len(prefix), nodes), nodes


def _build(pairs: Sequence[Pair], depth: int, nodes: list[Node]) -> NodeRef:
    if len(pairs) <= BUCKET_KEYS_MAX:
        return NodeRef(BUCKET_TAG.digest(b"".join([path + value for path, value in pairs])), False)
    byte_index, shift = depth >> 1, 0 if depth & 1 else 4
    pairs_by_slot: list[list[Pair]] = [[] for _ in range(16)]
    for pair in pairs:
        pairs_by_slot[pair[0][byte_index] >> shift & 15].append(pair)
    children = [
        (slot, _build(slot_pairs, depth + 1, nodes))
        for slot, slot_pairs in enumerate(pairs_by_slot)
        if slot_pairs
    ]
    node = branch_of(children)
    nodes.append((node_key(depth, pairs[0][0]), node))
    return NodeRef(branch_hash(node), True)


def join(children: Sequence[tuple[int, NodeRef]], prefix: bytes) -> tuple[NodeRef, Node]:
    """Build the branch at `prefix` from one or more children in ascending slot order."""
    node = branch_of(children)
    return NodeRef(branch_hash(node), True), (node_key(len(prefix), pack_prefix(prefix)), node)


def find(reader: NodeReader, root: NodeRef, prefix: bytes) -> NodeRef | None:
    """Return the node at a prefix, or None if there is no such node or the path ends in a bucket before it.

    Raises InvariantBroken for a missing branch.
    """
    path, node_ref = pack_prefix(prefix), root
    for depth, slot in enumerate(prefix):
        if not node_ref.branch:
            return None
        child = dict(children_of(reader.branch(node_key(depth, path)))).get(slot)
        if child is None:
            return None
        node_ref = child
    return node_ref


def bucket_of(pairs: Sequence[Pair]) -> bytes:
    """Encode the bucket that holds these pairs, which must be in ascending order."""
    return BUCKET_HEAD + b"".join([path + value for path, value in pairs])
