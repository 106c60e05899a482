"""One command runs several gateway workers behind one port, and keeps serving if a worker stops or dies."""

import asyncio
import signal
from contextlib import AsyncExitStack

import aiohttp
import psutil
import pytest
from prometheus_client.parser import text_string_to_metric_families

from consilium import sdk
from consilium.config import gateway_address
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.gateway.protocols.bulk.match.lookup_limit import LOOKUPS_MAX
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import Caller, Gateway, gateway_of
from tests.cluster.endpoint import endpoint_of
from tests.cluster.fhir_endpoint_fixtures import HOSPITAL, Ward
from tests.cluster.several_gateways_fixtures import result

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400), pytest.mark.extended]

REQUEST_WORKERS = ("request-1", "request-2")
WORKERS = (*REQUEST_WORKERS, "write-1")
POLL = Retry(first_s=0.05, max_s=0.5, within_s=200)
FHIR_JSON = "application/fhir+json"


def worker_processes(gateway):
    """Return the workers by name. Their command lines end with it."""
    return {child.cmdline()[-1]: child for child in psutil.Process(gateway.endpoint.process.pid).children()}


async def metric(gateway, name, **labels):
    """Return a metric's value at each worker that has it."""
    families = text_string_to_metric_families((await gateway.anonymous.get("/metrics")).text)
    return {
        sample.labels["worker"]: sample.value
        for family in families
        for sample in family.samples
        if sample.name == name and labels.items() <= sample.labels.items()
    }


async def wait_until(condition):
    assert await POLL.poll(lambda: asyncio.to_thread(condition))


def has_ended(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


async def caller_at_each_worker(stack, gateway, token):
    """Open connections until one has reached each request worker. The count of 404 responses shows which it was."""
    callers = {}

    async def connect():
        connector = aiohttp.TCPConnector(limit=1, keepalive_timeout=400)
        http = await stack.enter_async_context(aiohttp.ClientSession(connector=connector))
        caller = Caller(http, gateway.url, token)
        assert (await caller.get("/nothing")).status == 404
        for worker in await metric(gateway, "consilium_gateway_responses_total", status="404"):
            callers.setdefault(worker, caller)
        return len(callers) == len(REQUEST_WORKERS)

    assert await POLL.poll(connect)
    return [callers[worker] for worker in REQUEST_WORKERS]


async def create(caller, ward, text):
    response = await caller.post("/fhir/Observation", result(ward, text), content_type=FHIR_JSON)
    assert response.status == 201, response.text
    return f"Observation/{response.json['id']}"


async def text_of(caller, reference):
    response = await caller.get(f"/fhir/{reference}")
    assert response.status == 200, response.text
    return response.json["code"]["text"]


async def a_read_is_answered_while_a_write_cannot_proceed(gateway, ward, first, second):
    """Return the reference of the write, which succeeds later."""
    search = await first.get(f"/fhir/Observation?patient={ward.who}")
    resource = search.json["entry"][0]["resource"]
    assert (await second.get(f"/fhir/Observation/{resource['id']}")).json == resource
    write_worker = worker_processes(gateway)["write-1"]
    write_worker.suspend()
    try:
        await wait_until(lambda: write_worker.status() == psutil.STATUS_STOPPED)
        write = asyncio.create_task(
            create(Caller(gateway.endpoint.http, gateway.url, first.token), ward, "late")
        )
        for caller in (first, second) * 3:
            assert (await caller.get(f"/fhir/Observation/{resource['id']}")).json == resource
        assert not write.done()
    finally:
        write_worker.resume()
    return await write


async def the_lookup_limit_counts_at_all_workers(callers):
    patient = {"resourceType": "Patient", "identifier": [{"system": "urn:oid:2.999.1", "value": "1"}]}
    body = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": patient}]}
    for number in range(2 * LOOKUPS_MAX):  # With separate limits, each worker would allow its half.
        response = await callers[number % 2].post("/fhir/Patient/$match", body, content_type=FHIR_JSON)
        if response.status == 429:
            assert number >= LOOKUPS_MAX
            return
    pytest.fail("no lookup was refused")


async def killed_workers_are_replaced(gateway):
    processes = worker_processes(gateway)
    victims = [processes["request-1"], processes["write-1"]]
    for process in victims:
        process.kill()
    await wait_until(lambda: all(map(has_ended, victims)))

    async def health():
        async with (
            aiohttp.ClientSession() as http
        ):  # The pool may still hold a connection to the killed worker.
            return (await Caller(http, gateway.url).get("/health")).json

    report = await POLL.poll(health, lambda body: body["healthy"] and all(body["workers"].values()))
    assert (report["healthy"], report["workers"]) == (True, dict.fromkeys(WORKERS, True))


async def test_workers_share_logins_writes_and_limits_and_are_replaced(postgresql):
    async with AsyncExitStack() as stack:
        stack.callback(postgresql.drop_database, url := postgresql.new_database())

        def configure(cluster):
            change_config(cluster.nodes[HOSPITAL].path / CONFIG_FILE, {"database.url": url}, {})

        cluster = await stack.enter_async_context(LocalCluster(nodes=1, prepare=configure))
        ward = Ward(cluster, clinic=HOSPITAL)
        await ward.admit(20)
        gateway = await stack.enter_async_context(gateway_of(cluster, HOSPITAL, workers="2"))
        data_folder = cluster.nodes[HOSPITAL].config().data_dir
        assert gateway_address.read(data_folder) == gateway.endpoint.url
        service = await gateway.service(scope="system/*.cruds")
        first, second = await caller_at_each_worker(stack, gateway, service.token)

        reference = await a_read_is_answered_while_a_write_cannot_proceed(gateway, ward, first, second)
        assert [await text_of(caller, reference) for caller in (first, second)] == ["late"] * 2
        assert sum((await metric(gateway, "consilium_gateway_responses_total", status="201")).values()) == 1
        await the_lookup_limit_counts_at_all_workers([first, second])

        await killed_workers_are_replaced(gateway)
        http = await stack.enter_async_context(aiohttp.ClientSession())
        caller = Caller(http, gateway.url, await service.new_token())
        await gateway.anchored(caller, reference)
        await gateway.anchored(caller, await create(caller, ward, "after the restart"))

        processes = worker_processes(gateway)
        gateway.endpoint.process.send(signal.SIGTERM)
        assert await gateway.endpoint.process.wait() == 0
        await wait_until(lambda: all(map(has_ended, processes.values())))
        assert gateway_address.published(data_folder) is None


async def test_workers_on_sqlite_share_a_try_token_and_end_with_their_supervisor():
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(nodes=1))
        ward = Ward(cluster, clinic=HOSPITAL)
        await ward.admit(20)
        endpoint = await stack.enter_async_context(
            endpoint_of(cluster, HOSPITAL, ward.lee.identity, workers="2")
        )
        gateway = Gateway(cluster, HOSPITAL, endpoint)
        first, second = await caller_at_each_worker(stack, gateway, endpoint.token)
        processes = worker_processes(gateway)

        endpoint.process.send(signal.SIGHUP)
        reference = await a_read_is_answered_while_a_write_cannot_proceed(gateway, ward, first, second)
        await gateway.anchored(second, reference)
        records = await sdk.history.records_of(cluster.clients[HOSPITAL], ward.patient.identity)
        assert sum(record.written.practitioner == ward.lee.identity for record in records) == 1
        assert worker_processes(gateway) == processes

        endpoint.process.send(signal.SIGKILL)
        await wait_until(lambda: all(map(has_ended, processes.values())))
