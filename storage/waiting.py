"""The trie's branches that changed since they were written, and whose turn it is to be.

A branch belongs to one of TURNS groups by its place, and the groups are written one after the other, by height. A start
finds again what the last BRANCH_HEIGHTS_MAX heights changed, and no more: so every program that opens a store must give
a branch the same turn, or one could wait longer than that across an upgrade.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import Final, NamedTuple

from consilium.ledger import trie_nodes
from consilium.ledger.trie_proof import DEPTH_MAX

WAITING_BRANCHES_MAX: Final = 98_304
"""Some 60 MB, mostly the cache's own, and all that lies above fifteen million keys; beyond that all are written."""
TURNS: Final = 8

Branches = Mapping[bytes, bytes | None]
"""By their places; None where none stands any more."""


class Waiting(NamedTuple):
    """Branches that wait, as of a height."""

    height: int
    branches: Branches


class WaitingBranches:
    """See the module. One thread commits; any may ask for a `copy`."""

    def __init__(self, heights: int, found: Waiting) -> None:
        """No branch waits for more than `heights`."""
        self._stride = max(1, heights // TURNS)
        self._groups: list[dict[bytes, bytes | None]] = [{} for _ in range(heights // self._stride)]
        self._lock = threading.Lock()
        self.height = found.height
        self._deepest = 0
        self._add(found.branches)

    def get(self, place: bytes, missing: bytes) -> bytes | None:
        """What waits at a place, or `missing` itself."""
        return self._groups[self._turn_of(place)].get(place, missing)

    def due(self, height: int, changed: Branches) -> Branches:
        """What the next height writes, which changes these."""
        due: dict[bytes, bytes | None] = {}
        if turns := self._turns_at(height, changed):
            for turn in turns:
                due.update(self._groups[turn])
            due.update({place: node for place, node in changed.items() if self._turn_of(place) in turns})
        return due

    def committed(self, height: int, changed: Branches) -> None:
        """The height is in the store, with what was `due`."""
        turns = self._turns_at(height, changed)
        with self._lock:
            self._add(changed)
            for turn in turns:
                self._groups[turn] = {}
            self.height = height

    def copy(self, path: bytes | None = None) -> Waiting:
        """All that waits, or what does along a path (a key's hash)."""
        branches: dict[bytes, bytes | None] = {}
        with self._lock:
            if path is None:
                for group in self._groups:
                    branches.update(group)
            else:
                for depth in range(min(self._deepest + 1, DEPTH_MAX)):
                    place = trie_nodes.node_key(depth, path)
                    if place in (group := self._groups[self._turn_of(place)]):
                        branches[place] = group[place]
            return Waiting(self.height, branches)

    def _add(self, branches: Branches) -> None:
        for place, node in branches.items():
            self._groups[self._turn_of(place)][place] = node
        if branches:
            self._deepest = max(self._deepest, max(branches)[0])

    def _turn_of(self, place: bytes) -> int:
        return place[len(place) >> 1] % len(self._groups)

    def _turns_at(self, height: int, changed: Branches) -> range:
        if height == 0 or sum(map(len, self._groups)) + len(changed) > WAITING_BRANCHES_MAX:
            return range(len(self._groups))
        turn = height // self._stride % len(self._groups)
        return range(0) if height % self._stride else range(turn, turn + 1)
