"""The cache never lies, keeps what is used, and stays within its bound."""

from __future__ import annotations

import random

from consilium.storage.cache import ENTRY_OVERHEAD_BYTES, GenerationCache

MISSING = b"missing"


def test_the_cache_returns_the_latest_value_or_a_miss() -> None:
    draw = random.Random(1)
    cache, twin = GenerationCache(40 * (ENTRY_OVERHEAD_BYTES + 4)), dict[bytes, bytes | None]()
    hits = 0
    for _ in range(5_000):
        key = b"%d" % draw.randrange(60)
        if draw.random() < 0.4:
            twin[key] = None if draw.random() < 0.2 else b"%d" % draw.randrange(9)
            cache.put(key, twin[key])
        else:
            value = cache.get(key, MISSING)
            if value is not MISSING:
                assert value == twin[key]
                hits += 1
        assert len(cache) <= 42
    assert hits > 1_000


def test_a_frequently_read_entry_is_not_evicted() -> None:
    cache = GenerationCache(20 * (ENTRY_OVERHEAD_BYTES + 4))
    cache.put(b"used", b"")
    for number in range(200):
        cache.put(b"%4d" % number, b"")
        assert cache.get(b"used", MISSING) == b""
    assert cache.get(b"   0", MISSING) is MISSING
    assert cache.get(b" 199", MISSING) == b""


def test_put_all_behaves_like_repeated_puts() -> None:
    cache = GenerationCache(20 * (ENTRY_OVERHEAD_BYTES + 5))
    twin: dict[bytes, bytes | None] = {}
    for number in range(0, 600, 3):
        keys = [b"%4d" % (number % 33 + at) for at in range(3)]
        values = [b"%d" % at if at else None for at in range(3)]
        cache.put_all(keys, values)
        twin.update(zip(keys, values, strict=True))
        assert len(cache) <= 26
        for key in keys:
            assert cache.get(key, MISSING) == twin[key]
    for key, value in twin.items():
        assert cache.get(key, MISSING) in (MISSING, value)


def test_a_replaced_value_counts_only_once_towards_the_cache_size() -> None:
    cache = GenerationCache(20 * (ENTRY_OVERHEAD_BYTES + 5))
    cache.put(b"kept", b"")
    for number in range(500):
        # One key over and over fills nothing, one by one or many at once.
        cache.put(b"same", b"%d" % (number % 10))
        cache.put_all([b"same", b"more"], [b"%d" % (number % 10), None if number % 2 else b"1"])
    assert len(cache) == 3
    # Until it grows.
    cache.put_all([b"same"], [bytes(20 * (ENTRY_OVERHEAD_BYTES + 5))])
    assert cache.young == {}
