"""Measure the time from a transaction's admission at this node until its block is durable.

Memory is bounded by dropping the oldest entries, and large blocks are sampled. Use it from one event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from consilium.runtime.clock import monotonic_s

REMEMBERED_MAX: Final = 65_536
OBSERVED_PER_BLOCK_MAX: Final = 256
"""The sample size per block, because each observation costs a microsecond or two on the event loop."""


class Latency:
    """Tracks commit latency and passes it to `observe` in seconds. `clock_s` is monotonic."""

    def __init__(self, observe: Callable[[float], None], clock_s: Callable[[], float] = monotonic_s) -> None:
        self._observe = observe
        self._clock_s = clock_s
        self._admitted_s: dict[bytes, float] = {}

    def __len__(self) -> int:
        return len(self._admitted_s)

    def admitted(self, transaction: bytes) -> None:
        """Record a transaction's admission time."""
        if len(self._admitted_s) >= REMEMBERED_MAX:
            del self._admitted_s[next(iter(self._admitted_s))]
        self._admitted_s[transaction] = self._clock_s()

    def committed(self, transactions: Iterable[bytes]) -> None:
        """Observe the latency of a committed block's transactions."""
        now_s = self._clock_s()
        observed = 0
        for transaction in transactions:
            since_s = self._admitted_s.pop(transaction, None)
            if since_s is not None and observed < OBSERVED_PER_BLOCK_MAX:
                observed += 1
                self._observe(now_s - since_s)
