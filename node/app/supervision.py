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

WELL_AFTER_S: Final = 30.0
"""A restarted task counts as recovered after running this long."""
PASSES_AFTER_S: Final = 300.0
"""How long a failed call stays in the status."""
REASON_CHARS_MAX: Final = 500

_log = structlog.get_logger("consilium.node")


class _Failure:
    """The failure record of one component.

    `times` counts failures since it last worked. A `passing` record tracks failed calls rather than a task, and
    expires.
    """

    def __init__(self, passing: bool) -> None:
        self.passing = passing
        self.times = 0
        self.since_s = self.last_s = monotonic_s()
        self.reason = ""


class Supervisor:
    """Restarts failed background tasks and tracks their failures."""

    def __init__(self) -> None:
        self._failures: dict[str, _Failure] = {}
        self._throttle = LogThrottle()

    def status(self) -> list[dict[str, Any]]:
        """Return the failing components with their reason and duration, for `NodeApi.status`."""
        now_s = monotonic_s()
        return [
            {"part": part, "reason": one.reason, "times": one.times, "for_s": int(now_s - one.since_s)}
            for part, one in sorted(self._current().items())
        ]

    def _current(self) -> dict[str, _Failure]:
        gone_s = monotonic_s() - PASSES_AFTER_S
        return {part: one for part, one in self._failures.items() if not one.passing or one.last_s > gone_s}

    async def keep(
        self, part: str, run: Callable[[], Awaitable[None]], *, halts: bool = False, ends: bool = False
    ) -> None:
        """Run a task until cancelled, restarting it after failures.

        With `halts`, an inconsistency stops the node. With `ends`, the task may finish normally.
        """
        failures = 0
        with own_threads(part):
            while True:
                began_s = monotonic_s()
                well = asyncio.get_running_loop().call_later(WELL_AFTER_S, self.works, part)
                try:
                    await run()
                    if ends:
                        return
                    raise InvariantBroken(f"the {part} stopped unexpectedly")
                except Exception as error:  # noqa: BLE001 - the border that keeps it from agreement; it is logged and said
                    found = sole_error(error)
                    if halts and isinstance(found, InvariantBroken) and is_contradiction(found):
                        raise found from None
                    failures = 1 if monotonic_s() - began_s > WELL_AFTER_S else failures + 1
                    wait_s = RESTART.delay_s(failures)
                    self.failed(part, found, wait_s)
                finally:
                    well.cancel()
                await asyncio.sleep(wait_s)

    @contextlib.contextmanager
    def apart(self, part: str, passes: tuple[type[Exception], ...] = ()) -> Iterator[None]:
        """Isolate an optional call from consensus by logging its errors.

        Exceptions in `passes` propagate to the caller.
        """
        try:
            yield
        except passes:
            raise
        except Exception as error:  # noqa: BLE001 - as above
            self.failed(part, error)

    def failed(self, part: str, error: BaseException, again_s: float | None = None) -> None:
        """Record a failed task that restarts in `again_s`, or a failed call. Logging is rate-limited."""
        failure = self._failures.setdefault(part, _Failure(passing=again_s is None))
        failure.times += 1
        failure.last_s = monotonic_s()
        failure.reason = _reason(error)
        if (unsaid := self._throttle.due((part, type(error)))) is not None:
            _log.error(
                "node.part_failed",
                part=part,
                reason=failure.reason,
                unsaid=unsaid,
                exc_info=None if isinstance(error, Refused | OSError) else error,
            )

    def works(self, part: str) -> None:
        """Mark a component as healthy."""
        if self._failures.pop(part, None) is not None:
            _log.info("node.part_recovered", part=part)


def is_contradiction(broken: InvariantBroken) -> bool:
    """Return whether the error means that stored data is wrong, as opposed to temporarily unreadable."""
    return not broken.code.startswith("store.") or broken.code == "store.corrupt"


def _reason(error: BaseException) -> str:
    said = str(error)
    named = said if isinstance(error, Refused | InvariantBroken) else f"{type(error).__name__}: {said}"
    return named[:REASON_CHARS_MAX]
