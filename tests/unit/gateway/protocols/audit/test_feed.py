"""The audit feed and the traces of requests, against real servers on loopback."""

import asyncio
import json
import re
import ssl
import threading
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from fhir.resources.R4B.auditevent import AuditEvent
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from consilium.config.sections.process import TelemetrySection
from consilium.gateway.protocols.audit import outbox, syslog, trail
from consilium.gateway.protocols.audit.feed import AuditFeed
from consilium.gateway.protocols.audit.syslog import SyslogServer
from consilium.gateway.protocols.rest.addresses import ID, TYPE
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.authentication import authenticate_request
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from tests.support.servers.certificates import self_signed

pytestmark = pytest.mark.integration

DOCTOR, HOSPITAL = b"d" * 16, b"h" * 16
TOKEN = {"Authorization": "Bearer token"}
HEADER = re.compile(rb"<85>1 \d{4}-\d\d-\d\dT\S+ \S+ consilium \d+ AuditEvent - \xef\xbb\xbf")


class Tokens:
    async def asker(self, token):
        return FhirRequester(SimpleNamespace(identity=DOCTOR), name="Dr Canary", application=b"a" * 16)


async def read(request):
    await authenticate_request(request, Tokens())
    count = int(request.query.get("patients", 1))
    request_facts.report(patients=[bytes([number]) * 16 for number in range(count)])
    with tracing.span("inner"):
        if "fail" in request.query:
            raise Refused("rpc.timeout", "Canary")
    tracing.follow("later", lambda: asyncio.sleep(0, {"height": 7}))
    return web.Response()


def endpoint(feed=None):
    routes = [web.get(f"/fhir/{TYPE}/{ID}", read), web.get("/livez", read)]
    return TestClient(TestServer(application(routes, audit=feed and feed.middleware)))


@asynccontextmanager
async def siem(folder, *, requires_certificate=False):
    certificate, key = self_signed(folder)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    if requires_certificate:
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.load_verify_locations(certificate)
    received = asyncio.Queue()

    async def receive(reader, writer):
        with suppress(asyncio.IncompleteReadError):
            while True:
                received.put_nowait(await reader.readexactly(int(await reader.readuntil(b" "))))
        writer.close()

    async def events(count):
        messages = [await received.get() for _ in range(count)]
        assert all(len(one) <= 8_192 and b"Canary" not in one for one in messages)
        found = [json.loads(one[HEADER.match(one).end() :]) for one in messages]
        return [AuditEvent.model_validate(one) and one for one in found]

    async with await asyncio.start_server(receive, "127.0.0.1", 0, ssl=tls) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield SimpleNamespace(
            events=events, settings={"audit_address": address, "audit_ca_file": certificate}
        )


def feed_to(database, folder, **settings):
    return AuditFeed(database, SyslogServer(TelemetrySection(**settings), folder), HOSPITAL)


@pytest.fixture(autouse=True)
def _wait_for_each_event(monkeypatch):
    monkeypatch.setattr(trail, "STORE_WAIT_S", 60)


async def test_a_locked_database_delays_the_event_and_not_the_response(database, tmp_path, monkeypatch):
    unlocked, add = threading.Event(), outbox.AuditOutbox.add
    monkeypatch.setattr(outbox.AuditOutbox, "add", lambda *arguments: unlocked.wait(60) and add(*arguments))
    monkeypatch.setattr(trail, "STORE_WAIT_S", 0.01)
    feed = feed_to(database, tmp_path, audit_address="127.0.0.1:1")  # Nothing is delivered.
    async with endpoint(feed) as client:
        assert (await client.get("/fhir/Group/a", headers=TOKEN)).status == 200
    (storing,) = feed.trail._store_tasks
    unlocked.set()
    await storing
    assert outbox.AuditOutbox(database).count_pending() == 1


