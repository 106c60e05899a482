"""Track the state trie's dirty branches (changed in memory but not yet written), and schedule their writes.

A branch's position assigns it to one of TURNS groups, which are written in rotation by height. Recovery replays
only the last BRANCH_HEIGHTS_MAX heights, so every version must use the same assignment, or a branch could stay
dirty for too long across an upgrade.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import Final, NamedTuple

from consilium.ledger import trie_nodes
from consilium.ledger.trie_proof import DEPTH_MAX

WAITING_BRANCHES_MAX: Final = 98_304
"""The limit of dirty branches, beyond which all are written.

It covers fifteen million keys in about 60 MB.
"""
TURNS: Final = 8

Branches = Mapping[bytes, bytes | None]
"""Branches by position, with None for a deleted one."""


class DirtySnapshot(NamedTuple):
    """A copy of the trie branches that were changed but not yet written at a height."""

    height: int
    branches: Branches


class DirtyBranches:
    """A write-back buffer of changed state trie branches, divided into groups that are flushed in rotation.

    Only one thread may commit, but any thread may call `copy`.
    """

    def __init__(self, heights: int, found: DirtySnapshot) -> None:
        """No branch stays dirty for more than `heights` heights."""
        self._stride = max(1, heights // TURNS)
        self._groups: list[dict[bytes, bytes | None]] = [{} for _ in range(heights // self._stride)]
        self._lock = threading.Lock()
        self.height = found.height
        self._deepest = 0
        self._add(found.branches)

    def get(self, place: bytes, missing: bytes) -> bytes | None:
        """Return the unwritten branch at a trie position, or the sentinel `missing` if there is none."""
        return self._groups[self._turn_of(place)].get(place, missing)

    def due(self, height: int, changed: Branches) -> Branches:
        """Return the trie branches to flush to disk at this height.

        `changed` holds the branches that its block changed.
        """
        due: dict[bytes, bytes | None] = {}
        if turns := self._turns_at(height, changed):
            for turn in turns:
                due.update(self._groups[turn])
            due.update({place: node for place, node in changed.items() if self._turn_of(place) in turns})
        return due

    def committed(self, height: int, changed: Branches) -> None:
        """Record a height's changes, and clear the branches that it wrote."""
        turns = self._turns_at(height, changed)
        with self._lock:
            self._add(changed)
            for turn in turns:
                self._groups[turn] = {}
            self.height = height

    def copy(self, path: bytes | None = None) -> DirtySnapshot:
        """Return a copy of all dirty branches, or of those along a key hash's path."""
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
            return DirtySnapshot(self.height, branches)

    def _add(self, branches: Branches) -> None:
        groups, turns = self._groups, len(self._groups)
        for (
            place,
            node,
        ) in branches.items():  # This loop inlines `_turn_of`, because it runs for every branch.
            groups[place[len(place) >> 1] % turns][place] = node
        if branches:
            self._deepest = max(self._deepest, max(branches)[0])

    def _turn_of(self, place: bytes) -> int:
        return place[len(place) >> 1] % len(self._groups)

    def _turns_at(self, height: int, changed: Branches) -> range:
        if height == 0 or sum(map(len, self._groups)) + len(changed) > WAITING_BRANCHES_MAX:
            return range(len(self._groups))
        turn = height // self._stride % len(self._groups)
        return range(0) if height % self._stride else range(turn, turn + 1)
