"""A custodian's key shares, stored by compartment and epoch in their own key-value store.

The shares are encrypted for the institution, so this store sees only ciphertext.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Final

from consilium.storage import schema
from consilium.storage.kv import KeyValue
from consilium.storage.scrubbing import scrub

COMPARTMENT_BYTES: Final = 16


class ShareVault:
    """The store of encrypted key shares."""

    def __init__(self, store: KeyValue, *, create: bool = False) -> None:
        """Open the store. Raises Refused `store.newer_format`, `store.older_format`, `store.corrupt`."""
        self._store = store
        self._lock = threading.Lock()
        if create:
            store.write([(schema.FORMAT, schema.format_bytes(schema.SHARES_FORMAT))], sync=True)
        schema.check_format(store, schema.SHARES_FORMAT)
        kept = [compartment for compartment, _ in self.kept()]
        self._count = len(kept)
        self._compartments = len({*kept})
        self.changes = 0
        """A counter that increases whenever a share is added or removed, so that callers can detect changes."""

    def put_share(self, compartment: bytes, epoch: int, parcel: bytes) -> None:
        """Durably store a share, replacing any earlier one."""
        key = schema.share_key(compartment, epoch)
        with self._lock:
            fresh = self._store.get(key) is None
            first = fresh and not self.places(compartment)
            self._store.write([(key, parcel)], sync=True)
            self._count += fresh
            self._compartments += first
            self.changes += fresh

    def share(self, compartment: bytes, epoch: int) -> bytes | None:
        """Return the encrypted share for a compartment's epoch, or None."""
        return self._store.get(schema.share_key(compartment, epoch))

    def places(self, compartment: bytes) -> list[int]:
        """Return the epochs of a compartment for which a share is stored."""
        prefix = schema.SHARE + compartment
        return [int.from_bytes(key[len(prefix) :], "big") for key, _ in self._store.iterate(prefix)]

    def kept(self) -> Iterator[tuple[bytes, int]]:
        """Yield the compartment and epoch of every stored share, in order."""
        for key, _ in self._store.iterate(schema.SHARE):
            yield key[1 : 1 + COMPARTMENT_BYTES], int.from_bytes(key[1 + COMPARTMENT_BYTES :], "big")

    def erase(self, compartment: bytes, epoch: int) -> bool:
        """Durably delete a key share, and return whether it existed. Its bytes may stay on disk until `scrub`."""
        key = schema.share_key(compartment, epoch)
        with self._lock:
            known = self._store.get(key) is not None
            self._store.write([(key, None), (schema.DELETED + key, b"")], sync=True)
            self._count -= known
            self._compartments -= known and not self.places(compartment)
            self.changes += known
        return known

    def scrub(self) -> bool:
        """Remove erased shares from disk. This is slow. If it returns False, call it again."""
        return scrub(self._store, (schema.SHARE,))

    def share_count(self) -> int:
        """Return the number of stored shares, one per compartment and epoch."""
        return self._count

    def compartment_count(self) -> int:
        """Return the number of compartments with at least one stored share."""
        return self._compartments

    def close(self) -> None:
        """Close the store."""
        self._store.close()
