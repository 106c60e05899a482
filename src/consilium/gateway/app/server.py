"""Assemble the FHIR endpoint's components and serve requests until stopped."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

import structlog
from aiohttp import web
from aiohttp.typedefs import Middleware

from consilium.appkit.policy.access import Assignment, configured_roles
from consilium.appkit.routes import Routes
from consilium.appkit.staff_actions import StaffActionsByApplication
from consilium.client.rpc import RpcClient
from consilium.client.rpc.quorum import Quorum
from consilium.client.rpc.tips import tip_of
from consilium.client.session import Session
from consilium.config.result_rules import result_rules_of
from consilium.database.jobs.status_reports import reporting_job
from consilium.database.leases import RENEW_EVERY_S
from consilium.database.registry import built_in_schemas
from consilium.gateway import us_core
from consilium.gateway.app.health import GatewayHealth
from consilium.gateway.app.recorder_supervisor import RecorderSupervisor
from consilium.gateway.app.running_jobs import run_beside, running_jobs
from consilium.gateway.app.stores import EndpointStores
from consilium.gateway.protocols.applications.categories import withheld_categories
from consilium.gateway.protocols.applications.context import ApplicationContext, Services
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.applications.wiring import ApplicationRoutes
from consilium.gateway.protocols.audit.feed import AuditFeed
from consilium.gateway.protocols.audit.routes import AuditLogRoutes
from consilium.gateway.protocols.bulk import wiring
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.cds.person_charts import PersonCharts
from consilium.gateway.protocols.cds.routes import DecisionSupport
from consilium.gateway.protocols.consent import routes as deciding
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.dicomweb.routes import DicomWeb
from consilium.gateway.protocols.ihe import cross_reference
from consilium.gateway.protocols.ihe.backfill import (
    DUPLICATES_INTERVAL_S,
    DUPLICATES_JOB,
    JOB as BACKFILL_JOB,
    IndexBackfill,
)
from consilium.gateway.protocols.ihe.wiring import ExchangeProfiles
from consilium.gateway.protocols.rest import metadata, reads
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.metrics import add_metrics
from consilium.gateway.protocols.rest.responses import SUBSET
from consilium.gateway.protocols.rest.route_options import ROUTE_OPTIONS
from consilium.gateway.protocols.rest.senders import SENDERS
from consilium.gateway.protocols.search import routes as searching
from consilium.gateway.protocols.search.projection import subset_for_read
from consilium.gateway.protocols.smart.patients import Patients, PatientSearch
from consilium.gateway.protocols.smart.routes.people import PATIENT_SEARCH
from consilium.gateway.protocols.smart.wiring import Smart
from consilium.gateway.protocols.subscriptions.routes import SERVED as SUBSCRIPTIONS
from consilium.gateway.protocols.subscriptions.wiring import Subscriptions
from consilium.gateway.protocols.writes import filed_entries, routes as writing, validate_routes
from consilium.gateway.protocols.writes.filed_policy import FiledEntryPolicy
from consilium.gateway.protocols.writes.stored_files import StoredFiles
from consilium.gateway.protocols.writes.uploads import UPLOADS, Uploads
from consilium.gateway.shared.categories.jobs import category_jobs
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import Charts
from consilium.gateway.shared.charts.foreign import ForeignCharts
from consilium.gateway.shared.charts.provenance import NO_INSTITUTIONS, Institutions
from consilium.gateway.shared.charts.watcher import RevocationWatcher
from consilium.gateway.shared.core.backlog_metrics import BacklogMetrics
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.settings import Settings
from consilium.gateway.shared.core.subscribers import Subscribers
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.files.wiring import CONTENT_READER, CONTENT_STORE, content_store
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.shared.gate.role_limits import RolePolicy
from consilium.gateway.shared.gate.served_ids import ServedIds
from consilium.gateway.shared.queued.access import QueuedAccess
from consilium.gateway.shared.queued.notices import QueuedNotices
from consilium.gateway.shared.queued.previews import Previews
from consilium.gateway.shared.state.corrected_deaths import corrected_deaths_job
from consilium.gateway.workflows.care_plans import apply_routes
from consilium.gateway.workflows.care_plans.wiring import CarePlans
from consilium.gateway.workflows.exchange.emergency_routes import EmergencyRoutes
from consilium.gateway.workflows.exchange.jobs import ExchangeJobs
from consilium.gateway.workflows.exchange.reception_routes import ReceptionRoutes
from consilium.gateway.workflows.exchange.review_routes import MatchRoutes
from consilium.gateway.workflows.exchange.staff_access import StaffAccess
from consilium.gateway.workflows.inbox.wiring import Inbox
from consilium.gateway.workflows.letters.wiring import Letters
from consilium.gateway.workflows.moves.routes import RecordMoves
from consilium.gateway.workflows.oversight.routes import BUILT_IN, with_built_in
from consilium.gateway.workflows.referrals.routes import SERVED as REFERRALS
from consilium.gateway.workflows.referrals.wiring import Referrals
from consilium.gateway.workflows.review.merge_routes import MergeRoutes
from consilium.gateway.workflows.review.routes import ReviewRoutes
from consilium.gateway.workflows.staff import (
    actions as desks,
    chart_status,
    codes,
    deaths,
    filing_choices,
    note_categories,
)
from consilium.gateway.workflows.staff.copy_progress import CopyProgress
from consilium.gateway.workflows.staff.launch_search import search_for_launch
from consilium.gateway.workflows.staff.patient_search import StaffPatientSearch
from consilium.gateway.workflows.staff.reasons import AccessReasons
from consilium.gateway.workflows.staff.routes import StaffWorkspace
from consilium.gateway.workflows.staff.search_status import SearchStatus
from consilium.ingest.classification.institution_table import network_table_of, table_of
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.pending_restrictions import queued_restrictions_job
from consilium.ingest.queue.api import IngestionQueue
from consilium.runtime.jobs import BackgroundJob, JobRunner, Periodic, Service
from consilium.runtime.net.outbound import DIRECT, Outbound

SWEEP_INTERVAL_S: Final = 1.0
"""The interval between evictions of expired charts."""
EXPIRY_INTERVAL_S: Final = 30.0
"""The interval between deletions of expired rows. No request sees such a row meanwhile."""
BACKFILL_INTERVAL_S: Final = 2.0
"""The pause before the backfill of the patient index starts, or resumes after an outage."""
SYNC_WAIT_S: Final = 5.0
"""How long start-up waits for a quorum to confirm that the node is in sync."""
SHUTDOWN_S: Final = 5.0
KEEPALIVE_S: Final = 60.0

SERVED: Final[Sequence[DeclaredCapabilities]] = (
    reads.SERVED,
    searching.SERVED,
    writing.SERVED,
    validate_routes.SERVED,
    apply_routes.SERVED,
    us_core.SERVED,
    deciding.SERVED,
    *wiring.SERVED,
    cross_reference.SERVED,
    SUBSCRIPTIONS,
    REFERRALS,
)
"""The capabilities that the components declare."""

_log = structlog.get_logger("gateway")


class HttpListenerPort(Protocol):
    """The endpoint's HTTP listener, implemented by `runtime.net.http_listener`."""

    def open(self) -> None:
        """Start accepting connections."""

    async def close(self) -> None:
        """Stop accepting connections."""

    def record_request(self, protocol: object) -> None:
        """Mark a connection as active. Idle connections are dropped first."""


