"""The hourly limit on patient lookups, which `$match` and `$members` share."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Hashable
from typing import Final

from consilium.ledger.errors import Refused
from consilium.runtime.rate_limit import RateLimiter

LOOKUPS_MAX: Final = 120
LOOKUPS_PERIOD_MS: Final = 60 * 60 * 1000
"""The rate limit's window. The limit suits a busy reception, but prevents enumerating the institution's patients."""
REMEMBERED_MAX: Final = 100_000


class LookupLimit:
    """Counts each practitioner's lookups."""

    def __init__(self, clock_ms: Callable[[], int]) -> None:
        self._limiter = RateLimiter(LOOKUPS_MAX, LOOKUPS_PERIOD_MS, name="lookups", clock_ms=clock_ms)
        self._counted_hashes: set[int] = set()

    def take(self, practitioner: bytes, lookups: int = 1) -> None:
        """Count lookups. Raises Refused `gateway.too_often`."""
        if wait_s := math.ceil(self._limiter.take(practitioner, lookups)):
            advice = f"try again in {wait_s} s" if lookups <= LOOKUPS_MAX else f"this request needs {lookups}"
            raise Refused("gateway.too_often", f"the limit is {LOOKUPS_MAX} lookups per hour; {advice}")

    def take_numbers(self, practitioner: bytes, numbers: Collection[Hashable]) -> None:
        """Count the record numbers that the practitioner has not looked up before, so that polling a list is free."""
        new_hashes = {hash((practitioner, number)) for number in numbers} - self._counted_hashes
        self.take(practitioner, len(new_hashes))
        self._counted_hashes = (
            new_hashes if len(self._counted_hashes) > REMEMBERED_MAX else self._counted_hashes | new_hashes
        )
