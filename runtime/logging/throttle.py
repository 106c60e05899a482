"""When to say again what goes on: at once the first time, then ever less often, with how often it happened meanwhile.

A peer that is away for a month is dialled every other second, and a line for each would be some gigabyte.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final

from consilium.runtime.clock import stopwatch_s

AGAIN_FIRST_S: Final = 600.0
AGAIN_MAX_S: Final = 12 * 3_600.0
MATTERS_MAX: Final = 1_024
"""So many are remembered. What was said least recently is forgotten first."""


class _Said:
    """What is said of one matter."""

    __slots__ = ("due_s", "last_s", "left", "unsaid", "wait_s")

    def __init__(self, now_s: float, left: int) -> None:
        self.left = left
        """So often it is still said at once."""
        self.last_s = now_s
        self.wait_s = AGAIN_FIRST_S
        self.due_s = now_s + AGAIN_FIRST_S
        self.unsaid = 0


class LogThrottle:
    """See the module. The first `at_once` times are said; what has not happened for as long as it would stay unsaid
    begins anew. One thread at a time."""

    def __init__(self, at_once: int = 1, clock: Callable[[], float] = stopwatch_s) -> None:
        self._at_once = at_once
        self._clock = clock
        self._said: dict[Hashable, _Said] = {}

    def due(self, matter: Hashable) -> int | None:
        """It happened. Returns None where it is not to be said now, else how often it was not since it last was."""
        now_s = self._clock()
        said = self._said.pop(matter, None)
        if said is None or now_s - said.last_s > said.wait_s:
            said = _Said(now_s, self._at_once)
        self._said[matter] = said
        if len(self._said) > MATTERS_MAX:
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
        """It has ended: the next time is a first time."""
        self._said.pop(matter, None)
