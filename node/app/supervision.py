"""What works beside agreement: it may fail, is said in the status, and starts again; the node goes on.

The tasks that agreement is made of end the node when they end: a validator that goes on after it contradicted itself is
worse than one that is gone. Whatever else a node does for its institution is kept away from them.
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
"""What ran for so long since it failed works again."""
PASSES_AFTER_S: Final = 300.0
"""Calls that failed are told of for so long."""
REASON_CHARS_MAX: Final = 500

_log = structlog.get_logger("consilium.node")


class _Failure:
    """Of one part: `times` since it last worked. What is `passing` is no part that runs, but calls, some of which may
    work: it counts for a while."""

    def __init__(self, passing: bool) -> None:
        self.passing = passing
        self.times = 0
        self.since_s = self.last_s = monotonic_s()
        self.reason = ""


class Supervisor:
    """See the module."""

    def __init__(self) -> None:
        self._failures: dict[str, _Failure] = {}
        self._throttle = LogThrottle()

    def status(self) -> list[dict[str, Any]]:
        """For `NodeApi.status`: which parts beside agreement do not work, why, and for how long."""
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
        """Run a part until cancelled, again and again. With `halts`, a contradiction that it finds ends the node; with
        `ends`, it may be through by itself."""
        failures = 0
        with own_threads(part):
            while True:
                began_s = monotonic_s()
                well = asyncio.get_running_loop().call_later(WELL_AFTER_S, self.works, part)
                try:
                    await run()
                    if ends:
                        return
                    raise InvariantBroken(f"the {part} ended by itself")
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
        """Around what agreement calls and does not need: it may fail, and nothing comes of it but a word. What `passes`
        is meant for the caller."""
        try:
            yield
        except passes:
            raise
        except Exception as error:  # noqa: BLE001 - as above
            self.failed(part, error)

    def failed(self, part: str, error: BaseException, again_s: float | None = None) -> None:
        """A part does not work, and starts again in so long; or a call has failed. Said once, then seldom."""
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
        """It works, or does so again."""
        if self._failures.pop(part, None) is not None:
            _log.info("node.part_recovered", part=part)


def is_contradiction(broken: InvariantBroken) -> bool:
    """Whether it says that what is kept is wrong. A disk that cannot be read just now says nothing about it."""
    return not broken.code.startswith("store.") or broken.code == "store.corrupt"


def _reason(error: BaseException) -> str:
    said = str(error)
    named = said if isinstance(error, Refused | InvariantBroken) else f"{type(error).__name__}: {said}"
    return named[:REASON_CHARS_MAX]
