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
"""The delay per position in the reporting order."""
PAUSE_S: Final = 2.0
FINAL: Final = (
    OK,
    "evidence.invalid",
    "governance.evidence_known",
    "governance.not_validator",
    "identity.suspended",
)
"""The result codes that end the retries. Evidence for the height in progress is retried."""

_log = structlog.get_logger("consilium.evidence")


class EvidenceQueue:
    """Evidence waiting to be reported. `key` is this node's key. Use it from one event loop."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._waiting: asyncio.Queue[Evidence] = asyncio.Queue(maxsize=QUEUED_MAX)
        self._known: dict[tuple[bytes, int, int], None] = {}
        self.seen = 0
        """The number of equivocations that this node has observed."""

    def add(self, evidence: Evidence) -> bool:
        """Queue evidence. Return False if it is a duplicate, accuses this node (other nodes report that), or the queue
        is full.
        """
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
        """Return whether the ledger has this evidence or the maximum against this validator.

        This stops a persistent equivocator from making others fill blocks with rejected reports.
        """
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
