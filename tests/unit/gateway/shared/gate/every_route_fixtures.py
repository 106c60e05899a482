"""Fixtures and sample data that `test_every_route.py` shares with other test modules."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest import mock

from aiohttp.test_utils import TestClient, TestServer

from consilium.appkit import plugins
from consilium.config.sections.gateway import GatewaySection
from consilium.gateway.app import server
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.smart.requesters import TokenAskers
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.smart.hospital import hospital


@asynccontextmanager
async def complete_gateway(database, tmp_path, tokens, applications=None):
    """Yield the application that `serve` builds, and its network. `tokens` maps access tokens to requesters."""

    async def resolve(self, token):
        if token not in tokens:
            raise Refused("gateway.unauthorised")
        return tokens[token]

    async def idle(self):
        await asyncio.Event().wait()

    built, build = [], server.application
    listener = SimpleNamespace(
        open=lambda: None, close=mock.AsyncMock(), record_request=lambda protocol: None
    )
    listening, stop = asyncio.Event(), asyncio.Event()
    with (
        mock.patch.object(TokenAskers, "asker", resolve),
        mock.patch.object(server, "application", lambda *a, **k: built.append(build(*a, **k)) or built[0]),
        mock.patch.object(server, "SYNC_WAIT_S", 0),
        # The network in memory has no event stream.
        mock.patch.object(server.RevocationWatcher, "run", idle),
        mock.patch.object(server.Subscriptions, "jobs", return_value=[]),
        mock.patch.object(server.Inbox, "jobs", return_value=[]),
        mock.patch.object(server.Referrals, "jobs", return_value=[]),
        mock.patch.object(server.Letters, "jobs", return_value=[]),
    ):
        async with hospital(database, demo=True) as north, asyncio.TaskGroup() as group:
            smart, session = north.smart, north.care.north
            context = server.InstitutionContext(
                session,
                [],
                "",
                mock.AsyncMock(),
                tmp_path,
                plugins.staff_actions(),
                applications=applications or plugins.routes(),
            )
            arguments = (
                GatewaySection(),
                context,
                Hospital(database),
                smart.askers,
                smart.subscriber_access,
                smart,
            )
            group.create_task(server.serve(*arguments, lambda _: listener, stop, listening.set))
            await listening.wait()
            async with TestClient(TestServer(built[0])) as http:
                yield built[0], http, north.care
            stop.set()
