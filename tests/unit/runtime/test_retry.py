"""A retry policy keeps its bounds, waits as declared, and repeats only transient errors."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime import retry
from consilium.runtime.retry import UPPER_HALF, Retry


@pytest.fixture
def delays(monkeypatch):
    """Record each delay in place of waiting, and advance the clock by it."""
    recorded = []

    async def sleep(delay_s):
        recorded.append(delay_s)

    monkeypatch.setattr(retry, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(retry, "monotonic_s", lambda: sum(recorded))
    return recorded


def scripted(*outcomes):
    """Return an operation that returns or raises each outcome in turn."""
    remaining = iter(outcomes)

    async def operation():
        outcome = next(remaining)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    return operation


def test_the_delay_is_constant_or_doubles_up_to_its_limit():
    assert [Retry(first_s=2).delay_s(failures) for failures in (1, 2, 9)] == [2, 2, 2]
    doubling = Retry(first_s=1, max_s=5)
    assert [doubling.delay_s(failures) for failures in (1, 2, 3, 4, 10**6)] == [1, 2, 4, 5, 5]


def test_jitter_spreads_delays_within_its_range():
    drawn = {Retry(first_s=1, max_s=8, jitter=UPPER_HALF).delay_s(3) for _ in range(50)}
    assert len(drawn) > 1
    assert all(2 <= delay_s <= 4 for delay_s in drawn)


async def test_a_transient_error_is_retried(delays):
    operation = scripted(Refused("rpc.busy"), Refused("rpc.timeout"), "done")
    assert await Retry(attempts=3, first_s=1, max_s=9).call(operation, "rpc.busy", "rpc.timeout") == "done"
    assert delays == [1, 2]


@pytest.mark.parametrize("error", [Refused("rpc.timeout"), OSError()])
async def test_a_non_transient_error_is_raised_without_a_retry(delays, error):
    with pytest.raises(type(error)):
        await Retry(attempts=3).call(scripted(error, "done"), "rpc.busy")
    assert delays == []


async def test_the_last_error_is_raised_without_a_further_delay(delays):
    operation = scripted(Refused("rpc.busy", "first"), Refused("rpc.busy", "second"), "done")
    with pytest.raises(Refused, match="second"):
        await Retry(attempts=2, first_s=1).call(operation, "rpc.busy")
    assert delays == [1]


async def test_polling_returns_the_first_good_result_or_the_last_one(delays):
    assert await Retry(attempts=5).poll(scripted(None, [], "found", "later")) == "found"
    assert await Retry(attempts=2).poll(scripted(1, 2, 3), lambda height: height >= 3) == 2


@pytest.mark.parametrize(("within_s", "last"), [(0, 0), (2, 2), (2.5, 3)])
async def test_polling_ends_at_the_deadline(delays, within_s, last):
    assert await Retry(first_s=1, within_s=within_s).poll(scripted(*range(9)), lambda _: False) == last


async def test_a_schedule_starts_at_once_and_waits_only_between_attempts(delays):
    schedule = Retry(attempts=4, first_s=1, max_s=3).schedule()
    assert [(attempt.number, sum(delays)) async for attempt in schedule] == [(1, 0), (2, 1), (3, 3), (4, 6)]
    assert delays == [1, 2, 3]


async def test_an_overridden_delay_applies_to_only_one_attempt(delays):
    async for attempt in Retry(attempts=4, first_s=1, max_s=9).schedule():
        if attempt.number == 2:
            attempt.delay_s = 30
    assert delays == [1, 30, 4]


async def test_the_time_limit_includes_work_before_the_first_pause(delays):
    attempts = Retry(first_s=1, within_s=3).schedule()
    delays.append(2)
    assert [await attempts.pause(), await attempts.pause()] == [True, False]
    assert delays == [2, 1]