@dataclass(frozen=True, slots=True)
class InstitutionContext:
    """The institution's resources that the endpoint uses.

    Attributes:
        session: The institution's session, with its own node's token.
        custodians: The custodians that the operator configured, if any.
        url: The endpoint's base URL, ending in `/fhir`.
        ingestion_queue: The ingestion pipeline.
        folder: The node's folder.
        desks: The applications' staff action handlers.
        audit: The audit feed, if one is configured.
        recorder: The supervisor of the recorder process, if there is one.
        applications: The applications' HTTP routes.
        portal_url: The URL of the patients' portal, if it is known.
        outbound: The proxy and certificate authority of webhook requests.
        is_strict: Whether strict mode is on.
    """

    session: Session
    custodians: Sequence[RpcClient]
    url: str
    ingestion_queue: IngestionQueue
    folder: Path
    desks: StaffActionsByApplication
    audit: AuditFeed | None = None
    recorder: RecorderSupervisor | None = None
    applications: Mapping[str, Routes] = field(default_factory=dict)
    portal_url: str = ""
    outbound: Outbound = DIRECT
    is_strict: bool = False


def routes_of(
    token_resolver: TokenResolver,
    charts: Charts,
    health: Callable[[], Awaitable[dict[str, Any]]],
    *parts: Iterable[web.RouteDef],
    capabilities: Sequence[DeclaredCapabilities] = SERVED,
    institutions: Institutions = NO_INSTITUTIONS,
    applications: metadata.Applications | None = None,
) -> list[web.RouteDef]:
    """Return all routes. The first match wins, so the routes for any resource type come last."""
    routes = [
        *(route for part in parts for route in part),
        *searching.routes(token_resolver, charts, institutions=institutions),
        *reads.routes(token_resolver, charts, institutions),
        *validate_routes.routes(token_resolver),
    ]
    return [*metadata.routes(capabilities, routes, health, applications), *routes]


