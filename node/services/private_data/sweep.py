"""Garbage-collect private data whose state object is deleted, closed or changed, or whose patient was erased.

An object can move to another key in any operation, so the data does not record its location. Instead, a state
snapshot is scanned and referenced data is kept. That takes seconds per million keys, so slower scans run less
often. Access control is checked on every request and does not depend on the sweep.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

import structlog

from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.runtime.periodic import periodically
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import PrivateDataIndex

PAUSE_S: Final = 60.0
PAUSE_FACTOR: Final = 100
"""The minimum pause, as a multiple of the scan's duration."""
DROPPED_AT_ONCE: Final = 1_000

_log = structlog.get_logger("consilium.letters")


class Chain(Protocol):
    """The part of the chain store that the sweep reads."""

    def state_rows(self) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Yield (key hash, key, value) for a snapshot of the state at the tip."""
        ...


class PrivateDataSweep:
    """The private data garbage collector.

    It runs only while `current` is true, because an older state may not yet reference the data in a restored vault.
    """

    def __init__(
        self,
        *,
        chain: Chain,
        time_ms: Callable[[], int],
        kinds: Callable[[], Sequence[LetterKind]],
        vault: EnvelopeStore,
        index: PrivateDataIndex,
        current: Callable[[], bool],
    ) -> None:
        self._chain = chain
        self._time_ms = time_ms
        self._kinds = kinds
        self._vault = vault
        self._index = index
        self._current = current

    async def run(self) -> None:
        """Run until cancelled. Only a local fault ends the task."""
        await periodically(PAUSE_S, self.round, rest_factor=PAUSE_FACTOR)

    async def round(self) -> int:
        """Delete unreferenced private data, and return the number of items."""
        if not self._index.totals.letters or not self._current():
            return 0
        unnamed = sorted(await asyncio.to_thread(self._unnamed))
        for start in range(0, len(unnamed), DROPPED_AT_ONCE):
            await in_vault_thread(self._drop, unnamed[start : start + DROPPED_AT_ONCE])
        if unnamed:
            _log.info("letters.dropped", letters=len(unnamed))
        return len(unnamed)

    def _unnamed(self) -> set[bytes]:
        """Return the digests that were stored before the scan and are not referenced in state."""
        unnamed, time_ms, kinds = self._index.digests(), self._time_ms(), self._kinds()
        erased, whose = set[bytes](), dict[bytes, bytes]()
        prefixes = tuple(kind.slot.prefix for kind in kinds)
        for _, key, value in self._chain.state_rows():
            if key.startswith(ERASED_PATIENTS.prefix):
                erased.add(key.removeprefix(ERASED_PATIENTS.prefix))
            if not key.startswith(prefixes):
                continue
            for kind in kinds:
                if not key.startswith(kind.slot.prefix):
                    continue
                thing = kind.slot.decode(value)
                named = kind.named_by(thing, time_ms)
                if named not in unnamed or (kind.guarded and self._is_for_another(named, key)):
                    continue
                if kind.patient is None:
                    unnamed.discard(named)
                else:
                    whose[named] = getattr(thing, kind.patient)
        return unnamed.difference(digest for digest, patient in whose.items() if patient not in erased)

    def _is_for_another(self, digest: bytes, thing: bytes) -> bool:
        """Return whether the data is bound to a different object.

        Any account can reference a digest, which must not keep or delete the data.
        """
        known = self._index.find(digest)
        return known is not None and known.thing not in (b"", thing)

    def _drop(self, digests: list[bytes]) -> None:
        known = [letter for digest in digests if (letter := self._index.find(digest)) is not None]
        self._vault.forget([letter.envelope for letter in known])
        self._index.remove(digests)
