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
from consilium.runtime.jobs import Periodic

CHECK_INTERVAL_S: Final = 5.0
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
    """A background task that commits the local read log. `on_backlog` receives the backlog after each check."""

    def __init__(
        self,
        *,
        read_service: LocalReadService,
        tip_ms: Callable[[], int],
        state: Callable[[], StateReader],
        submitter: OperationSubmitter,
        clock_ms: Callable[[], int],
        on_backlog: Callable[[ReadBacklog], None] = lambda backlog: None,
    ) -> None:
        self._read_service = read_service
        self._tip_ms = tip_ms
        self._state = state
        self._submitter = submitter
        self._clock_ms = clock_ms
        self._on_backlog = on_backlog
        self._backlog = ReadBacklog(0, None, False, False, "")

    def job(self) -> Periodic:
        """Declare the job that verifies the whole log once, and then commits new entries."""

        async def verify_log() -> None:
            await asyncio.to_thread(self._read_service.log.check, self._read_service.is_batch_end)

        return Periodic(
            "local read log committer", CHECK_INTERVAL_S, self.check, wait_first=False, prepare=verify_log
        )

    async def check(self) -> None:
        """Commit a batch of local access log entries to the ledger if one is due, and report the backlog."""
        committed_position, batch = await asyncio.to_thread(self._read_next_batch)
        self._report_backlog(await asyncio.to_thread(self._compute_backlog, batch))
        if not batch or self._backlog.waits_for_rules or not self._is_due(batch):
            return
        hashes = [log_record.entry.hash for log_record in batch]
        body = readings.CommitReadings(committed_position.last, hashes[-1], len(hashes), merkle_root(hashes))
        code = await self._submitter.submit(operation("readings.commit", body))
        if code == OK:
            _log.info("readings.committed", lines=len(batch))
            _, next_batch = await asyncio.to_thread(self._read_next_batch)
            self._report_backlog(await asyncio.to_thread(self._compute_backlog, next_batch))
        else:  # The next check reads the outcome from state.
            _log.warning("readings.not_committed", code=code, lines=len(batch))

    def status(self) -> dict[str, Any]:
        """Return the result of the last check, for `NodeApi.status`."""
        return {
            "uncommitted": self._backlog.count,
            "overdue": self._backlog.is_overdue,
            "waits_for_rules": self._backlog.waits_for_rules,
            "missing": self._read_service.log.missing,
            "damage": self._backlog.damage,
        }

    def _read_next_batch(self) -> tuple[readings.ReadingLog, list[Logged]]:
        committed_position = readings.log_of(self._state(), self._read_service.institution)
        try:
            return committed_position, self._read_service.log.batch(committed_position)
        except Refused as refusal:
            self._read_service.log.damage = refusal.detail
            return committed_position, []

    def _is_due(self, batch: list[Logged]) -> bool:
        """Return whether a batch is due: it is full, its oldest entry is old enough, or the clock went back."""
        waited_ms = self._clock_ms() - batch[0].entry.read_ms
        return len(batch) == readings.LINES_PER_BATCH_MAX or not -GATHER_MS < waited_ms < GATHER_MS

    def _compute_backlog(self, batch: list[Logged]) -> ReadBacklog:
        state = self._state()
        committed_position = readings.log_of(state, self._read_service.institution)
        protocol_version = rules.shared_version(state, self._tip_ms())
        since_ms = batch[0].entry.read_ms if batch else None
        return ReadBacklog(
            count=max(0, self._read_service.log.count - committed_position.lines),
            since_ms=since_ms,
            is_overdue=since_ms is not None and self._clock_ms() - since_ms > COMMITTED_WITHIN_MS,
            waits_for_rules=bool(batch) and protocol_version < SHARED_VERSION_MIN,
            damage=self._read_service.log.damage,
        )

    def _report_backlog(self, backlog: ReadBacklog) -> None:
        previous_backlog, self._backlog = self._backlog, backlog
        self._on_backlog(backlog)
        if backlog.damage and backlog.damage != previous_backlog.damage:
            _log.error("readings.log_damaged", detail=backlog.damage)
        if backlog.waits_for_rules and not previous_backlog.waits_for_rules:
            _log.warning("readings.wait_for_rules", lines=backlog.count)
        if backlog.is_overdue and not previous_backlog.is_overdue:
            _log.warning("readings.overdue", lines=backlog.count)
