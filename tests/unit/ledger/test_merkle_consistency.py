"""Consistency proofs, compared with the recursive definition in RFC 6962."""

from __future__ import annotations

import pytest

from consilium.ledger import merkle

LEAVES = [merkle.leaf_hash(bytes([number])) for number in range(35)]


def source(position):
    return merkle.merkle_root_of_hashes(LEAVES[position.number << position.level :][: 1 << position.level])


def subproof(old_size, leaves, is_whole):
    root = merkle.merkle_root_of_hashes
    if old_size == len(leaves):
        return [] if is_whole else [root(leaves)]
    split = max(2**power for power in range(8) if 2**power < len(leaves))
    if old_size <= split:
        return [*subproof(old_size, leaves[:split], is_whole), root(leaves[split:])]
    return [*subproof(old_size - split, leaves[split:], False), root(leaves[:split])]


def test_consistency_proofs_match_the_rfc_and_altered_proofs_fail():
    for size in range(1, len(LEAVES) + 1):
        root = merkle.history_root(source, size)
        assert root == merkle.merkle_root_of_hashes(LEAVES[:size])
        for old_size in range(1, size + 1):
            old, proof = (
                merkle.history_root(source, old_size),
                merkle.consistency_proof(source, old_size, size),
            )
            assert list(proof) == subproof(old_size, LEAVES[:size], True)
            assert merkle.verify_consistency(old_size, old, size, root, proof)
            assert not merkle.verify_consistency(old_size, bytes(32), size, root, proof)
            assert not merkle.verify_consistency(old_size, old, size, bytes(32), proof)
            assert not merkle.verify_consistency(old_size, old, size, root, (*proof, root))
            assert not proof or not merkle.verify_consistency(old_size, old, size, root, proof[:-1])


def test_every_tree_extends_the_empty_tree_and_none_extends_a_larger_one():
    assert merkle.consistency_proof(source, 0, 5) == ()
    assert merkle.verify_consistency(0, merkle.EMPTY_ROOT, 5, LEAVES[0], ())
    assert not merkle.verify_consistency(6, LEAVES[0], 5, LEAVES[0], ())
    with pytest.raises(IndexError):
        merkle.consistency_proof(source, 6, 5)
