"""Repeat background work until it is cancelled.

    await periodically(SWEEP_EVERY_S, store.sweep, wait_first=True, tolerance=log_outages(_log, "store.sweep_failed"))

An error ends the task unless a `Tolerance` names it, so the task's owner decides whether to restart it or to stop.
Use `runtime.retry` for an operation that ends when it succeeds.
"""

from __future__ import annotations

import asyncio
import inspect
import math
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn

from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger

SHARED_TICK_S: Final = 1.0

_shares_wakeups: ContextVar[bool] = ContextVar("shares wakeups", default=False)


@dataclass(frozen=True, slots=True)
class Pause:
    """A value that the periodic work returns to override the next interval, for example because more work is
    waiting.
    """

    seconds: float


class Failure(NamedTuple):
    """The details of one run of a periodic task that raised a tolerated error."""

    error: Any
    """An instance of one of `Tolerance.errors`."""
    is_new: bool
    """False if the task's previous run failed with the same error type and error code."""
    pause_s: float
    """The time until the next round."""


class Tolerance(NamedTuple):
    """The errors that do not end a periodic task, and how the task reports them and backs off."""

    errors: tuple[type[Exception], ...] = ()
    report: Callable[[Failure], object] | None = None
    """Receives each failure before the pause. It may be a coroutine function. An error from it ends the task."""
    backoff: Retry | None = None
    """Gives the pause after consecutive failures. Without it, the interval applies."""


def log_outages(log: FilteringBoundLogger, event: str) -> Tolerance:
    """Return a policy that tolerates `Refused` errors. It logs one warning per outage, and another if the code
    changes.
    """

    def report(failure: Failure) -> None:
        if failure.is_new:
            log.warning(event, code=failure.error.code, detail=failure.error.detail)

    return Tolerance((Refused,), report)


def share_wakeups() -> None:
    """Make the periodic work of this task and its children start at the same moments. Call it in a server's main task.

    An idle server spends more processor time on waking up than on its checks.
    """
    _shares_wakeups.set(True)


def next_round_s(start_s: float, interval_s: float) -> float:
    """Return the loop time at which an interval ends. After `share_wakeups`, it ends at the last tick before that.

    For example, one second from 7.3 ends at 8.0. An interval never grows, and never loses more than half its length.
    """
    end_s = start_s + interval_s
    if interval_s <= 0 or not _shares_wakeups.get():
        return end_s
    tick_s = min(interval_s, SHARED_TICK_S)
    return max(math.floor(end_s / tick_s) * tick_s, start_s + interval_s / 2)


def until_next_round_s(interval_s: float) -> float:
    """Return how long to wait for the end of an interval that begins now, as `next_round_s` defines it."""
    now_s = monotonic_s()
    return next_round_s(now_s, interval_s) - now_s if _shares_wakeups.get() else interval_s


def when_changed(
    version: Callable[[], object], work: Callable[[], Awaitable[object]]
) -> Callable[[], Awaitable[object]]:
    """Return a round that skips `work` while `version()`, such as the chain's height, is what the last round saw.

    A round that raises an error or returns a `Pause` has not finished, so the next one always runs.
    """
    finished_version = object()

    async def run_if_changed() -> object:
        nonlocal finished_version
        if (current_version := version()) == finished_version:
            return None
        round_result = await work()
        if not isinstance(round_result, Pause):
            finished_version = current_version
        return round_result

    return run_if_changed


async def periodically(
    interval_s: float,
    work: Callable[[], Awaitable[object]],
    *,
    wait_first: bool = False,
    rest_factor: float = 0.0,
    tolerance: Tolerance | None = None,
) -> NoReturn:
    """Run `work` in rounds that never overlap, on the event loop's clock.

    Args:
        interval_s: The pause between the end of one round and the start of the next. See `share_wakeups`.
        work: One round. Its result is ignored unless it is a `Pause`.
        wait_first: Whether to pause before the first round too.
        rest_factor: Makes the interval at least this multiple of the round's duration, which bounds the task's load.
        tolerance: The errors that do not end the task.
    """
    errors, report, backoff = tolerance or Tolerance()
    failure_count, last_cause = 0, None
    if wait_first:
        await asyncio.sleep(interval_s)
    while True:
        started_s = monotonic_s()
        try:
            round_result = await work()
        except errors as error:
            failure_count += 1
            pause_s = interval_s if backoff is None else backoff.delay_s(failure_count)
            cause = type(error), error.code if isinstance(error, Refused) else ""
            if report and inspect.isawaitable(
                report_result := report(Failure(error, cause != last_cause, pause_s))
            ):
                await report_result
            last_cause = cause
        else:
            failure_count, last_cause = 0, None
            if isinstance(round_result, Pause):
                pause_s = round_result.seconds
            else:
                pause_s = max(until_next_round_s(interval_s), rest_factor * (monotonic_s() - started_s))
        await asyncio.sleep(pause_s)
