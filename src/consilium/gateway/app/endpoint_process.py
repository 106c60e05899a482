"""The FHIR endpoint's process: connections, authentication set-up and signal handling."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec
from aiohttp import web
from aiohttp.typedefs import Middleware

from consilium.appkit import plugins
from consilium.client.custody import institutions
from consilium.client.operations.identity.patients import Member
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.config.portal_address import addresses
from consilium.config.reload import ENDPOINT, ConfigReloader
from consilium.config.sections.gateway import LoginSection
from consilium.config.staff_names import note_login
from consilium.config.strict import require_safe_gateway
from consilium.database import new_staff
from consilium.gateway.app import dev_auth
from consilium.gateway.app.mllp_listener import running_mllp_listener
from consilium.gateway.app.public_address import public_url, published
from consilium.gateway.app.recorder_supervisor import RecorderSupervisor
from consilium.gateway.app.server import HttpListenerPort, InstitutionContext, serve
from consilium.gateway.app.settings_check import validate_gateway_settings, warn_of_plain_http
from consilium.gateway.app.sidecar import SidecarConfig, connect_sidecar
from consilium.gateway.app.workers.supervisor import run_workers
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.bulk.match.network_match import ReachableInstitutions
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.patient_apps.routes import PortalApps, portal_url
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.smart.wiring import Smart, open_smart_server
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.core.subscribers import Subscribers
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from consilium.runtime.jobs import Service
from consilium.runtime.logging.setup import configure_logging, log_uncaught, reopen_log
from consilium.runtime.net.certificate import Certificate
from consilium.runtime.net.http_listener import HttpListener
from consilium.runtime.net.listener import PortListener
from consilium.runtime.net.ports import Reservation
from consilium.runtime.periodic import share_wakeups
from consilium.runtime.signals import Deadline, call_at_eof, handle_signals
from consilium.runtime.threads import ComponentExecutor, share_interpreter


@dataclass(frozen=True, slots=True)
class Worker:
    """How one of a gateway's several workers differs from a gateway that is a single process.

    Attributes:
        port: The port on which the supervisor listens.
        is_write_worker: Whether it records the accepted writes, and runs the background jobs.
    """

    port: int
    is_write_worker: bool
    listens_for_hl7: bool
    dev_credentials: dev_auth.DevCredentials | None
    middleware: Callable[[TokenResolver], Middleware]
    listener: Callable[[web.Server, Certificate | None], HttpListenerPort]


def run_in_foreground(
    sidecar: SidecarConfig,
    dev_practitioner: bytes | None,
    announce: Callable[[dict[str, Any]], None],
    *,
    stop_on_eof: bool = False,
) -> None:
    """Run the endpoint until SIGTERM, Ctrl-C or, with `stop_on_eof`, the end of standard input.

    `dev_practitioner` is the practitioner for a development token. `announce` receives the URL and that token once the
    endpoint listens. SIGHUP reopens the log and reloads the certificate.

    Raises:
        Refused: `config.unsafe`, `config.port_taken`, `config.invalid_value` or `rpc.*`.
    """
    config = sidecar.config
    configure_logging(config.log.level, config.log.format)
    log_uncaught()
    require_safe_gateway(config, has_dev_token=dev_practitioner is not None)
    validate_gateway_settings(config.gateway, has_dev_token=dev_practitioner is not None)
    warn_of_plain_http(config.gateway)
    run = run_workers if config.gateway.workers > 1 else run_endpoint
    run_until_signalled(config, partial(run, sidecar, dev_practitioner, announce), stop_on_eof=stop_on_eof)


def run_until_signalled(
    config: Config,
    serve_until: Callable[[asyncio.Event, ConfigReloader], Awaitable[None]],
    *,
    stop_on_eof: bool = False,
) -> None:
    """Run a gateway's process on a new event loop. Its signals set the stop event, or wake the reloader."""
    deadline = Deadline()

    async def run() -> None:
        share_wakeups()
        stop, loop = asyncio.Event(), asyncio.get_running_loop()
        loop.set_default_executor(ComponentExecutor())
        reloader = ConfigReloader(config, ENDPOINT)

        def on_loop(callback: Callable[[], object]) -> None:
            with contextlib.suppress(RuntimeError):  # The loop is closed if the endpoint has already stopped.
                loop.call_soon_threadsafe(callback)

        def end() -> None:
            deadline.begin()
            on_loop(stop.set)

        def renew() -> None:
            reopen_log()
            on_loop(reloader.wanted.set)

        with handle_signals({signal.SIGINT: end, signal.SIGTERM: end, signal.SIGHUP: renew}):
            if stop_on_eof:
                call_at_eof(loop, end)
            await serve_until(stop, reloader)

    share_interpreter()
    asyncio.run(run())


