"""The patients' log of staff's reads, and the spool that keeps all audit entries through a database outage."""

import asyncio
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from consilium.appkit import StoreLocation
from consilium.database import StoreSchema, staff_reads
from consilium.gateway.protocols.audit import events, feed, log, outbox, spool, trail
from consilium.gateway.protocols.rest.addresses import ID
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.authentication import authenticate_request
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused

pytestmark = pytest.mark.integration

NURSE, HOSPITAL, ADA, BEN = b"n" * 16, b"h" * 16, b"a" * 16, b"b" * 16
SCHEMAS = (staff_reads.SCHEMA, spool.SCHEMA, log.SCHEMA)
EVERYTHING = log.LogRange(0, 2**62)


class Tokens:
    async def asker(self, token):
        return FhirRequester(SimpleNamespace(identity=NURSE))


async def read_thread(request):
    request_facts.report_access(source="messages", is_read=True)
    await authenticate_request(request, Tokens())
    if "denied" in request.query:
        raise Refused("gateway.denied")
    request_facts.report_read([bytes.fromhex(request.match_info["id"])])
    return web.Response(text="Canary")


@asynccontextmanager
async def gateway(database, monkeypatch, **options):
    monkeypatch.setattr(trail, "STORE_WAIT_S", 60)
    monkeypatch.setattr(feed, "wall_ms", lambda: 1_000)
    audit = feed.AuditFeed(database, options.pop("server", None), HOSPITAL, **options)
    routes = [web.get(f"/apps/messages/patients/{ID}", read_thread)]
    async with TestClient(TestServer(application(routes, audit=audit.middleware))) as client:

        async def get(patient, query=""):
            url = f"/apps/messages/patients/{patient.hex()}{query}"
            async with client.get(url, headers={"Authorization": "Bearer token"}) as response:
                assert ("Canary" in await response.text()) == (response.status == 200)
                return response.status

        yield get, audit.trail


@contextmanager
def outage(database, monkeypatch, *, after_commit=False):
    write_grouped = database.write_grouped

    async def fail(*arguments):
        if after_commit:
            await write_grouped(*arguments)
        raise Refused("database.unreachable")

    with monkeypatch.context() as patch:
        patch.setattr(database, "write_grouped", fail)
        yield


def reads_of(database, patient):
    with database.read() as transaction:
        reads = list(staff_reads.reads_of(transaction, patient))
    return sorted((read.reader, read.source, read.is_refused, read.is_general) for read in reads)


async def test_reads_and_refusals_are_logged_by_default_and_a_repeat_needs_no_commit(database, monkeypatch):
    async with gateway(database, monkeypatch) as (get, audit):
        assert [await get(ADA), await get(ADA, "?denied")] == [200, 403]
        with outage(database, monkeypatch):
            assert await get(ADA) == 200
        assert audit.spool.count == 0
    assert reads_of(database, ADA) == [(NURSE.hex(), "messages", refused, False) for refused in (False, True)]


@pytest.mark.parametrize("after_commit", [False, True])
async def test_entries_survive_an_outage_and_a_restart_exactly_once(database, monkeypatch, after_commit):
    options = {"server": object(), "has_log": True}
    async with gateway(database, monkeypatch, **options) as (get, audit):
        with outage(database, monkeypatch, after_commit=after_commit):
            assert await get(ADA) == 200
    (path,) = audit.spool.waiting_files()
    content = path.read_bytes()
    assert not any(
        secret in path.name.encode() + content for secret in (ADA, ADA.hex().encode(), b"messages")
    )
    (path.parent / "0-damaged-none").write_bytes(content[:-1])
    async with gateway(database, monkeypatch, **options) as (_, restarted):
        for _ in range(2):  # The second round is that of a process that died before it deleted the file.
            path.write_bytes(content)
            await restarted.drain()
    assert restarted.spool.waiting_files() == []
    assert len(reads_of(database, ADA)) == 1
    assert len(log.AuditLog(database).read(EVERYTHING, None, 9)) == 1
    assert outbox.AuditOutbox(database).count_pending() == 1


@pytest.mark.parametrize("retained", [(), (StoreSchema("retained"),)])
async def test_an_erasure_reaches_the_spool_of_this_gateway_and_of_others(database, monkeypatch, retained):
    async with gateway(database, monkeypatch, has_log=True) as (get, audit):
        with outage(database, monkeypatch):
            assert [await get(ADA), await get(BEN)] == [200, 200]
        files = {path: path.read_bytes() for path in audit.spool.waiting_files()}
        database.erase(ADA, SCHEMAS, retained)
        assert len(audit.spool.waiting_files()) == 1
        for path, content in files.items():  # Another gateway's folder would still have both.
            path.write_bytes(content)
        await audit.drain()
    assert (len(reads_of(database, ADA)), len(reads_of(database, BEN))) == (0, 1)
    assert database.keys.of_patient(database.patient_ref(ADA)) is None


async def test_a_read_is_refused_only_if_the_database_and_the_spool_both_fail(database, monkeypatch):
    monkeypatch.setattr(spool, "SPOOL_BYTES_MAX", spool.BLOCK_BYTES)
    async with gateway(database, monkeypatch) as (get, audit):
        with outage(database, monkeypatch):
            assert [await get(ADA), await get(BEN), await get(BEN)] == [200, 503, 503]
        assert await get(BEN) == 200
        assert audit.metrics.get_sample_value("consilium_gateway_audit_lost_total") == 2
    assert len(reads_of(database, BEN)) == 1


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_concurrent_requests_share_one_insert_unless_a_patients_key_is_damaged(
    database, monkeypatch, is_damaged
):
    monkeypatch.setattr(trail, "STORE_WAIT_S", 60)
    audit, add, batch_sizes = (
        trail.AuditTrail(database, HOSPITAL, has_feed=False, has_log=True),
        log.AuditLog.add,
        [],
    )

    def add_events(self, batch):
        batch_sizes.append(len(batch))
        if is_damaged and BEN in map(events.patient_in, batch):
            raise Refused("database.damaged")
        add(self, batch)

    monkeypatch.setattr(log.AuditLog, "add", add_events)
    activities = [
        events.Activity(events.IMPORT, "An import", patients=[patient]) for patient in (ADA, BEN, ADA)
    ]
    await asyncio.gather(*map(audit.record, activities))
    assert batch_sizes == ([3, 1, 1, 1] if is_damaged else [3])
    assert len(log.AuditLog(database).read(EVERYTHING, None, 9)) == 3 - is_damaged
    assert len(audit.spool.waiting_files()) == is_damaged


async def test_a_command_logs_its_reads_in_the_institutions_database(database):
    async def state(*_):
        return SimpleNamespace(kind="practitioner")

    session = SimpleNamespace(identity=NURSE, state=state, clock_ms=1)
    node = SimpleNamespace(folder=database.folder)
    location = StoreLocation(database.folder / "devices", node, database.wallet)
    await location.log_read(session, "devices", "TREAT", [ADA, None])
    assert reads_of(database, ADA) == [(NURSE.hex(), "devices", False, False)]
