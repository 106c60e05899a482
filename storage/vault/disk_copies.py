"""Access envelopes that were stored on disk before an object store was configured.

They are read and erased in place until they are uploaded again.
"""

from __future__ import annotations

from collections.abc import Iterator

from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write
from consilium.storage.scrubbing import scrub
from consilium.storage.vault.port import PIECE_BYTES
from consilium.storage.vault.rows import Row


class DiskCopies:
    """The envelopes left on disk. `store` is the vault's store, in the format of `storage.vault.disk`."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store

    def read(self, digest: bytes, row: Row) -> Iterator[bytes] | None:
        """Return an iterator over the envelope's unverified chunks, or None if it is not on disk."""
        if row.stream:
            return (self._store.get(key) or b"" for key in row.piece_keys())
        envelope = self._store.get(schema.ENVELOPE + digest)
        return None if envelope is None else iter((envelope,))

    def piece(self, digest: bytes, row: Row, number: int) -> bytes | None:
        """Return a chunk like `EnvelopeStore.piece`, or None if it is not on disk."""
        if row.stream:
            return self._store.get(schema.piece_key(row.stream, number))
        envelope = self._store.get(schema.ENVELOPE + digest) or b""
        return envelope[number * PIECE_BYTES : (number + 1) * PIECE_BYTES] or None

    def deletion(self, digest: bytes, row: Row) -> list[Write]:
        """Return the writes that delete the envelope's local copy, if it has one."""
        if row.stream:
            return row.without_pieces()
        if self._store.get(schema.ENVELOPE + digest) is None:
            return []
        return [(schema.ENVELOPE + digest, None), (schema.DELETED + schema.ENVELOPE + digest, b"")]

    def scrub(self) -> bool:
        """Remove deleted data from disk. If it returns False, call it again."""
        return scrub(self._store, (schema.ENVELOPE, schema.PIECE))