async def run_endpoint(
    sidecar: SidecarConfig,
    dev_practitioner: bytes | None,
    announce: Callable[[dict[str, Any]], None],
    stop: asyncio.Event,
    reloader: ConfigReloader,
    worker: Worker | None = None,
) -> None:
    """Run the endpoint on the current event loop until `stop` is set."""
    config, section = sidecar.config, sidecar.config.gateway
    runs_jobs = worker is None or worker.is_write_worker
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(tracing.exporting(config.telemetry.traces_url, "consilium-gateway"))
        connection = await stack.enter_async_context(
            connect_sidecar(sidecar, recorder_process=section.recorder_process, is_recording=runs_jobs)
        )
        institution, ingestion_queue = connection.institution, connection.pipeline
        institution_clients = [
            await stack.enter_async_context(node_address.client()) for node_address in sidecar.institutions
        ]
        certificate = None
        if section.tls_certificate:
            certificate = Certificate(*_tls_paths(config), section="gateway")
        apply_config = partial(_reload, certificate, connection.recorder)
        jobs = [*connection.jobs, Service("configuration", partial(reloader.run, apply_config))]
        if certificate is not None:
            jobs.append(Service("certificate", certificate.watch))
        if section.mllp_port and (worker is None or worker.listens_for_hl7):
            await stack.enter_async_context(
                running_mllp_listener(
                    config, connection.database, institution, ingestion_queue, connection.trail, jobs.append
                )
            )
        port = section.port if worker is None else worker.port
        if not port:
            reservation = stack.enter_context(Reservation(1))
            reservation.yield_to_nodes()
            (port,) = reservation.ports
        url = public_url(section, port)
        dev_credentials = None if worker is None else worker.dev_credentials
        if dev_practitioner is not None:
            dev_credentials = await dev_auth.start_session(institution, dev_practitioner)
        hospital = Hospital(
            database=connection.database,
            names=sidecar.names,
            known_patients=IntakeJournal(connection.database),
            systems=config.intake.record_number_systems,
            members=lambda: _members(institution, institution_clients),
        )
        announcement = {"url": url}
        portal = portal_url("" if dev_credentials else config.login.patient_portal, _pages(config))
        if dev_credentials is not None:
            dev_session = dev_credentials.session(institution)
            ingestion_queue.recorders.note(dev_session)  # It also signs the writes that other workers accept.
            authenticator = dev_auth.DevAuthenticator(FhirRequester(dev_session), dev_credentials.token)
            token_resolver: TokenResolver = authenticator
            subscribers: Subscribers = authenticator
            smart = None
            announcement["token"] = authenticator.token
        else:
            smart = await stack.enter_async_context(
                await _smart_server(config, institution, hospital, url, portal)
            )
            token_resolver, subscribers = smart.askers, smart.subscriber_access

        def make_listener(server: web.Server) -> HttpListenerPort:
            if worker is not None:
                return worker.listener(server, certificate)
            return HttpListener(server, PortListener("rpc", section.host, port), certificate)

        def listening() -> None:
            if worker is None:
                stack.enter_context(published(config, port, url))
            announce(announcement)

        await serve(
            section,
            InstitutionContext(
                institution,
                connection.custodians,
                url,
                ingestion_queue,
                config.folder,
                plugins.staff_actions(),
                connection.audit,
                connection.recorder,
                plugins.routes(),
                portal,
                outbound=outbound_of(config),
                is_strict=config.node.strict,
            ),
            hospital,
            token_resolver,
            subscribers,
            smart,
            make_listener,
            stop,
            listening,
            jobs,
            routing=None if worker is None else worker.middleware(token_resolver),
            runs_jobs=runs_jobs,
        )


async def _smart_server(
    config: Config, institution: Session, hospital: Hospital, url: str, portal: str
) -> AbstractAsyncContextManager[Smart]:
    """Prepare the server through which staff, patients and applications log in."""
    on_staff_login = (
        partial(new_staff.announce, hospital.database)
        if config.gateway.node
        else partial(note_login, config.folder)
    )
    return open_smart_server(
        _login(config),
        institution,
        hospital,
        await asyncio.to_thread(StaffRoles, hospital.database, config.login.group_roles),
        fhir=url,
        host=config.gateway.host,
        pages=_pages(config),
        on_enrolled=on_staff_login,
        patient_apps=partial(PortalApps, institution, portal),
        declared=plugins.routes(),
        outbound=outbound_of(config),
    )


def _pages(config: Config) -> tuple[str, ...]:
    """Return the URLs of the node's portal, or none if the node has never started."""
    if config.gateway.node:
        return tuple(config.gateway.portal_urls)
    try:
        return addresses(config)
    except Refused:
        return ()


def _tls_paths(config: Config) -> tuple[str, str]:
    """Return the paths of the endpoint's TLS certificate and key."""
    section = config.gateway
    return str(config.folder / section.tls_certificate), str(config.folder / section.tls_key)


async def _reload(
    certificate: Certificate | None, recorder: RecorderSupervisor | None, new_config: Config
) -> None:
    """Reload the configured certificate, and have the recorder process follow the log's rotation and settings.

    Switching between HTTP and TLS changes the URL, so it needs a restart.
    """
    if recorder is not None:
        recorder.reload(new_config.log)
    if certificate is not None and new_config.gateway.tls_certificate:
        await asyncio.to_thread(certificate.take, *_tls_paths(new_config))


def _login(config: Config) -> LoginSection:
    """Return the `[login]` section with the client secret's path resolved against the configuration folder."""
    section = config.login
    if not section.client_secret:
        return section
    return msgspec.structs.replace(section, client_secret=str(config.folder / section.client_secret))


async def _members(session: Session, configured_clients: Sequence[RpcClient]) -> ReachableInstitutions:
    """Return the reachable institutions. Probe `configured_clients`, or else all nodes that the session's node
    knows.
    """
    probe_result = await institutions.probe(configured_clients or await institutions.all_nodes(session.rpc))
    return ReachableInstitutions(
        [Member(*member) for member in probe_result.clients.items()], len(probe_result.errors)
    )
