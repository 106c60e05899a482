"""Track overdue break-glass reviews and report offline emergency accesses to the chain.

Pending reviews are in state, so every node sees the same ones. A node of a different institution reports an overdue
review. To avoid duplicates, each node waits in proportion to its key's distance from the emergency's id and checks
state first. A node reports its own offline accesses as soon as blocks are committed again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import structlog

from consilium.contracts.access import (
    emergency,
    summaries,
)
from consilium.contracts.access.emergency import Reason
from consilium.contracts.kernel import settings
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.ports import InstitutionSubmitter
from consilium.node.custody.emergency.api import Alarms, Given, ReviewBacklog, Signer
from consilium.node.custody.emergency.summaries import SummaryService
from consilium.runtime.cache import BoundedCache
from consilium.runtime.jobs import Periodic, despite_failures
from consilium.runtime.retry import Retry
from consilium.storage.height import Tip

CHECK_INTERVAL_S: Final = 2.0
TURN_MS: Final = 10_000
"""How long a node waits to report an overdue review for each node that precedes it in the reporting order."""
REPORTS_PER_CHECK_MAX: Final = 16
FINAL_CODES: Final = (OK, "emergency.not_overdue", "emergency.reported_already")
"""The result codes that end the retries."""
CHECKS_PER_CLEANUP: Final = 30
"""The number of checks between deletions of withdrawn summaries.

