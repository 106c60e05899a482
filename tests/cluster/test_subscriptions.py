"""A result of one hospital reaches an application at another, though its hook fails and the endpoint is killed."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time

import pytest

from consilium import sdk
from consilium.cli.gateway.database import database_of
from consilium.client.rpc import Cursor
from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.cluster.fhir_endpoint_fixtures import CLINIC, Ward
from tests.cluster.subscriptions_fixtures import subscribed
from tests.unit.gateway.protocols.subscriptions.desk import Hook, hook

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def record(ward: Ward, code: str) -> int:
    """The hospital records a result. Returns the height of its block."""
    known = await sdk.records.class_map_from(ward.patient, ward.patient.wallet)
    result = {"resourceType": "Observation", "status": "final", "code": {"text": code}}
    payload = json.dumps(result | {"subject": {"reference": "Patient/7"}}).encode()
    header = sdk.records.HeaderFields("Observation", code, "application/fhir+json")
    one = sdk.records.Payload(payload, header, (GENERAL,))
    done = await sdk.records.import_records(ward.hospital, ward.patient.identity, [one], class_map=known)
    return done.height


async def looked_at(ward: Ward, height: int) -> None:
    """Wait until the clinic's endpoint has decided about all news up to a block: that counts at that moment."""
    with await asyncio.to_thread(database_of, ward.cluster.nodes[CLINIC].path) as database:
        store = Store(database)
        async with asyncio.timeout(60):
            # The first stored position, with index -1, lies before its block.
            while store.saved_cursor() < Cursor(height, 0) or store.queued_after(0):  # noqa: ASYNC110
                await asyncio.sleep(0.1)


async def code_of(taker: Hook, status: int = 200) -> tuple[int, str]:
    """The number of the next event, and what was measured."""
    told = await taker.next(status=status)
    ((number, _),) = told["events"]
    return number, told["bundle"]["entry"][1]["resource"]["code"]["text"]


async def test_a_result_reaches_a_subscriber_at_another_hospital() -> None:
    async with LocalCluster(nodes=2) as cluster, hook() as (taker, address):
        ward = Ward(cluster)
        await ward.admit(10)
        async with endpoint_of(cluster, CLINIC, ward.lee.identity) as endpoint:
            identifier = await subscribed(endpoint, address)
            await taker.next("handshake")
            before = await ward.decisions()
            await looked_at(ward, await record(ward, "shut"))
            consent = await ward.permit()
            begun = time.monotonic()
            await record(ward, "potassium")
            assert await code_of(taker) == (1, "potassium")
            print(f"told after {time.monotonic() - begun:.2f} s")
            assert await ward.decisions() == before + 1

            taker.answers = [500] * 1_000
            await record(ward, "sodium")
            assert await code_of(taker, status=500) == (2, "sodium")
            assert await code_of(taker, status=500) == (2, "sodium")
            os.kill(endpoint.process.pid, signal.SIGKILL)
            await endpoint.process.wait()
        await record(ward, "calcium")
        taker.answers = []
        async with endpoint_of(cluster, CLINIC, ward.lee.identity) as endpoint:
            assert await code_of(taker) == (2, "sodium")
            assert await code_of(taker) == (3, "calcium")
            await sdk.consent.revoke(ward.patient, consent)
            await record(ward, "shut too")
            async with asyncio.timeout(20):
                told = await endpoint.get(f"Subscription/{identifier}/$events")
            parameters = told["entry"][0]["resource"]["parameter"]
            assert not [one for one in parameters if one["name"] == "notification-event"]
            assert parameters[4]["valueString"] == "3"
