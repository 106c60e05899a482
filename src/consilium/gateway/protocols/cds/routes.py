"""The routes of decision support.

GET  /cds-services                        discovery
POST /cds-services/HOOK                   the cards for patient-view, order-select or order-sign
POST /cds-services/HOOK/feedback          what the clinician did with the cards
GET  /cds-services/overdue/Group/ID       overdue screening and vaccinations on a patient list, also for a List
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, cast

import structlog
from aiohttp import web

from consilium.appkit.policy.access import DENIED
from consilium.formats.decision_support import RESOURCE_TYPES, Card, Chart, Rule, checks
from consilium.formats.fhir import values
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.applications.wiring import ApplicationRoutes
from consilium.gateway.protocols.bulk.wards.list_charts import OPENED_AT_ONCE
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.members import named_members
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.cds import feedback, prefetch
from consilium.gateway.protocols.cds.charts import ChartSource, ReadableChart
from consilium.gateway.protocols.cds.messages import (
    DISCOVERY,
    ORDER_SELECT,
    ORDER_SIGN,
    PATIENT_VIEW,
    ROOT,
    Feedback,
    HookRequest,
)
from consilium.gateway.protocols.cds.person_charts import person_chart_of
from consilium.gateway.protocols.rest import addresses
from consilium.gateway.protocols.rest.authentication import TokenResolver, apply_roles, authenticate_request
from consilium.gateway.protocols.rest.enforcement import ADMITTED
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.protocols.smart.cds_clients import CdsClients
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import (
    require_all_patients,
    require_any_read_scope,
    require_scope,
)
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

PAGE_PATIENTS: Final = 24
"""The number of patients per page of the overdue screening list. Their charts open in three batches, which fit into the
request's timeout even in the worst case.
"""
CARDS_TIMEOUT_S: Final = 10.0
_HOOK: Final = f"{ROOT}/{{hook:{PATIENT_VIEW}|{ORDER_SELECT}|{ORDER_SIGN}}}"
_UNKNOWN_USER: Final = "The user in context.userId is not a staff member of this institution."

_log = structlog.get_logger("gateway")


@dataclass(frozen=True, slots=True)
class _Tokens:
    """Resolves a signed CDS Hooks token for one URL, or else one of the gateway's access tokens."""

    access_tokens: TokenResolver
    clients: CdsClients | None
    url: str

    async def asker(self, token: str) -> FhirRequester:
        if self.clients is not None and token.count(".") == 2:
            return await self.clients.requester(token, self.url)
        return await self.access_tokens.asker(token)


