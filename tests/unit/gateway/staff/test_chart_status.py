"""A page learns that what it shows may be read no more, and the patient's log has nothing of its asking."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.operations.consent import consent
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.app import application
from consilium.gateway.staff import chart_status
from consilium.testkit.memory.network import MemoryNetwork, network
from tests.unit.gateway.charts.test_cache import charts_of, permit, record

pytestmark = pytest.mark.integration


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as made:
        yield made


async def test_the_mark_changes_with_what_may_be_read(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    given = await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)

    class Askers:
        async def asker(self, token: str) -> FhirRequester:
            return asker

    async with TestClient[Any, Any](TestServer(application(chart_status.routes(Askers(), charts)))) as http:

        async def mark() -> str:
            path = f"/staff/charts/{care.petra.identity.hex()}"
            async with http.get(path, headers={"Authorization": "Bearer dora"}) as answer:
                assert answer.status == 200
                return str((await answer.json())["mark"])

        assert await mark() == ""
        assert charts.opened(asker) == []
        await charts.open(asker, care.petra.identity)
        first = await mark()
        assert first
        charts.close_of(care.petra.identity)
        assert await mark() == ""
        await charts.open(asker, care.petra.identity)
        assert await mark() == first  # another decision, and the same records
        await record(care, care.petra, "Observation")
        await care.tick()
        charts.note_news(care.petra.identity)
        await charts.open(asker, care.petra.identity)
        assert await mark() not in ("", first)
        await consent.revoke(care.patient, given)
        await care.tick()
        charts.close_of(care.petra.identity)
        assert await mark() == ""
