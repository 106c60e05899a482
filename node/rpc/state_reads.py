"""Values of the certified state, for clients: what is asked in one turn of the event loop is read in one thread.

Whoever opens a chart asks for hundreds of keys in batches, and to a thread and back costs more than a key.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.storage.chain import ChainStore

KEYS_TOGETHER_MAX: Final = 64
"""So many wait for each other: a millisecond or two."""


class _Group(NamedTuple):
    keys: list[bytes]
    reading: asyncio.Task[list[tuple[bytes | None, int]]]


class StateReads:
    """See the module. Lives on one event loop."""

    def __init__(self, store: ChainStore) -> None:
        self._store = store
        self._open: _Group | None = None

    async def get(self, key: bytes) -> tuple[bytes | None, int]:
        """The value, and the height after which it stood. Raises what reading the store raises."""
        if self._open is None or len(self._open.keys) >= KEYS_TOGETHER_MAX:
            keys: list[bytes] = []
            self._open = _Group(keys, asyncio.create_task(self._read(keys)))
        group, place = self._open, len(self._open.keys)
        group.keys.append(key)
        return (await asyncio.shield(group.reading))[place]

    async def _read(self, keys: list[bytes]) -> list[tuple[bytes | None, int]]:
        if self._open is not None and self._open.keys is keys:
            self._open = None
        return await asyncio.to_thread(self._values, keys)

    def _values(self, keys: Sequence[bytes]) -> list[tuple[bytes | None, int]]:
        state = self._store.certified_state
        return [(value, state.height) for value in state.get_all(keys)]
