"""The byte layout and positions of state trie nodes.

A node's *key* is its position: depth (u8), then the nibbles that lead to it, packed and padded with 0. Each
node is a *bucket* or a *branch*. Nodes begin with the tag that they are hashed under, so that hashing
needs no concatenation:

    bucket  tag, then sorted pairs: key hash (32), value hash (32)
    branch  tag, bitmap (u16, bit s = slot s present), the hashes of the present slots in order (32 each), and then,
            not hashed, which of the slots are branches (u16)

    move    hash before (32), hash now (32), kind before << 4 | kind now (u8); 32 zero bytes if there is no node

Numbers are big-endian.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from typing import Final, NamedTuple, Protocol

from consilium.ledger.errors import InvariantBroken
from consilium.ledger.trie_proof import BRANCH_TAG, BUCKET_KEYS_MAX, BUCKET_TAG, PAIR_BYTES

NOTHING: Final = 0
BUCKET: Final = 1
BRANCH: Final = 2
"""The kinds of node at a position."""

BUCKET_HEAD: Final = BUCKET_TAG.prefix
BRANCH_HEAD: Final = BRANCH_TAG.prefix
ROOT_KEY: Final = b"\x00"
NO_HASH: Final = bytes(32)

PAIRS_AT: Final = len(BUCKET_HEAD)
FULL_BYTES: Final = PAIRS_AT + BUCKET_KEYS_MAX * PAIR_BYTES
BITMAP_AT: Final = len(BRANCH_HEAD)
HASHES_AT: Final = BITMAP_AT + 2
BYTES: Final = tuple(bytes((byte,)) for byte in range(256))
"""A lookup table of single bytes, which is faster than constructing them."""
DEPTHS: Final = BYTES[:65]
HIGH_NIBBLES: Final = tuple(bytes((byte & 0xF0,)) for byte in range(256))


class NodeRef(NamedTuple):
    """A parent's reference to a trie node: the node's 32-byte hash, and whether it is a branch."""

    hash: bytes
    branch: bool


Child = tuple[bytes, int]
"""The hash and kind of a node after an update."""


class NodeReader(Protocol):
    """A source of trie nodes, usually a cached store. Both methods raise InvariantBroken for a missing node."""

    def branch(self, position: bytes) -> bytes:
        """Return the branch at a position."""
        ...

    def bucket(self, position: bytes) -> bytes:
        """Return the bucket at a position."""
        ...


def node_key(depth: int, path: bytes) -> bytes:
    """Return the position at `depth` on a path: the depth (u8), then the first `depth` nibbles, zero-padded."""
    whole_bytes = depth >> 1
    if depth & 1:
        return DEPTHS[depth] + path[:whole_bytes] + HIGH_NIBBLES[path[whole_bytes]]
    return DEPTHS[depth] + path[:whole_bytes]


def child_keys(position: bytes) -> list[bytes]:
    """Return the 16 child positions of a node."""
    depth_prefix = DEPTHS[position[0] + 1]
    if position[0] & 1:
        return [depth_prefix + position[1:-1] + BYTES[position[-1] | slot] for slot in range(16)]
    return [depth_prefix + position[1:] + BYTES[slot << 4] for slot in range(16)]


def parent_key(position: bytes) -> bytes:
    """Return the parent position of a non-root node."""
    depth = position[0] - 1
    return DEPTHS[depth] + position[1:-1] + (HIGH_NIBBLES[position[-1]] if depth & 1 else b"")


def slot_of(position: bytes) -> int:
    """Return a node's slot number within its parent."""
    return position[-1] >> 4 if position[0] & 1 else position[-1] & 15


def branch_of(children: Sequence[tuple[int, NodeRef]]) -> bytes:
    """Encode the branch that has these children, which must be in ascending slot order."""
    bitmap = sum(1 << slot for slot, _ in children)
    branch_bitmap = sum(1 << slot for slot, child in children if child.branch)
    hashes = b"".join([child.hash for _, child in children])
    return BRANCH_HEAD + bitmap.to_bytes(2, "big") + hashes + branch_bitmap.to_bytes(2, "big")


def children_of(node: bytes) -> list[tuple[int, NodeRef]]:
    """Return a branch's children in slot order. Raises InvariantBroken if the node is not a branch."""
    bitmap, branch_bitmap = branch_head(node)
    slots = [slot for slot in range(16) if bitmap >> slot & 1]
    return [
        (slot, NodeRef(node[offset : offset + 32], bool(branch_bitmap >> slot & 1)))
        for slot, offset in zip(slots, range(HASHES_AT, len(node) - 2, 32), strict=True)
    ]


def child_hash(node: bytes, slot: int) -> bytes:
    """Return the hash in a branch's slot, or empty bytes. Raises InvariantBroken if the node is not a branch."""
    bitmap, _ = branch_head(node)
    bit = 1 << slot
    offset = HASHES_AT + 32 * (bitmap & bit - 1).bit_count()
    return node[offset : offset + 32] if bitmap & bit else b""


def branch_hash(node: bytes) -> bytes:
    """Return the hash of an encoded branch node."""
    return sha256(node[:-2]).digest()


def branch_head(node: bytes) -> tuple[int, int]:
    """Return a branch's bitmaps of present slots and of branch slots. Raises InvariantBroken if it is not a branch."""
    if len(node) > HASHES_AT:
        bitmap, branch_bitmap = node[BITMAP_AT] << 8 | node[BITMAP_AT + 1], node[-2] << 8 | node[-1]
        if len(node) == HASHES_AT + 2 + 32 * bitmap.bit_count() and not branch_bitmap & ~bitmap:
            return bitmap, branch_bitmap
    raise InvariantBroken("a stored trie node is not a branch")


def node_move(old_hash: bytes | bytearray, new_hash: bytes, old_kind: int, new_kind: int) -> bytes:
    """Encode the change of one trie position (a move): its old and new hash and node kind. An empty hash means
    no node.
    """
    return b"".join((old_hash or NO_HASH, new_hash or NO_HASH, BYTES[old_kind << 4 | new_kind]))


def moved_from(move: bytes) -> NodeRef | None:
    """Return the node that was at a trie position before the recorded change (move), or None."""
    kind = move[64] >> 4
    return None if kind == NOTHING else NodeRef(move[:32], kind == BRANCH)


def moved_to(move: bytes) -> NodeRef | None:
    """Return the node that is at a trie position after the recorded change (move), or None."""
    kind = move[64] & 15
    return None if kind == NOTHING else NodeRef(move[32:64], kind == BRANCH)


def insertion_offset(node: bytes, path: bytes) -> int:
    """Return the offset at which a missing key would be inserted into a bucket."""
    low, high = 0, (len(node) - PAIRS_AT) // PAIR_BYTES
    while low < high:
        middle = low + high >> 1
        offset = PAIRS_AT + middle * PAIR_BYTES
        if node[offset : offset + 32] < path:
            low = middle + 1
        else:
            high = middle
    return PAIRS_AT + low * PAIR_BYTES
