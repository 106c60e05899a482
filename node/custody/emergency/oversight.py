"""Track overdue break-glass reviews and report offline emergency accesses to the chain.

Pending reviews are in state, so every node sees the same ones. A node of a different institution reports an overdue
review. To avoid duplicates, each node waits in proportion to its key's distance from the emergency's id and checks
state first. A node reports its own offline accesses as soon as blocks are committed again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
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
from consilium.node.custody.emergency.api import Alarms, ReleasedSummary, ReviewBacklog, Signer
from consilium.node.custody.emergency.summaries import SummaryService
from consilium.runtime.periodic import periodically
from consilium.storage.height import Tip

LOOK_S: Final = 2.0
TURN_MS: Final = 10_000
"""The delay per position in the reporting order."""
REPORTS_PER_LOOK_MAX: Final = 16
TOLD: Final = (OK, "emergency.not_overdue", "emergency.reported_already")
"""The result codes that end the retries."""
FORGET_LOOKS: Final = 30
"""The number of checks between deletions of withdrawn summaries. They cannot be opened in the meantime."""

_log = structlog.get_logger("consilium.oversight")


class Oversight:
    """Implements `EmergencyService` and runs the periodic checks. `counted` receives the alarms after each check."""

    def __init__(
        self,
        *,
        key: bytes,
        tip: Callable[[], Tip],
        state: Callable[[], StateReader],
        validators: Callable[[], ValidatorSet],
        reaches_quorum: Callable[[], bool],
        desk: SummaryService | None,
        submitter: InstitutionSubmitter | None,
        counted: Callable[[Alarms], None],
        look_s: float = LOOK_S,
    ) -> None:
        self._key = key
        self._tip = tip
        self._state = state
        self._validators = validators
        self._reaches_quorum = reaches_quorum
        self._desk = desk
        self._submitter = submitter
        self._counted = counted
        self._look_s = look_s
        self._looks = 0
        self._seen_height: int | None = None
        self._returned_ms: int | None = None
        """The time of the first block after the newest offline access, which starts the reporting deadline."""
        self._told: dict[bytes, None] = {}
        self._last: Alarms | None = None

    async def alarms(self) -> Alarms:
        return await asyncio.to_thread(self._alarms)

    async def deposit_summary(self, patient: bytes, envelope: bytes) -> None:
        await asyncio.to_thread(self._required().deposit, patient, envelope)

    async def open_summary(
        self, patient: bytes, reason: Reason, opened_ms: int, signers: Sequence[Signer]
    ) -> ReleasedSummary:
        in_reach = self._reaches_quorum()
        handed = await asyncio.to_thread(
            self._required().open, patient, reason, opened_ms, signers, in_reach=in_reach
        )
        _log.warning("summary.opened", sequence=handed.entry.sequence, height=handed.entry.height)
        return handed

    async def run(self) -> None:
        """Check periodically until cancelled."""
        await periodically(self._look_s, self.look)

    async def look(self) -> None:
        """Update the alarms, and report offline accesses and overdue reviews."""
        self._looks += 1
        alarms = await self.alarms()
        self._last = alarms
        self._counted(alarms)
        if self._desk is not None and self._looks % FORGET_LOOKS == 1:
            await asyncio.to_thread(self._desk.forget)
        if self._submitter is not None:
            await self._report_openings(self._submitter)
            await self._tell_overdue(self._submitter, alarms)

    def status(self) -> dict[str, Any]:
        """Return the result of the last check, for `NodeApi.status`."""
        seen = self._last
        if seen is None:
            return {}
        overdue = sum(len(owed.overdue) for owed in seen.institutions)
        return {
            "reviews_open": sum(owed.open for owed in seen.institutions),
            "reviews_overdue": overdue,
            "openings_unreported": seen.unreported,
            "alarm": bool(seen.is_overdue or seen.is_damaged or overdue),
        }

    def _alarms(self) -> Alarms:
        state, time_ms = self._state(), self._tip().time_ms
        owed = []
        for institution in emergency.institutions_owing(state):
            reviews = emergency.reviews_of(state, institution)
            owed.append(
                ReviewBacklog(
                    institution=institution,
                    open=len(reviews.open) + reviews.uncounted,
                    overdue=emergency.overdue_reviews(reviews, time_ms),
                    uncounted=reviews.uncounted,
                    told=reviews.reported,
                    late=summaries.openings_of(state, institution).late,
                )
            )
        unreported = self._desk.unreported(state) if self._desk is not None else 0
        allowed_ms = settings.current(state).summary_report_ms
        since_ms = self._returned_ms
        return Alarms(
            time_ms=time_ms,
            institutions=tuple(owed),
            unreported=unreported,
            is_overdue=unreported > 0 and since_ms is not None and time_ms >= since_ms + allowed_ms,
            is_damaged=self._desk is not None and bool(self._desk.log.damage),
        )

    async def _report_openings(self, submitter: InstitutionSubmitter) -> None:
        """Report logged offline accesses in order, once the chain has a newer block."""
        desk = self._required()
        tip = self._tip()
        if tip.height == self._seen_height:
            return
        self._seen_height = tip.height
        for _ in range(REPORTS_PER_LOOK_MAX):
            try:
                logged = await asyncio.to_thread(desk.next_report, self._state())
            except Refused as refusal:
                _log.error("summary.log_damaged", detail=refusal.detail)
                return
            if logged is None:
                self._returned_ms = None
                return
            if tip.time_ms < logged.entry.opened_ms or tip.height <= logged.entry.height:
                return
            if self._returned_ms is None:
                self._returned_ms = tip.time_ms
            body = summaries.ReportOpening(
                logged.entry, logged.institution_key, logged.signature, self._returned_ms
            )
            code = await submitter.submit(operation("summary.report", body))
            _log.warning("summary.reported", sequence=logged.entry.sequence, code=code)
            if code not in (OK, "summary.out_of_order"):
                self._seen_height = None  # Retry at the next check.
                return

    async def _tell_overdue(self, submitter: InstitutionSubmitter, alarms: Alarms) -> None:
        """Report at most one overdue review per check, so that other nodes take their turns."""
        for owed in alarms.institutions:
            if owed.institution == submitter.institution:
                continue
            for review in owed.overdue:
                if review.glass in self._told:
                    continue
                if alarms.time_ms < review.due_ms + self._turn(review.glass, owed.institution) * TURN_MS:
                    continue
                self._remember(review.glass)
                known = await asyncio.to_thread(emergency.GLASSES.get, self._state(), review.glass)
                if known is None or known.is_reported:
                    continue
                body = emergency.ReportOverdue(review.glass)
                code = await submitter.submit(operation("emergency.report_overdue", body))
                _log.warning("emergency.overdue_told", glass=review.glass.hex(), code=code)
                if code not in TOLD:
                    self._told.pop(review.glass, None)  # Retry at a later check.
                return

    def _remember(self, glass: bytes) -> None:
        if len(self._told) >= emergency.OPEN_REVIEWS_MAX * 4:
            del self._told[next(iter(self._told))]
        self._told[glass] = None

    def _turn(self, glass: bytes, owing: bytes) -> int:
        """Return this node's position in the reporting order: other institutions' nodes, by key, starting at the id."""
        others = [one.key for one in self._validators().validators if one.institution != owing]
        order = sorted({*others, self._key})
        first = sum(1 for one in order if one[: len(glass)] < glass) % len(order)
        return (order.index(self._key) - first) % len(order)

    def _required(self) -> SummaryService:
        if self._desk is None:
            raise Refused("summary.not_yours", "this node has no institution wallet")
        return self._desk
