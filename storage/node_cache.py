"""The trie's nodes in memory: all of them while they fit, and beyond that those that came last.

Keys are spread evenly over the trie, so no node of a level is asked for more often than another, and to remember which
were used gains nothing. What counts is that all of the room is used.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.storage.cache import ENTRY_OVERHEAD_BYTES

EVICTED_PARTS: Final = 256
"""A cache that is too full gives up one of so many parts more than it must: finding the oldest takes a while."""


class NodeCache:
    """Nodes by their places. For one thread, which calls `evict` once it has put."""

    __slots__ = ("_nodes", "bytes_held", "get")

    def __init__(self) -> None:
        self._nodes: dict[bytes, bytes] = {}
        self.get = self._nodes.get
        """The node at a place, or None."""
        self.bytes_held = 0

    def put_all(self, nodes: Mapping[bytes, bytes | None]) -> None:
        """Remember nodes in place of earlier ones; None says that none stands there any more."""
        held, get = self._nodes, self.get
        count, grown = len(held), 0
        # In one pass: the first look at a place waits for main memory, and one right after it does not.
        for place, node in nodes.items():
            if node is None:
                grown -= len(held.pop(place, b""))
            else:
                grown += len(node) - len(get(place, b""))
                held[place] = node
        self.bytes_held += grown + (len(held) - count) * ENTRY_OVERHEAD_BYTES

    def evict(self, bytes_max: int) -> dict[bytes, bytes]:
        """Give up the oldest until it holds no more than so much. Returns them."""
        oldest: dict[bytes, bytes] = {}
        if self.bytes_held > bytes_max:
            for place, node in self._nodes.items():
                oldest[place] = node
                self.bytes_held -= len(node) + ENTRY_OVERHEAD_BYTES
                if self.bytes_held <= bytes_max - bytes_max // EVICTED_PARTS:
                    break
            for place in oldest:
                del self._nodes[place]
        return oldest

    def __len__(self) -> int:
        return len(self._nodes)
