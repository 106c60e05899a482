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
        *validate_routes.routes(token_resolver),
        *searching.routes(token_resolver, charts, institutions=institutions),
        *reads.routes(token_resolver, charts, institutions),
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
    session, job_runner = context.session, JobRunner(process_jobs)

    def clock_ms() -> int:
        return session.clock_ms

    quorum = Quorum(partial(tip_of, session.rpc))
    served_ids = await asyncio.to_thread(ServedIds, hospital.database)
    foreign_charts = ForeignCharts(session, clock_ms, served_ids)
    journal = await asyncio.to_thread(IntakeJournal, hospital.database)
    limits, reasons = await asyncio.to_thread(LedgerLimits, session, hospital.database), None
    if context.is_strict or settings.require_reason:
        reasons = await asyncio.to_thread(AccessReasons, session, hospital.database, limits.linked_accounts)
    charts = OpenCharts(
        context.custodians,
        memory_bytes_max=settings.memory_bytes,
        clock_ms=clock_ms,
        foreign=foreign_charts,
        fingerprints_of=lambda patient, bundle_ids: hospital.database.query(
            journal.recorded_by_bundle, patient, bundle_ids
        ),
        require_reason=None if reasons is None else reasons.require,
    )
    database, accountings = hospital.database, AccountingCache(served_ids=served_ids)
    roles = await asyncio.to_thread(StaffRoles, database)

    async def assignment_of(practitioner: bytes) -> Assignment:
        return await database.query_shared(roles.assignment, practitioner)

    policy = RolePolicy(
        assignment_of,
        settings.deny_unassigned,
        configured_roles(settings.reviewers, settings.privacy_officers),
    )
    gate = Gate(
        limits, settings.reads_per_minute, charts.close_of, charts.is_permitted_abroad, policy, reasons
    )
    gate.served_ids = served_ids
    stores = await asyncio.to_thread(
        EndpointStores, hospital, session, context.ingestion_queue, charts, accountings, gate, clock_ms
    )
    exports = stores.bulk.exports
    charts.listeners += [exports, accountings, limits]
    content_reader = ContentReader(session.identity, context.custodians, charts, foreign_charts)
    charts.on_link = limits.add_link
    exchange = await asyncio.to_thread(
        ExchangeProfiles, stores.senders, stores.writer, gate, hospital.systems
    )
    trail = context.audit.trail if context.audit else None
    patients = Patients(session, hospital.database, hospital.known_patients, hospital.systems)
    backfill = IndexBackfill(exchange.journal, session)
    services = Services(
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
        backfill=backfill,
    )
    services = replace(services, read_person=PersonCharts(services, charts).read)
    previews = await asyncio.to_thread(_show_unrecorded, services, exchange.journal)
    release_filed = partial(stores.senders.writes.filed_entries.release_due, settings.filing_delay_s)
    applications = await asyncio.to_thread(
        ApplicationRoutes, with_built_in(context.applications), services, token_resolver, BUILT_IN
    )
    decision_support = await asyncio.to_thread(
        DecisionSupport,
        services,
        charts,
        stores.bulk.lists,
        hospital,
        token_resolver,
        smart.cds_clients if smart else None,
        applications,
    )
    care_plans = await asyncio.to_thread(CarePlans, services, charts, token_resolver)
    subscriptions = await asyncio.to_thread(
        Subscriptions,
        database,
        session.rpc,
        token_resolver,
        subscribers,
        charts,
        accountings,
        stores.proposals,
        clock_ms,
        base=context.url,
        networks=settings.hook_networks,
        is_tried=smart is None,
        outbound=context.outbound,
        audit=trail,
        gate=gate,
        feeds={
            name: application_routes.tasks
            for name, application_routes in context.applications.items()
            if application_routes.tasks
        },
        permissions=applications.permissions_of,
        known_patients=hospital.known_patients,
        systems=hospital.systems,
    )
    review = None
    if smart is not None:
        review = await asyncio.to_thread(
            ReviewRoutes,
            smart.at_portal,
            settings.reviewers,
            session,
            database,
            context.ingestion_queue,
            trail,
            applications.permissions_of,
        )
    merges = None
    if smart is not None:
        merges = await asyncio.to_thread(
            MergeRoutes, smart.at_portal, exchange.directory, gate, session, trail
        )
    inbox = None
    if smart is not None:
        inbox = await asyncio.to_thread(
            Inbox,
            services,
            smart,
            context.custodians,
            applications.pending_work,
            trail,
            settings.escalation_minutes,
            quorum,
        )
    referrals = await asyncio.to_thread(Referrals, services, journal, context.custodians)
    restrictions_job = await asyncio.to_thread(queued_restrictions_job, session, database)
    exchange_jobs = await asyncio.to_thread(ExchangeJobs, session, database, hospital.names)
    search_status, sharing_routes = SearchStatus(session, database, hospital.names), list[web.RouteDef]()
    staff_access = None
    if smart is not None:
        staff_access = StaffAccess(smart.at_portal, exchange.directory, gate, trail)
        reception = await asyncio.to_thread(ReceptionRoutes, staff_access, session, search_status)
        sharing_routes = [*reception.routes(), *MatchRoutes(staff_access, session, search_status).routes()]
        emergencies = await asyncio.to_thread(
            EmergencyRoutes, staff_access, session, search_status, exchange_jobs.worker
        )
        gate.emergency_accounts = emergencies.charts.other_accounts
        sharing_routes += emergencies.routes()
    letters = await asyncio.to_thread(Letters, services, journal, context.custodians, staff_access)
    copy_progress = await asyncio.to_thread(CopyProgress, database)
    audit_log = await asyncio.to_thread(
        AuditLogRoutes,
        database,
        token_resolver,
        stores.cursors,
        settings.privacy_officers,
        settings.audit_log_days,
        settings.audit_log,
    )
    health = GatewayHealth(
        session.rpc,
        charts,
        database,
        await asyncio.to_thread(built_in_schemas),
        context.recorder,
        jobs=job_runner,
    )
    patient_search = StaffPatientSearch(exchange.directory, backfill, gate, session)
    contents = content_store(session, database, context.folder)
    dicomweb = await asyncio.to_thread(
        DicomWeb, services, token_resolver, smart, charts, contents, content_reader, settings.viewer_url
    )
    workspace = (
        StaffWorkspace(smart.at_portal, session, database, smart.staff.everybody).routes() if smart else ()
    )
    routes = routes_of(
        token_resolver,
        stores.charts,
        health.report,
        smart.routes if smart else (),
        subscriptions.routes,
        audit_log.routes(
            deciding.routes(
                token_resolver, stores.proposals, stores.writer, accountings, stores.shared_accountings
            )
        ),
        workspace,
        desks.routes(
            smart.at_portal,
            session,
            context.folder,
            context.desks,
            database,
            applications.permissions_of,
            applications.withheld_categories,
            services.institution_chart,
        )
        if smart
        else (),
        review.routes() if review else (),
        merges.routes() if merges else (),
        sharing_routes,
        letters.routes,
        copy_progress.routes(smart.at_portal) if smart else (),
        inbox.routes if inbox else (),
        referrals.routes(token_resolver, smart.at_portal if smart else None),
        chart_status.routes(
            smart.at_portal,
            charts,
            stores.shared_charts,
            stores.bulk.tables,
            network_table_of(database.config),
            search_status,
            result_rules_of(database.config),
        )
        if smart
        else (),
        note_categories.routes(smart.at_portal, network_table_of(database.config)) if smart else (),
        codes.routes(smart.at_portal, stores.bulk.tables) if smart else (),
        patient_search.routes(smart.at_portal) if smart else (),
        RecordMoves(exchange, stores.senders.writes, session).routes(smart.at_portal) if smart else (),
        deaths.routes(smart.at_portal, session) if smart else (),
        filing_choices.routes(smart.at_portal, session, database) if smart else (),
        exchange.routes(token_resolver),
        stores.bulk.routes(token_resolver, stores.charts, exchange.directory.describe),
        decision_support.routes(),
        care_plans.routes,
        dicomweb.routes,
        applications.routes,
        writing.routes(token_resolver, stores.senders, care_plans.writer),
        capabilities=[*SERVED, smart.served] if smart else SERVED,
        institutions=Institutions(hospital.names, session.identity),
        applications=applications,
    )
    is_remote = database.config is not None and database.config.node.is_remote
    if is_remote:  # A remote member could queue a write to a chart, but never record it.
        kept_routes = [*applications.routes, *workspace, *(smart.routes if smart else ())]
        routes = [route for route in routes if route.method == "GET" or route in kept_routes]
    listeners: list[HttpListenerPort] = []

    def mark_active(protocol: object) -> None:
        for listener in listeners:
            listener.record_request(protocol)

    app = application(
        routes,
        base=context.url,
        origins=settings.origins,
        is_registered_origin=smart.clients.allows_origin if smart else None,
        on_request=mark_active,
        routing=routing,
        audit=context.audit.middleware if context.audit else None,
        gate=gate,
        quorum=quorum,
    )
    app[searching.CURSORS] = stores.cursors
    app[ROUTE_OPTIONS] = {**applications.options, **dicomweb.options}
    app[SUBSET] = subset_for_read
    app[searching.PATIENT_FINDER] = exchange.search
    launch_search: PatientSearch = partial(search_for_launch, patient_search, gate)
    app[PATIENT_SEARCH] = launch_search
    app[CONTENT_STORE] = contents
    app[CONTENT_READER] = stores.senders.writes.content_reader = exports.content_reader = content_reader
    upload_classifier = await asyncio.to_thread(
        lambda: ImportClassifier(session, journal, table_of(database.config))
    )
    stores.writer.stored_files = StoredFiles(session, contents, journal, upload_classifier, copy_progress.run)
    app[UPLOADS] = Uploads(contents, stores.writer, stores.writer.stored_files)
    app[SENDERS] = stores.senders
    registries = [decision_support.metrics, *([context.audit.metrics] if context.audit else [])]
    add_metrics(app, health.report, BacklogMetrics(database), *registries)
    revocation_watcher = RevocationWatcher(session.rpc, session.chain_id, charts)
    job_runner.add(
        Service("charts.revocations", revocation_watcher.run, is_critical=True),
        Periodic("charts.expiry", SWEEP_INTERVAL_S, partial(_sweep, charts), is_critical=True),
        reporting_job(database, job_runner, process="gateway"),
        *(smart.jobs if smart else ()),
        *subscriptions.jobs(),
        Periodic(BACKFILL_JOB, BACKFILL_INTERVAL_S, backfill.run),
        Periodic("exports.expiry", SWEEP_INTERVAL_S, exports.sweep),
        Periodic("exports.leases", RENEW_EVERY_S, exports.renew),
        Periodic("stores.expiry", EXPIRY_INTERVAL_S, stores.sweep),
        Periodic("images.cache", SWEEP_INTERVAL_S, dicomweb.sweep),
    )
    if runs_jobs:
        job_runner.add(
            Periodic("audit.retention", EXPIRY_INTERVAL_S, audit_log.sweep), *applications.jobs(context.url)
        )
    if runs_jobs and not is_remote:
        job_runner.add(
            Periodic(filed_entries.JOB, filed_entries.POLL_INTERVAL_S, release_filed),
            *care_plans.jobs,
            Periodic(DUPLICATES_JOB, DUPLICATES_INTERVAL_S, backfill.find_duplicates),
            dicomweb.recording_job(),
            *referrals.jobs(),
            *letters.jobs(),
            *exchange_jobs.jobs(),
            restrictions_job,
            *await asyncio.to_thread(category_jobs, session, journal, contents),
            *(inbox.jobs() if inbox else ()),
            QueuedNotices(session, journal, previews, quorum, inbox.wake if inbox else None).job,
        )
    runner = web.AppRunner(app, access_log=None, keepalive_timeout=KEEPALIVE_S, shutdown_timeout=SHUTDOWN_S)
    await runner.setup()
    async with contextlib.AsyncExitStack() as stack:
        for close in (foreign_charts.close, exports.close, health.close, subscriptions.close_webhooks):
            stack.push_async_callback(close)
        # The jobs outlive the last requests, which may wait for their writes to be recorded.
        jobs_task = await stack.enter_async_context(running_jobs(job_runner))
        stack.push_async_callback(runner.cleanup)
        stack.push_async_callback(subscriptions.close_websockets)
        if runner.server is None:
            raise RuntimeError("aiohttp did not create a server")
        listeners.append(make_listener(runner.server))
        stack.push_async_callback(listeners[0].close)
        # Without the network, the endpoint still serves the institution's own records.
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(revocation_watcher.ready.wait(), SYNC_WAIT_S)
        listeners[0].open()
        _log.info("gateway.listening", url=context.url)
        on_listening()
        await run_beside(jobs_task, stop.wait())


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
