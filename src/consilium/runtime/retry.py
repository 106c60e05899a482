"""Retry policies: how often to repeat an operation, and how long to wait between attempts.

Retry only an operation that is idempotent, or only after an error which proves that the operation had no effect.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple, Self

from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

DOUBLINGS_MAX: Final = 64
"""The cap on the backoff exponent, so that an endless series of failures cannot overflow a float."""
UPPER_HALF: Final = (0.5, 1.0)
"""The usual jitter. It keeps clients that failed together from retrying together."""


class RetryLater(Refused):
    """An error that tells the client when to retry."""

    def __init__(self, code: str, detail: str, retry_after_ms: int) -> None:
        super().__init__(code, detail)
        self.retry_after_ms = retry_after_ms


class Retry(NamedTuple):
    """A retry policy.

    Use `call` or `poll` to repeat one function, and `schedule` for a loop that has state of its own. A background task
    that never gives up needs only `delay_s`.
    """

    attempts: int | None = None
    """The limit on attempts, including the first one."""
    first_s: float = 0.0
    """The delay after the first failure."""
    max_s: float | None = None
    """If this is set, the delay doubles after each failure up to this limit. Otherwise it is constant."""
    jitter: tuple[float, float] | None = None
    """Each delay is multiplied by a random factor from this range."""
    within_s: float | None = None
    """An attempt that fails after this much time is the last one. A running attempt is never cancelled."""

    def delay_s(self, failures: int) -> float:
        """Return the delay after this many consecutive failures, counted from 1."""
        delay_s = self.first_s
        if self.max_s is not None:
            delay_s = min(delay_s * 2.0 ** min(failures - 1, DOUBLINGS_MAX), self.max_s)
        return delay_s * random.uniform(*self.jitter) if self.jitter else delay_s

    def schedule(self) -> Attempts:
        """Start a series of attempts. The time limit counts from this call."""
        return Attempts(self)

    async def call[T](self, operation: Callable[[], Awaitable[T]], *transient: str) -> T:
        """Run an operation, and repeat it if it fails with one of the `transient` error codes.

        Raises:
            Refused: Any other error immediately, or the last error if the policy is exhausted.
        """
        attempts = self.schedule()
        while True:
            try:
                return await operation()
            except Refused as refusal:
                if refusal.code not in transient or not await attempts.pause():
                    raise

    async def poll[T](self, read: Callable[[], Awaitable[T]], until: Callable[[T], bool] = bool) -> T:
        """Repeat a read until its result satisfies `until` or the policy is exhausted. Return the last result."""
        attempts = self.schedule()
        while True:
            result = await read()
            if until(result) or not await attempts.pause():
                return result


class Attempts:
    """One series of attempts under a policy.

    `async for attempt in policy.schedule()` runs its body immediately, waits before each repetition, and ends if the
    policy is exhausted. The body returns or breaks on success. A loop that must act after the delay calls `pause`.
    """

    def __init__(self, policy: Retry) -> None:
        self._policy = policy
        self._started_s = monotonic_s()
        self._is_first = True
        self.number = 1
        """The number of the current attempt, counted from 1."""
        self.delay_s = policy.delay_s(1)
        """The delay if the current attempt fails. The caller may replace it with a server's Retry-After value."""

    async def pause(self) -> bool:
        """Wait for the next attempt, or return False immediately if the policy allows no more."""
        policy = self._policy
        if policy.attempts is not None and self.number >= policy.attempts:
            return False
        if policy.within_s is not None and monotonic_s() - self._started_s >= policy.within_s:
            return False
        await asyncio.sleep(self.delay_s)
        self.number += 1
        self.delay_s = policy.delay_s(self.number)
        return True

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Self:
        if not self._is_first and not await self.pause():
            raise StopAsyncIteration
        self._is_first = False
        return self


CONFLICT: Final = Retry(attempts=8)
"""The policy for a write conflict over a version or number. The caller rereads the state and retries immediately."""
LOCAL_WAIT: Final = Retry(attempts=50, first_s=0.1)
"""The policy for waiting a few seconds until another local process releases a lock or notices a file."""
RESTART: Final = Retry(first_s=1.0, max_s=60.0)
"""The policy for restarting a background task or a child process after it has failed."""
