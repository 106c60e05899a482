"""Commit the local read log to the ledger in batches, within an hour of each read.

The backlog is derived from the log and the state, so a crash, lost response or partition loses nothing. Each batch
names the entry that it follows, so nothing is committed twice. If the network's protocol version lacks the
operation, the log waits and the status reports that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import structlog

from consilium.client.rpc.local_access_log import COMMITTED_WITHIN_MS
from consilium.contracts.access import readings
from consilium.contracts.network import rules
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK
from consilium.ledger.merkle import merkle_root
from consilium.ledger.state import StateReader
from consilium.node.consensus.ports import OperationSubmitter
from consilium.node.custody.local_reads.log import Logged
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.runtime.periodic import periodically

LOOK_S: Final = 5.0
GATHER_MS: Final = 10 * 60 * 1000
"""How long entries are collected into a batch, which also hides the frequency of individual reads."""
SHARED_VERSION_MIN: Final = 3
"""The first protocol version that has the `readings.commit` operation."""

_log = structlog.get_logger("consilium.readings")


@dataclass(frozen=True, slots=True)
class ReadBacklog:
    """The uncommitted local reads: their count, and the time of the oldest in milliseconds (None if there are none)."""

    count: int
    since_ms: int | None
    is_overdue: bool
    waits_for_rules: bool
    damage: str


class ReadingsCommitter:
    """A background task that commits the local read log. `counted` receives the backlog after each check."""

    def __init__(
        self,
        *,
        desk: LocalReadService,
        tip_ms: Callable[[], int],
        state: Callable[[], StateReader],
        submitter: OperationSubmitter,
        clock_ms: Callable[[], int],
        counted: Callable[[ReadBacklog], None] = lambda owed: None,
    ) -> None:
        self._desk = desk
        self._tip_ms = tip_ms
        self._state = state
        self._submitter = submitter
        self._clock_ms = clock_ms
        self._counted = counted
        self._owed = ReadBacklog(0, None, False, False, "")

    async def run(self) -> None:
        """Verify the whole log once, then check periodically until cancelled."""
        await asyncio.to_thread(self._desk.log.check, self._desk.is_batch_end)
        await periodically(LOOK_S, self.look)

    async def look(self) -> None:
        """Commit a batch of local access log entries to the ledger if one is due, and report the backlog."""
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
        else:  # The next check reads the outcome from state.
            _log.warning("readings.not_committed", code=code, lines=len(batch))

    def status(self) -> dict[str, Any]:
        """Return the result of the last check, for `NodeApi.status`."""
        return {
            "uncommitted": self._owed.count,
            "overdue": self._owed.is_overdue,
            "waits_for_rules": self._owed.waits_for_rules,
            "missing": self._desk.log.missing,
            "damage": self._owed.damage,
        }

    def _due(self) -> tuple[readings.ReadingLog, list[Logged]]:
        known = readings.log_of(self._state(), self._desk.institution)
        try:
            return known, self._desk.log.batch(known)
        except Refused as refusal:
            self._desk.log.damage = refusal.detail
            return known, []

    def _is_time(self, batch: list[Logged]) -> bool:
        """Return whether a batch is due: it is full, its oldest entry is old enough, or the clock went back."""
        waited_ms = self._clock_ms() - batch[0].entry.read_ms
        return len(batch) == readings.LINES_PER_BATCH_MAX or not -GATHER_MS < waited_ms < GATHER_MS

    def _owing(self, batch: list[Logged]) -> ReadBacklog:
        state = self._state()
        known = readings.log_of(state, self._desk.institution)
        shared = rules.shared_version(state, self._tip_ms())
        since_ms = batch[0].entry.read_ms if batch else None
        return ReadBacklog(
            count=max(0, self._desk.log.count - known.lines),
            since_ms=since_ms,
            is_overdue=since_ms is not None and self._clock_ms() - since_ms > COMMITTED_WITHIN_MS,
            waits_for_rules=bool(batch) and shared < SHARED_VERSION_MIN,
            damage=self._desk.log.damage,
        )

    def _say(self, owed: ReadBacklog) -> None:
        before, self._owed = self._owed, owed
        self._counted(owed)
        if owed.damage and owed.damage != before.damage:
            _log.error("readings.log_damaged", detail=owed.damage)
        if owed.waits_for_rules and not before.waits_for_rules:
            _log.warning("readings.wait_for_rules", lines=owed.count)
        if owed.is_overdue and not before.is_overdue:
            _log.warning("readings.overdue", lines=owed.count)
