"""Measure the time from a transaction's admission at this node until its block is durable.

Memory is bounded by dropping the oldest entries, and large blocks are sampled. Use it from one event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from consilium.runtime.clock import monotonic_s

REMEMBERED_MAX: Final = 65_536
OBSERVED_PER_BLOCK_MAX: Final = 32
"""The sample size per block, because each observation costs a microsecond or two on the event loop."""


class Latency:
    """Tracks commit latency and passes it to `observe` in seconds. `clock_s` is monotonic."""

    def __init__(self, observe: Callable[[float], None], clock_s: Callable[[], float] = monotonic_s) -> None:
        self._observe = observe
        self._clock_s = clock_s
        self._admitted_s: dict[bytes, float] = {}

    def __len__(self) -> int:
        return len(self._admitted_s)

    def admitted(self, *transaction_ids: bytes) -> None:
        """Record that transactions were admitted now."""
        self._admitted_s.update(dict.fromkeys(transaction_ids, self._clock_s()))
        for oldest_id in list(islice(self._admitted_s, max(0, len(self._admitted_s) - REMEMBERED_MAX))):
            del self._admitted_s[oldest_id]

    def committed(self, transaction_ids: Iterable[bytes]) -> None:
        """Observe the latency of an evenly spaced sample of a committed block's transactions."""
        now_s, admitted_s = self._clock_s(), self._admitted_s
        times_s = list(map(admitted_s.pop, filter(admitted_s.__contains__, transaction_ids)))
        for since_s in times_s[:: len(times_s) // (OBSERVED_PER_BLOCK_MAX + 1) + 1][:OBSERVED_PER_BLOCK_MAX]:
            self._observe(now_s - since_s)
