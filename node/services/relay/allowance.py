"""How many acts may come within a minute, of each key and of all together.

Whoever has used up a minute's share waits for it to fill again, evenly, and is told how long.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

MINUTE_S: Final = 60.0
KEYS_MAX: Final = 16_384
"""Of so many keys it is known what they have left. Who was silent for longest is forgotten first: that one has most."""


class Later(Refused):
    """Refused for now."""

    def __init__(self, code: str, detail: str, retry_after_ms: int) -> None:
        super().__init__(code, detail)
        self.retry_after_ms = retry_after_ms


class Allowance:
    """See the module. `per_minute` is also what somebody may do at once who has been silent."""

    def __init__(self, per_minute: int, now_s: Callable[[], float] = monotonic_s) -> None:
        self._most = per_minute
        self._now_s = now_s
        self._left: OrderedDict[bytes, tuple[float, float]] = OrderedDict()
        """By key: how many it had left, and when."""

    def take(self, key: bytes, count: int) -> None:
        """Use up so many. Raises Refused `carrying.too_often`, and uses up none, where there are not so many."""
        now_s = self._now_s()
        left, since_s = self._left.pop(key, (float(self._most), now_s))
        left = min(self._most, left + (now_s - since_s) * self._most / MINUTE_S)
        enough = left >= count
        self._left[key] = (left - count if enough else left, now_s)
        if len(self._left) > KEYS_MAX:
            self._left.popitem(last=False)
        if not enough:
            wait_s = (min(count, self._most) - left) * MINUTE_S / self._most
            told = f"at most {self._most} acts within a minute; again in {max(1, round(wait_s))} s"
            raise Later("carrying.too_often", told, 1 + int(wait_s * 1000))
