"""Mount the applications' routes in the gateway.

GET /apps/permissions     the requester's roles and permissions
GET /apps/openapi.json    the OpenAPI description of the routes that are not FHIR operations
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

from aiohttp import hdrs, web

from consilium.appkit.person_chart import PersonChart
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.routes import PUBLIC, FhirOperation, Job, Routes, operation_class_of
from consilium.appkit.task_feed import PendingWork
from consilium.client.certified_state import CertifiedState
from consilium.contracts.network import rules
from consilium.formats.decision_support import Card
from consilium.gateway.protocols.applications import access, openapi
from consilium.gateway.protocols.applications.categories import withheld_categories
from consilium.gateway.protocols.applications.context import APPS, ApplicationContext, Services
from consilium.gateway.protocols.applications.idempotency import IdempotentRequests
from consilium.gateway.protocols.applications.roles import StaffRoles, declared_roles
from consilium.gateway.protocols.applications.serving import RouteHandler, Shared
from consilium.gateway.protocols.applications.settings import ApplicationSettings
from consilium.gateway.protocols.rest.addresses import ID, ROOT, base_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.route_options import RouteOptions
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import BackgroundJob, Periodic

EXPIRY_INTERVAL_S: Final = 30.0
RULES_FRESH_S: Final = 2.0
IDLE_ROUND_S: Final = 9.0
"""How long a job without work pauses at least. Its next round ends that pause."""
RULES_TIMEOUT_S: Final = 3.0
TIMEOUT_MARGIN_S: Final = 5.0
"""The server's timeout exceeds a route's by this much, so that the route times out first and renders the error."""


class ApplicationRoutes:
    """The routes of all installed applications. The constructor blocks, and raises Refused `config.*`, `database.*`.

    The applications named in `built_in` have no contract, so they run on every network.

    Attributes:
        routes: Register them before the routes for any resource type.
        options: What the middleware must know about each handler.
        capabilities: Each application's FHIR operations.
    """

    def __init__(
        self,
        applications: Mapping[str, Routes],
        services: Services,
        tokens: TokenResolver,
        built_in: Collection[str] = (),
    ) -> None:
        self._applications = applications
        self._built_in = frozenset(built_in)
        self._session = services.session
        self._running: frozenset[str] | None = None
        self._last_check_s = 0.0
        self._checked_tip_ms = 0
        self._next_idle_round_s: dict[tuple[str, str], float] = {}
        self._shared = Shared(
            services,
            tokens,
            StaffRoles(services.database),
            ApplicationSettings(services.folder, applications),
            IdempotentRequests(services.database),
            self._require_running,
            {name: {} for name in applications},
        )
        self.capabilities = {
            name: _capabilities(name, application_routes) for name, application_routes in applications.items()
        }
        self.options: dict[object, RouteOptions] = {}
        self.routes = [
            web.get(f"{APPS}/permissions", self._permissions),
            web.get(f"{APPS}/openapi.json", self._openapi),
        ]
        for application_name, application_routes in applications.items():
            self._mount(application_name, application_routes)

    async def running(self) -> frozenset[str]:
        """Return the installed applications that the network runs, or the last known ones if the node is down."""
        if self._running is None or monotonic_s() - self._last_check_s > RULES_FRESH_S:
            self._last_check_s = monotonic_s()
            try:
                async with asyncio.timeout(RULES_TIMEOUT_S):
                    at_ms = await self._session.tip_ms()
                    if self._running is not None and at_ms == self._checked_tip_ms:
                        return self._running  # Only a new block can change the rules.
                    rules_in_force = await CertifiedState(self._session.rpc).judge(
                        lambda state: rules.in_force(state, at_ms)
                    )
            except Refused, TimeoutError:
                return self._running or frozenset()
            self._checked_tip_ms = at_ms
            self._running = self._built_in | {
                rule.name for rule in rules_in_force if rule.name in self._applications
            }
        return self._running

    async def permissions_of(self, requester: FhirRequester, application: str) -> frozenset[str]:
        """Return a requester's permissions in an application."""
        if application not in self._applications:
            return frozenset()
        roles = await self._shared.roles_of(requester)
        return access.permissions(requester, roles, application, self._applications[application])

    async def withheld_categories(
        self,
        requester: FhirRequester,
        application: str,
        patients: Collection[bytes],
        resource_type: str | None,
    ) -> dict[bytes, frozenset[int]]:
        """Return the sensitivity categories that a staff action withholds, for each patient who has any."""
        services = self._shared.services
        context = ApplicationContext(services, application, fhir_url="", settings=None, state={})
        return await withheld_categories(context, services.gate, requester, patients, resource_type)

    async def patient_cards(self, person: PersonChart, fhir_url: str) -> AsyncIterator[Card]:
        """Yield the running applications' cards for the decision support hook `patient-view`."""
        running_applications = await self.running()
        for name, application_routes in self._applications.items():
            if application_routes.cards is not None and name in running_applications:
                for card in await application_routes.cards(await self._context(name, fhir_url), person):
                    yield card

    async def pending_work(
        self, requester: FhirRequester, fhir_url: str
    ) -> list[tuple[str, str, PendingWork]]:
        """Return the running applications' work that a person may see, each with its application and its kind."""
        running_applications, entries = await self.running(), list[tuple[str, str, PendingWork]]()
        for name, application_routes in self._applications.items():
            feed = application_routes.inbox
            if (
                feed
                and name in running_applications
                and feed.permission in await self.permissions_of(requester, name)
            ):
                pending = await feed.pending(await self._context(name, fhir_url), requester.session.identity)
                withheld = await self.withheld_categories(
                    requester, name, {work.patient for work in pending}, None
                )
                entries += [(name, feed.kind, work) for work in pending if work.patient not in withheld]
        return entries

    async def _context(self, application: str, fhir_url: str) -> ApplicationContext:
        shared = self._shared
        settings = self._applications[application].settings and await asyncio.to_thread(
            shared.settings.of, application
        )
        return ApplicationContext(
            shared.services, application, fhir_url, settings, shared.states[application]
        )

    def jobs(self, fhir_url: str) -> list[BackgroundJob]:
        """Return the applications' background jobs, each called `APPLICATION.JOB`, and the sweep of expired keys."""
        jobs: list[BackgroundJob] = [
            Periodic(f"{name}.{job.name}", job.interval_s, partial(self._run_job, name, job, fhir_url))
            for name, application_routes in self._applications.items()
            for job in application_routes.jobs
        ]
        return [*jobs, Periodic("gateway.idempotency_keys", EXPIRY_INTERVAL_S, self.sweep)]

    async def _run_job(self, application: str, job: Job, fhir_url: str) -> None:
        started_s, database = monotonic_s(), self._shared.services.database

        def has_work() -> bool:
            with database.read() as transaction:
                return job.has_work is None or bool(job.has_work(transaction, self._session.clock_ms))

        is_recent = started_s < self._next_idle_round_s.get((application, job.name), 0.0)
        if is_recent and job.has_work is not None and not await database.query_grouped(has_work):
            return
        if application not in await self._require_running():
            return
        context = await self._context(application, fhir_url)
        async with AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(
                    context.database.exclusive(f"job-{application}-{job.name}", 0)
                )
            except Refused as refusal:
                if refusal.code == "database.locked":  # Another gateway is running the job.
                    return
                raise
            await job.run(context)
        self._next_idle_round_s[application, job.name] = started_s + IDLE_ROUND_S

    async def sweep(self) -> None:
        """Delete the expired idempotency keys."""
        await self._shared.services.database.run(self._shared.requests.sweep)

    async def _require_running(self) -> frozenset[str]:
        running_applications = await self.running()
        if self._running is None:
            raise Refused(
                "gateway.unreachable", "the node has not yet reported which applications the network runs"
            )
        return running_applications

    def _mount(self, application: str, application_routes: Routes) -> None:
        for route in application_routes.routes:
            handler = RouteHandler(self._shared, application, application_routes, route).handle
            self.options[handler] = RouteOptions(
                timeout_s=route.timeout_s + TIMEOUT_MARGIN_S,
                allows_any_origin=route.permission == PUBLIC,
                allows_patient_apps=isinstance(route, FhirOperation) and route.patient_tokens,
                application=application,
                operation_class=operation_class_of(route),
            )
            if isinstance(route, FhirOperation):
                path = f"{ROOT}/{route.path.replace('{id}', ID)}"
                methods = [hdrs.METH_POST, *([hdrs.METH_GET] if route.is_read else [])]
            else:
                path, methods = f"{APPS}/{application}/{route.path}", [route.method]
            self.routes += [web.route(method, path, handler) for method in methods]

    async def _permissions(self, request: web.Request) -> web.Response:
        requester = await authenticate_request(request, self._shared.tokens)
        roles = await self._shared.roles_of(requester)
        running_applications = {name: self._applications[name] for name in await self._require_running()}
        permissions = [
            f"{application}.{name}"
            for application, application_routes in running_applications.items()
            for name in access.permissions(requester, roles, application, application_routes)
        ]
        known_roles = declared_roles(running_applications)
        return private_json_response(
            {
                "roles": [role for role in roles if role in known_roles],
                "permissions": sorted(permissions),
                "treats_patients": requester.access.for_purpose("TREAT").allows(
                    OperationClass.READ, "Condition"
                ),
            }
        )

    async def _openapi(self, request: web.Request) -> web.Response:
        running_applications = {
            name: self._applications[name] for name in sorted(await self._require_running())
        }
        origin = base_of(request).removesuffix(ROOT)
        return private_json_response(await asyncio.to_thread(openapi.describe, running_applications, origin))


def _capabilities(application: str, application_routes: Routes) -> DeclaredCapabilities:
    operations: dict[str, dict[str, str]] = {}
    for route in application_routes.routes:
        if isinstance(route, FhirOperation):
            target, _, name = route.path.rpartition("$")
            resource_type = target.partition("/")[0]
            default_definition = f"urn:consilium:operation:{application}:{resource_type or 'system'}-{name}"
            operations.setdefault(resource_type, {})[name] = route.definition or default_definition
    return DeclaredCapabilities(operations=operations)
