"""Remind patients of due activities, screening and vaccinations.

The gateway reads the chart as the institution, under the patient's consent, and that read is in the patient's access
log. It therefore checks a chart only after a plan has changed, on the day of a reminder, and once a month.
After a plan's last reminder, it checks once a year whether the plan still exists.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from datetime import date
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.appkit import filing
from consilium.client.certified_state import CertifiedState
from consilium.client.notifications import notify
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import representation
from consilium.contracts.records import records
from consilium.database import care_plans
from consilium.database.care_plans import FollowUp
from consilium.database.jobs import WorkQueue
from consilium.formats.care_plans import progress
from consilium.formats.decision_support.checks import MISSING_RECORDS
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.care_plans import reminder_key, screening
from consilium.gateway.workflows.care_plans.charts import PatientPlans, Plan, PlanCharts
from consilium.ingest.matching.catching_up import has_recent_block
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import JobProgress
from consilium.runtime.retry import Retry

POLL_INTERVAL_S: Final = 10.0
LEAD_DAYS: Final = 7
"""The first reminder comes this long before the due date. The second comes when the grace period has ended."""
CHECK_INTERVAL_DAYS_MAX: Final = 30
IDLE_INTERVAL_DAYS: Final = 365
RECORDING_WAIT_MS: Final = 7 * DAY_MS
"""How long a check waits for a plan that the gateway has accepted, and that is not on the ledger yet."""
RETRY_MIN_MS: Final = 5_000
RETRY_MAX_MS: Final = 6 * 3_600_000
KEY_CHECK_INTERVAL_S: Final = 60.0


class Reminders:
    """The background job that sends reminders. The constructor blocks."""

    name: Final = reminder_key.REMINDERS_JOB
    is_critical: Final = False

    def __init__(self, services: Services, cache: OpenCharts) -> None:
        services.database.prepare(care_plans.SCHEMA)
        self._database = services.database
        self._session = services.session
        self._gate = services.gate
        self._charts = PlanCharts(services, cache, (*progress.RESOURCE_TYPES, "Condition"))
        self._requester = FhirRequester(services.session, is_service=True, permitted_only=True)
        self.queue = WorkQueue[FollowUp](
            name=self.name,
            database=services.database,
            clock_ms=lambda: services.session.clock_ms,
            table=care_plans.PATIENTS,
            due_column="check_ms",
            read=lambda transaction, rows: transaction.unpack(rows[0].value, FollowUp),
            handle=self._check_and_reschedule,
            poll_interval_s=POLL_INTERVAL_S,
            retry=Retry(first_s=RETRY_MIN_MS / 1_000, max_s=RETRY_MAX_MS / 1_000),
        )

    async def run(self, progress: JobProgress) -> None:
        """Check the patients whose time has come, until cancelled. A gateway without the node's key only waits."""
        has_key = partial(reminder_key.has_node_key, self._session)
        await Retry(first_s=KEY_CHECK_INTERVAL_S).poll(has_key, bool)
        await self.queue.run(progress)

    async def _check_and_reschedule(self, follow_up: FollowUp) -> None:
        result: FollowUp | None = follow_up
        delay_ms = min(max(self._session.clock_ms - follow_up.changed_ms, RETRY_MIN_MS), RETRY_MAX_MS)
        try:
            if await self._charts.has_died(follow_up.patient):  # A death can be reversed or corrected.
                delay_ms = CHECK_INTERVAL_DAYS_MAX * DAY_MS
            elif not await self._is_recording(follow_up):
                result, delay_days = await self._check(follow_up)
                delay_ms = delay_days * DAY_MS
        except Refused as refusal:
            if refusal.code != "gateway.denied":
                raise
            delay_ms = CHECK_INTERVAL_DAYS_MAX * DAY_MS  # The patient's decision is no failure.
        check_ms = self._session.clock_ms + delay_ms
        await self._database.run(care_plans.reschedule, self._database, follow_up, result, check_ms)

    async def _is_recording(self, follow_up: FollowUp) -> bool:
        is_recent = self._session.clock_ms - follow_up.changed_ms < RECORDING_WAIT_MS
        if not (follow_up.awaited_record and is_recent):
            return False
        return await self._session.state(records.RECORDS, follow_up.awaited_record) is None

    async def _check(self, follow_up: FollowUp) -> tuple[FollowUp | None, int]:
        """Send a patient's reminders. Return the new follow-up, and the number of days until its next check."""
        patient, today = follow_up.patient, self._charts.today()
        is_current = await has_recent_block(self._session)
        patient_plans = await self._charts.open(self._requester, patient)
        plans = [
            plan
            for plan in patient_plans.plans
            if patient_plans.is_from(plan, self._session.identity, patient)
        ]
        is_complete = is_current and MISSING_RECORDS not in patient_plans.chart.gaps
        result, proposals = replace(follow_up, awaited_record=b""), []
        if is_complete:
            proposals = await asyncio.to_thread(
                screening.changed_proposals,
                patient_plans.chart,
                patient,
                self._session.identity,
                today,
                is_enabled=follow_up.has_screening and not patient_plans.has_died,
            )
            active_ids = tuple(proposal["id"] for proposal in proposals if proposal["status"] == "active")
            result = replace(result, announced_proposals=active_ids)
        new_ids = set(result.announced_proposals) - set(follow_up.announced_proposals)
        new_proposals = [proposal for proposal in proposals if proposal["id"] in new_ids]
        unreminded_days = range(follow_up.reminded_through.toordinal() + 1, today.toordinal() + 1)
        due_plans = [
            plan for plan in plans if any(day in unreminded_days for day in _reminder_days(plan, today))
        ]
        if due_plans or new_proposals:
            has_general_proposal = any("meta" not in proposal for proposal in new_proposals)
            await self._notify(patient, has_general_proposal or _has_general_plan(patient_plans, due_plans))
        # If the notification has failed, the next check must find the same proposals to be new.
        await filing.file(self._database, screening.APPLICATION, *proposals)
        # The chart may lack a plan during an outage, and in the moment after its recording.
        if not is_complete or (follow_up.awaited_record and not plans):
            return replace(result, reminded_through=today) if due_plans else result, 1
        # A block can hide a plan that staff still follow, and a recorded death can be corrected.
        may_hide_plans = patient_plans.has_died or await self._gate.limited_patients(
            self._requester, [patient]
        )
        if not plans and may_hide_plans:
            return result, CHECK_INTERVAL_DAYS_MAX
        if not plans and not follow_up.has_screening:
            return None, 0
        result = replace(result, has_plan=bool(plans), reminded_through=today if plans else date.min)
        is_idle = all(plan.has_run_out for plan in plans) and not (follow_up.has_screening or may_hide_plans)
        waits = [day - today.toordinal() for plan in plans for day in _reminder_days(plan, today)]
        interval_days = IDLE_INTERVAL_DAYS if is_idle else CHECK_INTERVAL_DAYS_MAX
        return result, min([interval_days, *(days for days in waits if days > 0)])

    async def _notify(self, patient: bytes, is_general: bool) -> None:
        """Notify the patient. A guardian reads only general records, and a delegate reads none."""
        now_ms = self._session.clock_ms
        representatives = await CertifiedState(self._session.rpc).judge(
            lambda state: representation.acting(state, patient, now_ms)
        )
        guardians = [
            representative.identity
            for representative in representatives
            if is_general and representative.capacity == representation.GUARDIAN
        ]
        for recipient in (patient, *guardians):
            if not await notify(self._session, recipient, representatives=False):
                raise Refused("gateway.unreachable")


def _reminder_days(plan: Plan, today: date) -> Iterator[int]:
    """Yield the days, as ordinals, of the reminders for the occurrences that can still be completed."""
    for activity in plan.activities:
        for occurrence in activity.occurrences:
            is_open = occurrence is activity.current or occurrence.due > today
            # A patient who has supplied the result needs no reminder, but one who had an unrelated visit does.
            is_supplied = occurrence.record is not None and not occurrence.record.is_confirmed
            if is_open and occurrence.status not in ("completed", "not-prescribed") and not is_supplied:
                yield occurrence.due.toordinal() - LEAD_DAYS
                yield occurrence.due.toordinal() + progress.GRACE_DAYS + 1


def _has_general_plan(patient_plans: PatientPlans, plans: list[Plan]) -> bool:
    chart = patient_plans.chart
    return any(chart.entries[plan.record].record in chart.general for plan in plans)
