"""Peer scoring with a decaying penalty and exponential bans. The caller supplies the time in seconds.

One fault may be an accident, but many in a short time indicate a bad peer. At the penalty limit, the peer is banned
for twice as long as last time. The duration is capped so that a repaired validator returns automatically, and it
resets after a long period without bans.
"""

from __future__ import annotations

from typing import Final

from consilium.p2p.policy import MeshPolicy

DOUBLINGS_MAX: Final = 30


class Score:
    """One peer's penalty and ban history."""

    def __init__(self, policy: MeshPolicy) -> None:
        self._policy = policy
        self._penalty = 0.0
        self._penalty_at_s = 0.0
        self._bans = 0
        self._banned_until_s = 0.0

    def value(self, now_s: float) -> float:
        """Return the score, which is 0 without faults and negative otherwise."""
        return -self._decayed(now_s)

    def banned_s(self, now_s: float) -> float:
        """Return the seconds until the ban ends, or 0 if the peer is not banned."""
        return max(0.0, self._banned_until_s - now_s) if self._bans else 0.0

    def fault(self, weight: int, now_s: float) -> bool:
        """Add a fault's penalty, and return whether it caused a ban."""
        if self.banned_s(now_s):
            return False
        self._penalty = self._decayed(now_s) + max(0, weight)
        self._penalty_at_s = now_s
        if self._penalty < self._policy.penalty_max:
            return False
        if self._bans and now_s - self._banned_until_s > self._policy.ban_memory_s:
            self._bans = 0
        self._bans += 1
        factor = 2 ** min(self._bans - 1, DOUBLINGS_MAX)
        self._banned_until_s = now_s + min(self._policy.ban_first_s * factor, self._policy.ban_max_s)
        self._penalty = 0.0
        return True

    def _decayed(self, now_s: float) -> float:
        recovered_points = (now_s - self._penalty_at_s) * self._policy.recovery_per_s
        return max(0.0, self._penalty - recovered_points)
