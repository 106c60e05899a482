"""HL7 messages and FHIR writes are recorded exactly once, although the institution loses its disk after a backup."""

import asyncio
import json
from contextlib import asynccontextmanager
from unittest import mock

import pytest
import sqlalchemy as sa

from consilium.client.operations.charts.access import Fetched, Withheld
from consilium.client.operations.network.history import records_of
from consilium.client.rpc.durability import ANCHORED, RecordDurability
from consilium.contracts.records.records import RECORDS
from consilium.database.registry import built_in_schemas
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.shared.charts import records as chart_records
from consilium.ingest.matching import lost_records
from consilium.ingest.queue import pipeline, wiring
from consilium.ingest.queue.inbox import QueuedPatient
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.queue.tables import PARTS, PEOPLE
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import empty_network
from tests.unit.gateway.protocols.writes.desk import FHIR, desk_at, read_as_author
from tests.unit.ingest.readers.hl7v2.messages import admission, result

pytestmark = pytest.mark.integration

RECORDED_WITHIN_S = 100


class Hospital:
    """An institution with a real queue and backup target, on an in-memory network that can lose envelopes."""

    def __init__(self, institution, network, monkeypatch):
        self.institution, self.network = institution, network
        self.lost_envelopes = {}
        get_envelope = network.rpc.get_envelope

        async def get_remaining_envelope(digest):
            if digest in self.lost_envelopes.values():
                raise Refused("vault.unknown")
            return await get_envelope(digest)

        async def durability_of(rpc, record_ids):
            return [
                RecordDurability(record_id, ANCHORED, 0, 1, record_id in self.lost_envelopes)
                for record_id in record_ids
            ]

        async def may_have_lost_records(session):
            return bool(self.lost_envelopes)

        monkeypatch.setattr(network.rpc, "get_envelope", get_remaining_envelope)
        monkeypatch.setattr(pipeline, "LOST_CHECK_TIMEOUT_S", RECORDED_WITHIN_S)
        monkeypatch.setattr(lost_records, "durability_of", durability_of)
        monkeypatch.setattr(lost_records, "_may_have_lost_records", may_have_lost_records)

    async def start(self):
        config, database, session = self.institution.config, self.institution.database, self.network.north
        self.queue = await wiring.open_pipeline(config, database, session, ())
        record_ids, store = RecordIds(session.wallet.root), ActiveRecordStore(database)
        self.handler = MessageHandler(self.queue, record_ids, store, lambda: session.clock_ms, lambda _: None)

    async def restore(self):
        assert self.institution.lose_and_restore()["journal"]["changes"]
        self.institution.ship()  # The node starts a new journal.
        await self.network.pass_time(1_000)  # A sender's id names the resource that it was given to last.
        await self.start()

    async def send(self, *messages):
        for message in messages:
            assert b"MSA|AA|" in await self.handler.answer(Frame(message.encode()))

    @asynccontextmanager
    async def fhir(self):
        async def read_own(requester, patient, record_ids):
            remaining_ids = [record_id for record_id in record_ids if record_id not in self.lost_envelopes]
            return Fetched(
                tuple(await read_as_author(requester, patient, remaining_ids)),
                tuple(
                    Withheld(0, record_id, Refused("vault.unknown"))
                    for record_id in self.lost_envelopes.keys() & record_ids
                ),
            )

        async with desk_at(self.network, self.institution.database, self.queue, self.patient) as desk:
            with mock.patch.object(chart_records, "_read_own", read_own):
                yield desk

    @property
    def patient(self):
        with self.institution.database.read() as transaction:
            return transaction.unpack(
                transaction.execute(PEOPLE.select()).one().person, QueuedPatient
            ).identity

    def is_idle(self):
        with self.institution.database.read() as transaction:
            return transaction.execute(sa.select(PARTS.c.number)).first() is None

    async def record(self):
        """Empty the queue, and return the ids of the current records and the number of all records."""
        async with background_recording(self.queue), asyncio.timeout(RECORDED_WITHIN_S):
            while not self.is_idle():
                await self.queue.outcome_event.wait()
        await self.network.tick()
        lines = await records_of(self.network.rpc, self.patient)
        return {line.record for line in lines if line.later is None}, len(lines)

    async def lose_envelopes(self, record_ids):
        for record_id in record_ids:
            self.lost_envelopes[record_id] = (await self.network.north.state(RECORDS, record_id)).envelope


