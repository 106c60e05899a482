"""When a periodic task runs its rounds, and which errors it outlasts."""

import asyncio
from contextlib import suppress
from contextvars import copy_context
from unittest import mock

import pytest

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.periodic import (
    Pause,
    Tolerance,
    log_outages,
    next_round_s,
    periodically,
    share_wakeups,
    when_changed,
)
from consilium.runtime.retry import Retry
from consilium.testkit.virtual_time import virtual_time

LOCKED, DAMAGED = Refused("database.locked", "busy"), Refused("database.damaged", "torn")


def start_times(outcomes, *, duration_s=0, **options):
    """Run a round for each outcome, 10 s apart, cancel the task in the next round, and return when each began."""
    starts, remaining = [], list(outcomes)

    async def work():
        starts.append(monotonic_s())
        if not remaining:
            asyncio.current_task().cancel()
        await asyncio.sleep(duration_s)
        if isinstance(outcome := remaining.pop(0), Exception):
            raise outcome
        return outcome

    async def run():
        zero_s = monotonic_s()
        with suppress(asyncio.CancelledError):
            await periodically(10, work, **options)
        return [round(start_s - zero_s) for start_s in starts]

    with virtual_time():
        return asyncio.run(run())


def test_the_interval_counts_from_the_end_of_a_round():
    assert start_times([None, None], duration_s=3) == [0, 13, 26]
    assert start_times([None, None], wait_first=True) == [10, 20, 30]


def test_only_a_returned_pause_overrides_the_interval_and_only_for_one_round():
    assert start_times([Pause(1), 5.0, Pause(0), True]) == [0, 1, 11, 11, 21]


def test_a_slow_round_is_followed_by_a_longer_rest():
    assert start_times([None], duration_s=4, rest_factor=5) == [0, 24]
    assert start_times([None], duration_s=1, rest_factor=5) == [0, 11]


@pytest.mark.parametrize("tolerance", [None, Tolerance((OSError,))])
@pytest.mark.parametrize("error", [LOCKED, InvariantBroken("the state is wrong")])
def test_an_error_that_is_not_tolerated_ends_the_task(tolerance, error):
    with pytest.raises(type(error)):
        start_times([None, error], tolerance=tolerance)


def test_the_backoff_grows_with_each_failure_and_a_success_resets_it():
    pauses = []

    async def report(failure):
        pauses.append(failure.pause_s)

    tolerance = Tolerance((Refused, OSError), report, Retry(first_s=1, max_s=4))
    outcomes = [LOCKED, OSError(), LOCKED, LOCKED, None, LOCKED]
    assert start_times(outcomes, tolerance=tolerance) == [0, 1, 3, 7, 11, 21, 22]
    assert pauses == [1, 2, 4, 4, 1]


def test_an_outage_is_logged_once_for_each_cause():
    log = mock.Mock()
    outcomes = [LOCKED, LOCKED, DAMAGED, None, DAMAGED]
    assert start_times(outcomes, tolerance=log_outages(log, "sweep_failed")) == [0, 10, 20, 30, 40, 50]
    assert log.warning.call_args_list == [
        mock.call("sweep_failed", code=error.code, detail=error.detail)
        for error in (LOCKED, DAMAGED, DAMAGED)
    ]


async def test_a_round_is_skipped_only_if_the_same_version_has_been_finished():
    work = mock.AsyncMock(side_effect=[LOCKED, Pause(1), None, None])
    run_round = when_changed(iter([7, 7, 7, 7, 8]).__next__, work)
    with pytest.raises(Refused):
        await run_round()
    assert [await run_round() for _ in range(3)] == [Pause(1), None, None]
    assert work.await_count == 3
    await run_round()
    assert work.await_count == 4


@pytest.mark.parametrize(
    ("start_s", "interval_s", "end_s"),
    [(7.25, 1, 8), (7.75, 1, 8.25), (7.125, 0.5, 7.5), (7.25, 60, 67), (7, 2, 9), (7.25, 0, 7.25)],
)
def test_shared_wakeups_shorten_an_interval_by_at_most_half(start_s, interval_s, end_s):
    context = copy_context()
    context.run(share_wakeups)
    assert context.run(next_round_s, start_s, interval_s) == end_s
    assert next_round_s(start_s, interval_s) == start_s + interval_s
