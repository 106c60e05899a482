"""The parts of a gateway with several workers: dispatching connections, forwarding writes, and combining reports."""

import asyncio
import gzip
import hashlib
import json
import socket
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web

from consilium.client.wallet import Wallet
from consilium.gateway.app.workers import child, routing
from consilium.gateway.app.workers.listener import PassedConnections, WorkerListener
from consilium.gateway.app.workers.messages import worker_addresses
from consilium.gateway.app.workers.reports import combined_health, combined_metrics
from consilium.gateway.app.workers.supervisor import Dispatcher
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.enforcement import HAS_NO_DATA
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import PortListener
from consilium.runtime.retry import Retry

pytestmark = pytest.mark.integration

WRITE, FIRST, SECOND = worker_addresses(Path("sockets"), 2)
TOKEN = {"Authorization": "Bearer valid"}
LARGE = b"x" * (routing.SMALL_BODY_BYTES + 1)


class Tokens:
    async def asker(self, token):
        if token != "valid":
            raise Refused("gateway.unauthorised")


def echo_routes(worker_name):
    async def echo(request):
        request[HAS_NO_DATA] = True
        if request.query.get("do") == "crash":
            request.transport.abort()
        body = await request.content.read()
        fields = {"worker": worker_name, "client": request.remote, "target": request.raw_path}
        fields |= {"digest": hashlib.sha256(body).hexdigest(), "if_match": request.headers.get("If-Match")}
        return web.json_response(fields, status=201, headers={"Location": "/elsewhere"})

    return [web.route(method, "/fhir/{type}", echo) for method in ("GET", "POST", "DELETE")] + [
        web.post("/fhir/{type}/_search", echo)
    ]


@pytest.fixture
async def workers():
    """Serve a request worker and a write worker in this process. Their routes describe the requests that they get."""
    async with AsyncExitStack() as stack:
        addresses = worker_addresses(Path(stack.enter_context(tempfile.TemporaryDirectory())), 1)
        port_listener, listeners = PortListener("gateway", "127.0.0.1", 0), {}
        stack.callback(port_listener.close)
        for address in addresses:
            router = routing.WorkerRouter(address, addresses)
            app = application(
                echo_routes(address.name),
                routing=router.middleware(Tokens()),
                on_request=lambda protocol, name=address.name: listeners[name].record_request(protocol),
            )
            runner = web.AppRunner(app)
            await runner.setup()
            stack.push_async_callback(runner.cleanup)
            stack.push_async_callback(router.close)
            sending_end, receiving_end = socket.socketpair()
            stack.enter_context(sending_end)
            clients = PassedConnections(receiving_end.detach(), port_listener.port)
            listeners[address.name] = listener = WorkerListener(
                runner.server, clients, None, address.socket_path
            )
            listener.open()
            stack.push_async_callback(listener.close)
        request_worker = SimpleNamespace(
            is_responsive=True,
            pass_connection=lambda connection: socket.send_fds(sending_end, [b"."], [connection.fileno()]),
        )
        accepting = asyncio.create_task(port_listener.run(Dispatcher([request_worker]).dispatch))
        stack.push_async_callback(asyncio.wait, [accepting])
        stack.callback(accepting.cancel)
        http = await stack.enter_async_context(
            aiohttp.ClientSession(f"http://127.0.0.1:{port_listener.port}")
        )

        async def send(method, path, **options):
            async with http.request(method, path, **options) as response:
                return response, json.loads(await response.read())

        yield SimpleNamespace(send=send, write_listener=listeners["write-1"])


@pytest.mark.parametrize(
    ("method", "path", "worker"),
    [
        ("POST", "/fhir/Observation", "write-1"),
        ("DELETE", "/fhir/Observation?code=a%7Cb%26c", "write-1"),
        ("GET", "/fhir/Observation", "request-1"),
        ("POST", "/fhir/Observation/_search", "request-1"),
    ],
)
async def test_only_writes_go_to_the_write_worker_and_keep_their_client(workers, method, path, worker):
    headers = {"If-Match": 'W/"3"', routing.CLIENT_ADDRESS: "192.0.2.1"}
    response, echo = await workers.send(method, path, headers=headers)
    assert (response.status, response.headers["Location"]) == (201, "/elsewhere")
    assert [echo[name] for name in ("worker", "client", "target", "if_match")] == [
        worker,
        "127.0.0.1",
        path,
        'W/"3"',
    ]


@pytest.mark.parametrize(
    ("body", "options"),
    [(b"{}", {}), (LARGE, {}), (LARGE, {"chunked": True}), (LARGE, {"compress": "gzip"})],
    ids=["small", "large", "chunked", "compressed"],
)
async def test_a_forwarded_body_arrives_unchanged(workers, body, options):
    _, echo = await workers.send("POST", "/fhir/Observation", data=body, headers=TOKEN, **options)
    assert (echo["worker"], echo["digest"]) == ("write-1", hashlib.sha256(body).hexdigest())


