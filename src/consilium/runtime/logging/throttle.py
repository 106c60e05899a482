"""Throttle recurring log messages: log the first occurrence, then at growing intervals with a count of those
suppressed.

A peer that is down for a month is dialled every two seconds, which would otherwise produce about a gigabyte of
logs.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final

from consilium.runtime.clock import stopwatch_s

AGAIN_FIRST_S: Final = 600.0
AGAIN_MAX_S: Final = 12 * 3_600.0
THROTTLED_KEYS_MAX: Final = 1_024
"""The most keys that are tracked. The least recently seen one is evicted first."""


class _ThrottleState:
    """The throttling state of one key."""

    __slots__ = ("due_s", "last_s", "left", "unsaid", "wait_s")

    def __init__(self, now_s: float, left: int) -> None:
        self.left = left
        """How many more occurrences are logged without throttling."""
        self.last_s = now_s
        self.wait_s = AGAIN_FIRST_S
        self.due_s = now_s + AGAIN_FIRST_S
        self.unsaid = 0


class LogThrottle:
    """Throttles log messages by key, after the first `at_once` occurrences. It is not thread-safe.

    A key is reset if it has not occurred for longer than its current interval.
    """

    def __init__(self, at_once: int = 1, clock: Callable[[], float] = stopwatch_s) -> None:
        self._at_once = at_once
        self._clock = clock
        self._said: dict[Hashable, _ThrottleState] = {}

    def due(self, matter: Hashable) -> int | None:
        """Record an occurrence. Return None to suppress it, or else the number suppressed since it was last logged."""
        now_s = self._clock()
        said = self._said.pop(matter, None)
        if said is None or now_s - said.last_s > said.wait_s:
            said = _ThrottleState(now_s, self._at_once)
        self._said[matter] = said
        if len(self._said) > THROTTLED_KEYS_MAX:
            del self._said[next(iter(self._said))]
        said.last_s = now_s
        if said.left:
            said.left -= 1
            return 0
        if now_s < said.due_s:
            said.unsaid += 1
            return None
        unsaid, said.unsaid = said.unsaid, 0
        said.wait_s = min(2 * said.wait_s, AGAIN_MAX_S)
        said.due_s = now_s + said.wait_s
        return unsaid

    def over(self, matter: Hashable) -> None:
        """Reset a key, so that its next occurrence is logged immediately."""
        self._said.pop(matter, None)