class DecisionSupport:
    """The CDS Hooks services. The constructor blocks, and raises Refused `database.*`."""

    def __init__(
        self,
        services: Services,
        cache: OpenCharts,
        lists: PatientListStore,
        hospital: Hospital,
        tokens: TokenResolver,
        clients: CdsClients | None,
        applications: ApplicationRoutes,
    ) -> None:
        self._applications = applications
        self._services = services
        self._lists = lists
        self._hospital = hospital
        self._tokens = tokens
        self._clients = clients
        self._charts = ChartSource(services, cache)
        self._overrides = feedback.Overrides(services)
        self.metrics = self._overrides.metrics

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(ROOT, self._discovery),
            web.post(_HOOK, self._hook),
            web.post(f"{_HOOK}/feedback", self._feedback),
            web.get(f"{ROOT}/overdue/{{kind:Group|List}}/{addresses.ID}", self._overdue),
        ]

    async def _discovery(self, request: web.Request) -> web.Response:
        return private_json_response(DISCOVERY)

    async def _hook(self, request: web.Request) -> web.Response:
        caller = await self._authenticate(request)
        hook_request = await read_value(request, HookRequest)
        drafts, selected_references = (
            hook_request.drafts(request.match_info["hook"]),
            hook_request.selected_references(),
        )
        try:
            return await self._answer(request, caller, hook_request, drafts, selected_references)
        except Refused as refusal:
            if not is_node_error(refusal):
                raise
            return _respond(checks.unreadable(refusal.code))

    async def _answer(
        self,
        request: web.Request,
        caller: FhirRequester,
        hook_request: HookRequest,
        drafts: Sequence[dict[str, Any]],
        selected_references: set[str] | None,
    ) -> web.Response:
        try:
            requester = await self._as_user(request, caller, hook_request.context.user_id)
        except Refused as refusal:
            if refusal.code != DENIED:
                raise
            return _respond(
                checks.not_checked(refusal.entry.cause)
            )  # Many clients show nothing for an error.
        if requester is None:
            return _respond(checks.not_checked(_UNKNOWN_USER))
        patient = await self._charts.find(
            requester, hook_request.context.patient_id, hook_request.prefetched("Patient")
        )
        sent_resources = prefetch.sent_resources(hook_request, drafts)

        async def check(chart: ReadableChart, orders: Sequence[dict[str, Any]]) -> list[Card]:
            return await _check_request(
                chart, hook_request, sent_resources, orders, selected_references, requester.session.clock_ms
            )

        chart_or_cards: ReadableChart | list[Card] = checks.not_checked(checks.NO_ACCESS)
        if patient is not None:
            await self._require_subject(requester, patient, [*drafts, *sent_resources])
            chart_or_cards = await self._charts.open(requester, patient)
        if not isinstance(chart_or_cards, ReadableChart):
            cards = await check(await self._charts.empty(), drafts) if sent_resources else []
            alerts = [card for card in cards if card.kind not in ("no-alerts", "not-checked")]
            return _respond([*alerts, *chart_or_cards])
        patient = cast("bytes", patient)
        cards = await check(
            chart_or_cards, [await self._with_chart_ids(requester, draft) for draft in drafts]
        )
        if hook_request.hook == PATIENT_VIEW:
            fhir_url = addresses.base_of(request)
            cards += await self._application_cards(requester, patient, chart_or_cards, fhir_url)
        cards_json = await self._overrides.remember(
            requester, hook_request.context.user_id, patient, chart_or_cards, cards
        )
        return private_json_response({"cards": cards_json})

    async def _application_cards(
        self, requester: FhirRequester, patient: bytes, chart: ReadableChart, fhir_url: str
    ) -> list[Card]:
        cards: list[Card] = []
        try:
            async with asyncio.timeout(CARDS_TIMEOUT_S):
                person = await person_chart_of(self._services, requester, patient, chart, RESOURCE_TYPES)
                async for card in self._applications.patient_cards(person, fhir_url):
                    cards.append(card)
        except Exception as error:  # noqa: BLE001 - Neither an outage nor a bug here may hide the allergy alerts.
            _log.error("gateway.cards_failed", error=type(error).__name__)
            summary = "Not checked: adherence, risk models and other applications' rules"
            cards.append(Card("not-checked", "info", summary, ("Try again later.",), Rule("applications")))
        chart.declare(cards)
        return cards

    async def _feedback(self, request: web.Request) -> web.Response:
        """Record the overrides in a feedback request. All outcomes are validated before any is recorded."""
        caller = await self._authenticate(request)
        body, overrides = await read_value(request, Feedback), []
        for outcome in body.feedback:
            response, card = await self._overrides.find(caller, outcome)
            requester = await self._as_user(request, caller, response.user)
            is_same_practitioner = (
                requester is not None and requester.session.identity == response.practitioner
            )
            if (
                requester is None
                or not is_same_practitioner
                or requester.patient not in (None, response.patient)
            ):
                raise feedback.unknown_card(outcome)
            issue = feedback.detected_issue(response, card, outcome)
            request_facts.report(patients=[response.patient])
            if outcome.outcome == "overridden" and card.kind != "no-alerts":
                overrides.append((requester, card, issue))
        for requester, card, issue in overrides:
            if body.batched:
                await self._overrides.file(card, issue)
            else:
                await self._overrides.record(requester, addresses.base_of(request), card, issue)
        return private_json_response({"recorded": len(overrides)})

    async def _overdue(self, request: web.Request) -> web.Response:
        requester, list_type = await self._authenticate(request), request.match_info["kind"]
        require_scope(requester, "r", list_type)
        require_all_patients(requester, list_type)
        offset = request.query.get("offset", "0")
        if not (offset.isascii() and offset.isdecimal() and len(offset) < 10) or set(request.query) - {
            "offset"
        }:
            raise Refused("gateway.bad_request", "the only parameter is `offset`, which is a whole number")
        query, hospital, now_ms = self._services.database.query, self._hospital, requester.session.clock_ms
        patient_list = await query(self._lists.read, list_type, request.match_info["id"])
        if not (await self._charts.rules()).schedule:
            raise Refused("gateway.bad_request", "no schedule is loaded: see `consilium terminology load`")
        members = await query(named_members, patient_list, hospital.known_patients, hospital.systems, now_ms)
        hidden_patients = await self._services.gate.hidden_patients(requester, members)
        listed_accounts = await self._services.gate.one_per_patient(members.keys() - hidden_patients)
        patients = [patient for patient in members if patient in listed_accounts]
        declare(list_type)
        end, rows = int(offset) + PAGE_PATIENTS, []
        page = patients[int(offset) : end]
        for start in range(0, len(page), OPENED_AT_ONCE):
            batch = page[start : start + OPENED_AT_ONCE]
            rows += await asyncio.gather(
                *(self._overdue_row(requester, patient, members[patient]) for patient in batch)
            )
        next_link = {"next": f"{_url(request)}?offset={end}"} if end < len(patients) else {}
        notice = (
            "Members who are not known here, or who deny you access by name, are neither listed nor checked."
        )
        return private_json_response(
            {"total": len(patients), "notice": notice, "patients": rows, **next_link}
        )

    async def _overdue_row(self, requester: FhirRequester, patient: bytes, label: str) -> dict[str, Any]:
        chart_or_cards = await self._charts.open(requester.for_excerpt(*RESOURCE_TYPES), patient)
        cards = (
            await _run_check(chart_or_cards, checks.check_schedule)
            if isinstance(chart_or_cards, ReadableChart)
            else chart_or_cards
        )
        return {
            "patient": f"Patient/{patient.hex()}",
            "display": label,
            "cards": [card.to_json() for card in cards],
        }

    async def _authenticate(self, request: web.Request) -> FhirRequester:
        requester = await authenticate_request(request, _Tokens(self._tokens, self._clients, _url(request)))
        require_any_read_scope(requester)
        return requester

    async def _as_user(
        self, request: web.Request, caller: FhirRequester, user_id: str
    ) -> FhirRequester | None:
        """Return the requester whose permissions apply, and whom the access log names."""
        requester = await self._clients.for_user(caller, user_id) if self._clients else caller
        if requester is not None and requester is not caller:
            await self._services.gate.admit(requester, is_read=False)
            requester = await apply_roles(request, requester)
            request[ADMITTED] = requester
        return requester

    async def _require_subject(
        self, requester: FhirRequester, patient: bytes, resources: Sequence[Mapping[str, Any]]
    ) -> None:
        subjects = {
            values.text(subject.get("reference"))
            for resource in resources
            for subject in values.parts(resource.get("subject") or resource.get("patient"))
        }
        for reference in subjects:
            if reference.startswith("Patient/") and await self._charts.find(requester, reference, ()) not in (
                None,
                patient,
            ):
                raise Refused(
                    "gateway.bad_request",
                    "a draft order or a prefetched record is for another patient than context.patientId",
                )

    async def _with_chart_ids(self, requester: FhirRequester, order: dict[str, Any]) -> dict[str, Any]:
        """Translate the sender's `priorPrescription` id to the chart's id, so that the replaced prescription is not
        reported as a duplicate.
        """
        prior_prescription = next(iter(values.parts(order.get("priorPrescription"))), {})
        resource_type, _, identifier = values.text(prior_prescription.get("reference")).partition("/")
        if resource_type != "MedicationRequest" or not identifier.isascii():
            return order
        chart_id = await self._services.senders.chart_id(requester, resource_type, identifier)
        return {
            **order,
            "priorPrescription": {**prior_prescription, "reference": f"{resource_type}/{chart_id}"},
        }


