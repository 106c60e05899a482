"""Fixtures and sample data that `test_trie.py` shares with other test modules."""

from __future__ import annotations

import hashlib

from consilium.ledger import trie_nodes
from consilium.ledger.errors import InvariantBroken
from consilium.ledger.trie import TrieUpdate
from consilium.ledger.trie_nodes import NodeRef


class Nodes:
    """A trie in memory, as of every version: by moves alone an earlier one is found again."""

    def __init__(self) -> None:
        self.branches: dict[bytes, bytes] = {}
        self.buckets: dict[bytes, bytes] = {}
        self.places: dict[bytes, NodeRef] = {}
        self.root: NodeRef | None = None
        self.history: list[Nodes] = []

    def branch(self, key: bytes) -> bytes:
        if key not in self.branches:
            raise InvariantBroken(f"no branch {key.hex()}")
        return self.branches[key]

    def bucket(self, key: bytes) -> bytes:
        if key not in self.buckets:
            raise InvariantBroken(f"no bucket {key.hex()}")
        return self.buckets[key]

    def take(self, update: TrieUpdate) -> None:
        before = Nodes()
        before.branches, before.buckets = dict(self.branches), dict(self.buckets)
        before.places, before.root = dict(self.places), self.root
        self.history.append(before)
        for held, made in ((self.branches, update.branches), (self.buckets, update.buckets)):
            for key, node in made.items():
                held.pop(key, None)
                if node is not None:
                    held[key] = node
        for key, move in update.moves.items():
            assert len(move) == 65
            assert move[:32] + move[64:] != move[32:64] + move[64:]
            assert trie_nodes.moved_from(move) == self.places.get(key)
            now = trie_nodes.moved_to(move)
            self.places.pop(key, None)
            if now is not None:
                self.places[key] = now
        self.root = update.root
        back = dict(self.places)
        for key, move in update.moves.items():
            was = trie_nodes.moved_from(move)
            back.pop(key, None)
            if was is not None:
                back[key] = was
        assert back == before.places

    def check(self) -> None:
        """The nodes and the places are one trie: what refers to a node has its hash, and nothing else stands."""
        stand: dict[bytes, NodeRef] = {}
        if self.root is not None:
            stand[trie_nodes.ROOT_KEY] = self.root
        for key, node in self.branches.items():
            for slot, ref in trie_nodes.children_of(node):
                child = trie_nodes.child_keys(key)[slot]
                assert (trie_nodes.parent_key(child), trie_nodes.slot_of(child)) == (key, slot)
                stand[child] = ref
        hashed = {key: NodeRef(trie_nodes.branch_hash(node), True) for key, node in self.branches.items()}
        hashed |= {key: NodeRef(hashlib.sha256(node).digest(), False) for key, node in self.buckets.items()}
        assert stand == hashed
        assert {key: ref for key, ref in stand.items() if key != trie_nodes.ROOT_KEY} == self.places
