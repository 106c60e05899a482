"""Evidence that this node saw, on its way to the ledger: queued, submitted once, tried again while it may succeed.

All validators see the same contradiction. So that not all of them submit it, each waits longer the further its key is
from the accused one's in the order of keys, and looks first whether the ledger has it. A node without an institution's
wallet has the queue alone: its status counts what was seen.
"""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from consilium.consensus.evidence import Evidence
from consilium.contracts.network import ballot
from consilium.contracts.registry import operation
from consilium.ledger.execution import OK
from consilium.node.consensus.executor import Executor
from consilium.node.mempool.submitter import Submitter
from consilium.runtime.retry import Retry

QUEUED_MAX: Final = 64
KNOWN_MAX: Final = 1_024
TRIES_MAX: Final = 5
TURN_S: Final = 0.5
"""So long each one waits for the one whose turn is before."""
PAUSE_S: Final = 2.0
FINAL: Final = (
    OK,
    "evidence.invalid",
    "governance.evidence_known",
    "governance.not_validator",
    "identity.suspended",
)
"""Answers after which another try would change nothing. Evidence of the height in progress is tried again."""

_log = structlog.get_logger("consilium.evidence")


class EvidenceQueue:
    """What the driver saw and the reporter has not told. `key` is this node's. Lives on one event loop."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._waiting: asyncio.Queue[Evidence] = asyncio.Queue(maxsize=QUEUED_MAX)
        self._known: dict[tuple[bytes, int, int], None] = {}
        self.seen = 0
        """How often a validator contradicted itself, as far as this node saw."""

    def add(self, evidence: Evidence) -> bool:
        """Take evidence for submission. False where it is known here, accuses this node itself (others are told the
        same), or too much of it waits."""
        self.seen += 1
        name = (evidence.validator, evidence.height, evidence.kind)
        if evidence.validator == self._key or name in self._known or self._waiting.full():
            return False
        if len(self._known) >= KNOWN_MAX:
            del self._known[next(iter(self._known))]
        self._known[name] = None
        self._waiting.put_nowait(evidence)
        return True

    async def next(self) -> Evidence:
        """The oldest that waits; waits for it."""
        return await self._waiting.get()


class EvidenceReporter:
    """See the module. `key` is this node's; `run` is a task of the node."""

    def __init__(
        self,
        key: bytes,
        queue: EvidenceQueue,
        submitter: Submitter,
        executor: Executor,
        turn_s: float = TURN_S,
        pause_s: float = PAUSE_S,
    ) -> None:
        self._key = key
        self._queue = queue
        self._submitter = submitter
        self._executor = executor
        self._turn_s = turn_s
        self._retry = Retry(attempts=TRIES_MAX, first_s=pause_s)

    async def run(self) -> None:
        """Submit what is queued, one after the other, until cancelled."""
        while True:
            evidence = await self._queue.next()
            if await asyncio.to_thread(self._told, evidence):
                continue
            await asyncio.sleep(self._turn(evidence.validator) * self._turn_s)
            await self._submit(evidence)

    async def _submit(self, evidence: Evidence) -> None:
        code = ""
        async for _ in self._retry.schedule():
            if await asyncio.to_thread(self._told, evidence):
                return
            report = operation("governance.report_evidence", ballot.ReportEvidence(evidence))
            code = await self._submitter.submit(report)
            if code in FINAL:
                break
        _log.info("evidence.reported", validator=evidence.validator.hex(), height=evidence.height, code=code)

    def _told(self, evidence: Evidence) -> bool:
        """Whether the ledger has it, or as much against this validator as it takes: who lies at every height must not
        make everybody else fill blocks with reports that are refused."""
        state = self._executor.store.state
        faults = ballot.FAULTS.get(state, evidence.validator)
        if faults is not None and faults.count >= ballot.FAULTS_MAX:
            return True
        place = (evidence.validator, evidence.height.to_bytes(8, "big"), bytes((evidence.kind,)))
        return ballot.PROVED_FAULTS.get(state, *place) is not None

    def _turn(self, accused: bytes) -> int:
        """How many others report before this node."""
        order = sorted(one for one in (*self._executor.context.validators.keys, self._key) if one != accused)
        first = sum(1 for one in order if one < accused)
        return (order.index(self._key) - first) % len(order)
