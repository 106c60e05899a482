"""What the log says of peers that are away: once that they are, then seldom, and once that they are back.

One that comes and goes all the time is told of seldom too.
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
"""So many in a row are told each: the log's last word of a peer is to be true as long as that is possible."""

_log = structlog.get_logger("consilium.p2p")


class Absences:
    """See the module. Peers are named by their keys."""

    def __init__(self, clock: Callable[[], float] = monotonic_s) -> None:
        self._throttle = LogThrottle(clock=clock)
        self._returns = LogThrottle(RETURNS_AT_ONCE, clock)
        self._away: dict[bytes, list[str]] = {}
        """What was said of each that is away."""

    def unreached(self, event: str, key: bytes, **about: object) -> None:
        """A peer was dialled in vain; `event` names why."""
        self._say(event, key, "info" if event == DIAL_FAILED else "warning", about)

    def gone(self, key: bytes, lane: str, reason: str) -> None:
        """A peer that was connected is not any more."""
        self._say(GONE, key, "info", {"lane": lane, "reason": reason})

    def back(self, key: bytes) -> None:
        """A peer is connected."""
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


class Unreached(Absences):
    """For whoever calls once: keeps why the peer was not reached, in place of logging it. `event` is the log's word,
    with its fields in `said`; empty while nothing hinders."""

    def __init__(self) -> None:
        super().__init__()
        self.event = ""
        self.said: dict[str, Any] = {}

    def unreached(self, event: str, key: bytes, **about: object) -> None:
        """As `Absences`."""
        self.event, self.said = event, about


def _repeated(unsaid: int) -> dict[str, int]:
    return {"unsaid": unsaid} if unsaid else {}
