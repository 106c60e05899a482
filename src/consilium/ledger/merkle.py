"""RFC 6962 Merkle trees, both over fixed lists and as an append-only tree over all headers.

A block commits to its transactions, receipts and batches with roots over fixed lists. A header commits to *all
earlier headers* with the history root. An RFC 6962 tree over n leaves is a row of perfect trees, one per set bit of
n, largest first and combined from the right. Appending therefore needs at most 63 peaks (a Merkle mountain range),
and both kinds of root use the same proof format and verifier. This lets a receipt be extended to any later header.

`verify_inclusion` shares only the two hash functions with the code that builds trees and proofs.

Source: RFC 6962 section 2.1 (hashes, MTH, PATH), RFC 9162 section 2.1.3.2 (verification).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.ledger import compiled
from consilium.ledger.codec import Bytes32, Uint, Wire
from consilium.ledger.crypto import Digest

PATH_HASHES_MAX: Final = 64
PEAKS_MAX: Final = 63
EMPTY_ROOT: Final = Digest(hashlib.sha256(b"").digest())
"""The root of an empty tree, which RFC 6962 defines as the SHA-256 of the empty string."""

_sha256 = hashlib.sha256


class InclusionProof(Wire, frozen=True):
    """A proof that leaf `index` (counted from 0) is in the tree over `size` leaves.

    `path` holds the sibling hashes, lowest first.
    """

    index: Uint
    size: Uint
    path: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=PATH_HASHES_MAX)]


class NodePosition(NamedTuple):
    """A perfect subtree: the leaves [number << level, (number + 1) << level)."""

    level: int
    number: int


NodeSource = Callable[[NodePosition], bytes]
"""A function that returns the 32-byte hash of a stored perfect subtree. At level 0, this is the leaf hash."""


def leaf_hash(data: bytes) -> bytes:
    """Return the 32-byte leaf hash, SHA-256(0x00 || data)."""
    return _sha256(b"\x00" + data).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """Return the 32-byte hash of an inner node, SHA-256(0x01 || left || right)."""
    return _sha256(b"\x01" + left + right).digest()


def merkle_root(leaves: Sequence[bytes]) -> Digest:
    """Return the 32-byte Merkle Tree Hash (MTH) of the leaves' data."""
    if compiled.loops is not None:
        return Digest(compiled.loops.merkle_root(leaves))
    return merkle_root_of_hashes([_sha256(b"\x00" + leaf).digest() for leaf in leaves])


def merkle_root_of_hashes(hashes: Sequence[bytes]) -> Digest:
    """Return the Merkle root of leaves that `leaf_hash` has already hashed."""
    if not hashes:
        return EMPTY_ROOT
    row = list(hashes)
    while len(row) > 1:
        row = _row_above(row)
    return Digest(row[0])


def inclusion_proof(leaves: Sequence[bytes], index: int) -> InclusionProof:
    """Return the inclusion proof (PATH in RFC 6962) for leaf `index`. Raises IndexError if it is out of range."""
    return inclusion_proof_of_hashes([leaf_hash(leaf) for leaf in leaves], index)


def inclusion_proof_of_hashes(hashes: Sequence[bytes], index: int) -> InclusionProof:
    """Return the inclusion proof for leaf `index`, given the leaf hashes. Raises IndexError if it is out of range."""
    if not 0 <= index < len(hashes):
        raise IndexError(f"leaf {index} of {len(hashes)}")
    path = []
    row, position = list(hashes), index
    while len(row) > 1:
        sibling = position ^ 1
        if sibling < len(row):  # an unpaired last node rises without a sibling
            path.append(row[sibling])
        row, position = _row_above(row), position >> 1
    return InclusionProof(index=index, size=len(hashes), path=tuple(path))


def _row_above(row: list[bytes]) -> list[bytes]:
    # `node_hash` is inlined, because this loop dominates the cost of building a tree.
    pairs = zip(row[::2], row[1::2], strict=False)
    parent_row = [_sha256(b"\x01" + left + right).digest() for left, right in pairs]
    if len(row) % 2:
        parent_row.append(row[-1])
    return parent_row


def verify_inclusion(leaf: bytes, index: int, size: int, path: Sequence[bytes], expected_root: bytes) -> bool:
    """Return whether `path` leads from the leaf *hash* at `index` to the root of a tree of `size` leaves.

    The function never raises, and returns False for invalid numbers or an invalid path. The index and size determine
    the path's length, so no other path can be accepted for them.
    """
    if not 0 <= index < size or len(leaf) != 32:
        return False
    position, last_position = index, size - 1
    running_hash = leaf
    for sibling in path:
        if last_position == 0 or len(sibling) != 32:
            return False
        if position & 1 or position == last_position:
            running_hash = node_hash(sibling, running_hash)
            while position & 1 == 0 and position != 0:  # levels where this node rose without a sibling
                position >>= 1
                last_position >>= 1
        else:
            running_hash = node_hash(running_hash, sibling)
        position >>= 1
        last_position >>= 1
    return last_position == 0 and running_hash == expected_root


