"""The key-value interface of all stores, and an in-memory implementation.

Keys and values are bytes, ordered bytewise, and each write is an atomic batch. A batch written with `sync` is
durable on return, as are all earlier ones. A store has one process and one writer at a time, with any number of
readers.

`MemoryKV` tracks which writes are synced, so that a simulator can crash it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Sequence
from threading import Lock
from typing import Protocol

from consilium.ledger.errors import InvariantBroken

Write = tuple[bytes, bytes | None]
"""A key and its new value. A value of None deletes the key."""


class KeyValueReader(Protocol):
    """Read access to a store or a snapshot. A failed read raises InvariantBroken."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""
        ...

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield up to `limit` (key, value) pairs whose keys start with `prefix`, in key order.

        `start` is a complete key and an inclusive bound: the lower bound, or with `reverse` the upper bound.
        """
        ...


class Snapshot(KeyValueReader, Protocol):
    """A read-only view of the store at one moment. Close it, or use it as a context manager."""

    def close(self) -> None:
        """Release the snapshot."""
        ...

    def __enter__(self) -> Snapshot: ...

    def __exit__(self, *exception: object) -> None: ...


class KeyValue(KeyValueReader, Protocol):
    """An ordered key-value store with atomic batch writes."""

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        """Write a batch atomically. With `sync`, it and all earlier batches are durable on return.

        Raises InvariantBroken if the disk fails. The store then rejects all further writes, because the result of a
        failed sync is unknown.
        """
        ...

    def snapshot(self) -> Snapshot:
        """Take a snapshot of the store."""
        ...

    def size_bytes(self, prefix: bytes) -> int:
        """Estimate the disk usage of the keys under `prefix`. Recent writes may not be counted."""
        ...

    def compact(self, prefix: bytes) -> None:
        """Compact the keys under `prefix`, dropping deleted data. This is slow."""
        ...

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        """Remove deleted data under these prefixes from all of the store's files. This is slow.

        Return False if a long reader may have kept some alive; call it again in that case.
        """
        ...

    def close(self) -> None:
        """Close the store. Closing twice is allowed."""
        ...


def get_without_compaction(reader: KeyValueReader, key: bytes) -> bytes | None:
    """Read a key like `reader.get`, without triggering compactions. Use it for millions of evenly spread keys.

    LevelDB counts each `get` that misses a table and compacts it after a thousand, at about 200 MB of work. Evenly
    spread keys would trigger that endlessly. Iterator seeks are not counted.
    """
    for stored_key, value in reader.iterate(key, limit=1):
        if stored_key == key:
            return value
    return None


def prefix_end(prefix: bytes) -> bytes | None:
    """Return the smallest key that sorts after all keys with this prefix, or None if there is no such key."""
    stripped_prefix = prefix.rstrip(b"\xff")
    return stripped_prefix[:-1] + bytes((stripped_prefix[-1] + 1,)) if stripped_prefix else None


class _MemoryReader:
    """A reader over a dict and a sorted list of its keys."""

    __slots__ = ("_keys", "_values")

    def __init__(self, values: dict[bytes, bytes], keys: list[bytes]) -> None:
        self._values = values
        self._keys = keys

    def get(self, key: bytes) -> bytes | None:
        return self._values.get(key)

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        end_key = prefix_end(prefix)
        low = bisect_left(self._keys, prefix)
        high = len(self._keys) if end_key is None else bisect_left(self._keys, end_key)
        if start is not None and not reverse:
            low = max(low, bisect_left(self._keys, start))
        if start is not None and reverse:
            high = min(high, bisect_right(self._keys, start))
        keys = self._keys[low:high]  # Copy, because the store may change during iteration.
        if reverse:
            keys.reverse()
        for key in keys if limit is None else keys[:limit]:
            value = self._values.get(key)
            if value is not None:
                yield key, value


class MemorySnapshot(_MemoryReader):
    """A copy of a MemoryKV."""

    __slots__ = ()

    def close(self) -> None:
        """Do nothing, because an in-memory snapshot holds no resources."""

    def __enter__(self) -> MemorySnapshot:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class MemoryKV(_MemoryReader):
    """An in-memory store for tests and the simulator. Setting `fail_next_write` makes all further writes fail."""

    __slots__ = ("_durable", "_has_failed", "_snapshot", "_unsynced", "_write_lock", "fail_next_write")

    def __init__(self, values: dict[bytes, bytes] | None = None) -> None:
        initial_values = dict(values or {})
        super().__init__(initial_values, sorted(initial_values))
        self._durable = dict(initial_values)
        self._unsynced: list[list[Write]] = []
        self._has_failed = False
        self._write_lock = Lock()
        """Makes batches atomic with respect to snapshots in other threads."""
        self._snapshot: MemorySnapshot | None = None
        """The copy that all readers share until the next write."""
        self.fail_next_write = False

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        if self.fail_next_write or self._has_failed:
            self._has_failed = True
            raise InvariantBroken("the in-memory store simulated a write failure")
        batch = list(writes)
        self._unsynced.append(batch)
        with self._write_lock:
            self._apply(batch)
        if sync:
            _replay(self._durable, self._unsynced)
            self._unsynced.clear()

    def _apply(self, batch: Sequence[Write]) -> None:
        self._snapshot = None
        for key, value in batch:
            if value is None:
                if self._values.pop(key, None) is not None:
                    del self._keys[bisect_left(self._keys, key)]
            else:
                if key not in self._values:
                    insort(self._keys, key)
                self._values[key] = value

    def snapshot(self) -> MemorySnapshot:
        with self._write_lock:
            if self._snapshot is None:
                self._snapshot = MemorySnapshot(dict(self._values), list(self._keys))
            return self._snapshot

    def size_bytes(self, prefix: bytes) -> int:
        """Return the exact size of the keys and values under `prefix`."""
        return sum(len(key) + len(value) for key, value in self.iterate(prefix))

    def compact(self, prefix: bytes) -> None:
        """Do nothing, because deleted data is not retained."""

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        """Return True, because deleted data is not retained."""
        return True

    def crash(self, surviving_writes: int = 0) -> MemoryKV:
        """Simulate a crash: return a store with the synced data and the first `surviving_writes` unsynced batches."""
        values = dict(self._durable)
        _replay(values, self._unsynced[:surviving_writes])
        return MemoryKV(values)

    @property
    def unsynced_writes(self) -> int:
        """The number of unsynced write batches, which a crash may lose."""
        return len(self._unsynced)

    def close(self) -> None:
        """Do nothing, because there are no resources to release."""


def _replay(values: dict[bytes, bytes], batches: Sequence[Sequence[Write]]) -> None:
    for batch in batches:
        for key, value in batch:
            if value is None:
                values.pop(key, None)
            else:
                values[key] = value
