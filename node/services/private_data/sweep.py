"""Drops letters that nothing in state names any more: the thing is gone or over, or names another, or its patient was
erased.

A thing may move to another key in each operation, so no letter remembers where its thing is. Instead all of state is
read, held still, and what is named there stays. That takes seconds for a million keys, so it is done the less often the
longer it takes. Who may read is asked of state at each request, and waits for none of this.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

import structlog

from consilium.contracts.kernel.letters import LetterKind
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.runtime.clock import monotonic_s
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import LetterIndex

PAUSE_S: Final = 60.0
PAUSE_FACTOR: Final = 100
"""The pause is at least so many times as long as reading took."""
DROPPED_AT_ONCE: Final = 1_000

_log = structlog.get_logger("consilium.letters")


class Chain(Protocol):
    """The chain's store, as far as it is read here."""

    def state_rows(self) -> Iterator[tuple[bytes, bytes, bytes]]:
        """(key hash, key, value) of all that stands after the tip, held still."""
        ...


class LetterSweep:
    """See the module. `current`: whether this node has followed the chain to its tip, and that is the network's: an
    older state does not know yet what a restored vault has letters for."""

    def __init__(
        self,
        *,
        chain: Chain,
        time_ms: Callable[[], int],
        kinds: Callable[[], Sequence[LetterKind]],
        vault: EnvelopeStore,
        index: LetterIndex,
        current: Callable[[], bool],
    ) -> None:
        self._chain = chain
        self._time_ms = time_ms
        self._kinds = kinds
        self._vault = vault
        self._index = index
        self._current = current

    async def run(self) -> None:
        """For ever. Dies only of faults of this node."""
        while True:
            began_s = monotonic_s()
            await self.round()
            await asyncio.sleep(max(PAUSE_S, PAUSE_FACTOR * (monotonic_s() - began_s)))

    async def round(self) -> int:
        """Drop what is not named. Returns how many letters."""
        if not self._index.totals.letters or not self._current():
            return 0
        unnamed = sorted(await asyncio.to_thread(self._unnamed))
        for start in range(0, len(unnamed), DROPPED_AT_ONCE):
            await in_vault_thread(self._drop, unnamed[start : start + DROPPED_AT_ONCE])
        if unnamed:
            _log.info("letters.dropped", letters=len(unnamed))
        return len(unnamed)

    def _unnamed(self) -> set[bytes]:
        """Letters that were here before state was read, and are not named there."""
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
        """Anybody with an account can have a thing of theirs name a letter: that neither keeps nor ends it."""
        known = self._index.find(digest)
        return known is not None and known.thing not in (b"", thing)

    def _drop(self, digests: list[bytes]) -> None:
        known = [letter for digest in digests if (letter := self._index.find(digest)) is not None]
        self._vault.forget([letter.envelope for letter in known])
        self._index.remove(digests)
