"""A wrapper for the vault's store that answers lookups of unknown digests from memory.

Storing a new envelope looks up its digest several times without finding it. LevelDB counts such misses against its
tables and rewrites a table after a few hundred, so a bulk load would keep rewriting the whole vault.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from typing import Final

from consilium.ledger.errors import StoreFailed
from consilium.storage import schema
from consilium.storage.key_filter import EVERYTHING, new_key_filter
from consilium.storage.kv import KeyValue, Snapshot, Write

FILTERED: Final = (schema.ENVELOPE_SIZE, schema.ANCHORED, schema.TOMBSTONE)
"""The kinds of rows whose key is one byte followed by a digest."""
KEY_BYTES: Final = 33
FILTER_BYTES_MAX: Final = 16 * 1024 * 1024
"""The limit for each kind. Beyond about ten million digests, more and more lookups reach the disk."""
LOADED_PER_WRITTEN: Final = 16
"""How many existing digests of each kind are added to the filters for each digest that is written."""
LOADED_MAX: Final = 4_096


class FilteredStore:
    """A `KeyValue` with Bloom filters of its digests. All writes must go through it.

    The filters start empty, and writes load them a page at a time. A digest that is not covered yet is read from disk.
    """

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self._filters = {key_prefix: new_key_filter(bytes_max=FILTER_BYTES_MAX) for key_prefix in FILTERED}
        self._unloaded = list(FILTERED)
        self._lock = threading.Lock()

    def get(self, key: bytes) -> bytes | None:
        key_filter = self._filters.get(key[:1])
        if key_filter is not None and len(key) == KEY_BYTES and key_filter.lacks(key[1:]):
            return None
        return self._store.get(key)

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        keys = [key for key, value in writes if len(key) == KEY_BYTES and value is not None]
        digests_by_prefix = {
            key_prefix: [key[1:] for key in keys if key[:1] == key_prefix] for key_prefix in FILTERED
        }
        if digest_count := sum(map(len, digests_by_prefix.values())):
            # The filters are updated first, so that a reader never misses a stored row.
            with self._lock:
                for key_prefix, digests in digests_by_prefix.items():
                    self._filters[key_prefix].note(digests)
                row_limit = min(LOADED_PER_WRITTEN * digest_count, LOADED_MAX)
                self._unloaded = [
                    key_prefix for key_prefix in self._unloaded if self._load(key_prefix, row_limit)
                ]
        self._store.write(writes, sync=sync)

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._store.iterate(prefix, start=start, reverse=reverse, limit=limit)

    def snapshot(self) -> Snapshot:
        return self._store.snapshot()

    def size_bytes(self, prefix: bytes) -> int:
        return self._store.size_bytes(prefix)

    def compact(self, prefix: bytes) -> None:
        self._store.compact(prefix)

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        return self._store.purge(prefixes)

    def close(self) -> None:
        self._store.close()

    def _load(self, key_prefix: bytes, row_limit: int) -> bool:
        """Add the next stored digests under a key prefix to its filter, and return whether more can be loaded."""
        key_filter = self._filters[key_prefix]
        try:
            digests = [
                key[1:]
                for key, _ in self._store.iterate(
                    key_prefix, start=key_prefix + key_filter.upto, limit=row_limit
                )
            ]
        except StoreFailed:
            return False  # The remaining digests stay uncovered, so their readers get the store's error.
        key_filter.note([digest for digest in digests if len(digest) == KEY_BYTES - 1])
        key_filter.upto = digests[-1] if len(digests) == row_limit else EVERYTHING
        return len(digests) == row_limit
