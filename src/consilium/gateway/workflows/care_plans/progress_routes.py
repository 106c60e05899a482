"""The routes with which a care team follows its plans. They are below `/cds-services/care-plans`.

GET /definitions               the definitions that `$apply` offers
GET /worklist                  the progress of the institution's own plans, a page at a time
GET /Patient/ID                the progress of all plans of one patient
PUT /Patient/ID/reminders      {"screening": true} starts reminders of screening and vaccinations
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec
from aiohttp import web

from consilium.client.operations.charts.scope import scope_of
from consilium.database import care_plans
from consilium.formats.care_plans.progress import GoalProgress, Occurrence
from consilium.formats.decision_support import ChartRecord
from consilium.formats.fhir.patient_details import name_of
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.bulk.wards.list_charts import OPENED_AT_ONCE
from consilium.gateway.protocols.cds import messages
from consilium.gateway.protocols.cds.routes import PAGE_PATIENTS
from consilium.gateway.protocols.rest.addresses import ID
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
from consilium.gateway.shared.gate.token_limits import require_all_patients, require_scope
from consilium.gateway.workflows.care_plans import reminder_key
from consilium.gateway.workflows.care_plans.charts import PatientPlans, Plan, PlanCharts
from consilium.gateway.workflows.care_plans.library import Library
from consilium.ledger.errors import Refused

ROOT: Final = f"{messages.ROOT}/care-plans"
PAGE_DIGITS_MAX: Final = 7
NO_CONSENT: Final = (
    "The patient has not shared general records with the whole institution. The gateway sends no reminders of "
    "screening, and may remind the patient of an activity that was done elsewhere."
)


class ReminderChoice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Whether a patient gets reminders of screening and vaccinations."""

    screening: bool


