"""Two gateway processes of one node behind a load balancer that alternates between them for each request."""

from __future__ import annotations

import itertools
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager

import aiohttp
import pytest
from aiohttp import web
from yarl import URL

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster import application_gateway
from tests.cluster.endpoint import endpoint_of

HOP_HEADERS = ("connection", "content-length", "expect", "keep-alive", "transfer-encoding")


@contextmanager
def two_gateways_on(server):
    """Put every new cluster on a PostgreSQL server, and make `gateway_of` start two gateways."""
    create_cluster = LocalCluster.__init__

    def create_on_postgresql(self, *arguments, prepare=lambda cluster: None, **options):
        def prepare_with_databases(cluster):
            for node in cluster.nodes:
                stack.callback(server.drop_database, url := server.new_database())
                change_config(node.path / CONFIG_FILE, {"database.url": url}, {})
            prepare(cluster)

        create_cluster(self, *arguments, prepare=prepare_with_databases, **options)

    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        patch.setattr(LocalCluster, "__init__", create_on_postgresql)
        patch.setattr(application_gateway, "endpoint_of", balanced_endpoint_of)
        yield


@pytest.fixture(scope="module", autouse=True)
def two_gateways(postgresql):
    """Run the tests of a module that imports this fixture behind two gateways. It must start its own clusters."""
    with two_gateways_on(postgresql):
        yield


@asynccontextmanager
async def balanced_endpoint_of(cluster, index, practitioner, login=None, **settings):
    """Start two gateways as `endpoint_of` starts one. The first one gets the setting `mllp_port`."""
    async with AsyncExitStack() as stack:
        public_port, *ports = [stack.enter_context(reserve_port("127.0.0.1", 0)) for _ in range(3)]
        settings |= {"url": f"http://localhost:{public_port}/fhir", "host": "127.0.0.1"}
        endpoints = [
            await stack.enter_async_context(
                endpoint_of(cluster, index, practitioner, login, **settings | extra, port=str(port))
            )
            for port, extra in zip(ports, ({}, {"mllp_port": "0"}), strict=True)
        ]
        await stack.enter_async_context(_balancing(public_port, ports))
        yield endpoints[0]


@asynccontextmanager
async def _balancing(public_port, ports):
    turns = itertools.cycle(ports)

    def forwarded(headers):
        return [(name, value) for name, value in headers.items() if name.lower() not in HOP_HEADERS]

    async def forward(request):
        url = URL(f"http://127.0.0.1:{next(turns)}{request.raw_path}", encoded=True)
        body = await request.content.read()
        async with http.request(
            request.method, url, headers=forwarded(request.headers), data=body or None, allow_redirects=False
        ) as answer:
            response = web.Response(
                status=answer.status, headers=forwarded(answer.headers), body=await answer.read()
            )
        # A browser test ends by cancelling its new tasks, so nobody would serve a connection that it had left open.
        response.force_close()
        return response

    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(force_close=True),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type"),
    ) as http:
        runner = web.ServerRunner(web.Server(forward, access_log=None, auto_decompress=False))
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", public_port, reuse_port=True).start()
            yield
        finally:
            await runner.cleanup()
