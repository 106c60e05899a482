"""A full queue refuses every input clearly, keeps what it has accepted, and takes the rest once it has room."""

import asyncio
from contextlib import contextmanager
from unittest import mock

import pytest

from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.wiring import open_connector
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.backlog import backlog_in, pending_bytes_in
from consilium.ingest.queue.inbox import QueuedPatient
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.queue.tables import PEOPLE
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from tests.support.servers.hospital_server import Hospital, running
from tests.unit.gateway.protocols.writes.desk import entry, open_desk, person, pulse
from tests.unit.ingest.readers.hl7v2.messages import result

pytestmark = pytest.mark.integration

RECORDING = Retry(first_s=0.02, max_s=0.1, within_s=60)


@pytest.fixture
async def desk(tmp_path):
    async with open_desk(tmp_path) as desk:
        yield desk


@contextmanager
def full_queue(desk):
    """Lower the queue's limit to its present size, and check that the block leaves the backlog as it was."""
    backend = desk.writes.store.database.backend
    backlog, size = backlog_in(backend), pending_bytes_in(backend)
    assert size > 0
    with mock.patch.object(desk.road._inbox, "_bytes_max", size):
        yield
    assert (backlog_in(backend), pending_bytes_in(backend)) == (backlog, size)


async def recorded_observations(desk):
    """Empty the queue, and return the Observations that the ledger has for the queue's only patient."""
    database = desk.writes.store.database
    async with background_recording(desk.road):
        backlog = await RECORDING.poll(
            lambda: asyncio.to_thread(backlog_in, database.backend), lambda backlog: not backlog.pending
        )
    assert (backlog.pending, backlog.review.open) == (0, 0)
    await desk.record()
    with database.read() as transaction:
        account = transaction.unpack(
            transaction.execute(PEOPLE.select()).one().person, QueuedPatient
        ).identity
    return await desk.search(f"Observation?patient={account.hex()}")


async def test_fhir_writes_and_transactions_get_status_507_and_change_nothing(desk):
    search = f"Observation?patient={desk.who}"
    _, accepted = await desk.send("POST", "Observation", desk.pulse(60), 201)
    path, new_patient = f"Observation/{accepted['id']}", entry("PUT", "Patient/nora", person("nora", "77"))
    entries = [new_patient, entry("POST", "Observation", desk.pulse(63))]
    with full_queue(desk):
        outcomes = [
            (await desk.send("POST", "Observation", desk.pulse(61), 507))[1],
            (await desk.send("PUT", path, {**accepted, "valueInteger": 62}, 507))[1],
            (await desk.send("DELETE", path, None, 507))[1],
            await desk.bundle("transaction", *entries, status=507),
            *(reply["response"]["outcome"] for reply in (await desk.bundle("batch", *entries))["entry"]),
        ]
        codes = [outcome["issue"][0]["details"]["coding"][0]["code"] for outcome in outcomes]
        assert codes == ["receiving.full"] * 6
        assert await desk.search(search) == [accepted]
    await desk.send("POST", "Observation", desk.pulse(61), 201)
    await desk.bundle("transaction", *entries)
    await desk.record()
    assert sorted(match["valueInteger"] for match in await desk.search(search)) == [60, 61, 63]
    assert (await desk.endpoint.get("Patient/nora"))["name"][0]["family"] == "Udall"


async def test_an_hl7_message_gets_ar_and_is_recorded_once_when_it_is_repeated(desk):
    messages = ActiveRecordStore(desk.writes.store.database)
    handler = MessageHandler(desk.road, RecordIds(bytes(32)), messages, wall_ms, [].append)

    async def send(message):
        return (await handler.answer(Frame(message.encode()))).decode()

    first, second = result("13.2", number=1), result("9.1", number=2).replace("|P1|F1|", "|P2|F2|")
    assert "MSA|AA|1" in await send(first)
    with full_queue(desk):
        answer = await send(second)
        assert ("MSA|AR|2" in answer, "receiving.full" in answer) == (True, True), answer
        assert "MSA|AA|1" in await send(first)
    assert "MSA|AA|2" in await send(second)
    observations = await recorded_observations(desk)
    assert sorted(observation["valueQuantity"]["value"] for observation in observations) == [9.1, 13.2]


async def test_the_connector_fetches_the_refused_changes_again_after_a_restart(desk):
    async def has_opted_out(_patient):
        return False

    async def synchronise():
        source, database = Source(url=hospital.base), desk.writes.store.database
        async with open_connector(
            source, desk.road, database, bytes(32), has_opted_out, is_once=False, is_confirmed=False
        ) as connector:
            await connector.run_cycle()

    async with running(Hospital()) as hospital, asyncio.timeout(60):
        hospital.put(person("nora", "77"))
        hospital.put(pulse("Patient/nora", 60, id="first"))
        await synchronise()
        hospital.put(pulse("Patient/nora", 61, id="second"))
        with full_queue(desk), pytest.raises(Refused, match=r"receiving\.full"):
            await synchronise()
        await synchronise()
    observations = await recorded_observations(desk)
    assert sorted(observation["valueInteger"] for observation in observations) == [60, 61]
