"""How often somebody may ask: a program in a loop costs its own time, and not everybody's."""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Final

ASKERS_KEPT_MAX: Final = 10_000
MINUTE_MS: Final = 60_000


class Pace:
    """`times_max` within a time, for each who asks. Whoever was quiet may ask for all of them at once."""

    def __init__(self, times_max: int, clock_ms: Callable[[], int], within_ms: int = MINUTE_MS) -> None:
        self._step_ms = within_ms / times_max
        self._within_ms = within_ms
        self._clock_ms = clock_ms
        self._full_ms: OrderedDict[Hashable, float] = OrderedDict()
        """When each may ask for all of them again; who asked last stands last."""

    def wait_s(self, who: Hashable) -> int:
        """Take one. 0, or after how many seconds there is another."""
        now_ms = self._clock_ms()
        full_ms = max(self._full_ms.pop(who, 0.0), now_ms) + self._step_ms
        is_over = full_ms > now_ms + self._within_ms
        self._full_ms[who] = full_ms - self._step_ms if is_over else full_ms
        if len(self._full_ms) > ASKERS_KEPT_MAX:
            self._full_ms.popitem(last=False)
        return math.ceil((full_ms - now_ms - self._within_ms) / 1_000) if is_over else 0
