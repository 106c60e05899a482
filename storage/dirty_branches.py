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
"""The maximum number of changed trie branches that are buffered in memory. Beyond it, all of them are flushed to disk.

The limit is enough for a state of fifteen million keys, and takes about 60 MB.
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

    def __init__(self, dirty_heights_max: int, recovered_branches: DirtySnapshot) -> None:
        """Create a buffer in which no branch stays dirty for more than `dirty_heights_max` heights."""
        self._stride = max(1, dirty_heights_max // TURNS)
        self._groups: list[dict[bytes, bytes | None]] = [{} for _ in range(dirty_heights_max // self._stride)]
        self._lock = threading.Lock()
        self.height = recovered_branches.height
        self._max_depth = 0
        self._add(recovered_branches.branches)

    def get(self, position: bytes, missing: bytes) -> bytes | None:
        """Return the unwritten branch at a trie position, or the sentinel `missing` if there is none."""
        return self._groups[self._group_of(position)].get(position, missing)

    def due(self, height: int, changed_branches: Branches) -> Branches:
        """Return the trie branches to flush to disk at this height.

        `changed_branches` holds the branches that its block changed.
        """
        due_branches: dict[bytes, bytes | None] = {}
        if due_groups := self._groups_due_at(height, changed_branches):
            for group_index in due_groups:
                due_branches.update(self._groups[group_index])
            due_branches.update(
                {
                    position: node
                    for position, node in changed_branches.items()
                    if self._group_of(position) in due_groups
                }
            )
        return due_branches

    def committed(self, height: int, changed_branches: Branches) -> None:
        """Buffer the trie branches that a committed block changed, and drop the groups that were flushed to disk with
        that block.
        """
        due_groups = self._groups_due_at(height, changed_branches)
        with self._lock:
            self._add(changed_branches)
            for group_index in due_groups:
                self._groups[group_index] = {}
            self.height = height

    def copy(self, path: bytes | None = None) -> DirtySnapshot:
        """Return a copy of all dirty branches, or of those along a key hash's path."""
        branches: dict[bytes, bytes | None] = {}
        with self._lock:
            if path is None:
                for group in self._groups:
                    branches.update(group)
            else:
                for depth in range(min(self._max_depth + 1, DEPTH_MAX)):
                    position = trie_nodes.node_key(depth, path)
                    if position in (group := self._groups[self._group_of(position)]):
                        branches[position] = group[position]
            return DirtySnapshot(self.height, branches)

    def _add(self, branches: Branches) -> None:
        groups, group_count = self._groups, len(self._groups)
        for (
            position,
            node,
        ) in branches.items():  # This loop inlines `_group_of`, because it runs for every branch.
            groups[position[len(position) >> 1] % group_count][position] = node
        if branches:
            self._max_depth = max(self._max_depth, max(branches)[0])

    def _group_of(self, position: bytes) -> int:
        return position[len(position) >> 1] % len(self._groups)

    def _groups_due_at(self, height: int, changed_branches: Branches) -> range:
        if height == 0 or sum(map(len, self._groups)) + len(changed_branches) > WAITING_BRANCHES_MAX:
            return range(len(self._groups))
        group_index = height // self._stride % len(self._groups)
        return range(0) if height % self._stride else range(group_index, group_index + 1)
