"""A cached decision ends with its period, or when one of its parties is evicted."""

from __future__ import annotations

import pytest

from consilium.runtime.decision_cache import DecisionCache, evict_everywhere

DOCTOR, PATIENT, GUARDIAN = b"doctor", b"patient", b"guardian"


def _put(cache: DecisionCache[str, bool], key: str, *parties: bytes) -> None:
    with cache.computing() as computation:
        cache.put(computation, key, True, parties=parties, until_ms=200)


@pytest.mark.parametrize(("now_ms", "expected"), [(99, None), (100, True), (199, True), (200, None)])
def test_a_decision_holds_only_during_its_period(now_ms: int, expected: bool | None) -> None:
    times_ms = [100]
    cache: DecisionCache[str, bool] = DecisionCache(10, lambda: times_ms[-1])
    _put(cache, "chart", PATIENT)
    times_ms.append(now_ms)
    assert cache.get("chart") is expected


def test_one_call_evicts_every_decision_of_a_party_and_no_other() -> None:
    cache: DecisionCache[str, bool] = DecisionCache(10, lambda: 100)
    _put(cache, "chart", DOCTOR, GUARDIAN)
    _put(cache, "file", PATIENT, GUARDIAN)
    _put(cache, "other", DOCTOR, GUARDIAN)
    _put(cache, "other", DOCTOR, PATIENT)
    cache.close_of(GUARDIAN)
    assert [cache.get(key) for key in ("chart", "file", "other")] == [None, None, True]


@pytest.mark.parametrize(("evicted", "expected"), [(GUARDIAN, None), (None, None), (b"stranger", True)])
def test_an_eviction_reaches_a_decision_that_is_being_computed(
    evicted: bytes | None, expected: bool | None
) -> None:
    cache: DecisionCache[str, bool] = DecisionCache(10, lambda: 100)
    with cache.computing() as computation:
        if evicted is None:
            cache.close_all()
        else:
            cache.close_of(evicted)
        cache.put(computation, "chart", True, parties=(DOCTOR, GUARDIAN), until_ms=200)
    assert cache.get("chart") is expected
    _put(cache, "chart", DOCTOR, GUARDIAN)
    assert cache.get("chart") is True


def test_a_party_can_be_evicted_after_the_full_cache_has_dropped_its_decision() -> None:
    cache: DecisionCache[str, bool] = DecisionCache(1, lambda: 100)
    _put(cache, "chart", DOCTOR, GUARDIAN)
    _put(cache, "file", DOCTOR)
    cache.close_of(GUARDIAN)
    assert [cache.get("chart"), cache.get("file")] == [None, True]


def test_one_call_reaches_every_cache_of_the_process() -> None:
    caches: list[DecisionCache[str, bool]] = [DecisionCache(10, lambda: 100) for _ in range(2)]
    for cache in caches:
        _put(cache, "chart", GUARDIAN)
        _put(cache, "other", DOCTOR)
    evict_everywhere(GUARDIAN)
    assert [(cache.get("chart"), cache.get("other")) for cache in caches] == [(None, True)] * 2
    evict_everywhere(None)
    assert [cache.get("other") for cache in caches] == [None, None]
