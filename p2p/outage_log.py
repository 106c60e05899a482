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
RECOVERIES_BURST: Final = 10
"""The burst of recoveries that are all logged, so that a peer's last log line stays accurate as long as possible."""

_log = structlog.get_logger("consilium.p2p")


class OutageLog:
    """Logs outages and recoveries of peers, which are identified by key."""

    def __init__(self, clock: Callable[[], float] = monotonic_s) -> None:
        self._throttle = LogThrottle(clock=clock)
        self._recovery_throttle = LogThrottle(RECOVERIES_BURST, clock)
        self._events_by_peer: dict[bytes, list[str]] = {}
        """The events logged for each unreachable peer."""

    def unreached(self, event: str, peer_key: bytes, **fields: object) -> None:
        """Log a failed dial. `event` names the reason."""
        self._log_outage(event, peer_key, "info" if event == DIAL_FAILED else "warning", fields)

    def gone(self, peer_key: bytes, lane: str, reason: str) -> None:
        """Log that a connected peer disconnected."""
        self._log_outage(GONE, peer_key, "info", {"lane": lane, "reason": reason})

    def back(self, peer_key: bytes) -> None:
        """Log that a peer reconnected."""
        if (
            peer_key not in self._events_by_peer
            or (suppressed_count := self._recovery_throttle.due(peer_key)) is None
        ):
            return
        for event in self._events_by_peer.pop(peer_key):
            self._throttle.reset((event, peer_key))
        _log.info(BACK, peer=peer_key.hex(), **_suppression_fields(suppressed_count))

    def _log_outage(self, event: str, peer_key: bytes, level: str, fields: dict[str, object]) -> None:
        if (suppressed_count := self._throttle.due((event, peer_key))) is None:
            return
        logged_events = self._events_by_peer.setdefault(peer_key, [])
        if event not in logged_events:
            logged_events.append(event)
        getattr(_log, level)(event, peer=peer_key.hex(), **fields, **_suppression_fields(suppressed_count))


class DialFailure(OutageLog):
    """Records why a one-off dial failed instead of logging it.

    `event` is the log event, or empty, and `fields` holds its fields.
    """

    def __init__(self) -> None:
        super().__init__()
        self.event = ""
        self.fields: dict[str, Any] = {}

    def unreached(self, event: str, peer_key: bytes, **fields: object) -> None:
        """Record a failed dial."""
        self.event, self.fields = event, fields


def _suppression_fields(suppressed_count: int) -> dict[str, int]:
    return {"unsaid": suppressed_count} if suppressed_count else {}
