"""Throttle recurring log messages: log the first occurrence, then at growing intervals with a count of those
suppressed.

A peer that is down for a month is dialled every two seconds, which would otherwise produce about a gigabyte of
logs.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final

from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import stopwatch_s

FIRST_INTERVAL_S: Final = 600.0
INTERVAL_MAX_S: Final = 12 * 3_600.0
THROTTLED_KEYS_MAX: Final = 1_024
"""The most keys that are tracked. The least recently seen one is evicted first."""


class _ThrottleState:
    """The throttling state of one key."""

    __slots__ = ("due_s", "last_s", "remaining_burst", "suppressed_count", "wait_s")

    def __init__(self, now_s: float, remaining_burst: int) -> None:
        self.remaining_burst = remaining_burst
        """How many more occurrences are logged without throttling."""
        self.last_s = now_s
        self.wait_s = FIRST_INTERVAL_S
        self.due_s = now_s + FIRST_INTERVAL_S
        self.suppressed_count = 0


class LogThrottle:
    """Throttles log messages by key, after the first `burst` occurrences. It is not thread-safe.

    A key is reset if it has not occurred for longer than its current interval.
    """

    def __init__(self, burst: int = 1, clock: Callable[[], float] = stopwatch_s) -> None:
        self._burst = burst
        self._clock = clock
        self._states_by_key: BoundedCache[Hashable, _ThrottleState] = BoundedCache(THROTTLED_KEYS_MAX)

    def due(self, key: Hashable) -> int | None:
        """Record an occurrence. Return None to suppress it, or else the number suppressed since it was last logged."""
        now_s = self._clock()
        state = self._states_by_key.get(key)
        if state is None or now_s - state.last_s > state.wait_s:
            state = self._states_by_key[key] = _ThrottleState(now_s, self._burst)
        state.last_s = now_s
        if state.remaining_burst:
            state.remaining_burst -= 1
            return 0
        if now_s < state.due_s:
            state.suppressed_count += 1
            return None
        suppressed_count, state.suppressed_count = state.suppressed_count, 0
        state.wait_s = min(2 * state.wait_s, INTERVAL_MAX_S)
        state.due_s = now_s + state.wait_s
        return suppressed_count

    def reset(self, key: Hashable) -> None:
        """Reset a key, so that its next occurrence is logged immediately."""
        self._states_by_key.pop(key, None)
