"""A store wrapper that keeps disk failures of the vault and share stores from halting the node.

Consensus needs only the chain and the vote log. A failure here is raised as `vault.unavailable` and shown in the
node's status. After a failed write, the store rejects writes until the node restarts (`storage.kv`). Corruption of
a single row is passed to the reader if a good copy can replace it, as for envelopes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from consilium.ledger.errors import Refused, StoreFailed
from consilium.storage.kv import KeyValue, Snapshot, Write


class IsolatedStore:
    """A `KeyValue` wrapper that converts disk failures to `vault.unavailable`."""

    def __init__(self, store: KeyValue, *, has_copies: bool = True) -> None:
        self._store = store
        self._has_copies = has_copies
        self.failure = ""
        """The first disk failure, or an empty string."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None. Raises Refused `vault.unavailable`, or StoreFailed if it is damaged."""
        try:
            return self._store.get(key)
        except StoreFailed as error:
            if error.code == "store.corrupt" and self._has_copies:
                raise
            raise self._unavailable(error) from None

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Iterate like `KeyValue.iterate`. Raises Refused `vault.unavailable`."""
        with self._translate_failures():
            yield from self._store.iterate(prefix, start=start, reverse=reverse, limit=limit)

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        """Write like `KeyValue.write`. Raises Refused `vault.unavailable`."""
        with self._translate_failures():
            self._store.write(writes, sync=sync)

    def snapshot(self) -> Snapshot:
        return self._store.snapshot()

    def size_bytes(self, prefix: bytes) -> int:
        return self._store.size_bytes(prefix)

    def compact(self, prefix: bytes) -> None:
        self._store.compact(prefix)

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        """Purge like `KeyValue.purge`. Raises Refused `vault.unavailable`."""
        with self._translate_failures():
            return self._store.purge(prefixes)

    def close(self) -> None:
        """Close the store."""
        self._store.close()

    @contextmanager
    def _translate_failures(self) -> Iterator[None]:
        try:
            yield
        except StoreFailed as error:
            raise self._unavailable(error) from None

    def _unavailable(self, error: StoreFailed) -> Refused:
        self.failure = self.failure or f"{error.code}: {error}"
        # Remote callers see this error, so only the node's status includes the path.
        return Refused("vault.unavailable", f"{error.code} on the disk that holds the node's vault")
