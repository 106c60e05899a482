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
        cached_nodes, get = self._nodes, self.get
        old_count, growth_bytes = len(cached_nodes), 0
        # Use one pass, so that the second access to each entry hits the CPU cache.
        for position, node in nodes.items():
            if node is None:
                growth_bytes -= len(cached_nodes.pop(position, b""))
            else:
                growth_bytes += len(node) - len(get(position, b""))
                cached_nodes[position] = node
        self.bytes_held += growth_bytes + (len(cached_nodes) - old_count) * ENTRY_OVERHEAD_BYTES

    def evict(self, bytes_max: int) -> dict[bytes, bytes]:
        """Evict the oldest nodes until the cache fits in `bytes_max`, and return them."""
        evicted_nodes: dict[bytes, bytes] = {}
        if self.bytes_held > bytes_max:
            for position, node in self._nodes.items():
                evicted_nodes[position] = node
                self.bytes_held -= len(node) + ENTRY_OVERHEAD_BYTES
                if self.bytes_held <= bytes_max - bytes_max // EVICTED_PARTS:
                    break
            for position in evicted_nodes:
                del self._nodes[position]
        return evicted_nodes

    def __len__(self) -> int:
        return len(self._nodes)


def new_node_cache() -> NodeCache:
    """Create an empty cache. If the extension is available, the cache is its native version."""
    return NodeCache() if compiled.loops is None else cast("NodeCache", compiled.loops.NodeCache())
