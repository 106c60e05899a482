"""Supervise tasks outside consensus: report their failures in the status and restart them while the node keeps
running.

If a consensus task fails, the node stops, because an inconsistent validator is worse than an absent one. All other
tasks are isolated from consensus.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final

import structlog

from consilium.ledger.errors import InvariantBroken, Refused, sole_error
from consilium.runtime.clock import monotonic_s
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.retry import RESTART
from consilium.runtime.threads import own_threads

RECOVERED_AFTER_S: Final = 30.0
"""A restarted task counts as recovered after running this long."""
DATABASE_OUTAGES: Final = frozenset({"database.unreachable", "database.lock_lost"})
DATABASE_RESTART_MAX_S: Final = 10.0
"""The longest delay before a component restarts after one of those errors, so that it resumes soon after a failover."""
CALL_FAILURE_TTL_S: Final = 300.0
"""How long a failed call stays in the status."""
REASON_CHARS_MAX: Final = 500

_log = structlog.get_logger("consilium.node")


class _Failure:
    """The failure record of one component.

    `count` is the number of failures since the component last worked. If `is_transient` is set, the record tracks
    failed calls rather than a task, and it expires.
    """

    def __init__(self, is_transient: bool) -> None:
        self.is_transient = is_transient
        self.count = 0
        self.since_s = self.last_s = monotonic_s()
        self.reason = ""


class Supervisor:
    """Restarts failed background tasks and tracks their failures."""

    def __init__(self) -> None:
        self._failures: dict[str, _Failure] = {}
        self._throttle = LogThrottle()
        self._is_stopping = False

    def stop_restarting(self) -> None:
        """Let tasks end if they fail. Call this before you cancel them.

        A task that fails while it is being cancelled raises its own error, which hides the cancellation.
        """
        self._is_stopping = True

    def status(self) -> list[dict[str, Any]]:
        """Return the failing components with their reason and duration, for `NodeApi.status`."""
        now_s = monotonic_s()
        return [
            {
                "part": component,
                "reason": failure.reason,
                "times": failure.count,
                "for_s": int(now_s - failure.since_s),
            }
            for component, failure in sorted(self._active_failures().items())
        ]

    def _active_failures(self) -> dict[str, _Failure]:
        expired_before_s = monotonic_s() - CALL_FAILURE_TTL_S
        return {
            component: failure
            for component, failure in self._failures.items()
            if not failure.is_transient or failure.last_s > expired_before_s
        }

    async def supervise(
        self, component: str, run: Callable[[], Awaitable[None]], *, halts: bool = False, ends: bool = False
    ) -> None:
        """Run a task until cancelled, restarting it after failures.

        With `halts`, an inconsistency stops the node. With `ends`, the task may finish normally.
        """
        failure_count = 0
        with own_threads(component):
            while True:
                began_s = monotonic_s()
                recovery_timer = asyncio.get_running_loop().call_later(
                    RECOVERED_AFTER_S, self.mark_healthy, component
                )
                try:
                    await run()
                    if ends:
                        return
                    raise InvariantBroken(f"the {component} stopped unexpectedly")
                except Exception as error:  # noqa: BLE001 - it is logged and must not reach consensus
                    cause = sole_error(error)
                    if halts and isinstance(cause, InvariantBroken) and is_contradiction(cause):
                        raise cause from None
                    failure_count = 1 if monotonic_s() - began_s > RECOVERED_AFTER_S else failure_count + 1
                    wait_s = RESTART.delay_s(failure_count)
                    if isinstance(cause, Refused) and cause.code in DATABASE_OUTAGES:
                        wait_s = min(wait_s, DATABASE_RESTART_MAX_S)
                    self.record_failure(component, cause, wait_s)
                finally:
                    recovery_timer.cancel()
                if self._is_stopping:
                    return
                await asyncio.sleep(wait_s)

    @contextlib.contextmanager
    def isolate(self, component: str, propagated: tuple[type[Exception], ...] = ()) -> Iterator[None]:
        """Isolate an optional call from consensus by logging its errors.

        Exceptions in `propagated` propagate to the caller.
        """
        try:
            yield
        except propagated:
            raise
        except Exception as error:  # noqa: BLE001 - as above
            self.record_failure(component, error)

    def record_failure(self, component: str, error: BaseException, restart_in_s: float | None = None) -> None:
        """Record a failed task that restarts in `restart_in_s`, or a failed call. Logging is rate-limited."""
        failure = self._failures.setdefault(component, _Failure(is_transient=restart_in_s is None))
        failure.count += 1
        failure.last_s = monotonic_s()
        failure.reason = _reason(error)
        if (suppressed_count := self._throttle.due((component, type(error)))) is not None:
            _log.error(
                "node.part_failed",
                part=component,
                reason=failure.reason,
                unsaid=suppressed_count,
                exc_info=None if isinstance(error, Refused | OSError) else error,
            )

    def mark_healthy(self, component: str) -> None:
        """Mark a component as healthy."""
        if self._failures.pop(component, None) is not None:
            _log.info("node.part_recovered", part=component)


def is_contradiction(error: InvariantBroken) -> bool:
    """Return whether the error means that stored data is wrong, as opposed to temporarily unreadable."""
    return not error.code.startswith("store.") or error.code == "store.corrupt"


def _reason(error: BaseException) -> str:
    message = str(error)
    reason = message if isinstance(error, Refused | InvariantBroken) else f"{type(error).__name__}: {message}"
    return reason[:REASON_CHARS_MAX]
