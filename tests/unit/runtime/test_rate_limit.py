"""The rate limiter allows a burst, refills evenly, separates its keys and uses bounded memory."""

from __future__ import annotations

import weakref

import pytest
from hypothesis import given, strategies as st

from consilium.runtime import rate_limit
from consilium.runtime.rate_limit import MINUTE_MS, RateLimiter

PER_S, BURST = 100, 256


def lane(now_ms):
    return RateLimiter(PER_S, 1_000, burst=BURST, clock_ms=lambda: now_ms[0])


@pytest.mark.parametrize("start_ms", [0, 1_800_000_000_123])
def test_only_the_key_that_exceeds_the_limit_waits(start_ms):
    now_ms = [start_ms]
    limiter = RateLimiter(60, clock_ms=lambda: now_ms[0])
    assert [limiter.take("a") for _ in range(61)] == [0] * 60 + [1]
    assert limiter.take("b") == 0
    now_ms[0] += 1_000
    assert [limiter.take("a") for _ in range(2)] == [0, 1]
    now_ms[0] += 60 * MINUTE_MS
    assert [limiter.take("a") for _ in range(61)] == [0] * 60 + [1]


def test_a_refused_request_takes_no_tokens():
    now_ms = [0]
    limiter = RateLimiter(10, clock_ms=lambda: now_ms[0])
    assert limiter.take("a", 11) > 0
    assert [limiter.take("a", tokens) for tokens in (8, 3, 3)] == [0, 6, 6]
    now_ms[0] += 6_000
    assert [limiter.take("a", tokens) for tokens in (3, 1)] == [0, 6]


def test_reservations_beyond_the_burst_are_spaced_and_idle_time_refills_one_burst():
    now_ms = [5_000]
    limiter = lane(now_ms)
    for _ in range(2):
        assert not any(limiter.reserve() for _ in range(BURST))
        assert [limiter.reserve() for _ in range(3)] == pytest.approx([1 / PER_S, 2 / PER_S, 3 / PER_S])
        now_ms[0] += 1_000_000


def test_a_caller_below_the_rate_never_waits():
    now_ms = [0.0]
    limiter = lane(now_ms)
    for _ in range(20 * PER_S):
        now_ms[0] += 1_000 / (PER_S - 1)
        assert limiter.reserve() == 0


@given(st.lists(st.floats(0, 100), max_size=600))
def test_no_second_admits_more_than_the_burst_plus_the_rate(gaps_ms):
    now_ms, passed_ms = [0.0], []
    limiter = lane(now_ms)
    for gap_ms in [*gaps_ms, *[0] * 2 * BURST]:
        now_ms[0] += gap_ms
        now_ms[0] += 1_000 * limiter.reserve()
        passed_ms.append(now_ms[0])
    spans = zip(passed_ms, passed_ms[BURST + PER_S + 1 :], strict=False)
    assert all(last_ms - first_ms > 1_000 for first_ms, last_ms in spans)


def test_the_key_that_was_idle_longest_is_forgotten(monkeypatch):
    monkeypatch.setattr(rate_limit, "KEYS_MAX", 3)
    limiter = RateLimiter(1, clock_ms=lambda: 0)
    assert [bool(limiter.take(key)) for key in "abcadab"] == [False, False, False, True, False, True, False]


def test_the_limiter_holds_no_reference_to_its_keys():
    key, limiter = frozenset({"a client's name of any length"}), RateLimiter(1)
    limiter.take(key)
    reference = weakref.ref(key)
    del key
    assert reference() is None


def test_setting_the_clock_back_does_not_drain_the_token_bucket():
    now_ms = [1_800_000_000_000]
    limiter = RateLimiter(2, clock_ms=lambda: now_ms[0])
    assert limiter.take() == 0
    now_ms[0] -= 60 * MINUTE_MS
    assert [limiter.take(), limiter.take()] == [0, 30]
    now_ms[0] += 30_000
    assert limiter.take() == 0