class ProgressRoutes:
    """Serves the progress of plans, as far as the requester may read the charts."""

    def __init__(
        self, services: Services, tokens: TokenResolver, library: Library, charts: PlanCharts
    ) -> None:
        self._services = services
        self._database = services.database
        self._tokens = tokens
        self._library = library
        self._charts = charts

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(f"{ROOT}/definitions", self._definitions),
            web.get(f"{ROOT}/worklist", self._worklist),
            web.get(f"{ROOT}/Patient/{ID}", self._patient),
            web.put(f"{ROOT}/Patient/{ID}/reminders", self._set_reminders),
        ]

    async def _definitions(self, request: web.Request) -> web.Response:
        await self._authenticate(request, "r")
        return private_json_response({"definitions": await asyncio.to_thread(self._library.summaries)})

    async def _patient(self, request: web.Request) -> web.Response:
        requester = await self._authenticate(request, "r")
        patient = await self._charts.require_patient(requester, request.match_info["id"])
        patient_plans = await self._open(requester, patient)
        session, plans = self._services.session, patient_plans.plans
        follow_up = await self._database.query(care_plans.find, self._database, patient)
        # A plan can be in the chart without a follow-up after a restore or an import.
        if not follow_up.has_plan and any(
            patient_plans.is_from(plan, session.identity, patient) for plan in plans
        ):
            await self._database.run(
                care_plans.change, self._database, patient, session.clock_ms, has_plan=True
            )
        institution_scope = await scope_of(session, TREATMENT, patient, wait=False)
        reminders = {
            "screening_reminders": follow_up.has_screening,
            "reminder_limits": [] if institution_scope.has_general_consent else [NO_CONSENT],
        }
        accounts = [patient, *(await self._services.gate.person(patient, requester)).other_merged]
        return private_json_response(self._report(accounts, patient_plans, plans) | reminders)

    async def _worklist(self, request: web.Request) -> web.Response:
        """List the patients whose plans the requester may read.

        A page also has places for the other patients, so the pages reveal roughly how many patients have a plan.
        """
        requester = await self._authenticate(request, "r")
        require_all_patients(requester, "CarePlan")
        number = request.query.get("page", "0")
        is_number = number.isascii() and number.isdecimal() and len(number) <= PAGE_DIGITS_MAX
        if not is_number or set(request.query) - {"page"}:
            raise Refused("gateway.bad_request", "the only parameter is `page`, which counts from 0")
        follow_ups = await self._database.query(
            care_plans.with_plans, self._database, int(number) * PAGE_PATIENTS, PAGE_PATIENTS + 1
        )
        page = [follow_up.patient for follow_up in follow_ups[:PAGE_PATIENTS]]
        hidden_patients = await self._services.gate.hidden_patients(requester, page)
        patients = [patient for patient in page if patient not in hidden_patients]
        reports: list[dict[str, Any] | None] = []
        for start in range(0, len(patients), OPENED_AT_ONCE):
            batch = patients[start : start + OPENED_AT_ONCE]
            reports += await asyncio.gather(*(self._own_plans(requester, patient) for patient in batch))
        next_page = {"next_page": int(number) + 1} if len(follow_ups) > PAGE_PATIENTS else {}
        return private_json_response(
            {"patients": list(filter(None, reports)), "unchecked": reports.count(None), **next_page}
        )

    async def _own_plans(self, requester: FhirRequester, patient: bytes) -> dict[str, Any] | None:
        """Return a patient's report, which is empty without a readable plan, or None if the chart did not open.

        Merged accounts share one row, which the first of them that has a plan supplies.
        """
        accounts = [patient, *(await self._services.gate.person(patient, requester)).other_merged]
        for account in accounts:
            if (
                account < patient
                and (await self._database.query(care_plans.find, self._database, account)).has_plan
            ):
                return {}
        try:
            if await self._charts.has_died(patient):  # This avoids a logged read.
                return {}
            patient_plans = await self._charts.open_row(requester, patient)
        except TimeoutError:
            return None
        except Refused as refusal:
            return {} if refusal.code == "gateway.denied" else None
        plans = [plan for plan in patient_plans.plans if self._is_own(accounts, patient_plans, plan)]
        return self._report(accounts, patient_plans, plans) if plans else {}

    async def _set_reminders(self, request: web.Request) -> web.Response:
        requester = await self._authenticate(request, "c")
        choice = await read_value(request, ReminderChoice)
        patient = await self._charts.require_patient(requester, request.match_info["id"])
        # The check reads the chart as the institution, so staff can start it only for a chart that they can open.
        patient_plans = await self._open(requester, patient)
        if choice.screening and not patient_plans.chart.chart.rules.schedule:
            raise Refused("gateway.bad_request", "no schedule is loaded: see `consilium terminology load`")
        if choice.screening and not await reminder_key.has_sender(self._services.session, self._database):
            raise Refused("gateway.bad_request", reminder_key.NO_SENDER)
        now_ms = self._services.session.clock_ms
        await self._database.run(
            care_plans.change, self._database, patient, now_ms, has_screening=choice.screening
        )
        return private_json_response(choice)

    async def _authenticate(self, request: web.Request, interaction: str) -> FhirRequester:
        requester = await authenticate_request(request, self._tokens)
        require_scope(requester, interaction, "CarePlan")
        return requester

    async def _open(self, requester: FhirRequester, patient: bytes) -> PatientPlans:
        try:
            return await self._charts.open(requester, patient)
        except TimeoutError:
            raise Refused("gateway.unreachable", "the chart is still being opened") from None

    def _is_own(self, accounts: list[bytes], patient_plans: PatientPlans, plan: Plan) -> bool:
        return any(
            patient_plans.is_from(plan, self._services.session.identity, account) for account in accounts
        )

    def _report(
        self, accounts: list[bytes], patient_plans: PatientPlans, plans: list[Plan]
    ) -> dict[str, Any]:
        """Describe the plans of the first account's patient. The other accounts are merged with it."""
        chart = patient_plans.chart
        patient_records = chart.chart.of_types("Patient")[:1]
        sources = [
            *patient_records,
            *(plan.record for plan in plans),
            *(goal.record for plan in plans for goal in plan.goals),
            *(
                occurrence.record
                for plan in plans
                for activity in plan.activities
                for occurrence in activity.occurrences
            ),
        ]
        chart.declare_records(list(filter(None, sources)))
        return {
            "patient": f"Patient/{accounts[0].hex()}",
            "name": next((name_of(record.resource) for record in patient_records), ""),
            "limits": patient_plans.limits,
            "plans": [_plan_json(plan, is_own=self._is_own(accounts, patient_plans, plan)) for plan in plans],
        }


def _plan_json(plan: Plan, *, is_own: bool) -> dict[str, Any]:
    activities = [
        {
            "index": activity.position,
            "title": activity.title,
            "current": _occurrence_json(activity.current),
            "occurrences": list(map(_occurrence_json, activity.occurrences)),
        }
        for activity in plan.activities
    ]
    return {
        **_source_json(plan.record),
        "title": plan.record.resource.get("title", ""),
        "status": plan.record.resource["status"],
        "own": is_own,
        "run_out": plan.has_run_out,
        "goals": list(map(_goal_json, plan.goals)),
        "activities": activities,
    }


def _occurrence_json(occurrence: Occurrence) -> dict[str, Any]:
    evidence = {"day": occurrence.day, **_source_json(occurrence.record)} if occurrence.record else {}
    time = {"time": occurrence.time} if occurrence.time else {}
    return {"due": occurrence.due, **time, "status": occurrence.status, **evidence}


def _goal_json(goal: GoalProgress) -> dict[str, Any]:
    if goal.quantity is None or goal.record is None:
        return {"title": goal.title}
    return {
        "title": goal.title,
        "value": f"{goal.quantity.comparator}{goal.quantity.value}",
        "unit": goal.quantity.unit,
        "met": goal.is_met,
        "day": goal.day,
        **_source_json(goal.record),
    }


def _source_json(record: ChartRecord) -> dict[str, Any]:
    source = {
        "reference": record.reference,
        "institution": record.institution,
        "confirmed": record.is_confirmed,
    }
    return source | ({"notice": record.notice} if record.notice else {})