async def test_a_large_body_without_a_valid_token_is_left_to_the_request_workers_handler(workers):
    _, echo = await workers.send(
        "POST", "/fhir/Observation", data=LARGE, headers={"Authorization": "Bearer other"}
    )
    assert echo["worker"] == "request-1"


async def test_a_broken_body_is_refused_as_a_single_process_refuses_it(workers):
    body, headers = gzip.compress(b"{}")[:10] + b"\xff" * 40, {**TOKEN, "Content-Encoding": "gzip"}
    response, outcome = await workers.send("POST", "/fhir/Observation", data=body, headers=headers)
    assert (response.status, outcome["issue"][0]["details"]["coding"][0]["code"]) == (
        400,
        "gateway.bad_request",
    )


@pytest.mark.parametrize("is_absent", [False, True], ids=["crashes", "is absent"])
async def test_a_write_gets_503_if_the_write_worker_fails(workers, monkeypatch, is_absent):
    monkeypatch.setattr(routing, "RECONNECT", Retry(first_s=0.001, attempts=2))
    if is_absent:
        await workers.write_listener.close()
    response, outcome = await workers.send("POST", "/fhir/Observation?do=crash", data=b"{}")
    assert (response.status, "Retry-After" in response.headers) == (503, True)
    assert outcome["issue"][0]["details"]["coding"][0]["code"] == "gateway.worker_lost"


def test_connections_go_to_the_responsive_workers_in_turn():
    recipients = []

    def worker(name, *, is_responsive=True, has_room=True):
        return SimpleNamespace(
            is_responsive=is_responsive, pass_connection=lambda _: has_room and not recipients.append(name)
        )

    silent = worker("silent", is_responsive=False)
    for candidates in ([worker("a"), silent, worker("full", has_room=False), worker("b")], [silent]):
        dispatcher = Dispatcher(candidates)
        for _ in range(4):
            dispatcher.dispatch(connection := socket.socket(), "")
            assert connection.fileno() == -1
    assert recipients == ["a", "b", "a", "b", *["silent"] * 4]


def child_running(monkeypatch, script):
    monkeypatch.setattr(child, "PROGRAM", (sys.executable, "-I", "-S", "-u", "-c", script))
    return child.Child(None, WRITE, Wallet.create(""))


@pytest.mark.parametrize(
    ("script", "code", "detail"),
    [
        (
            """print('{"code": "database.unreachable", "detail": "no server"}')""",
            "database.unreachable",
            "no server",
        ),
        ("raise SystemExit(3)", "gateway.worker_lost", "the worker write-1 ended with status 3"),
    ],
)
async def test_a_worker_that_cannot_start_fails_the_gateway_with_its_error(monkeypatch, script, code, detail):
    with pytest.raises(Refused) as raised:
        await child_running(monkeypatch, script).run()
    assert (raised.value.code, raised.value.detail) == (code, detail)


async def test_a_worker_that_stops_responding_is_killed(monkeypatch):
    monkeypatch.setattr(child, "SILENCE_TIMEOUT_S", 0.01)
    reasons = asyncio.Queue()
    monkeypatch.setattr(
        child, "_log", SimpleNamespace(error=lambda _, worker, reason: reasons.put_nowait(reason))
    )
    worker = child_running(monkeypatch, "import signal; print('{}'); signal.pause()")
    task = asyncio.create_task(worker.run())
    try:
        assert await reasons.get() == "the worker write-1 did not respond for 0.01 s"
        assert not worker.is_responsive
    finally:
        task.cancel()
        await asyncio.wait([task])


def health(**fields):
    return json.dumps({"healthy": True, "reason": "", "charts": 1, "memory_bytes": 10, **fields}).encode()


def test_the_gateway_stays_healthy_while_a_request_worker_is_replaced():
    recorder = {"running": True, "restarts": 2}
    assert combined_health({WRITE: health(recorder=recorder), FIRST: None, SECOND: health()}) == {
        **json.loads(health(charts=2, memory_bytes=20, recorder=recorder)),
        "workers": {"write-1": True, "request-1": False, "request-2": True},
    }


def test_the_gateway_is_unhealthy_without_a_write_worker_or_with_an_unhealthy_worker():
    report = combined_health({WRITE: None, FIRST: health()})
    assert (report["healthy"], report["cannot_record"]) == (False, "no write worker is running")
    report = combined_health(
        {WRITE: health(), FIRST: health(healthy=False, reason="no node"), SECOND: health()}
    )
    assert (report["healthy"], report["reason"]) == (False, "no node")


def test_metrics_are_labelled_with_their_worker():
    report = b'# HELP responses_total Responses.\n# TYPE responses_total counter\nresponses_total{status="200"} 3.0\n'
    lines = combined_metrics({WRITE: report, FIRST: report, SECOND: None}).decode().splitlines()
    assert lines.count("# TYPE responses_total counter") == 1
    assert {
        'responses_total{status="200",worker="write-1"} 3.0',
        'responses_total{status="200",worker="request-1"} 3.0',
        'consilium_gateway_worker_up{worker="request-1"} 1.0',
        'consilium_gateway_worker_up{worker="request-2"} 0.0',
    } <= set(lines)
