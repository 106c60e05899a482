"""Only a licensed clinician attests or reverses a death at the gateway, and a repeated request has no second effect."""

from __future__ import annotations

from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.operations.network import credentials
from consilium.client.operations.network.history import events_of
from consilium.client.operations.records import records
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.staff import deaths
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import DAY_MS, network

pytestmark = pytest.mark.integration


async def test_a_licensed_clinician_can_attest_and_reverse_a_death_idempotently() -> None:
    async with network() as care:
        lee, clerk = wallet_of("lee"), wallet_of("clerk")
        for one in (lee, clerk):
            await records.enrol(care.north, "practitioner", one)
        await credentials.issue(
            care.west, lee.identity, "licence", await care.west.tip_ms() + DAY_MS, holder=lee
        )
        await care.catch_up()

        class Askers:
            async def asker(self, token: str) -> FhirRequester:
                return FhirRequester(care.session(wallet_of(token)))

        async with TestClient[Any, Any](TestServer(application(deaths.routes(Askers(), care.north)))) as http:

            async def post(
                who: str, action: str, patient: bytes = care.petra.identity
            ) -> tuple[int, str | None]:
                path = f"/staff/deaths/{patient.hex()}/{action}"
                async with http.post(path, headers={"Authorization": f"Bearer {who}"}) as answer:
                    return answer.status, (await answer.json(content_type=None)).get("stage")

            assert await post("clerk", "attestation") == (403, None)
            assert [await post("lee", "attestation") for _ in range(2)] == [(200, "attested")] * 2
            assert await post("clerk", "reversal") == (403, None)
            assert [await post("lee", "reversal") for _ in range(2)] == [(200, "living")] * 2
            status, _ = await post("lee", "attestation", bytes(16))
            assert 400 <= status < 500
        kinds = ["death.attested", "death.reversed"]
        assert [one.event.kind async for one in events_of(care.rpc, kinds, care.petra.identity)] == kinds
