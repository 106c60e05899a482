"""Mutual exclusion between uploading and deleting the same object.

An object store may reorder concurrent requests, so a cleanup must not overlap a new upload of the same envelope,
nor an upload an erasure.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from consilium.ledger.errors import Refused

DELETION_WAIT_S: Final = 60.0


class ObjectLocks:
    """Thread-safe tracking of the objects being uploaded and deleted."""

    def __init__(self) -> None:
        self._uploads_by_digest: Counter[bytes] = Counter()
        self._being_deleted: set[bytes] = set()
        self._changed = threading.Condition()

    @contextmanager
    def putting(self, digests: Iterable[bytes]) -> Iterator[None]:
        """Take a shared lock on objects while the caller uploads them.

        The call waits for any deletion of these objects, and raises Refused `vault.unavailable` on timeout.
        """
        digests = set(digests)
        with self._changed:
            if not self._changed.wait_for(lambda: self._being_deleted.isdisjoint(digests), DELETION_WAIT_S):
                raise Refused("vault.unavailable", "the object store is still deleting an earlier copy")
            self._uploads_by_digest.update(digests)
        try:
            yield
        finally:
            with self._changed:
                self._uploads_by_digest -= Counter(digests)

    @contextmanager
    def deleting(self, digests: Iterable[bytes]) -> Iterator[set[bytes]]:
        """Mark objects as being deleted, and yield those that are not in use. The others are left for later."""
        with self._changed:
            idle_digests = {
                digest
                for digest in digests
                if digest not in self._uploads_by_digest and digest not in self._being_deleted
            }
            self._being_deleted |= idle_digests
        try:
            yield idle_digests
        finally:
            with self._changed:
                self._being_deleted -= idle_digests
                self._changed.notify_all()
