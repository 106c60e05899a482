"""Cache access decisions, each with the parties on which it depends and the period in which it holds.

For example, a decision lets a doctor read a chart under a guardian's grant. It names the doctor, the patient and the
guardian. If the guardian is dismissed, `evict_everywhere(guardian)` evicts it. If that happens while the decision is
being computed, the cache does not store it:

    with cache.computing() as computation:
        decision = await decide()
        cache.put(computation, key, decision, parties=(doctor, patient, guardian), until_ms=decision.until_ms)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final, NamedTuple
from weakref import WeakSet

from consilium.runtime.cache import BoundedCache


class Computation:
    """The computation of a decision. It collects every evicted party, because only its result names its own parties."""

    def __init__(self) -> None:
        self.evicted_parties: set[bytes] = set()
        self.is_cancelled = False

    def is_valid_for(self, parties: Iterable[bytes]) -> bool:
        """Return whether none of these parties has been evicted since the computation began."""
        return not self.is_cancelled and self.evicted_parties.isdisjoint(parties)


class Computations:
    """The running computations of one holder of decisions."""

    def __init__(self) -> None:
        self._running: set[Computation] = set()

    @contextmanager
    def begin(self) -> Iterator[Computation]:
        """Track a computation until the block ends."""
        computation = Computation()
        self._running.add(computation)
        try:
            yield computation
        finally:
            self._running.remove(computation)

    def close_of(self, party: bytes) -> None:
        """Invalidate the running computations that turn out to depend on this party."""
        for computation in self._running:
            computation.evicted_parties.add(party)

    def close_all(self) -> None:
        """Invalidate all running computations."""
        for computation in self._running:
            computation.is_cancelled = True


class _Decision[V](NamedTuple):
    value: V
    parties: frozenset[bytes]
    from_ms: int
    until_ms: int


class _IndexedDecisions[K, V](BoundedCache[K, _Decision[V]]):
    """Decisions with an index by party, so that an eviction does not search the whole cache."""

    def __init__(self, entries_max: int) -> None:
        super().__init__(entries_max)
        self.keys_by_party: dict[bytes, set[K]] = {}

    def __setitem__(self, key: K, decision: _Decision[V]) -> None:
        self.pop(key, None)
        super().__setitem__(key, decision)
        for party in decision.parties:
            self.keys_by_party.setdefault(party, set()).add(key)

    def __delitem__(self, key: K) -> None:
        for party in self[key].parties:
            self.keys_by_party[party].remove(key)
            if not self.keys_by_party[party]:
                del self.keys_by_party[party]
        super().__delitem__(key)


class DecisionCache[K, V]:
    """A cache of at most `entries_max` decisions. `clock_ms` gives the time in which their periods are measured.

    A decision holds from the moment at which it is stored, so a clock that is set back does not prolong it.
    """

    def __init__(self, entries_max: int, clock_ms: Callable[[], int]) -> None:
        self._entries_max = entries_max
        self._clock_ms = clock_ms
        self._decisions: _IndexedDecisions[K, V] = _IndexedDecisions(entries_max)
        self._computations = Computations()
        _caches.add(self)

    def get(self, key: K) -> V | None:
        """Return a decision that holds now, or None."""
        decision = self._decisions.get(key)
        if decision is None or not decision.from_ms <= self._clock_ms() < decision.until_ms:
            return None
        return decision.value

    def computing(self) -> AbstractContextManager[Computation]:
        """Track a computation. Enter the block before you read anything on which the decision depends."""
        return self._computations.begin()

    def put(
        self, computation: Computation, key: K, value: V, *, parties: Iterable[bytes], until_ms: int
    ) -> None:
        """Store a decision, unless one of its parties was evicted during its computation."""
        decision = _Decision(value, frozenset(parties), self._clock_ms(), until_ms)
        if computation.is_valid_for(decision.parties):
            self._decisions[key] = decision

    def close_of(self, party: bytes) -> None:
        """Evict the decisions that depend on a party, including those that are being computed."""
        self._computations.close_of(party)
        for key in list(self._decisions.keys_by_party.get(party, ())):
            del self._decisions[key]

    def close_all(self) -> None:
        """Evict all decisions, including those that are being computed."""
        self._computations.close_all()
        self._decisions = _IndexedDecisions(self._entries_max)


_caches: Final[WeakSet[DecisionCache[Any, Any]]] = WeakSet()
"""Every cache registers itself here, so that no wiring can leave one out of an eviction."""


def evict_everywhere(party: bytes | None) -> None:
    """Evict a party's decisions from every `DecisionCache` of this process. None evicts all decisions."""
    for cache in _caches:
        if party is None:
            cache.close_all()
        else:
            cache.close_of(party)
