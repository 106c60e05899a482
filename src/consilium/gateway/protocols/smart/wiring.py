"""Assemble the SMART authorisation server for the endpoint's lifetime.

async with opened(settings, institution, hospital, roles, fhir="https://…/fhir", host="127.0.0.1") as smart:
    app.add_routes(smart.routes)
    asker = await smart.askers.asker(token)
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web

from consilium.appkit.routes import Routes
from consilium.client.rpc.quorum import Quorum
from consilium.client.rpc.tips import tip_of
from consilium.client.session import Session
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.smart.browser_sessions import BrowserSessions
from consilium.gateway.protocols.smart.cds_clients import CdsClients
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import PORTAL
from consilium.gateway.protocols.smart.demo import DemoLogin
from consilium.gateway.protocols.smart.directory import GroupMapping, RoleStore
from consilium.gateway.protocols.smart.keysets import Fetcher
from consilium.gateway.protocols.smart.login_checks import LoginChecks
from consilium.gateway.protocols.smart.logins import Logins
from consilium.gateway.protocols.smart.oauth import EndpointUrls
from consilium.gateway.protocols.smart.patient_apps import NoPatientApps, PatientApps
from consilium.gateway.protocols.smart.patient_logins import OpenIdPatientLogins
from consilium.gateway.protocols.smart.patients import Patients
from consilium.gateway.protocols.smart.provider import (
    Attempt,
    AuthenticatedUser,
    LogoutEvent,
    OpenIdProvider,
    Provider,
)
from consilium.gateway.protocols.smart.requesters import TokenAskers
from consilium.gateway.protocols.smart.routes import applications, discovery, people, screens as at_screens
from consilium.gateway.protocols.smart.server import Server
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.settings import LoginSettings
from consilium.gateway.protocols.smart.signing_key import load_signing_key
from consilium.gateway.protocols.smart.staff import Named, Staff
from consilium.gateway.protocols.smart.store import Store
from consilium.gateway.protocols.smart.subscriber_access import SubscriberAccess
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_secret
from consilium.runtime.jobs import BackgroundJob, Periodic
from consilium.runtime.net.outbound import DIRECT, Outbound

SWEEP_INTERVAL_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class Smart:
    """The SMART components that the endpoint uses.

    `at_portal` accepts only the portal's tokens. `jobs` end the logins that have expired or that the provider no
    longer accepts, and the caller must run them.
    """

    askers: TokenAskers
    at_portal: TokenAskers
    staff: Staff
    routes: list[web.RouteDef]
    served: DeclaredCapabilities
    clients: Clients
    jobs: list[BackgroundJob]
    subscriber_access: SubscriberAccess
    cds_clients: CdsClients
    patient_logins: OpenIdPatientLogins
    session_keys: SessionKeyManager


@asynccontextmanager
async def open_smart_server(
    settings: LoginSettings,
    institution: Session,
    hospital: Hospital,
    staff_roles: RoleStore,
    *,
    fhir: str,
    host: str,
    pages: Sequence[str] = (),
    on_enrolled: Named = lambda practitioner, name: None,
    patient_apps: Callable[[Server], PatientApps] = lambda server: NoPatientApps(),
    declared: Mapping[str, Routes] | None = None,
    outbound: Outbound = DIRECT,
) -> AsyncIterator[Smart]:
    """Start the SMART server and yield its components.

    `fhir` is the endpoint's public URL, `host` its listening address, and `pages` the portal's URLs. `on_enrolled` is
    passed to `Staff`, and discovery lists the scopes of the `declared` applications.
    Raises Refused `smart.*`, `config.*`, `database.*`.
    """
    database, urls = hospital.database, EndpointUrls(fhir.rstrip("/"))
    clients = await asyncio.to_thread(Clients, database, pages)
    store = Store(database, lambda: institution.clock_ms)
    signing_key = await asyncio.to_thread(load_signing_key, database)
    server = await asyncio.to_thread(Server, urls, clients, store, signing_key, lambda: institution.clock_ms)
    apps = await asyncio.to_thread(patient_apps, server)
    session_keys = SessionKeyManager(institution, store)
    portal_tokens = TokenAskers(clients, store, session_keys, PORTAL)
    browser_sessions = BrowserSessions(institution, database, hospital.systems)

    quorum = Quorum(partial(tip_of, institution.rpc))

    async def sweep() -> None:
        for practitioner in await database.run(store.sweep):
            async with quorum.without_waiting():
                await session_keys.end(practitioner)
        await browser_sessions.sweep()

    async with outbound.session() as http:
        fetcher = Fetcher(http)
        provider = _provider(settings, fetcher, urls, host)
        groups = GroupMapping(staff_roles, settings.group_roles)
        staff = Staff(institution, store, settings.enrols_staff, on_enrolled, session_keys.end, groups)
        patients = Patients(institution, database, hospital.known_patients, hospital.systems)
        logins = Logins(server, provider, staff, session_keys, patients, apps)
        login_checks = None
        jobs: list[BackgroundJob] = [Periodic("logins.expiry", SWEEP_INTERVAL_S, sweep, is_critical=True)]
        if isinstance(provider, OpenIdProvider):
            login_checks = LoginChecks(
                store,
                provider,
                groups,
                session_keys,
                server.clock_ms,
                is_required=settings.check_with_provider,
                poll_interval_s=SWEEP_INTERVAL_S,
            )
            jobs += login_checks.jobs()
        token_routes = applications.Applications(
            server, clients, session_keys, patients, fetcher, apps, institution, login_checks
        )
        yield Smart(
            askers=TokenAskers(clients, store, session_keys, patient_apps=apps, login_checks=login_checks),
            at_portal=portal_tokens,
            staff=staff,
            routes=[
                *discovery.routes(server, declared or {}),
                *people.routes(server, logins, is_demo=settings.demo, network=institution.genesis.network),
                *token_routes.routes(),
                *apps.routes(),
                *at_screens.routes(portal_tokens, browser_sessions),
            ],
            served=discovery.security_section(urls.issuer),
            clients=clients,
            jobs=jobs,
            subscriber_access=SubscriberAccess(clients, store, session_keys, login_checks),
            cds_clients=CdsClients(clients, store, session_keys, fetcher),
            patient_logins=OpenIdPatientLogins(fetcher, hospital, settings.issuer),
            session_keys=session_keys,
        )


class _NoProvider:
    """A `Provider` that raises `smart.no_login`, used if no identity provider is configured."""

    async def address(self, attempt: Attempt) -> str:
        raise Refused("smart.no_login")

    async def identify_user(
        self, attempt: Attempt, callback_parameters: Mapping[str, str]
    ) -> AuthenticatedUser:
        raise Refused("smart.no_login")

    async def validate_logout(self, token: str) -> LogoutEvent:
        raise Refused("smart.no_login")


def _provider(settings: LoginSettings, fetcher: Fetcher, urls: EndpointUrls, host: str) -> Provider:
    if settings.demo:
        return DemoLogin(urls, host)
    if not settings.issuer:
        return _NoProvider()
    return OpenIdProvider(
        fetcher,
        issuer=settings.issuer,
        client_id=settings.client_id,
        client_secret=read_secret(Path(settings.client_secret)) if settings.client_secret else "",
        callback=f"{urls.issuer}/callback",
        claim=settings.person_claim,
        scope=" ".join(settings.extra_scopes),
        groups_claim=settings.groups_claim if settings.group_roles else "",
        checks_logins=settings.check_with_provider,
    )
