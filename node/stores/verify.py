"""Verify a whole chain store, after a restore or on the operator's request.

It checks the header chain from genesis, the tip's certificate, and the state root. It reads every row, so it is
slow. Memory is bounded by the largest 1/256 of the state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import NamedTuple

from consilium.ledger.block import Header, check_certified
from consilium.ledger.errors import Refused
from consilium.ledger.trie_proof import (
    BRANCH_TAG,
    BUCKET_KEYS_MAX,
    BUCKET_TAG,
    EMPTY_STATE_ROOT,
    PAIR_BYTES,
    key_hash,
    value_hash,
    verify_state,
)
from consilium.storage.chain import ChainStore

PROGRESS_EVERY = 4_096
ANY_KEY = b"\x00"
"""An arbitrary key. Its proof leads to the state root whether or not the key exists."""


def check_chain(
    chain: ChainStore,
    genesis: Header,
    progress: Callable[[int, int], None] = lambda checked_count, total: None,
) -> None:
    """Verify the chain store, reporting `progress(done, total)` in headers.

    Raises Refused `store.wrong_chain`, `store.corrupt`.
    """
    tip = chain.tip
    if chain.header(0) != genesis:
        raise Refused("store.wrong_chain", "the store's first block is not this network's genesis")
    parent = genesis
    for height in range(1, tip.height + 1):
        header = chain.header(height)
        if header.height != height or header.parent != parent.hash:
            raise Refused("store.corrupt", f"block {height} does not follow block {height - 1}")
        if header.validators_hash != parent.next_validators_hash:
            raise Refused(
                "store.corrupt", f"block {height} does not have the validator set that its parent names"
            )
        parent = header
        if height % PROGRESS_EVERY == 0:
            progress(height, tip.height)
    if parent.hash != tip.block_hash:
        raise Refused("store.corrupt", "the tip is not the last block")
    for validators_hash in (parent.next_validators_hash, tip.next_validators_hash):
        chain.validators(validators_hash)
    certificate = chain.certificate(tip.height)
    if certificate is not None:
        try:
            check_certified(parent, certificate, chain.validators(parent.validators_hash))
        except Refused as refusal:
            raise Refused("store.corrupt", f"the tip's certificate: {refusal}") from None
    if state_root(_pairs(chain)) != tip.state_root:
        raise Refused("store.corrupt", "the stored state does not match the tip's state root")
    if tip.height > chain.base:
        value, proof = chain.prove(ANY_KEY, tip.height - 1)
        if not verify_state(parent.state_root, ANY_KEY, value, proof):
            raise Refused("store.corrupt", "the state is not the one that the last header certifies")


def _pairs(chain: ChainStore) -> Iterator[bytes]:
    for path, key, value in chain.state_rows():
        if key_hash(key) != path:
            raise Refused("store.corrupt", "a state value is stored under the hash of a different key")
        yield path + value_hash(value)


class _Subtree(NamedTuple):
    """A subtree during root computation. It has `pairs` if they fit in a bucket, and otherwise a branch `hash`."""

    keys: int
    pairs: bytes
    hash: bytes


def state_root(pairs: Iterable[bytes]) -> bytes:
    """Compute the state root from sorted 64-byte (key hash, value hash) pairs. Source: docs/reference/state.md."""
    pairs_by_first_byte = groupby(pairs, key=lambda pair: pair[0])
    second_level = ((first_byte, _subtree(b"".join(group), 2)) for first_byte, group in pairs_by_first_byte)
    first_level = [
        (nibble, _join([(first_byte & 15, subtree) for first_byte, subtree in group]))
        for nibble, group in groupby(second_level, key=lambda byte_and_subtree: byte_and_subtree[0] >> 4)
    ]
    root_subtree = _join(first_level)
    if not root_subtree.keys:
        return EMPTY_STATE_ROOT
    return _hash_of(root_subtree)


def _subtree(pairs: bytes, depth: int) -> _Subtree:
    key_count = len(pairs) // PAIR_BYTES
    if key_count <= BUCKET_KEYS_MAX:
        return _Subtree(key_count, pairs, b"")
    shift = 0 if depth & 1 else 4
    pairs_by_slot: list[list[bytes]] = [[] for _ in range(16)]
    for offset in range(0, len(pairs), PAIR_BYTES):
        pairs_by_slot[pairs[offset + (depth >> 1)] >> shift & 15].append(pairs[offset : offset + PAIR_BYTES])
    return _join(
        [
            (slot, _subtree(b"".join(slot_pairs), depth + 1))
            for slot, slot_pairs in enumerate(pairs_by_slot)
            if slot_pairs
        ]
    )


def _join(children: list[tuple[int, _Subtree]]) -> _Subtree:
    key_count = sum(child.keys for _, child in children)
    if key_count <= BUCKET_KEYS_MAX:
        return _Subtree(key_count, b"".join(child.pairs for _, child in children), b"")
    bitmap = sum(1 << slot for slot, _ in children)
    hashes = b"".join(_hash_of(child) for _, child in children)
    return _Subtree(key_count, b"", BRANCH_TAG.digest(bitmap.to_bytes(2, "big"), hashes))


def _hash_of(subtree: _Subtree) -> bytes:
    return subtree.hash or BUCKET_TAG.digest(subtree.pairs)
