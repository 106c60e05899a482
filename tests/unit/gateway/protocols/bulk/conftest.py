"""An endpoint with the parts that are asked of whole charts, over charts that a test makes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
from aiohttp import ClientSession
from aiohttp.test_utils import TestServer

from consilium.gateway.protocols.bulk.routes import RouteDependencies
from consilium.gateway.protocols.rest.app import application
from tests.unit.gateway.protocols.bulk.some_charts import FakeAskers, FakeCharts

Serve = Callable[..., Awaitable[ClientSession]]


@pytest.fixture
async def serve() -> AsyncIterator[Serve]:
    """Serves the routes that a function makes of parts, and gives a client whose token is that of any asker."""
    ending: list[Any] = []

    async def start(
        charts: FakeCharts, make: Callable[[RouteDependencies], Any], **more: Any
    ) -> ClientSession:
        parts = RouteDependencies(more.pop("askers", FakeAskers()), charts, lambda: 1_750_000_000_000, **more)
        server = TestServer(application(make(parts), base="https://north.example/fhir"))
        await server.start_server()
        client = ClientSession(server.make_url("/"), headers={"Authorization": "Bearer of-some-asker"})
        ending.extend((server.close, client.close))
        return client

    yield start
    for end in reversed(ending):
        await end()
