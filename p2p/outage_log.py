"""Log peer outages: once at the start, occasionally while they last, and once on recovery.

Logging for a flapping peer is rate-limited too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import structlog

from consilium.runtime.clock import monotonic_s
from consilium.runtime.logging.throttle import LogThrottle

GONE: Final = "p2p.link_ended"
BACK: Final = "p2p.peer_back"
DIAL_FAILED: Final = "p2p.dial_failed"
RETURNS_AT_ONCE: Final = 10
"""The burst of recoveries that are all logged, so that a peer's last log line stays accurate as long as possible."""

_log = structlog.get_logger("consilium.p2p")


class OutageLog:
    """Logs outages and recoveries of peers, which are identified by key."""

    def __init__(self, clock: Callable[[], float] = monotonic_s) -> None:
        self._throttle = LogThrottle(clock=clock)
        self._returns = LogThrottle(RETURNS_AT_ONCE, clock)
        self._away: dict[bytes, list[str]] = {}
        """The events logged for each unreachable peer."""

    def unreached(self, event: str, key: bytes, **about: object) -> None:
        """Log a failed dial. `event` names the reason."""
        self._say(event, key, "info" if event == DIAL_FAILED else "warning", about)

    def gone(self, key: bytes, lane: str, reason: str) -> None:
        """Log that a connected peer disconnected."""
        self._say(GONE, key, "info", {"lane": lane, "reason": reason})

    def back(self, key: bytes) -> None:
        """Log that a peer reconnected."""
        if key not in self._away or (unsaid := self._returns.due(key)) is None:
            return
        for event in self._away.pop(key):
            self._throttle.over((event, key))
        _log.info(BACK, peer=key.hex(), **_repeated(unsaid))

    def _say(self, event: str, key: bytes, level: str, about: dict[str, object]) -> None:
        if (unsaid := self._throttle.due((event, key))) is None:
            return
        said = self._away.setdefault(key, [])
        if event not in said:
            said.append(event)
        getattr(_log, level)(event, peer=key.hex(), **about, **_repeated(unsaid))


class DialFailure(OutageLog):
    """Records why a one-off dial failed instead of logging it.

    `event` is the log event, or empty, and `said` holds its fields.
    """

    def __init__(self) -> None:
        super().__init__()
        self.event = ""
        self.said: dict[str, Any] = {}

    def unreached(self, event: str, key: bytes, **about: object) -> None:
        """Record a failed dial."""
        self.event, self.said = event, about


def _repeated(unsaid: int) -> dict[str, int]:
    return {"unsaid": unsaid} if unsaid else {}
