"""Blocks that a quorum recovery loses, and the receipts that nodes keep of their erasures."""

from __future__ import annotations

import copy

from consilium.contracts.custody.erasure_restoration import RestoreErasure, tombstone_key
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.ledger import codec, trie
from consilium.ledger.block import BLOCK_VERSION, CommitCertificate, Header, Seal, sign_seal
from consilium.ledger.light_client import ChainProof
from consilium.ledger.receipt_format import StateStatement
from consilium.ledger.state import MemoryState
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.stores.receipts import sealing_of, set_change
from consilium.testkit.contracts import DAY_MS, NORTH, ContractHarness
from tests.unit.ledger.proofs_golden_fixtures import Nodes


def lost_branch(world: ContractHarness) -> ContractHarness:
    """Return a copy of the ledger whose further blocks are lost. The original continues a day later."""
    branch = copy.copy(world)
    branch.state = MemoryState(dict(world.state.values))
    world.time_ms += DAY_MS
    return branch


def set_of(signers) -> ValidatorSet:
    return ValidatorSet([Validator(signer.key.public, signer.id) for signer in signers])


def receipt_of(
    branch, erasure_id, signers=(NORTH,), *, chain_id=None, earlier_signers=None
) -> RestoreErasure:
    """Prove an erasure's entries. `earlier_signers` hand over to `signers` in the block before."""
    nodes, values = Nodes(), branch.state.values
    update = trie.apply(nodes, None, sorted(values.items()))
    nodes.branches.update(update.branches)
    nodes.buckets.update(update.buckets)
    entry = ERASURES.get(branch.state, erasure_id)
    state_keys = filter(None, (ERASURES.key(erasure_id), entry and tombstone_key(entry)))
    entries = [
        StateStatement(key, values.get(key), trie.prove(nodes, update.root, key)) for key in state_keys
    ]

    def signed(height, actors):
        validators, zero, chain = set_of(actors), bytes(32), chain_id or branch.chain_id
        position = (BLOCK_VERSION, chain, height, zero, branch.time_ms, zero, 0)
        header = Header(*position, zero, update.root_hash, zero, validators.hash, set_of(signers).hash, zero)
        keys = {actor.key.public: actor.key for actor in actors[: validators.quorum]}
        seals = [
            Seal(index, sign_seal(keys[key], chain, height, 0, header.hash))
            for index, key in enumerate(validators.keys)
            if key in keys
        ]
        return header, sealing_of(CommitCertificate(height, 0, header.hash, seals))

    changes = []
    if earlier_signers:
        changes = [
            set_change(*signed(branch.height, earlier_signers), set_of(earlier_signers), set_of(signers))
        ]
    proof = ChainProof(changes, *signed(branch.height + 1, signers), entries)
    return RestoreErasure(
        erasure_id, list(set_of(earlier_signers or signers).validators), codec.encode(proof)
    )