async def serve(
    settings: Settings,
    context: InstitutionContext,
    hospital: Hospital,
    token_resolver: TokenResolver,
    subscribers: Subscribers,
    smart: Smart | None,
    make_listener: Callable[[web.Server], HttpListenerPort],
    stop: asyncio.Event,
    on_listening: Callable[[], None],
    process_jobs: Sequence[BackgroundJob] = (),
    *,
    routing: Middleware | None = None,
    runs_jobs: bool = True,
) -> None:
    """Serve until `stop` is set, and call `on_listening` once requests are accepted.

    A gateway with several workers passes each its `routing`, and only some of them run the jobs that no request needs.

    `process_jobs` run beside the endpoint's own jobs. If a critical job fails, the endpoint stops and re-raises its
    exception. Raises OSError if the port is in use.
    """
    endpoint = _Endpoint(settings, context, hospital, token_resolver, smart, JobRunner(process_jobs))
    await endpoint.build_access()
    await endpoint.build_protocols(subscribers)
    await endpoint.build_workflows()
    listeners: list[HttpListenerPort] = []

    def mark_active(protocol: object) -> None:
        for listener in listeners:
            listener.record_request(protocol)

    app = await endpoint.application(mark_active, routing)
    await endpoint.declare_jobs(runs_jobs=runs_jobs)
    runner = web.AppRunner(app, access_log=None, keepalive_timeout=KEEPALIVE_S, shutdown_timeout=SHUTDOWN_S)
    await runner.setup()
    async with contextlib.AsyncExitStack() as stack:
        for close in (
            endpoint.foreign_charts.close,
            endpoint.stores.bulk.exports.close,
            endpoint.health.close,
            endpoint.subscriptions.close_webhooks,
        ):
            stack.push_async_callback(close)
        # The jobs outlive the last requests, which may wait for their writes to be recorded.
        jobs_task = await stack.enter_async_context(running_jobs(endpoint.job_runner))
        stack.push_async_callback(runner.cleanup)
        stack.push_async_callback(endpoint.subscriptions.close_websockets)
        if runner.server is None:
            raise RuntimeError("aiohttp did not create a server")
        listeners.append(make_listener(runner.server))
        stack.push_async_callback(listeners[0].close)
        # Without the network, the endpoint still serves the institution's own records.
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(endpoint.revocation_watcher.ready.wait(), SYNC_WAIT_S)
        listeners[0].open()
        _log.info("gateway.listening", url=context.url)
        on_listening()
        await run_beside(jobs_task, stop.wait())


