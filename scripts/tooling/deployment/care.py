"""Run the journey of care through nginx, with an identity provider for staff and the patient's own client."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, cast
from urllib.parse import parse_qsl, urlsplit

import aiohttp
from aiohttp import web

from consilium.appkit import DemoPatient, DemoSite
from consilium.applications.claims.demo import data as claims_demo
from consilium.cli.demo.roles import patients
from consilium.cli.demo.roles.gateway_client import REQUEST_TIMEOUT, GatewayClient
from consilium.client.events import wait_until_visible
from consilium.client.rpc import RpcClient
from consilium.client.rpc.portal_client import PortalClient
from consilium.client.session import Session
from consilium.client.wallet import recovery_words
from consilium.runtime.clock import wall_ms
from consilium.testkit.synthetic.patients import RESOURCES_MIN
from scripts.tooling.deployment import people, servers
from scripts.tooling.deployment.hosts import PROVIDER_ADDRESS, PROVIDER_NAME, Host
from scripts.tooling.deployment.operations import Network, institution_id
from tests.portal.demo import Demo
from tests.portal.http_journey import HttpJourney
from tests.portal.journey_network import REVIEWER, STAFF
from tests.unit.gateway.protocols.smart.hospital import Provider

HTTPS_PORT: Final = 443
REASON: Final = {"Access-Reason": "Booked%20visit"}
"""In strict mode, staff without a treatment relationship on the ledger must say why they open a chart."""


class StaffClient(GatewayClient):
    """A client that logs in at the identity provider, where the demo's client only picks a name."""

    def __init__(self, http: aiohttp.ClientSession, host: Host, subject: str, provider: Provider) -> None:
        super().__init__(http, f"https://fhir.{host.domain}", f"https://records.{host.domain}/", subject)
        self._provider = provider

    async def _redirect(
        self, browser: aiohttp.ClientSession, step: str, query: Mapping[str, str]
    ) -> dict[str, str]:
        if step == "callback":
            return await super()._redirect(browser, step, self._provider_response)
        login_request = await super()._redirect(browser, step, query)
        self._provider.subject = self._subject
        url = f"{self._provider.issuer}/authorize"
        async with browser.get(url, params=login_request, allow_redirects=False) as response:
            self._provider_response = dict(parse_qsl(urlsplit(response.headers["Location"]).query))
        return login_request


@dataclass
class JourneyView:
    """The deployed network, with the members of `Demo` and of its network that the journey uses."""

    hosts: Network
    clients: dict[str, StaffClient]
    nodes: list[RpcClient]

    @property
    def network(self) -> JourneyView:
        return self

    def session(self, site: DemoSite) -> SimpleNamespace:
        return SimpleNamespace(identity=bytes.fromhex(institution_id(people.host_of(self.hosts, site))))

    def staff(self, role: str) -> SimpleNamespace:
        return SimpleNamespace(wallet=people.wallet_of(self.hosts.riverside, role))

    async def wait_level(self) -> None:
        await wait_until_visible(*self.nodes)

    async def request(self, role: str, method: str, path: str, body: Any = None) -> Any:
        await self.wait_level()
        return await self.clients[role].request(method, path, body)


def journey_patient_id(network: Network) -> str:
    """Return the id of the only patient whose wallet Riverside manages."""
    (wallet_name,) = network.riverside.run("consilium patients wallets --node node").split()
    return wallet_name.partition("-")[0]


def run_journey(network: Network) -> None:
    """Take the patient whom the old release imported from a booking to the bill, without Northgate."""
    output = network.riverside.json(f"consilium keys words node/patients/{journey_patient_id(network)}")
    asyncio.run(_run_journey(network, output["words"]))


async def _run_journey(network: Network, recovery_phrase: str) -> None:
    async with AsyncExitStack() as stack:
        provider = await stack.enter_async_context(_identity_provider(network.riverside.root.parent))
        http = await stack.enter_async_context(aiohttp.ClientSession(timeout=REQUEST_TIMEOUT, headers=REASON))
        clients = {
            role.name: StaffClient(http, people.host_of(network, role.site), role.name, provider)
            for role in STAFF
        }
        nodes = [
            await stack.enter_async_context(RpcClient(f"https://records.{host.domain}"))
            for host in (network.riverside, network.st_anna, network.oak_hill)
        ]
        genesis = await nodes[0].genesis()
        wallet = recovery_words.wallet_of(recovery_phrase, role="patient")
        portal = PortalClient(nodes[0].urls, genesis.chain_id, wallet.signing, wall_ms)
        await stack.enter_async_context(portal)
        patient = DemoPatient(
            **patients.person_of(people.JOURNEY_PATIENT)._asdict(),
            identifier=patients.chart_of(people.JOURNEY_PATIENT, "Riverside", RESOURCES_MIN)[1],
            wallet=wallet,
            session=Session(portal, genesis, wallet),
        )
        view = JourneyView(network, clients, [*nodes, portal])
        plan = json.loads(files(claims_demo.__package__).joinpath("plan.json").read_bytes())
        await view.request(REVIEWER.name, "POST", "/apps/claims/plans", plan)
        await HttpJourney(cast(Demo, view), patient, frozenset(role.person for role in STAFF)).run()


@asynccontextmanager
async def _identity_provider(authority_folder: Path) -> AsyncIterator[Provider]:
    """Serve the tests' OpenID Connect provider, with a certificate from the private authority."""
    provider, tls = Provider(issuer=f"https://{PROVIDER_NAME}"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*await asyncio.to_thread(servers.issue_certificate, authority_folder, PROVIDER_NAME))
    application = web.Application()
    application.add_routes(provider.routes())
    runner = web.AppRunner(application)
    await runner.setup()
    try:
        await web.TCPSite(runner, PROVIDER_ADDRESS, HTTPS_PORT, ssl_context=tls).start()
        yield provider
    finally:
        await runner.cleanup()
