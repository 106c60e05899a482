"""The definition of the state root, and verification of state proofs. This module cannot build proofs.

The state is a set of (key, value) pairs, and the tree depends only on that set. Each key hash has 64 nibbles. A
subtree with at most `BUCKET_KEYS_MAX` keys is one *bucket*, a larger one is a *branch* on the next nibble, and an
empty one is omitted. There is no path compression. docs/reference/state.md specifies the format for independent
verifiers. Any change here changes the network's format and must update that page.

A bucket does not store its path. The root commits to every node's position, and the verifier rejects a bucket whose
keys are not under the path that it walked.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.ledger.codec import Wire
from consilium.ledger.crypto import DIGEST_BYTES, Digest, Tag

BUCKET_KEYS_MAX: Final = 24
PAIR_BYTES: Final = 2 * DIGEST_BYTES
BRANCH_SLOTS: Final = 16
DEPTH_MAX: Final = 2 * DIGEST_BYTES

KEY_TAG: Final = Tag("consilium/state-key/1")
VALUE_TAG: Final = Tag("consilium/state-value/1")
BUCKET_TAG: Final = Tag("consilium/state-bucket/1")
BRANCH_TAG: Final = Tag("consilium/state-branch/1")
EMPTY_STATE_ROOT: Final = Tag("consilium/state-empty/1").digest()
"""The root hash of an empty state."""


class BranchStep(Wire, frozen=True):
    """A branch on the way from the root down to the key.

    `bitmap` has bit s set where slot s (0 to 15) is present. `siblings` are the hashes (32 bytes each) of
    the present slots except the one on the path, in slot order, one after the other.
    """

    bitmap: Annotated[int, msgspec.Meta(ge=1, le=0xFFFF)]
    siblings: Annotated[bytes, msgspec.Meta(max_length=BRANCH_SLOTS * DIGEST_BYTES)]


class TrieProof(Wire, frozen=True):
    """The branches on the path from the root to a key, and the bucket in which the path ends.

    `bucket` concatenates the bucket's sorted (key hash, value hash) pairs. It is empty if the path ends in an absent
    slot of the last branch. If the state is empty, there are no branches either.
    """

    steps: Annotated[tuple[BranchStep, ...], msgspec.Meta(max_length=DEPTH_MAX)]
    bucket: Annotated[bytes, msgspec.Meta(max_length=BUCKET_KEYS_MAX * PAIR_BYTES)]


def key_hash(key: bytes) -> Digest:
    """Return a key's path in the trie: 32 bytes, read as 64 nibbles with the high nibble of each byte first."""
    return KEY_TAG.digest(key)


def value_hash(value: bytes) -> Digest:
    """Return the 32-byte hash that a bucket stores for a value."""
    return VALUE_TAG.digest(value)


def verify_state(root_hash: bytes, key: bytes, value: bytes | None, proof: TrieProof) -> bool:
    """Return whether `proof` shows that the state with `root_hash` stores `value` under `key`.

    A value of None means that the key is absent. The function never raises for a proof that was decoded from the wire,
    and returns False for an invalid one.
    """
    return verify_state_hashes(root_hash, key_hash(key), None if value is None else value_hash(value), proof)


def verify_state_hashes(
    root_hash: bytes, path: bytes, expected_value_hash: bytes | None, proof: TrieProof
) -> bool:
    """Like `verify_state`, but takes the 32-byte hashes of the key and value."""
    depth = len(proof.steps)
    running_hash: bytes | None
    if proof.bucket:
        proved_value = _bucket_value(proof.bucket, path, depth)
        if proved_value is False or proved_value != expected_value_hash:
            return False
        running_hash = BUCKET_TAG.digest(proof.bucket)
    elif expected_value_hash is not None:
        return False
    elif depth == 0:
        return root_hash == EMPTY_STATE_ROOT
    else:
        running_hash = None
    for step in reversed(proof.steps):
        depth -= 1
        running_hash = _parent_hash(step, _nibble_at(path, depth), running_hash)
        if running_hash is None:
            return False
    return running_hash == root_hash


def _bucket_value(bucket: bytes, path: bytes, depth: int) -> bytes | bool | None:
    """Return the value hash for `path`, None if it is absent, or False if the bucket is invalid for this path."""
    if len(bucket) % PAIR_BYTES or depth > DEPTH_MAX or len(path) != DIGEST_BYTES:
        return False
    previous_key = b""
    matching_value = None
    for start in range(0, len(bucket), PAIR_BYTES):
        key = bucket[start : start + DIGEST_BYTES]
        if key <= previous_key or key.hex()[:depth] != path.hex()[:depth]:
            return False
        if key == path:
            matching_value = bucket[start + DIGEST_BYTES : start + PAIR_BYTES]
        previous_key = key
    return matching_value


def _parent_hash(step: BranchStep, slot: int, child_hash: bytes | None) -> bytes | None:
    """Return the branch's hash with `child_hash` in `slot`, or None if the step is inconsistent with that.

    A `child_hash` of None means that the slot is absent.
    """
    is_present = bool(step.bitmap >> slot & 1)
    if is_present != (child_hash is not None):
        return None
    if len(step.siblings) != (step.bitmap.bit_count() - is_present) * DIGEST_BYTES:
        return None
    offset = (step.bitmap & ((1 << slot) - 1)).bit_count() * DIGEST_BYTES
    hashes = step.siblings[:offset] + (child_hash or b"") + step.siblings[offset:]
    return BRANCH_TAG.digest(step.bitmap.to_bytes(2, "big"), hashes)


def _nibble_at(path: bytes, depth: int) -> int:
    return path[depth // 2] >> (0 if depth % 2 else 4) & 15