class _Endpoint:
    """The endpoint's components. `serve` calls the methods in order, because each uses what the earlier ones built."""

    def __init__(
        self,
        settings: Settings,
        context: InstitutionContext,
        hospital: Hospital,
        token_resolver: TokenResolver,
        smart: Smart | None,
        job_runner: JobRunner,
    ) -> None:
        self.settings, self.context, self.hospital = settings, context, hospital
        self.token_resolver, self.smart, self.job_runner = token_resolver, smart, job_runner
        self.is_remote = hospital.database.config is not None and hospital.database.config.node.is_remote
        self.clock_ms: Callable[[], int] = lambda: context.session.clock_ms

    async def build_access(self) -> None:
        """Build the open charts, the gate, the stores and the services that all routes share."""
        session, context, hospital = self.context.session, self.context, self.hospital
        settings, smart, clock_ms = self.settings, self.smart, self.clock_ms
        self.quorum = Quorum(partial(tip_of, session.rpc))
        served_ids = await asyncio.to_thread(ServedIds, hospital.database)
        self.foreign_charts = ForeignCharts(session, clock_ms, served_ids)
        self.journal = await asyncio.to_thread(IntakeJournal, hospital.database)
        limits, reasons = await asyncio.to_thread(LedgerLimits, session, hospital.database), None
        if context.is_strict or settings.require_reason:
            reasons = await asyncio.to_thread(
                AccessReasons, session, hospital.database, limits.linked_accounts
            )
        self.charts = charts = OpenCharts(
            context.custodians,
            memory_bytes_max=settings.memory_bytes,
            clock_ms=clock_ms,
            foreign=self.foreign_charts,
            fingerprints_of=lambda patient, bundle_ids: hospital.database.query(
                self.journal.recorded_by_bundle, patient, bundle_ids
            ),
            require_reason=None if reasons is None else reasons.require,
        )
        database, self.accountings = hospital.database, AccountingCache(served_ids=served_ids)
        roles = await asyncio.to_thread(StaffRoles, database)

        async def assignment_of(practitioner: bytes) -> Assignment:
            return await database.query_shared(roles.assignment, practitioner)

        policy = RolePolicy(
            assignment_of,
            settings.deny_unassigned,
            configured_roles(settings.reviewers, settings.privacy_officers),
        )
        self.gate = gate = Gate(
            limits, settings.reads_per_minute, charts.close_of, charts.is_permitted_abroad, policy, reasons
        )
        gate.served_ids = served_ids
        self.stores = stores = await asyncio.to_thread(
            EndpointStores,
            hospital,
            session,
            context.ingestion_queue,
            charts,
            self.accountings,
            gate,
            clock_ms,
        )
        exports = stores.bulk.exports
        charts.listeners += [exports, self.accountings, limits]
        self.content_reader = ContentReader(session.identity, context.custodians, charts, self.foreign_charts)
        charts.on_link = limits.add_link
        self.exchange = exchange = await asyncio.to_thread(
            ExchangeProfiles, stores.senders, stores.writer, gate, hospital.systems
        )
        self.trail = context.audit.trail if context.audit else None
        patients = Patients(session, hospital.database, hospital.known_patients, hospital.systems)
        self.backfill = IndexBackfill(exchange.journal, session)
        self.services = Services(
            session,
            database,
            context.folder,
            gate,
            patients,
            exchange.directory,
            stores.senders,
            exchange.writer,
            hospital.names,
            context.portal_url,
            smart.patient_logins if smart else None,
            smart.staff if smart else None,
            backfill=self.backfill,
        )
        self.services = replace(self.services, read_person=PersonCharts(self.services, charts).read)
        self.previews = await asyncio.to_thread(_show_unrecorded, self.services, exchange.journal)

    async def build_protocols(self, subscribers: Subscribers) -> None:
        """Build the applications' routes, decision support, subscriptions, imaging and the other protocols."""
        session, database, smart = self.context.session, self.hospital.database, self.smart
        context, charts, services = self.context, self.charts, self.services
        self.applications = await asyncio.to_thread(
            ApplicationRoutes, with_built_in(context.applications), services, self.token_resolver, BUILT_IN
        )
        self.decision_support = await asyncio.to_thread(
            DecisionSupport,
            services,
            charts,
            self.stores.bulk.lists,
            self.hospital,
            self.token_resolver,
            smart.cds_clients if smart else None,
            self.applications,
        )
        self.care_plans = await asyncio.to_thread(CarePlans, services, charts, self.token_resolver)
        self.subscriptions = await asyncio.to_thread(
            Subscriptions,
            database,
            session.rpc,
            self.token_resolver,
            subscribers,
            charts,
            self.accountings,
            self.stores.proposals,
            self.clock_ms,
            base=context.url,
            networks=self.settings.hook_networks,
            is_tried=smart is None,
            outbound=context.outbound,
            audit=self.trail,
            gate=self.gate,
            feeds={
                name: application_routes.tasks
                for name, application_routes in context.applications.items()
                if application_routes.tasks
            },
            permissions=self.applications.permissions_of,
            known_patients=self.hospital.known_patients,
            systems=self.hospital.systems,
        )
        self.audit_log = await asyncio.to_thread(
            AuditLogRoutes,
            database,
            self.token_resolver,
            self.stores.cursors,
            self.settings.privacy_officers,
            self.settings.audit_log_days,
            self.settings.audit_log,
        )
        self.health = GatewayHealth(
            session.rpc,
            charts,
            database,
            await asyncio.to_thread(built_in_schemas),
            context.recorder,
            jobs=self.job_runner,
        )
        self.patient_search = StaffPatientSearch(self.exchange.directory, self.backfill, self.gate, session)
        self.contents = content_store(session, database, context.folder)
        self.dicomweb = await asyncio.to_thread(
            DicomWeb,
            services,
            self.token_resolver,
            smart,
            charts,
            self.contents,
            self.content_reader,
            self.settings.viewer_url,
        )

    async def build_workflows(self) -> None:
        """Build the staff's workflows. Most of them need a login, and so exist only with a SMART server."""
        session, database, smart = self.context.session, self.hospital.database, self.smart
        context, gate, trail = self.context, self.gate, self.trail
        self.review: ReviewRoutes | None = None
        if smart is not None:
            self.review = await asyncio.to_thread(
                ReviewRoutes,
                smart.at_portal,
                self.settings.reviewers,
                session,
                database,
                context.ingestion_queue,
                trail,
                self.applications.permissions_of,
            )
        self.merges: MergeRoutes | None = None
        if smart is not None:
            self.merges = await asyncio.to_thread(
                MergeRoutes, smart.at_portal, self.exchange.directory, gate, session, trail
            )
        self.inbox: Inbox | None = None
        if smart is not None:
            self.inbox = await asyncio.to_thread(
                Inbox,
                self.services,
                smart,
                context.custodians,
                self.applications.pending_work,
                trail,
                self.settings.escalation_minutes,
                self.quorum,
            )
        self.referrals = await asyncio.to_thread(Referrals, self.services, self.journal, context.custodians)
        self.restrictions_job = await asyncio.to_thread(queued_restrictions_job, session, database)
        self.exchange_jobs = await asyncio.to_thread(ExchangeJobs, session, database, self.hospital.names)
        self.search_status, self.sharing_routes = (
            SearchStatus(session, database, self.hospital.names),
            list[web.RouteDef](),
        )
        staff_access = None
        if smart is not None:
            staff_access = StaffAccess(smart.at_portal, self.exchange.directory, gate, trail)
            reception = await asyncio.to_thread(ReceptionRoutes, staff_access, session, self.search_status)
            self.sharing_routes = [
                *reception.routes(),
                *MatchRoutes(staff_access, session, self.search_status).routes(),
            ]
            emergencies = await asyncio.to_thread(
                EmergencyRoutes, staff_access, session, self.search_status, self.exchange_jobs.worker
            )
            gate.emergency_accounts = emergencies.charts.other_accounts
            self.sharing_routes += emergencies.routes()
        self.letters = await asyncio.to_thread(
            Letters, self.services, self.journal, context.custodians, staff_access
        )
        self.copy_progress = await asyncio.to_thread(CopyProgress, database)

    def _routes(self) -> list[web.RouteDef]:
        """Collect all components' routes."""
        session, database, smart = self.context.session, self.hospital.database, self.smart
        token_resolver, stores, exchange = self.token_resolver, self.stores, self.exchange
        workspace = (
            StaffWorkspace(smart.at_portal, session, database, smart.staff.everybody).routes()
            if smart
            else ()
        )
        routes = routes_of(
            token_resolver,
            stores.charts,
            self.health.report,
            smart.routes if smart else (),
            self.subscriptions.routes,
            self.audit_log.routes(
                deciding.routes(
                    token_resolver,
                    stores.proposals,
                    stores.writer,
                    self.accountings,
                    stores.shared_accountings,
                )
            ),
            workspace,
            desks.routes(
                smart.at_portal,
                session,
                self.context.folder,
                self.context.desks,
                database,
                self.applications.permissions_of,
                self.applications.withheld_categories,
                self.services.institution_chart,
            )
            if smart
            else (),
            self.review.routes() if self.review else (),
            self.merges.routes() if self.merges else (),
            self.sharing_routes,
            self.letters.routes,
            self.copy_progress.routes(smart.at_portal) if smart else (),
            self.inbox.routes if self.inbox else (),
            self.referrals.routes(token_resolver, smart.at_portal if smart else None),
            chart_status.ChartStatus(
                smart.at_portal,
                self.charts,
                stores.shared_charts,
                stores.bulk.tables,
                network_table_of(database.config),
                self.search_status,
                result_rules_of(database.config),
            ).routes()
            if smart
            else (),
            note_categories.routes(smart.at_portal, network_table_of(database.config)) if smart else (),
            codes.routes(smart.at_portal, stores.bulk.tables) if smart else (),
            self.patient_search.routes(smart.at_portal) if smart else (),
            RecordMoves(exchange, stores.senders.writes, session).routes(smart.at_portal) if smart else (),
            deaths.routes(smart.at_portal, session) if smart else (),
            filing_choices.routes(smart.at_portal, session, database) if smart else (),
            exchange.routes(token_resolver),
            stores.bulk.routes(token_resolver, stores.charts, exchange.directory.describe),
            self.decision_support.routes(),
            self.care_plans.routes,
            self.dicomweb.routes,
            self.applications.routes,
            writing.routes(token_resolver, stores.senders, self.care_plans.writer),
            capabilities=[*SERVED, smart.served] if smart else SERVED,
            institutions=Institutions(self.hospital.names, session.identity),
            applications=self.applications,
        )
        if self.is_remote:  # A remote member could queue a write to a chart, but never record it.
            kept_routes = [*self.applications.routes, *workspace, *(smart.routes if smart else ())]
            routes = [route for route in routes if route.method == "GET" or route in kept_routes]
        return routes

    async def application(
        self, mark_active: Callable[[object], None], routing: Middleware | None
    ) -> web.Application:
        """Build the HTTP application, with the components that its handlers look up."""
        session, database, context = self.context.session, self.hospital.database, self.context
        stores, exports, contents = self.stores, self.stores.bulk.exports, self.contents
        app = application(
            self._routes(),
            base=context.url,
            origins=self.settings.origins,
            is_registered_origin=self.smart.clients.allows_origin if self.smart else None,
            on_request=mark_active,
            routing=routing,
            audit=context.audit.middleware if context.audit else None,
            gate=self.gate,
            quorum=self.quorum,
        )
        app[searching.CURSORS] = stores.cursors
        app[ROUTE_OPTIONS] = {**self.applications.options, **self.dicomweb.options}
        app[SUBSET] = subset_for_read
        app[searching.PATIENT_FINDER] = self.exchange.search
        launch_search: PatientSearch = partial(search_for_launch, self.patient_search, self.gate)
        app[PATIENT_SEARCH] = launch_search
        app[CONTENT_STORE] = contents
        app[CONTENT_READER] = stores.senders.writes.content_reader = exports.content_reader = (
            self.content_reader
        )
        upload_classifier = await asyncio.to_thread(
            lambda: ImportClassifier(session, self.journal, table_of(database.config))
        )
        stores.writer.stored_files = StoredFiles(
            session, contents, self.journal, upload_classifier, self.copy_progress.run
        )
        app[UPLOADS] = Uploads(contents, stores.writer, stores.writer.stored_files)
        app[SENDERS] = stores.senders
        registries = [self.decision_support.metrics, *([context.audit.metrics] if context.audit else [])]
        add_metrics(app, self.health.report, BacklogMetrics(database), *registries)
        return app

    async def declare_jobs(self, *, runs_jobs: bool) -> None:
        """Declare the jobs that requests need, and with `runs_jobs` also the others."""
        session, database, stores = self.context.session, self.hospital.database, self.stores
        exports, inbox = self.stores.bulk.exports, self.inbox
        release_filed = partial(stores.senders.writes.filed_entries.release_due, self.settings.filing_delay_s)
        self.revocation_watcher = RevocationWatcher(session.rpc, session.chain_id, self.charts)
        self.job_runner.add(
            Service("charts.revocations", self.revocation_watcher.run, is_critical=True),
            Periodic("charts.expiry", SWEEP_INTERVAL_S, partial(_sweep, self.charts), is_critical=True),
            reporting_job(database, self.job_runner, process="gateway"),
            *(self.smart.jobs if self.smart else ()),
            *self.subscriptions.jobs(),
            Periodic(BACKFILL_JOB, BACKFILL_INTERVAL_S, self.backfill.run),
            Periodic("exports.expiry", SWEEP_INTERVAL_S, exports.sweep),
            Periodic("exports.leases", RENEW_EVERY_S, exports.renew),
            Periodic("stores.expiry", EXPIRY_INTERVAL_S, stores.sweep),
            Periodic("images.cache", SWEEP_INTERVAL_S, self.dicomweb.sweep),
        )
        if runs_jobs:
            self.job_runner.add(
                Periodic("audit.retention", EXPIRY_INTERVAL_S, self.audit_log.sweep),
                *self.applications.jobs(self.context.url),
            )
        if runs_jobs and not self.is_remote:
            self.job_runner.add(
                Periodic(filed_entries.JOB, filed_entries.POLL_INTERVAL_S, release_filed),
                *self.care_plans.jobs,
                Periodic(DUPLICATES_JOB, DUPLICATES_INTERVAL_S, self.backfill.find_duplicates),
                self.dicomweb.recording_job(),
                *self.referrals.jobs(),
                *self.letters.jobs(),
                *self.exchange_jobs.jobs(),
                self.restrictions_job,
                *await asyncio.to_thread(category_jobs, session, self.journal, self.contents),
                corrected_deaths_job(session, self.journal),
                *(inbox.jobs() if inbox else ()),
                QueuedNotices(
                    session, self.journal, self.previews, self.quorum, inbox.wake if inbox else None
                ).job,
            )


def _show_unrecorded(services: Services, journal: IntakeJournal) -> Previews:
    """Let staff see the filed and the queued entries. This blocks."""
    context = ApplicationContext(services, "", fhir_url="", settings=None, state={})
    denied_categories = partial(withheld_categories, context, services.gate, resource_type=None)
    classifier = ImportClassifier(services.session, journal, table_of(services.database.config))
    writes, previews = services.senders.writes, Previews(services.session, journal)
    writes.filed_policy = FiledEntryPolicy(classifier, denied_categories)
    writes.queued = QueuedAccess(previews, services.database, denied_categories)
    return previews


async def _sweep(charts: OpenCharts) -> None:
    charts.close_ended()
