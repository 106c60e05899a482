"""A token bucket rate limiter with one bucket per key, in bounded memory."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final, Protocol

from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s

MINUTE_MS: Final = 60_000
KEYS_MAX: Final = 16_384
"""The maximum number of tracked keys. The longest idle key is evicted first, and starts again with a full bucket."""


class Buckets(Protocol):
    """Stores the tokens that each key had left, and when."""

    def get(self, key: Hashable) -> tuple[float, float] | None:
        """Return a key's tokens and their time, or None if the key is unknown."""

    def put(self, key: Hashable, tokens: float, at_ms: float) -> None:
        """Store a key's tokens."""


class _LocalBuckets:
    """Stores only the hash of a key, so a long key costs no more memory than a short one."""

    def __init__(self) -> None:
        self._buckets: BoundedCache[int, tuple[float, float]] = BoundedCache(KEYS_MAX)

    def get(self, key: Hashable) -> tuple[float, float] | None:
        return self._buckets.get(hash(key))

    def put(self, key: Hashable, tokens: float, at_ms: float) -> None:
        self._buckets[hash(key)] = tokens, at_ms


_shared_buckets: Buckets | None = None


def share_named_limits(buckets: Buckets) -> None:
    """Make the limiters that this process creates from now on use these buckets, if they have a name."""
    global _shared_buckets
    _shared_buckets = buckets


class RateLimiter:
    """Allows `limit` tokens per `period_ms` for each key, refilled evenly.

    An idle key saves up to `burst` tokens, by default `limit`. Limiters with the same `name` count together
    among the processes that call `share_named_limits`. A limiter is not thread-safe.
    """

    def __init__(
        self,
        limit: int,
        period_ms: int = MINUTE_MS,
        *,
        name: str = "",
        burst: int | None = None,
        clock_ms: Callable[[], float] = lambda: monotonic_s() * 1000,
    ) -> None:
        self.limit: Final = limit
        self._period_ms = period_ms
        self._burst = limit if burst is None else burst
        self._clock_ms = clock_ms
        self._name = name
        self._buckets = _shared_buckets if name and _shared_buckets is not None else _LocalBuckets()

    def take(self, key: Hashable = None, tokens: int = 1) -> float:
        """Take tokens and return 0. If too few are left, take none and return the seconds needed to earn the rest."""
        return self._spend(key, tokens, on_credit=False)

    def reserve(self, key: Hashable = None) -> float:
        """Take one token even if none is left, and return how many seconds the caller must wait before using it."""
        return self._spend(key, 1, on_credit=True)

    def _spend(self, key: Hashable, tokens: int, *, on_credit: bool) -> float:
        now_ms, named_key = self._clock_ms(), (self._name, key)
        remaining_tokens, since_ms = self._buckets.get(named_key) or (self._burst, now_ms)
        elapsed_ms = max(0.0, now_ms - since_ms)  # A caller's wall clock can be set back.
        remaining_tokens = min(self._burst, remaining_tokens + elapsed_ms * self.limit / self._period_ms)
        is_spent = on_credit or remaining_tokens >= tokens
        self._buckets.put(named_key, remaining_tokens - tokens if is_spent else remaining_tokens, now_ms)
        return max(0.0, tokens - remaining_tokens) * self._period_ms / self.limit / 1000
