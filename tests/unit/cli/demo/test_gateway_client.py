"""The demo repeats a request only if a busy gateway asks for that."""

import math

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from consilium.cli.demo.roles.gateway_client import GatewayClient
from consilium.ledger.errors import Refused

pytestmark = pytest.mark.integration


async def test_only_a_busy_gateway_gets_the_request_again():
    statuses = iter((503, 200, 403, 200))

    async def respond(_request):
        return web.json_response({"doses": 1}, status=next(statuses))

    application = web.Application()
    application.router.add_get("/doses", respond)
    async with TestServer(application) as server, aiohttp.ClientSession() as http:
        client = GatewayClient(http, str(server.make_url("")), "", "nurse")
        client._token, client._renew_at_s = "token", math.inf
        assert await client.request("GET", "/doses") == {"doses": 1}
        with pytest.raises(Refused, match="403"):
            await client.request("GET", "/doses")
