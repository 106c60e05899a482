"""A demo network to fuzz: real nodes and gateways, with the applications' sample data and users who may do anything."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Final
from unittest import mock
from urllib.parse import parse_qsl

from joserfc.jwk import ECKey

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoSite
from consilium.appkit.policy.roles import CLINICIAN, PRIVACY_OFFICER, REVIEWER
from consilium.cli.demo.roles.gateway_client import GatewayClient
from consilium.cli.demo.roles.institutions import Institution
from consilium.cli.demo.roles.seeding import People
from consilium.client.operations.network import credentials
from consilium.client.session import Session
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.gateway.protocols.applications.roles import declared_roles
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.scopes import PERMISSION
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.runtime.net.listener import LOOPBACK
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.cluster.folder import open_cluster
from tests.fuzzing.hospital import SERVICE, Hospital, Request
from tests.portal.demo import Demo, demo_of

LICENCE_MS: Final = 86_400_000


@asynccontextmanager
async def open_hospitals(
    parent: Path, database_urls: Mapping[DemoSite, str], applications: Sequence[str], people: People
) -> AsyncIterator[list[Hospital]]:
    """Start a node and a gateway for each site, and seed the applications. An empty URL selects SQLite."""
    samples: list[Request] = []
    send = GatewayClient.request

    async def send_and_record(client, method, target, body=None, content_type="application/json", **options):
        path, _, query = target.partition("?")
        if not path.endswith("$anchor"):  # The number of these requests depends on the machine's speed.
            samples.append(Request(method, path, parse_qsl(query), body, content_type, user=client._subject))
        return await send(client, method, target, body, content_type, **options)

    with ExitStack() as ports, mock.patch.object(GatewayClient, "request", send_and_record):

        def configure(folder: Path) -> None:
            for node, url in zip(open_cluster(folder), database_urls.values(), strict=True):
                mllp_port = ports.enter_context(reserve_port(LOOPBACK, 0))
                settings = {"database.url": url, "gateway.mllp_port": str(mllp_port)}
                change_config(node.path / CONFIG_FILE, settings, {})

        sites = list(database_urls)
        async with demo_of(parent, *applications, nodes=sites, people=people, prepare=configure) as demo:
            hospitals = await asyncio.gather(*(_open_hospital(demo, site, samples) for site in sites))
            await demo.wait_level()
            yield hospitals


async def _open_hospital(demo: Demo, site: DemoSite, samples: Sequence[Request]) -> Hospital:
    network = demo.network
    institution = network.institutions[site]
    await institution.start_gateway()
    applications = with_built_in(plugins.routes())
    roles = [CLINICIAN, PRIVACY_OFFICER, REVIEWER, *declared_roles(applications)]
    tester = await institution.employ(f"Tester {site:d}")
    issuer = DemoSite.PHARMACY if site == DemoSite.INSURER else DemoSite.INSURER
    await _license(network.session(issuer), tester.wallet)
    staff = [tester, *(person for person in network.staff_by_role.values() if person.site == site)]
    for person in staff:
        await institution.grant(person.wallet.identity, roles)
    scopes = [
        f"{PERMISSION}{application}.{permission}"
        for application, routes in applications.items()
        for permission in routes.permissions
    ]
    scope = " ".join(["system/*.cruds", *scopes])
    key = await asyncio.to_thread(register_service, institution, tester.wallet.identity, scope)
    logins = [person.name for person in staff]
    config = await asyncio.to_thread(institution.node.config)
    return Hospital(
        institution.node.path,
        config.gateway.port,
        config.gateway.mllp_port,
        config.rpc.port,
        await asyncio.to_thread(institution.node.token),
        logins,
        key.as_dict(private=True),
        scope,
        [patient.account.hex() for patient in network.patients],
        sorted((sample for sample in samples if sample.user in logins), key=lambda sample: sample.user),
    )


async def _license(issuer: Session, wallet) -> None:
    until_ms = await issuer.tip_ms() + LICENCE_MS
    await credentials.issue(issuer, wallet.identity, "licence", until_ms, holder=wallet)


def register_service(institution: Institution, responsible: bytes, scope: str) -> ECKey:
    key = ECKey.generate_key("P-384", {"kid": SERVICE})
    client = Client(
        SERVICE,
        "Fuzzer",
        scope=scope,
        jwks={"keys": [key.as_dict(private=False)]},
        answers=responsible.hex(),
        starts=True,
        checks=True,
        cds_issuer=SERVICE,
    )
    Clients(institution.database).add(client)
    return key
