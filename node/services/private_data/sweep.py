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
from consilium.runtime.jobs import Periodic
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

    It runs only while `is_current` is true, because an older state may not yet reference the data in a restored vault.
    """

    def __init__(
        self,
        *,
        chain: Chain,
        time_ms: Callable[[], int],
        kinds: Callable[[], Sequence[LetterKind]],
        vault: EnvelopeStore,
        index: PrivateDataIndex,
        is_current: Callable[[], bool],
    ) -> None:
        self._chain = chain
        self._time_ms = time_ms
        self._kinds = kinds
        self._vault = vault
        self._index = index
        self._is_current = is_current

    def job(self) -> Periodic:
        """Declare the job that sweeps."""
        return Periodic("private data sweep", PAUSE_S, self.round, wait_first=False, rest_factor=PAUSE_FACTOR)

    async def round(self) -> int:
        """Delete unreferenced private data, and return the number of items."""
        if not self._index.totals.letters or not self._is_current():
            return 0
        unreferenced_digests = sorted(await asyncio.to_thread(self._find_unreferenced))
        for start in range(0, len(unreferenced_digests), DROPPED_AT_ONCE):
            await in_vault_thread(self._drop, unreferenced_digests[start : start + DROPPED_AT_ONCE])
        if unreferenced_digests:
            _log.info("letters.dropped", letters=len(unreferenced_digests))
        return len(unreferenced_digests)

    def _find_unreferenced(self) -> set[bytes]:
        """Return the digests that were stored before the scan and are not referenced in state."""
        digests = self._index.digests()
        return digests.difference(self.find_referenced(digests))

    def find_referenced(self, digests: set[bytes]) -> dict[bytes, bytes]:
        """Scan the state, and return the key of a referencing object for each of these items that must be kept."""
        time_ms, data_types = self._time_ms(), self._kinds()
        erased_patients, keys_by_digest = set[bytes](), dict[bytes, bytes]()
        patients_objects = dict[bytes, tuple[bytes, bytes]]()
        prefixes = tuple(data_type.slot.prefix for data_type in data_types)
        for _, key, value in self._chain.state_rows():
            if key.startswith(ERASED_PATIENTS.prefix):
                erased_patients.add(key.removeprefix(ERASED_PATIENTS.prefix))
            if not key.startswith(prefixes):
                continue
            for data_type in data_types:
                if not key.startswith(data_type.slot.prefix):
                    continue
                state_object = data_type.slot.decode(value)
                digest = data_type.named_by(state_object, time_ms)
                if digest not in digests or (data_type.guarded and self._is_bound_elsewhere(digest, key)):
                    continue
                if data_type.patient is None:
                    keys_by_digest[digest] = key
                else:
                    patients_objects[digest] = key, getattr(state_object, data_type.patient)
        return {
            digest: key
            for digest, (key, patient) in patients_objects.items()
            if patient not in erased_patients
        } | keys_by_digest

    def _is_bound_elsewhere(self, digest: bytes, object_key: bytes) -> bool:
        """Return whether the private data is bound to a state object other than the one at `object_key`.

        Any account can reference a digest, so another object's reference must neither retain nor delete the data.
        """
        index_entry = self._index.find(digest)
        return index_entry is not None and index_entry.state_key not in (b"", object_key)

    def _drop(self, digests: list[bytes]) -> None:
        index_entries = [
            index_entry for digest in digests if (index_entry := self._index.find(digest)) is not None
        ]
        self._vault.forget([index_entry.envelope for index_entry in index_entries])
        self._index.remove(digests)
