"""The cache of the trie's nodes never lies, uses all of its room, and hands over whatever it gives up."""

from __future__ import annotations

import random

from consilium.storage.cache import ENTRY_OVERHEAD_BYTES
from consilium.storage.node_cache import NodeCache


def test_each_node_is_cached_or_evicted_and_the_byte_count_is_exact() -> None:
    draw, cache, bound = random.Random(2), NodeCache(), 30 * (ENTRY_OVERHEAD_BYTES + 50)
    twin, given_up = {}, {}
    for _ in range(1_000):
        places = [b"%d" % draw.randrange(60) for _ in range(3)]
        nodes = {one: draw.randbytes(draw.randint(1, 100)) if draw.random() < 0.9 else None for one in places}
        cache.put_all(nodes)
        twin.update(nodes)
        given_up.update(cache.evict(bound))
        held = {place: node for place in twin if (node := cache.get(place)) is not None}
        assert held.items() <= twin.items()
        assert all(given_up[place] == node for place, node in twin.items() if node and place not in held)
        assert cache.bytes_held == sum(len(node) + ENTRY_OVERHEAD_BYTES for node in held.values()) <= bound
    assert given_up


def test_the_cache_evicts_only_when_full_and_starts_with_the_oldest() -> None:
    cache, bound = NodeCache(), 20 * (ENTRY_OVERHEAD_BYTES + 8)
    for _ in range(3):
        cache.put_all({b"%d" % number: bytes(8) for number in range(20)})
        assert cache.evict(bound) == {}
    cache.put_all({b"another": bytes(8)})
    assert list(cache.evict(bound)) == [b"0", b"1"]
    assert len(cache) == 19
