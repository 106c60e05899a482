"""Two gateway processes of one node behind a load balancer that alternates between them for each request."""

from __future__ import annotations

import itertools
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
from aiohttp import web
from yarl import URL

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import reserve_port
from tests.cluster.endpoint import endpoint_of

HOP_HEADERS = ("connection", "content-length", "expect", "keep-alive", "transfer-encoding")


def use_postgresql(server, cluster) -> None:
    """Give each node a new database. Call it from a cluster's `prepare`."""
    for node in cluster.nodes:
        change_config(node.path / CONFIG_FILE, {"database.url": server.new_database()}, {})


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
            return web.Response(
                status=answer.status, headers=forwarded(answer.headers), body=await answer.read()
            )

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
