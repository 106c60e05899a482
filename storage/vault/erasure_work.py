"""Durable lists of the work that erasures still need. They are stored beside the encrypted records."""

from __future__ import annotations

from consilium.storage.kv import KeyValue


class ErasureWork:
    """The rows of one key prefix, by erasure id. Every method blocks."""

    def __init__(self, store: KeyValue, prefix: bytes) -> None:
        self._store = store
        self._prefix = prefix

    def ids(self) -> list[bytes]:
        """Return the ids of all rows."""
        return [key.removeprefix(self._prefix) for key, _ in self._store.iterate(self._prefix)]

    def get(self, erasure_id: bytes) -> bytes | None:
        """Return a row, or None."""
        return self._store.get(self._prefix + erasure_id)

    def put(self, erasure_id: bytes, row: bytes | None) -> None:
        """Durably store a row, or delete it if `row` is None."""
        self._store.write([(self._prefix + erasure_id, row)], sync=True)