class MountainRange(Wire, frozen=True):
    """The frontier of a growing tree: its leaf count, and the roots of its perfect subtrees, largest first.

    There is one peak per set bit of `count`. The range is immutable, so `append` returns a new one.
    """

    count: Uint = 0
    peaks: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=PEAKS_MAX)] = ()

    def append(self, leaf: bytes) -> MountainRange:
        """Return the range with one more leaf *hash*. For the header history, that is `leaf_hash(header hash)`."""
        return self.grow(leaf)[0]

    def grow(self, leaf: bytes) -> tuple[MountainRange, list[tuple[NodePosition, bytes]]]:
        """Append a leaf hash. Return the new range and the completed perfect subtrees, which `history_proof` reads."""
        completed_nodes = [(NodePosition(0, self.count), leaf)]
        peaks = list(self.peaks)
        running_hash, level, position = leaf, 0, self.count
        while position & 1:
            running_hash = node_hash(peaks.pop(), running_hash)
            level, position = level + 1, position >> 1
            completed_nodes.append((NodePosition(level, position), running_hash))
        peaks.append(running_hash)
        return MountainRange(count=self.count + 1, peaks=tuple(peaks)), completed_nodes

    def root(self) -> Digest:
        """Combine the peaks from right to left, smallest first. The result is the RFC 6962 root over all leaves."""
        if not self.peaks:
            return EMPTY_ROOT
        running_hash = self.peaks[-1]
        for peak in reversed(self.peaks[:-1]):
            running_hash = node_hash(peak, running_hash)
        return Digest(running_hash)

    def well_formed(self) -> bool:
        """Return whether the number of peaks matches the count. Check this for any range from an untrusted source."""
        return len(self.peaks) == self.count.bit_count()


MOUNTAIN_RANGE_BYTES_MAX: Final = 1 + 9 + 3 + PEAKS_MAX * 34


def history_proof(source: NodeSource, index: int, size: int) -> InclusionProof:
    """Prove leaf `index` in the tree over the first `size` leaves, from stored perfect subtrees.

    Reads O(log² size) nodes at most. Raises IndexError outside of the tree, and whatever `source` raises
    for a node that it does not have.
    """
    if not 0 <= index < size:
        raise IndexError(f"leaf {index} of {size}")
    path = []
    start, end = 0, size
    while end - start > 1:
        middle = start + _split_point(end - start)
        if index < middle:
            path.append(_range_root(source, middle, end))
            end = middle
        else:
            path.append(_range_root(source, start, middle))
            start = middle
    path.reverse()
    return InclusionProof(index=index, size=size, path=tuple(path))


def _split_point(count: int) -> int:
    """Return the largest power of two below `count` (k in RFC 6962). `count` must be at least 2."""
    return 1 << ((count - 1).bit_length() - 1)


def _range_root(source: NodeSource, start: int, end: int) -> bytes:
    """Return the root of the leaves [start, end).

    `start` must be a multiple of the smallest power of two that is at least `end - start`.
    """
    count = end - start
    if count & (count - 1) == 0:
        level = count.bit_length() - 1
        return source(NodePosition(level, start >> level))
    middle = start + _split_point(count)
    return node_hash(_range_root(source, start, middle), _range_root(source, middle, end))


def history_root(source: NodeSource, size: int) -> Digest:
    """Return the root of the tree over the first `size` leaves, from stored perfect subtrees."""
    return Digest(_range_root(source, 0, size)) if size else EMPTY_ROOT


def consistency_proof(source: NodeSource, old_size: int, size: int) -> tuple[bytes, ...]:
    """Prove that the tree over `size` leaves extends the tree over `old_size` leaves (RFC 6962 section 2.1.2).

    The proof is empty if the old tree is empty or the sizes are equal. Raises IndexError if the old tree is larger.
    """
    if not 0 <= old_size <= size:
        raise IndexError(f"a tree of {size} leaves cannot extend a tree of {old_size}")
    if old_size == 0:
        return ()
    proof = []
    start, end = 0, size
    while end != old_size:
        middle = start + _split_point(end - start)
        if old_size <= middle:
            proof.append(_range_root(source, middle, end))
            end = middle
        else:
            proof.append(_range_root(source, start, middle))
            start = middle
    if start:  # Otherwise this subtree is the old tree, whose root the verifier has.
        proof.append(_range_root(source, start, end))
    return tuple(reversed(proof))


def verify_consistency(
    old_size: int, old_root: bytes, size: int, root: bytes, proof: Sequence[bytes]
) -> bool:
    """Return whether `proof` shows that the new tree extends the old tree (RFC 9162 section 2.1.4.2)."""
    if not 0 < old_size < size:
        return not proof and (0 == old_size <= size or (old_size == size and old_root == root))
    hashes = [old_root, *proof] if old_size & (old_size - 1) == 0 else list(proof)
    if not hashes:
        return False
    position, last_position = old_size - 1, size - 1
    while position & 1:
        position, last_position = position >> 1, last_position >> 1
    old_hash = new_hash = hashes[0]
    for sibling in hashes[1:]:
        if last_position == 0:
            return False
        if position & 1 or position == last_position:
            old_hash, new_hash = node_hash(sibling, old_hash), node_hash(sibling, new_hash)
            while position & 1 == 0 and position != 0:
                position, last_position = position >> 1, last_position >> 1
        else:
            new_hash = node_hash(new_hash, sibling)
        position, last_position = position >> 1, last_position >> 1
    return last_position == 0 and old_hash == old_root and new_hash == root
