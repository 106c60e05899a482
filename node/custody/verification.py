"""Verify, a page at a time, that the vault has every anchored envelope that belongs here.

The first pass after a start only checks that the envelopes are present, so that a node finds the gaps of a restore
quickly. Later passes also read each envelope on a local disk and check its digest. Every pass counts the records by
placement, from which `durability` derives how many are under-replicated.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

import structlog

from consilium.contracts.network.replication import Placement
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.envelope_repair import EnvelopeRepair
from consilium.node.custody.eraser import Eraser
from consilium.node.custody.holders import HolderLookup, Holders
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.port import EnvelopeStore, is_whole

STEP_DIGESTS: Final = 1_000
STEP_BYTES: Final = 16 * 1024 * 1024
PRESENCE_PAUSE_FACTOR: Final = 1.0
READING_PAUSE_FACTOR: Final = 4.0
"""The pause after a step, as a multiple of its duration. A pass that reads takes a fifth of one core."""
REST_FACTOR: Final = 50.0
"""The rest after a pass, as a multiple of the time that its steps took."""
REST_S_MIN: Final = 2.0
REST_S_MAX: Final = 24 * 3_600.0
UNTRIED_MAX: Final = 2_000
"""A pass waits while more envelopes than this wait for their first attempt, so that it cannot overflow the queue."""
POLL_S: Final = 0.05
BULK_RECORDS_PER_S: Final = 200
"""A rest lasts until the average rate of new records during it is below this, so that a bulk load is not reread."""

_log = structlog.get_logger("consilium.replication")


class Findings(NamedTuple):
    """The examined records that belong here, and those of them whose envelope is missing or damaged."""

    own: list[Holders]
    missing: list[Holders]


class Verification:
    """The verification passes. `institution` is None for an observer, which only deletes erased envelopes."""

    def __init__(
        self,
        *,
        institution: bytes | None,
        state: Callable[[], StateReader],
        vault: EnvelopeStore,
        index: AnchorIndex,
        eraser: Eraser,
        repair: EnvelopeRepair,
        clock_ms: Callable[[], int],
    ) -> None:
        self._institution = institution
        self._state = state
        self._vault = vault
        self._index = index
        self._eraser = eraser
        self._repair = repair
        self._clock_ms = clock_ms
        self._after = b""
        self._reads = False
        self._counting: Counter[Placement] = Counter()
        self._unfound = 0
        """How many envelopes the queue had dropped before this pass that the pass has not found again."""
        self._is_outdated = self._is_recounting = False
        self.placements: Counter[Placement] = Counter()
        """The records that belong here: those of the last complete pass, and those anchored since."""
        self.finished_ms: int | None = None
        """When the last pass ended, or None before the first has."""
        self.duration_s: float | None = None
        """How long the last pass took, with the pauses between its steps."""
        self._began_s = 0.0
        self._arrived = 0

    @property
    def unqueued(self) -> int:
        """The approximate number of missing envelopes that do not fit in the repair queue."""
        return self._unfound + self._repair.dropped

    def note_arrivals(self, count: int) -> None:
        """Note new anchors of any custodian, because a pass reads them all. Any thread may call this."""
        self._arrived += count

    def count_new(self, anchored: Sequence[Holders]) -> None:
        """Count newly anchored records that belong here."""
        self.placements.update(one.placement for one in anchored)
        if self._after:
            self._counting.update(one.placement for one in anchored if one.digest <= self._after)

    @property
    def is_complete(self) -> bool:
        """Whether a pass has ended since the start, and none is due because custodians have changed."""
        return self.finished_ms is not None and not self._is_outdated and not self._is_recounting

    def recount_soon(self) -> None:
        """Shorten the rest before the next pass, because custodians have changed. Any thread may call this."""
        self._is_outdated = True

    async def run(self, current: Callable[[], bool]) -> None:
        """Verify until cancelled, once the node has caught up. Only a local fault ends the task."""
        busy_s = 0.0
        while True:
            if not current() or self._repair.untried > UNTRIED_MAX:
                await asyncio.sleep(POLL_S)
                continue
            began_s = monotonic_s()
            try:
                await self.step()
            except Refused as refusal:
                if refusal.code != "vault.unavailable":
                    raise
                await asyncio.sleep(REST_S_MIN)
                continue
            taken_s = monotonic_s() - began_s
            busy_s += taken_s
            if self._after:
                await asyncio.sleep(
                    taken_s * (READING_PAUSE_FACTOR if self._reads else PRESENCE_PAUSE_FACTOR)
                )
            else:
                await self._rest(busy_s)
                busy_s = 0.0

    async def step(self) -> None:
        """Verify the next page of anchors, and queue the envelopes that are missing or damaged."""
        if not self._after:
            self._began_s = monotonic_s()
            self._unfound, self._repair.dropped = self.unqueued, 0
            self._reads = self.is_complete and not self._unfound and not self._vault.remote
            self._is_recounting, self._is_outdated = self._is_outdated, False
        found, self._after = await in_vault_thread(self._examine_page)
        self._repair.add(found.missing)
        self._unfound = max(0, self._unfound - len(found.missing))
        self._counting.update(one.placement for one in found.own)
        if not self._after:
            self.duration_s = monotonic_s() - self._began_s
            self.placements, self._counting = self._counting, Counter()
            self._unfound, self._is_recounting, self.finished_ms = 0, False, self._clock_ms()

    def examine(self, lookup: HolderLookup, found: Iterable[Holders], *, reads: bool) -> Findings:
        """Check records against the vault, and delete the envelopes of erased ones. Blocks on disk I/O."""
        findings, erased = Findings([], []), []
        for one in found:
            if lookup.is_erased(one):
                erased += [one.digest] if self._vault.has(one.digest) else []
            elif one.includes(self._institution):
                findings.own.append(one)
                is_good = self._vault.has(one.digest) and (not reads or self._is_whole(one.digest))
                if not is_good and not self._vault.erased(one.digest):
                    findings.missing.append(one)
        self._eraser.destroy(erased)
        return findings

    async def _rest(self, busy_s: float) -> None:
        began_s, self._arrived = monotonic_s(), 0

        async def is_due() -> bool:
            rested_s = monotonic_s() - began_s
            if self._repair.dropped and not self._repair.queued:
                return True
            if self._is_outdated:
                return rested_s >= busy_s * READING_PAUSE_FACTOR
            is_loading = self._arrived > rested_s * BULK_RECORDS_PER_S and not self._repair.dropped
            return rested_s >= busy_s * REST_FACTOR and not is_loading

        await asyncio.sleep(REST_S_MIN)
        await Retry(first_s=REST_S_MIN, within_s=REST_S_MAX).poll(is_due)

    def _examine_page(self) -> tuple[Findings, bytes]:
        """Return the findings, and the digest after which the pass continues, which is empty at its end."""
        page = self._index.anchored(self._after, STEP_DIGESTS)
        after = page[-1][0] if len(page) == STEP_DIGESTS else b""
        lookup, unread = HolderLookup(self._state()), STEP_BYTES
        found, blanked = [], []
        for digest, identifier in page:
            holders = lookup.of(identifier)
            if holders is not None and holders.digest == digest:
                found.append(holders)
            elif holders is not None and lookup.is_erased(holders) and not self._vault.erased(digest):
                blanked.append(digest)  # The erasure of a single record removes its digest from the state.
            if self._reads and (unread := unread - (self._vault.size(digest) or 0)) < 0:
                after = digest
                break
        self._eraser.destroy(blanked)
        return self.examine(lookup, found, reads=self._reads), after

    def _is_whole(self, digest: bytes) -> bool:
        whole = is_whole(self._vault, digest)
        if not whole:
            _log.error("vault.damaged", digest=digest.hex())
        return whole
