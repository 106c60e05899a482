"""Track the erasures that this institution has carried out but not yet confirmed (attested) on the ledger.

The list is stored in the same database as the encrypted records, so that a crash before the attestation loses none.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from typing import Final

from consilium.storage import schema
from consilium.storage.kv import KeyValue

OWED_READ_MAX: Final = 1_000


class PendingErasures:
    """The pending erasure attestations. Use one instance per store, because it caches the count."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._count = sum(1 for _ in store.iterate(schema.ERASURE_OWED))

    @property
    def waiting(self) -> int:
        """The number of pending attestations, without disk access."""
        return self._count

    def add(self, erasure_id: bytes) -> None:
        """Durably record a 16-byte erasure id. This is idempotent."""
        with self._lock:
            was_pending = self._is_pending(erasure_id)
            self._store.write([(schema.ERASURE_OWED + erasure_id, b"")], sync=True)
            self._count += 0 if was_pending else 1

    def pending_ids(self) -> list[bytes]:
        """Return up to OWED_READ_MAX pending erasure ids in order."""
        return [key[1:] for key, _ in self._store.iterate(schema.ERASURE_OWED, limit=OWED_READ_MAX)]

    def remove(self, erasure_ids: Sequence[bytes]) -> None:
        """Remove erasures that have been attested."""
        with self._lock:
            pending_erasure_ids = [
                erasure_id for erasure_id in dict.fromkeys(erasure_ids) if self._is_pending(erasure_id)
            ]
            if pending_erasure_ids:
                self._store.write(
                    [(schema.ERASURE_OWED + erasure_id, None) for erasure_id in pending_erasure_ids],
                    sync=False,
                )
                self._count -= len(pending_erasure_ids)

    def _is_pending(self, erasure_id: bytes) -> bool:
        return self._store.get(schema.ERASURE_OWED + erasure_id) is not None
