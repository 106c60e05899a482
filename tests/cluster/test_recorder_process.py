"""The gateway records in a child process, replaces that process if it is killed, and never leaves it behind."""

import asyncio
import json
import signal

import psutil
import pytest

from consilium import sdk
from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.ledger.receipt import verify_receipt
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.unit.ingest.queue.pipeline_fixtures import patient, pulse

POLL = Retry(first_s=0.05, within_s=90.0)


async def create(endpoint, raw):
    kind = json.loads(raw)["resourceType"]
    headers = {"Authorization": f"Bearer {endpoint.token}", "Content-Type": "application/fhir+json"}
    async with endpoint.http.post(f"{endpoint.url}/{kind}", data=raw, headers=headers) as answer:
        assert answer.status == 201, await answer.text()
        return f"{kind}/{(await answer.json(content_type=None))['id']}"


async def anchored(endpoint, reference):
    async def status():
        return (await endpoint.get(f"{reference}/$anchor"))["parameter"][0]["valueCode"]

    assert await POLL.poll(status, lambda one: one != "pending") == "anchored"


async def recorder_health(endpoint):
    async with endpoint.http.get(f"{endpoint.url.removesuffix('/fhir')}/health") as answer:
        return (await answer.json())["recorder"]


@pytest.mark.extended
async def test_a_killed_recorder_is_replaced_and_records_everything_once():
    async with LocalCluster(nodes=1) as cluster:
        kim, rpc = Wallet.create("Kim", "practitioner"), cluster.clients[0]
        await sdk.records.enrol(cluster.session(0), "practitioner", kim)
        async with endpoint_of(cluster, 0, kim.identity, recorder_process="true") as endpoint:
            gateway = psutil.Process(endpoint.process.pid)
            ada = await create(endpoint, patient())
            await anchored(endpoint, ada)
            assert await recorder_health(endpoint) == {"running": True, "restarts": 0}

            (first,) = gateway.children()
            written = [await create(endpoint, pulse(beats, whose=ada)) for beats in range(60, 65)]
            first.kill()
            written += [await create(endpoint, pulse(beats, whose=ada)) for beats in range(65, 70)]
            await anchored(endpoint, written[-1])
            expected = {"running": True, "restarts": 1}
            assert await POLL.poll(lambda: recorder_health(endpoint), expected.__eq__) == expected

            account = bytes.fromhex(ada.partition("/")[2])
            await wait_until_visible(rpc)
            lines = await records_of(rpc, account)
            assert len(lines) == 1 + len(written)
            assert {f"Observation/{one.record.hex()}" for one in lines} > set(written)
            # The replacement has received the practitioner's session key too.
            *_, last = await rpc.events(kinds=[records.COMPLETED.name], subject=account)
            receipt = await rpc.verdict_receipt(last.event.transaction)
            assert verify_receipt(receipt, cluster.genesis).transaction.sender == kim.identity

            (second,) = gateway.children()
            endpoint.process.send(signal.SIGKILL)

            def has_ended():
                try:
                    return not second.is_running() or second.status() == psutil.STATUS_ZOMBIE
                except psutil.NoSuchProcess:
                    return True

            assert await POLL.poll(lambda: asyncio.to_thread(has_ended))
