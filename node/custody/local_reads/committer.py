"""Has the ledger commit to the log of readings, in batches, within an hour of each.

What is owed follows from the log and the state alone: so a crash, an answer that was lost or a quorum that is cut off
loses nothing, and nothing is committed twice, for a batch names the line that it follows. Where the network's rules
have no such operation yet, the log waits, and the status says so.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import structlog

from consilium.client.rpc.local_access_log import COMMITTED_WITHIN_MS, LoggedReading
from consilium.contracts.access import readings
from consilium.contracts.network import rules
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK
from consilium.ledger.merkle import merkle_root
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads.service import OwnRecordsDesk
from consilium.node.mempool.submitter import Submits

LOOK_S: Final = 5.0
GATHER_MS: Final = 10 * 60 * 1000
"""So long a reading waits for others to be committed to with: who reads how often hardly shows."""
SHARED_VERSION_MIN: Final = 3
"""Of the shared rules: those before do not know the operation."""

_log = structlog.get_logger("consilium.readings")


@dataclass(frozen=True, slots=True)
class Owed:
    """Readings that the ledger has no commitment to: how many, since when (ms; None where there is none)."""

    count: int
    since_ms: int | None
    is_overdue: bool
    waits_for_rules: bool
    damage: str


class ReadingsCommitter:
    """See the module. `run` is a task of the node; `counted` is told what is owed at each look."""

    def __init__(
        self,
        *,
        desk: OwnRecordsDesk,
        tip_ms: Callable[[], int],
        state: Callable[[], StateReader],
        submitter: Submits,
        clock_ms: Callable[[], int],
        counted: Callable[[Owed], None] = lambda owed: None,
    ) -> None:
        self._desk = desk
        self._tip_ms = tip_ms
        self._state = state
        self._submitter = submitter
        self._clock_ms = clock_ms
        self._counted = counted
        self._owed = Owed(0, None, False, False, "")

    async def run(self) -> None:
        """Check the whole log once, then look again and again, until cancelled."""
        await asyncio.to_thread(self._desk.log.check, self._desk.is_batch_end)
        while True:
            await self.look()
            await asyncio.sleep(LOOK_S)

    async def look(self) -> None:
        """Commit to what is due, and say what is owed."""
        known, batch = await asyncio.to_thread(self._due)
        self._say(self._owing(batch))
        if not batch or self._owed.waits_for_rules or not self._is_time(batch):
            return
        hashes = [one.entry.hash for one in batch]
        body = readings.CommitReadings(known.last, hashes[-1], len(hashes), merkle_root(hashes))
        code = await self._submitter.submit(operation("readings.commit", body))
        if code == OK:
            _log.info("readings.committed", lines=len(batch))
            _, left = await asyncio.to_thread(self._due)
            self._say(self._owing(left))
        else:  # what became of it, the next look sees in state
            _log.warning("readings.not_committed", code=code, lines=len(batch))

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`, as of the last look."""
        return {
            "uncommitted": self._owed.count,
            "overdue": self._owed.is_overdue,
            "waits_for_rules": self._owed.waits_for_rules,
            "missing": self._desk.log.missing,
            "damage": self._owed.damage,
        }

    def _due(self) -> tuple[readings.ReadingLog, list[LoggedReading]]:
        known = readings.log_of(self._state(), self._desk.institution)
        try:
            return known, self._desk.log.batch(known)
        except Refused as refusal:
            self._desk.log.damage = refusal.detail
            return known, []

    def _is_time(self, batch: list[LoggedReading]) -> bool:
        """Whether the oldest waited long enough, or the clock went back, or no more fit."""
        waited_ms = self._clock_ms() - batch[0].entry.read_ms
        return len(batch) == readings.LINES_PER_BATCH_MAX or not -GATHER_MS < waited_ms < GATHER_MS

    def _owing(self, batch: list[LoggedReading]) -> Owed:
        state = self._state()
        known = readings.log_of(state, self._desk.institution)
        shared = rules.shared_version(state, self._tip_ms())
        since_ms = batch[0].entry.read_ms if batch else None
        return Owed(
            count=max(0, self._desk.log.count - known.lines),
            since_ms=since_ms,
            is_overdue=since_ms is not None and self._clock_ms() - since_ms > COMMITTED_WITHIN_MS,
            waits_for_rules=bool(batch) and shared < SHARED_VERSION_MIN,
            damage=self._desk.log.damage,
        )

    def _say(self, owed: Owed) -> None:
        before, self._owed = self._owed, owed
        self._counted(owed)
        if owed.damage and owed.damage != before.damage:
            _log.error("readings.log_damaged", detail=owed.damage)
        if owed.waits_for_rules and not before.waits_for_rules:
            _log.warning("readings.wait_for_rules", lines=owed.count)
        if owed.is_overdue and not before.is_overdue:
            _log.warning("readings.overdue", lines=owed.count)