@pytest.mark.extended
async def test_each_request_reaches_the_siem_without_names_or_queries(database, tmp_path):
    async with siem(tmp_path) as server:
        feed = feed_to(database, tmp_path, **server.settings)
        async with endpoint(feed) as client:
            await client.get(f"/fhir/Observation/{'ab' * 16}?name=Canary", headers=TOKEN)
            await client.get("/fhir/Canary/Canary")
            await client.get("/livez", headers=TOKEN)
            await client.get("/fhir/Group/ward?patients=40", headers=TOKEN)
        await feed_to(database, tmp_path, **server.settings).deliver()  # Another gateway delivers them.
        allowed, refused, *ward = await server.events(42)
    assert (allowed["action"], allowed["outcomeDesc"]) == ("R", "GET /fhir/Observation/{id} 200")
    assert allowed["agent"][1]["who"]["identifier"]["value"] == DOCTOR.hex()
    assert [one["what"]["identifier"]["value"] for one in allowed["entity"]] == ["00" * 16, "ab" * 16]
    assert (refused["type"]["code"], refused["outcome"]) == ("110114", "4")
    assert [len(one["entity"]) for one in ward] == [1] * 40
    assert outbox.AuditOutbox(database).count_pending() == 0


async def test_events_stay_queued_until_the_client_and_server_certificates_are_accepted(
    database, tmp_path, monkeypatch
):
    monkeypatch.setattr(outbox, "MESSAGES_MAX", 1)
    async with siem(tmp_path, requires_certificate=True) as server:
        feed = feed_to(database, tmp_path, **server.settings)
        async with endpoint(feed) as client:
            assert [(await client.get("/fhir/Group/a", headers=TOKEN)).status for _ in range(2)] == [200, 200]
        assert feed.metrics.get_sample_value("consilium_gateway_audit_lost_total") == 1
        monkeypatch.setattr(syslog, "REJECTION_WAIT_S", 60)
        for refused in (feed, feed_to(database, tmp_path, audit_address=server.settings["audit_address"])):
            with pytest.raises(OSError):  # noqa: PT011 (the error depends on when the server's alert arrives)
                await refused.deliver()
        monkeypatch.setattr(syslog, "REJECTION_WAIT_S", 0.01)
        own = {"audit_certificate": "certificate.pem", "audit_key": "key.pem"}
        await feed_to(database, tmp_path, **server.settings, **own).deliver()
        assert (await server.events(1))[0]["outcome"] == "0"


@pytest.mark.parametrize(
    "settings", [{"audit_address": "siem"}, {"audit_address": "a:1", "audit_ca_file": "no"}]
)
def test_invalid_audit_settings_are_rejected(tmp_path, settings):
    with pytest.raises(Refused, match="telemetry"):
        SyslogServer(TelemetrySection(**settings), tmp_path)


async def test_spans_continue_the_callers_trace_and_contain_no_request_data():
    bodies = []

    async def collect(request):
        bodies.append(await request.read())
        return web.Response()

    collector = web.Application()
    collector.router.add_post("/v1/traces", collect)
    headers = {**TOKEN, "traceparent": f"00-{'1' * 32}-{'2' * 16}-01", "tracestate": "name=Canary"}
    async with TestServer(collector) as server, tracing.exporting(str(server.make_url("/v1/traces")), "test"):  # noqa: SIM117
        async with endpoint() as client:
            for path in ("/fhir/Patient/Canary?name=Canary", "/fhir/Canary/a?fail", "/Canary"):
                await client.get(path, headers=headers)
    assert b"Canary" not in b"".join(bodies)
    batches = [one for body in bodies for one in ExportTraceServiceRequest.FromString(body).resource_spans]
    spans = [span for batch in batches for scope in batch.scope_spans for span in scope.spans]
    assert sorted((span.name, bool(span.status.code)) for span in spans) == [
        ("GET /fhir/Patient/{id}", False),
        ("GET /fhir/{type}/{id}", True),
        ("HTTP", False),
        ("inner", False),
        ("inner", True),
        ("later", False),
    ]
    assert {span.trace_id.hex() for span in spans} == {"1" * 32}
