"""A bounded cache in two generations, cheap enough to stand before every read of the state.

What is used stays in the young generation. When that is full it becomes the old one, and what was in the old one and
was not used since is forgotten. A hit costs one look-up in a dict and no bookkeeping, unlike a list of recent use.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

ENTRY_OVERHEAD_BYTES: Final = 160
"""About what Python adds to a key and a value."""


class GenerationCache:
    """Bytes by bytes; a value may be None, which says that the store has none. `bytes_max` is approximate.

    A caller in haste may look into `young` itself before it asks `get`.
    """

    __slots__ = ("_half_bytes", "_old", "_young_bytes", "young")

    def __init__(self, bytes_max: int) -> None:
        self._half_bytes = max(1, bytes_max // 2)
        self.young: dict[bytes, bytes | None] = {}
        self._old: dict[bytes, bytes | None] = {}
        self._young_bytes = 0

    def get(self, key: bytes, missing: bytes) -> bytes | None:
        """The cached value, or `missing` itself."""
        value = self.young.get(key, missing)
        if value is not missing:
            return value
        value = self._old.pop(key, missing)
        if value is not missing:
            self.put(key, value)
        return value

    def put(self, key: bytes, value: bytes | None) -> None:
        """Remember a value, in place of an earlier one."""
        replaced = self.young.get(key, key)
        if replaced is key:
            self._young_bytes += len(key) + ENTRY_OVERHEAD_BYTES
        elif replaced is not None:
            self._young_bytes -= len(replaced)
        self.young[key] = value
        if value is not None:
            self._young_bytes += len(value)
        if self._young_bytes > self._half_bytes:
            self._old, self.young, self._young_bytes = self.young, {}, 0

    def put_all(self, keys: Sequence[bytes], values: Sequence[bytes | None]) -> None:
        """As `put`, of a block's worth at once: the bound is kept to within that. Keys differ."""
        young = self.young
        before = len(young)
        sizes = sum(map(len, filter(None, values))) - sum(map(len, filter(None, map(young.get, keys))))
        young.update(zip(keys, values, strict=True))
        added = len(young) - before
        self._young_bytes += sizes + added * (ENTRY_OVERHEAD_BYTES + (len(keys[0]) if added else 0))
        if self._young_bytes > self._half_bytes:
            self._old, self.young, self._young_bytes = self.young, {}, 0

    def __len__(self) -> int:
        return len(self.young) + len(self._old)
