"""Which objects somebody is putting, and which somebody is deleting: of one object never both at a time.

Between a request and its answer an object store may be asked anything else. So a deletion of what was left over must
not cross a new upload of the same envelope, nor an upload an erasure.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from consilium.ledger.errors import Refused

DELETION_WAIT_S: Final = 60.0


class InUse:
    """See the module. Of any thread."""

    def __init__(self) -> None:
        self._put: Counter[bytes] = Counter()
        self._deleted: set[bytes] = set()
        self._changed = threading.Condition()

    @contextmanager
    def putting(self, digests: Iterable[bytes]) -> Iterator[None]:
        """While these are put, by any number of callers. Waits for a deletion; raises Refused `vault.unavailable`."""
        digests = set(digests)
        with self._changed:
            if not self._changed.wait_for(lambda: self._deleted.isdisjoint(digests), DELETION_WAIT_S):
                raise Refused("vault.unavailable", "the object store is still deleting an earlier copy")
            self._put.update(digests)
        try:
            yield
        finally:
            with self._changed:
                self._put -= Counter(digests)

    @contextmanager
    def deleting(self, digests: Iterable[bytes]) -> Iterator[set[bytes]]:
        """While these are deleted. Yields those that nobody is putting: the others are left for later."""
        with self._changed:
            free = {digest for digest in digests if digest not in self._put and digest not in self._deleted}
            self._deleted |= free
        try:
            yield free
        finally:
            with self._changed:
                self._deleted -= free
                self._changed.notify_all()
