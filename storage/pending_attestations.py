"""Track the erasures that this institution has applied but not yet attested.

They are stored with the envelopes, so that a crash before attestation loses none.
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

    def add(self, erasure: bytes) -> None:
        """Durably record a 16-byte erasure id. This is idempotent."""
        with self._lock:
            known = self._noted(erasure)
            self._store.write([(schema.ERASURE_OWED + erasure, b"")], sync=True)
            self._count += 0 if known else 1

    def some(self) -> list[bytes]:
        """Return up to OWED_READ_MAX pending erasure ids in order."""
        return [key[1:] for key, _ in self._store.iterate(schema.ERASURE_OWED, limit=OWED_READ_MAX)]

    def strike(self, erasures: Sequence[bytes]) -> None:
        """Remove erasures that have been attested."""
        with self._lock:
            struck = [one for one in dict.fromkeys(erasures) if self._noted(one)]
            if struck:
                self._store.write([(schema.ERASURE_OWED + one, None) for one in struck], sync=False)
                self._count -= len(struck)

    def _noted(self, erasure: bytes) -> bool:
        return self._store.get(schema.ERASURE_OWED + erasure) is not None
