"""An in-memory, first-in-first-out cache of trie nodes.

Keys are spread evenly over the trie, so the nodes of a level are equally popular and tracking recent use gains
nothing. Only using the full capacity matters.
"""

from __future__ import annotations

from typing import Final, cast

from consilium.ledger import compiled
from consilium.storage.cache import ENTRY_OVERHEAD_BYTES

EVICTED_PARTS: Final = 256
"""Eviction frees an extra 1/EVICTED_PARTS of the capacity, because finding the oldest entries is slow."""


class NodeCache:
    """Trie nodes by position, for one thread. Call `evict` after adding nodes."""

    __slots__ = ("_nodes", "bytes_held", "get")

    def __init__(self) -> None:
        self._nodes: dict[bytes, bytes] = {}
        self.get = self._nodes.get
        """Returns the node at a position, or None."""
        self.bytes_held = 0

    def put_all(self, nodes: compiled.ChangedNodes) -> None:
        """Add or replace nodes. A None value removes the node."""
        held, get = self._nodes, self.get
        count, grown = len(held), 0
        # Use one pass, so that the second access to each entry hits the CPU cache.
        for place, node in nodes.items():
            if node is None:
                grown -= len(held.pop(place, b""))
            else:
                grown += len(node) - len(get(place, b""))
                held[place] = node
        self.bytes_held += grown + (len(held) - count) * ENTRY_OVERHEAD_BYTES

    def evict(self, bytes_max: int) -> dict[bytes, bytes]:
        """Evict the oldest nodes until the cache fits in `bytes_max`, and return them."""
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


def new_node_cache() -> NodeCache:
    """Create an empty cache. If the extension is available, the cache is its native version."""
    return NodeCache() if compiled.loops is None else cast("NodeCache", compiled.loops.NodeCache())
