"""Repeat background work until it is cancelled.

    await periodically(SWEEP_EVERY_S, store.sweep, wait_first=True, tolerance=log_outages(_log, "store.sweep_failed"))

An error ends the task unless a `Tolerance` names it, so the task's owner decides whether to restart it or to stop.
Use `runtime.retry` for an operation that ends when it succeeds.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger


@dataclass(frozen=True, slots=True)
class Pause:
    """A round's result that replaces the interval once, for example because more work is waiting."""

    seconds: float


class Failure(NamedTuple):
    """A round that raised a tolerated error."""

    error: Any
    """An instance of one of `Tolerance.errors`."""
    is_new: bool
    """False if the previous round failed with the same type of error and the same code."""
    pause_s: float
    """The time until the next round."""


class Tolerance(NamedTuple):
    """The errors that a periodic task outlasts."""

    errors: tuple[type[Exception], ...] = ()
    report: Callable[[Failure], object] | None = None
    """Receives each failure before the pause. It may be a coroutine function. An error from it ends the task."""
    backoff: Retry | None = None
    """Gives the pause after consecutive failures. Without it, the interval applies."""


def log_outages(log: FilteringBoundLogger, event: str) -> Tolerance:
    """Return a tolerance for `Refused` that logs a warning once for each outage, and again if the code changes."""

    def report(failure: Failure) -> None:
        if failure.is_new:
            log.warning(event, code=failure.error.code, detail=failure.error.detail)

    return Tolerance((Refused,), report)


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
        interval_s: The pause between the end of one round and the start of the next.
        work: One round. Its result is ignored unless it is a `Pause`.
        wait_first: Whether to pause before the first round too.
        rest_factor: Makes the interval at least this multiple of the round's duration, which bounds the task's load.
        tolerance: The errors that do not end the task.
    """
    errors, report, backoff = tolerance or Tolerance()
    failures, last_cause = 0, None
    if wait_first:
        await asyncio.sleep(interval_s)
    while True:
        started_s = monotonic_s()
        try:
            result = await work()
        except errors as error:
            failures += 1
            pause_s = interval_s if backoff is None else backoff.delay_s(failures)
            cause = type(error), error.code if isinstance(error, Refused) else ""
            if report and inspect.isawaitable(
                pending := report(Failure(error, cause != last_cause, pause_s))
            ):
                await pending
            last_cause = cause
        else:
            failures, last_cause = 0, None
            if isinstance(result, Pause):
                pause_s = result.seconds
            else:
                pause_s = max(interval_s, rest_factor * (monotonic_s() - started_s))
        await asyncio.sleep(pause_s)
