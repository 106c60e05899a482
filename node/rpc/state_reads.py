"""Batch clients' certified state reads, so that those from one event loop iteration share one thread hop.

Opening a chart reads hundreds of keys, and a thread hop costs more than reading a key.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.runtime.shared_lookups import wait_shared
from consilium.storage.chain import ChainStore

KEYS_TOGETHER_MAX: Final = 64
"""The maximum keys per batch, which take a millisecond or two."""


class _Group(NamedTuple):
    keys: list[bytes]
    reading: asyncio.Task[list[tuple[bytes | None, int]]]


class StateReads:
    """Coalesces concurrent state reads. Use it from one event loop."""

    def __init__(self, store: ChainStore) -> None:
        self._store = store
        self._open_group: _Group | None = None

    async def get(self, key: bytes) -> tuple[bytes | None, int]:
        """Return a key's certified value and its height. Store errors propagate."""
        if self._open_group is None or len(self._open_group.keys) >= KEYS_TOGETHER_MAX:
            keys: list[bytes] = []
            self._open_group = _Group(keys, asyncio.create_task(self._read(keys)))
        group, index = self._open_group, len(self._open_group.keys)
        group.keys.append(key)
        return (await wait_shared(group.reading))[index]

    async def _read(self, keys: list[bytes]) -> list[tuple[bytes | None, int]]:
        if self._open_group is not None and self._open_group.keys is keys:
            self._open_group = None
        return await asyncio.to_thread(self._values, keys)

    def _values(self, keys: Sequence[bytes]) -> list[tuple[bytes | None, int]]:
        state = self._store.certified_state
        return [(value, state.height) for value in state.get_all(keys)]
