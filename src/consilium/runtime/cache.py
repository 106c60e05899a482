"""The bounded caches of this product. No other module imports `cachetools` or evicts from a dictionary by hand.

A cache may forget any entry at any time, so its user must be able to compute the entry again. The caches are not
thread-safe, even for reads. An entry that grants access belongs in `runtime.decision_cache`.
"""

from __future__ import annotations

from collections.abc import Callable

from cachetools import Cache, LRUCache, TTLCache

from consilium.runtime.clock import monotonic_s


class BoundedCache[K, V](LRUCache[K, V]):
    """A mapping that evicts its least recently used entries when their total size exceeds `size_max`.

    An entry's size is 1, unless `size_of` measures its value. A value that is larger than the whole cache is not kept.
    Reading an entry counts as a use, and so does iterating over `values` or `items`.
    """

    def __init__(self, size_max: int, size_of: Callable[[V], int] | None = None) -> None:
        super().__init__(size_max, size_of)

    def __setitem__(self, key: K, value: V) -> None:
        if self.getsizeof(value) <= self.maxsize:
            super().__setitem__(key, value)
        else:
            self.pop(key, None)

    def discard_if(self, is_affected: Callable[[K, V], bool]) -> None:
        """Remove the entries that match. This does not count as a use of the others."""
        for key in [key for key in self if is_affected(key, Cache.__getitem__(self, key))]:
            del self[key]


class ExpiringCache[K, V](TTLCache[K, V]):
    """A mapping with the limits of a `BoundedCache`. Each entry also expires `life_s` after it was last stored."""

    def __init__(
        self,
        size_max: int,
        life_s: float,
        clock_s: Callable[[], float] = monotonic_s,
        size_of: Callable[[V], int] | None = None,
    ) -> None:
        super().__init__(size_max, life_s, clock_s, size_of)

    def __setitem__(self, key: K, value: V) -> None:
        if self.getsizeof(value) <= self.maxsize:
            super().__setitem__(key, value)
        else:
            self.pop(key, None)