A withdrawn summary cannot be opened while it awaits deletion.
"""

_log = structlog.get_logger("consilium.oversight")


class Oversight:
    """Implements `EmergencyService` and runs the periodic checks. `on_alarms` receives the alarms after each check."""

    def __init__(
        self,
        *,
        key: bytes,
        tip: Callable[[], Tip],
        state: Callable[[], StateReader],
        validators: Callable[[], ValidatorSet],
        reaches_quorum: Callable[[], bool],
        summary_service: SummaryService | None,
        submitter: InstitutionSubmitter | None,
        on_alarms: Callable[[Alarms], None],
        check_interval_s: float = CHECK_INTERVAL_S,
    ) -> None:
        self._key = key
        self._tip = tip
        self._state = state
        self._validators = validators
        self._reaches_quorum = reaches_quorum
        self._summary_service = summary_service
        self._submitter = submitter
        self._on_alarms = on_alarms
        self._check_interval_s = check_interval_s
        self._check_count = 0
        self._seen_height: int | None = None
        self._chain_resumed_ms: int | None = None
        """The time of the first block after the newest offline access, which starts the reporting deadline."""
        self._reported_ids: BoundedCache[bytes, None] = BoundedCache(emergency.OPEN_REVIEWS_MAX * 4)
        self._last_alarms: Alarms | None = None

    async def alarms(self) -> Alarms:
        return await asyncio.to_thread(self._compute_alarms)

    async def deposit_summary(self, patient: bytes, envelope: bytes) -> None:
        await asyncio.to_thread(self._require_service().deposit, patient, envelope)

    async def open_summary(
        self, patient: bytes, reason: Reason, opened_ms: int, signers: Sequence[Signer]
    ) -> Given:
        has_quorum = self._reaches_quorum()
        released_summary = await asyncio.to_thread(
            self._require_service().open, patient, reason, opened_ms, signers, in_reach=has_quorum
        )
        _log.warning(
            "summary.opened", sequence=released_summary.entry.sequence, height=released_summary.entry.height
        )
        return released_summary

    def job(self) -> Periodic:
        """Declare the job that checks. A step that fails does not delay the next check, which has other steps too."""
        interval_s = self._check_interval_s
        return Periodic(
            "oversight", interval_s, self.check, wait_first=False, backoff=Retry(first_s=interval_s)
        )

    async def check(self) -> None:
        """Update the alarms, and report offline accesses and overdue reviews."""
        self._check_count += 1
        alarms = await self.alarms()
        self._last_alarms = alarms
        self._on_alarms(alarms)
        steps: list[Callable[[], Awaitable[object]]] = []
        if self._summary_service is not None and self._check_count % CHECKS_PER_CLEANUP == 1:
            steps.append(partial(asyncio.to_thread, self._summary_service.delete_withdrawn))
        if self._submitter is not None:
            steps.append(partial(self._report_openings, self._submitter))
            steps.append(partial(self._report_overdue, self._submitter, alarms))
        await despite_failures(steps)

    def status(self) -> dict[str, Any]:
        """Return the result of the last check, for `NodeApi.status`."""
        alarms = self._last_alarms
        if alarms is None:
            return {}
        overdue_count = sum(len(backlog.overdue) for backlog in alarms.institutions)
        return {
            "reviews_open": sum(backlog.open for backlog in alarms.institutions),
            "reviews_overdue": overdue_count,
            "openings_unreported": alarms.unreported,
            "alarm": bool(alarms.is_overdue or alarms.is_damaged or overdue_count),
        }

    def _compute_alarms(self) -> Alarms:
        state, time_ms = self._state(), self._tip().time_ms
        backlogs = []
        for institution in emergency.institutions_owing(state):
            reviews = emergency.reviews_of(state, institution)
            backlogs.append(
                ReviewBacklog(
                    institution=institution,
                    open=len(reviews.open) + reviews.uncounted,
                    overdue=emergency.overdue_reviews(reviews, time_ms),
                    uncounted=reviews.uncounted,
                    reported=reviews.reported,
                    late=summaries.openings_of(state, institution).late,
                )
            )
        unreported_count = self._summary_service.unreported(state) if self._summary_service is not None else 0
        allowed_ms = settings.current(state).summary_report_ms
        resumed_ms = self._chain_resumed_ms
        return Alarms(
            time_ms=time_ms,
            institutions=tuple(backlogs),
            unreported=unreported_count,
            is_overdue=unreported_count > 0 and resumed_ms is not None and time_ms >= resumed_ms + allowed_ms,
            is_damaged=self._summary_service is not None and bool(self._summary_service.log.damage),
        )

    async def _report_openings(self, submitter: InstitutionSubmitter) -> None:
        """Report logged offline accesses in order, once the chain has a newer block."""
        summary_service = self._require_service()
        tip = self._tip()
        if tip.height == self._seen_height:
            return
        self._seen_height = tip.height
        for _ in range(REPORTS_PER_CHECK_MAX):
            try:
                log_record = await asyncio.to_thread(summary_service.next_report, self._state())
            except Refused as refusal:
                _log.error("summary.log_damaged", detail=refusal.detail)
                return
            if log_record is None:
                self._chain_resumed_ms = None
                return
            if tip.time_ms < log_record.entry.opened_ms or tip.height <= log_record.entry.height:
                return
            if self._chain_resumed_ms is None:
                self._chain_resumed_ms = tip.time_ms
            body = summaries.ReportOpening(
                log_record.entry, log_record.institution_key, log_record.signature, self._chain_resumed_ms
            )
            code = await submitter.submit(operation("summary.report", body))
            _log.warning("summary.reported", sequence=log_record.entry.sequence, code=code)
            if code not in (OK, "summary.out_of_order"):
                self._seen_height = None  # Retry at the next check.
                return

    async def _report_overdue(self, submitter: InstitutionSubmitter, alarms: Alarms) -> None:
        """Report at most one overdue review per check, so that other nodes take their turns."""
        for backlog in alarms.institutions:
            if backlog.institution == submitter.institution:
                continue
            for review in backlog.overdue:
                if review.glass in self._reported_ids:
                    continue
                if (
                    alarms.time_ms
                    < review.due_ms + self._reporting_position(review.glass, backlog.institution) * TURN_MS
                ):
                    continue
                self._reported_ids[review.glass] = None
                stored_emergency = await asyncio.to_thread(emergency.GLASSES.get, self._state(), review.glass)
                if stored_emergency is None or stored_emergency.is_reported:
                    continue
                body = emergency.ReportOverdue(review.glass)
                code = await submitter.submit(operation("emergency.report_overdue", body))
                _log.warning("emergency.overdue_told", glass=review.glass.hex(), code=code)
                if code not in FINAL_CODES:
                    self._reported_ids.pop(review.glass, None)  # Retry at a later check.
                return

    def _reporting_position(self, emergency_id: bytes, overdue_institution: bytes) -> int:
        """Return this node's position in the order in which nodes report an overdue review.

        The nodes of the other institutions are sorted by key, and the order starts at the first key that is not below
        the emergency's id.
        """
        other_keys = [
            validator.key
            for validator in self._validators().validators
            if validator.institution != overdue_institution
        ]
        sorted_keys = sorted({*other_keys, self._key})
        first_index = sum(
            1 for node_key in sorted_keys if node_key[: len(emergency_id)] < emergency_id
        ) % len(sorted_keys)
        return (sorted_keys.index(self._key) - first_index) % len(sorted_keys)

    def _require_service(self) -> SummaryService:
        if self._summary_service is None:
            raise Refused("summary.not_yours", "this node has no institution wallet")
        return self._summary_service
