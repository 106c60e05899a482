"""Open a chart with one reader's permissions, and evaluate its care plans."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date, datetime
from typing import Final, NamedTuple

from consilium.appkit import deaths
from consilium.appkit.sensitive_terms import is_sensitive_concept
from consilium.formats import dates, strict
from consilium.formats.care_plans import progress
from consilium.formats.care_plans.progress import Activity, GoalProgress, Progress
from consilium.formats.decision_support import ChartRecord
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.cds.charts import ChartSource, ReadableChart
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused

GENERAL_ONLY: Final = "The patient has not shared all sensitive categories with you."


class Plan(NamedTuple):
    """An active or paused plan. A paused plan has no activities, and does not run out."""

    record: ChartRecord
    activities: list[Activity]
    goals: list[GoalProgress]
    has_run_out: bool


@dataclass(frozen=True, slots=True)
class PatientPlans:
    """The plans that a reader may see, which are none after the patient's death.

    `limits` says which records may be missing, and is empty if the reader may see all of them.
    """

    chart: ReadableChart
    plans: list[Plan]
    limits: list[str]
    has_died: bool

    def is_from(self, plan: Plan, institution: bytes, account: bytes) -> bool:
        """Return whether an institution wrote a plan in this account, and not in a linked one."""
        entry = self.chart.entries[plan.record]
        return (entry.author, entry.patient) == (institution, account)


class PlanCharts:
    """Finds patients and evaluates their plans. The constructor blocks."""

    def __init__(
        self, services: Services, cache: OpenCharts, resource_types: Sequence[str] = progress.RESOURCE_TYPES
    ) -> None:
        self._services = services
        self._source = ChartSource(services, cache, resource_types)

    def today(self) -> date:
        """Return the date in the institution's time zone."""
        return self._now().date()

    def _now(self) -> datetime:
        return dates.from_ms(self._services.session.clock_ms, strict.date_zone())

    async def require_patient(self, requester: FhirRequester, reference: str) -> bytes:
        """Return a patient's account. Raises Refused `gateway.denied` if they are unknown, erased or hidden."""
        patient = await self._source.find(requester, reference, ())
        if patient is None or await self._services.gate.hidden_patients(requester, [patient]):
            raise Refused("gateway.denied")
        request_facts.report(patients=[patient])
        return patient

    async def has_died(self, patient: bytes, chart: ReadableChart | None = None) -> bool:
        """Return whether the patient has died, by any account that is known to be theirs, or by their open chart."""
        accounts = {
            patient,
            *(chart.linked if chart else ()),
            *await self._services.gate.linked_accounts(patient),
        }
        session, database = self._services.session, self._services.database
        return await deaths.has_died(
            session, database, accounts, is_in_chart=bool(chart and chart.is_deceased)
        )

    async def open(self, requester: FhirRequester, patient: bytes) -> PatientPlans:
        """Evaluate the plans in a patient's accounts. Raises the errors of `ChartSource.read`."""
        return await self._plans_in(patient, await self._source.read(requester, patient))

    async def open_row(self, requester: FhirRequester, patient: bytes) -> PatientPlans:
        """Evaluate the plans like `open`, but read only the plans and the types of records that they ask for."""
        chart = await self._source.read(requester.for_excerpt("CarePlan"), patient)
        types = {name for plan in _tracked_plans(chart) for name in progress.evidence_types(plan.resource)}
        if chart.is_excerpt and types:
            chart = await self._source.read(requester.for_excerpt("CarePlan", *types), patient)
        return await self._plans_in(patient, chart)

    async def _plans_in(self, patient: bytes, chart: ReadableChart) -> PatientPlans:
        limits = chart.limits or ([] if chart.has_all_sensitive else [GENERAL_ONLY])
        if await self.has_died(patient, chart):
            return PatientPlans(chart, [], limits, has_died=True)
        plans = await asyncio.to_thread(_evaluate, chart, self._now())
        return PatientPlans(chart, plans, limits, has_died=False)


def _tracked_plans(chart: ReadableChart) -> list[ChartRecord]:
    return [
        record
        for record in chart.chart.of_types("CarePlan")
        if progress.is_tracked(record.resource)
        and record.resource.get("intent") != "proposal"
        and record.resource.get("status") in ("active", "on-hold")
    ]


def _evaluate(chart: ReadableChart, now: datetime) -> list[Plan]:
    today = now.date()
    if not (plan_records := _tracked_plans(chart)):
        return []
    evaluation = Progress(
        list(chart.entries),
        chart.chart.rules.tables,
        today,
        is_complete=not chart.general_gaps,
        is_hidden=lambda concept: not chart.has_all_sensitive and is_sensitive_concept(concept),
        has_orders=chart.has_orders,
        now=now,
    )

    def plan_of(record: ChartRecord) -> Plan:
        resource, author = record.resource, chart.entries[record].author
        if resource["status"] != "active":
            return Plan(record, [], evaluation.goals(resource), has_run_out=False)
        own_records = {other for other, entry in chart.entries.items() if entry.author == author}
        activities = evaluation.activities(resource, own_records)
        return Plan(record, activities, evaluation.goals(resource), progress.has_run_out(resource, today))

    return list(map(plan_of, plan_records))
