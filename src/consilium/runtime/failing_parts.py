"""Track the jobs and the isolated calls that fail while a node keeps running, for its status and its log."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

import structlog

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.logging.throttle import LogThrottle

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


class FailingParts:
    """The failures of a node's components. A `JobRunner` reports those of its jobs here."""

    def __init__(self) -> None:
        self._failures: dict[str, _Failure] = {}
        self._throttle = LogThrottle()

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

    @contextlib.contextmanager
    def isolate(self, component: str, propagated: tuple[type[Exception], ...] = ()) -> Iterator[None]:
        """Isolate an optional call from consensus by logging its errors.

        Exceptions in `propagated` propagate to the caller.
        """
        try:
            yield
        except propagated:
            raise
        except Exception as error:  # noqa: BLE001 - It is logged, and must not reach consensus.
            self.record_failure(component, error)

    def record_failure(self, component: str, error: BaseException, *, is_job: bool = False) -> None:
        """Record a failed job or a failed call. Logging is rate-limited."""
        failure = self._failures.setdefault(component, _Failure(is_transient=not is_job))
        failure.count += 1
        failure.last_s = monotonic_s()
        failure.reason = _reason(error)
        error_type: type = type(error)
        if (suppressed_count := self._throttle.due((component, error_type))) is not None:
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


def _reason(error: BaseException) -> str:
    message = str(error)
    reason = message if isinstance(error, Refused | InvariantBroken) else f"{type(error).__name__}: {message}"
    return reason[:REASON_CHARS_MAX]