async def _check_request(
    chart: ReadableChart,
    request: HookRequest,
    sent_resources: Sequence[dict[str, Any]],
    orders: Sequence[dict[str, Any]],
    selected_references: set[str] | None,
    now_ms: int,
) -> list[Card]:
    """Run a hook's rules on a chart and on the records that the caller has sent."""
    if request.prefetch:
        chart = await asyncio.to_thread(prefetch.with_prefetched, chart, request, sent_resources, now_ms)
    if request.hook == PATIENT_VIEW:
        return await _run_check(chart, checks.check_patient)
    context = [request.context.draft_orders or {}, *request.prefetched("Medication")]
    return await _run_check(
        chart, lambda records, gaps: checks.check_orders(records, orders, gaps, selected_references, context)
    )


async def _run_check(
    readable_chart: ReadableChart, check: Callable[[Chart, Sequence[str]], list[Card]]
) -> list[Card]:
    gaps = [
        checks.NO_SENSITIVE_RECORDS if gap == readable_chart.sensitive_gap else gap
        for gap in readable_chart.gaps
    ]
    try:
        cards = await asyncio.to_thread(check, readable_chart.chart, gaps)
    except Exception as error:  # noqa: BLE001 - Many clients show nothing for an error, which would look like no alert.
        _log.error("gateway.decision_support_failed", error=type(error).__name__)
        return checks.not_checked("The rules failed on this chart or order. Tell the gateway's operator.")
    readable_chart.declare(cards)
    return cards


def _respond(cards: Sequence[Card]) -> web.Response:
    return private_json_response({"cards": [card.to_json() for card in cards]})


def _url(request: web.Request) -> str:
    """Return the request's public URL, without its query."""
    return addresses.base_of(request).removesuffix(addresses.ROOT) + request.path.rstrip("/")
