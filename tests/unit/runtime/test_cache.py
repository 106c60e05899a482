"""The bounded caches evict the least recently used entry, and expire entries by our clock."""

from __future__ import annotations

import asyncio

from consilium.runtime.cache import BoundedCache, ExpiringCache


def test_a_full_cache_evicts_the_least_recently_used_entry() -> None:
    cache: BoundedCache[str, int] = BoundedCache(2)
    cache.update(first=1, second=2)
    assert cache.get("first") == 1
    cache["third"] = 3
    assert set(cache) == {"first", "third"}


def test_a_cache_evicts_by_the_measured_size() -> None:
    cache: BoundedCache[str, bytes] = BoundedCache(10, len)
    cache.update(first=bytes(4), second=bytes(4), third=bytes(6))
    assert set(cache) == {"second", "third"}


def test_a_value_that_is_too_large_removes_only_the_earlier_value_of_its_key() -> None:
    cache: BoundedCache[str, bytes] = BoundedCache(10, len)
    cache.update(first=bytes(4), second=bytes(4))
    cache["first"] = bytes(11)
    assert set(cache) == {"second"}


async def test_an_entry_expires_by_the_time_of_the_event_loop() -> None:
    cache: ExpiringCache[str, int] = ExpiringCache(10, life_s=60)
    cache["first"] = 1
    await asyncio.sleep(59)
    assert cache.get("first") == 1
    await asyncio.sleep(2)
    assert cache.get("first") is None


def test_discarding_some_entries_keeps_the_order_of_the_others() -> None:
    cache: BoundedCache[str, int] = BoundedCache(3)
    cache.update(first=1, second=2, third=3)
    assert cache["first"] == 1
    cache.discard_if(lambda _, number: number == 3)
    cache.update(fourth=4, fifth=5)
    assert set(cache) == {"first", "fourth", "fifth"}