@pytest.fixture
def database_url():
    """Select SQLite. `test_every_store.py` covers the journal on both engines."""
    return ""


@pytest.fixture
async def hospital(institution, monkeypatch):
    institution.schemas[:] = built_in_schemas()
    async with empty_network() as network:
        hospital = Hospital(institution, network, monkeypatch)
        await hospital.start()
        institution.back_up()
        yield hospital


@pytest.mark.extended
async def test_acknowledged_writes_are_recorded_once_whether_or_not_they_were_still_queued(hospital):
    await hospital.send(admission("A01"))
    _, admission_count = await hospital.record()
    await hospital.send(result(number=2))
    async with hospital.fhir() as desk:
        await desk.send("POST", "Observation", desk.pulse(61), 201)
    hospital.institution.ship()
    await hospital.restore()  # The ledger has the admission, but neither the result nor the pulse.
    current_ids, record_count = await hospital.record()
    assert len(current_ids) == record_count == admission_count + 4  # The result has a report and an original.

    await hospital.send(result("9.1", number=3).replace("|P1|F1|", "|P2|F2|"))
    async with hospital.fhir() as desk:
        await desk.send("POST", "Observation", desk.pulse(62), 201)
    hospital.institution.ship()
    expected_chart = await hospital.record()
    assert expected_chart[1] == record_count + 4
    await hospital.restore()  # The journal ends before the queue has learnt that the ledger has these writes.
    await hospital.send(admission("A01"), result(number=2))
    assert await hospital.record() == expected_chart


@pytest.mark.extended
async def test_a_repeated_message_brings_back_the_records_whose_envelopes_are_lost(hospital):
    messages = admission("A01"), result(number=2)
    await hospital.send(*messages)
    current_ids, record_count = await hospital.record()
    for loss_count in (1, 2):
        hospital.institution.ship()
        await hospital.lose_envelopes(current_ids)
        await hospital.restore()
        await hospital.send(*messages, *messages)
        current_ids, total_count = await hospital.record()
        assert current_ids.isdisjoint(hospital.lost_envelopes)
        assert (len(current_ids), total_count) == (record_count, record_count * (loss_count + 1))
    await hospital.send(*messages)
    assert await hospital.record() == (current_ids, total_count)


@pytest.mark.extended
async def test_a_lost_resource_is_reported_as_missing_until_its_request_is_repeated(hospital):
    async def write(desk):
        _, created = await desk.send("POST", "Observation", desk.pulse(61), 201)
        response, _ = await desk.endpoint.ask(
            "PUT", "Observation/own-7", FHIR, json.dumps(desk.pulse(62, id="own-7")).encode()
        )
        assert response.status in (200, 201)
        await desk.record()
        return created["id"]

    await hospital.send(admission("A01"))
    admission_ids, _ = await hospital.record()
    async with hospital.fhir() as desk:
        pulse_id = await write(desk)
    current_ids, record_count = await hospital.record()
    hospital.institution.ship()
    await hospital.lose_envelopes(current_ids - admission_ids)
    await hospital.restore()

    async with hospital.fhir() as desk:
        outcome = await desk.endpoint.get(f"Observation/{pulse_id}", 409)
        assert outcome["issue"][0]["code"] == "incomplete"
        await desk.endpoint.get(f"Observation/{'ab' * 16}", 404)
        await write(desk)
        current_ids, total_count = await hospital.record()
        assert current_ids.isdisjoint(hospital.lost_envelopes)
        assert (len(current_ids), total_count) == (record_count, record_count + 2)
        desk.writes.charts.close_all()
        pulses = await desk.search(f"Observation?patient={desk.who}&code=8867-4")
        assert sorted(pulse["valueInteger"] for pulse in pulses) == [61, 62]
        assert (await desk.endpoint.get(f"Observation/{pulse_id}"))["valueInteger"] == 61
        assert (await desk.endpoint.get("Observation/own-7"))["valueInteger"] == 62
