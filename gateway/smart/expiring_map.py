"""An in-memory map for short-lived secrets: authorisation codes, launches and pending logins.

Keys are stored as digests. Entries are lost on restart.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from consilium.gateway.smart.store import digest
from consilium.ledger.errors import Refused

T = TypeVar("T")


class ExpiringMap(Generic[T]):
    """A map of up to `words_max` expiring entries. `called` names them in error messages."""

    def __init__(self, called: str, words_max: int, clock_ms: Callable[[], int]) -> None:
        self._called = called
        self._words_max = words_max
        self._clock_ms = clock_ms
        self._known: dict[bytes, tuple[int, T]] = {}

    def add(self, word: str, meaning: T, until_ms: int) -> None:
        """Store a value under a secret until `until_ms`. Raises Refused `smart.busy` if the map is full."""
        now_ms = self._clock_ms()
        for ended in [name for name, (end_ms, _) in self._known.items() if end_ms <= now_ms]:
            del self._known[ended]
        if len(self._known) >= self._words_max:
            raise Refused("smart.busy", f"at most {self._words_max} {self._called} at the same time")
        self._known[digest(word)] = (until_ms, meaning)

    def find(self, word: str) -> T | None:
        """Return the value for a secret, or None if it is unknown or has expired."""
        until_ms, meaning = self._known.get(digest(word), (0, None))
        return meaning if until_ms > self._clock_ms() else None

    def forget(self, word: str) -> None:
        """Remove an entry."""
        self._known.pop(digest(word), None)
