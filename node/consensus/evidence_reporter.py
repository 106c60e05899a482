"""Queue equivocation evidence and submit it to the ledger, with retries.

All validators see the same conflict. To avoid duplicates, each waits in proportion to its key's distance from the
accused key, and first checks whether the ledger has the evidence. A node without an institution wallet only counts
the evidence in its status.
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
from consilium.node.consensus.ports import InstitutionSubmitter
from consilium.runtime.retry import Retry

QUEUED_MAX: Final = 64
KNOWN_MAX: Final = 1_024
TRIES_MAX: Final = 5
TURN_S: Final = 0.5
"""How long a validator delays its equivocation report for each validator that is due to report before it."""
PAUSE_S: Final = 2.0
FINAL_CODES: Final = (
    OK,
    "evidence.invalid",
    "governance.evidence_known",
    "governance.not_validator",
    "identity.suspended",
)
"""The result codes after which a report is not retried. Evidence for the height in progress is retried."""

_log = structlog.get_logger("consilium.evidence")


class EvidenceQueue:
    """Evidence waiting to be reported. `key` is this node's key. Use it from one event loop."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._waiting: asyncio.Queue[Evidence] = asyncio.Queue(maxsize=QUEUED_MAX)
        self._queued_ids: dict[tuple[bytes, int, int], None] = {}
        self.seen = 0
        """The number of equivocations that this node has observed."""

    def add(self, evidence: Evidence) -> bool:
        """Queue evidence. Return False if it is a duplicate, accuses this node (other nodes report that), or the queue
        is full.
        """
        self.seen += 1
        evidence_id = (evidence.validator, evidence.height, evidence.kind)
        if evidence.validator == self._key or evidence_id in self._queued_ids or self._waiting.full():
            return False
        if len(self._queued_ids) >= KNOWN_MAX:
            del self._queued_ids[next(iter(self._queued_ids))]
        self._queued_ids[evidence_id] = None
        self._waiting.put_nowait(evidence)
        return True

    async def next(self) -> Evidence:
        """Wait for and return the oldest queued evidence."""
        return await self._waiting.get()


class EvidenceReporter:
    """A background task that submits queued evidence to the ledger. `key` is this node's key."""

    def __init__(
        self,
        key: bytes,
        queue: EvidenceQueue,
        submitter: InstitutionSubmitter,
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
        """Submit the queued evidence, one report at a time, until cancelled."""
        while True:
            evidence = await self._queue.next()
            if await asyncio.to_thread(self._is_on_ledger, evidence):
                continue
            await asyncio.sleep(self._reporting_position(evidence.validator) * self._turn_s)
            await self._submit(evidence)

    async def _submit(self, evidence: Evidence) -> None:
        result_code = ""
        async for _ in self._retry.schedule():
            if await asyncio.to_thread(self._is_on_ledger, evidence):
                return
            report = operation("governance.report_evidence", ballot.ReportEvidence(evidence))
            result_code = await self._submitter.submit(report)
            if result_code in FINAL_CODES:
                break
        _log.info(
            "evidence.reported", validator=evidence.validator.hex(), height=evidence.height, code=result_code
        )

    def _is_on_ledger(self, evidence: Evidence) -> bool:
        """Return whether the ledger already has this evidence, or has reached its limit of faults for this validator.

        This stops a persistent equivocator from making others fill blocks with rejected reports.
        """
        state = self._executor.store.state
        faults = ballot.FAULTS.get(state, evidence.validator)
        if faults is not None and faults.count >= ballot.FAULTS_MAX:
            return True
        fault_key_parts = (evidence.validator, evidence.height.to_bytes(8, "big"), bytes((evidence.kind,)))
        return ballot.PROVED_FAULTS.get(state, *fault_key_parts) is not None

    def _reporting_position(self, accused_key: bytes) -> int:
        """Return how many other validators report before this node does."""
        reporter_keys = sorted(
            key for key in (*self._executor.context.validators.keys, self._key) if key != accused_key
        )
        first_index = sum(1 for key in reporter_keys if key < accused_key)
        return (reporter_keys.index(self._key) - first_index) % len(reporter_keys)
