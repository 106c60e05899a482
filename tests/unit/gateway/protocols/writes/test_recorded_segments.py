"""The queue's recorder anchors the records of a FHIR transaction or an HL7 v2 message as segments."""

from __future__ import annotations

import io

import pytest

from consilium.client.operations.network.history import records_of
from consilium.gateway.protocols.mllp.delivery import MessageDelivery
from consilium.gateway.protocols.mllp.header import header_of
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.protocols.writes.planning import WritePlanner
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.readers.hl7v2.framing import messages
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from tests.unit.gateway.protocols.writes.desk import entry, person, pulse
from tests.unit.gateway.protocols.writes.own_ids_fixtures import desk as desk

pytestmark = pytest.mark.integration

PATIENT_URN = "urn:uuid:7d0f0c52-6f0e-4c0b-9d55-0d1f6c1c0a01"
RESULT_MESSAGE = (
    b"MSH|^~\\&|LAB|NORTH|CONSILIUM|NORTH|20240301120000+0000||ORU^R01|1|P|2.5.1\r"
    b"PID|1||4711^^^NORTH^MR||Okafor^Grace||19700203|F\r"
    b"OBR|1||77|24326-1^Electrolytes^LN|||20240301110000+0000||||||||||||||||||F\r"
    b"OBX|1|NM|2951-2^Sodium^LN||140|mmol/L|||||F\r"
    b"OBX|2|NM|2823-3^Potassium^LN||4.1|mmol/L|||||F\r"
)


async def test_a_new_patients_transaction_is_planned_once_and_becomes_a_segment(desk, monkeypatch):
    planners, plan = [], WritePlanner.plan
    monkeypatch.setattr(WritePlanner, "plan", lambda planner: planners.append(planner) or plan(planner))
    response = await desk.bundle(
        "transaction",
        entry("POST", "Patient", person("new", "4711", "Okafor", "1970-02-03"), PATIENT_URN),
        *(entry("POST", "Observation", pulse(PATIENT_URN, beats)) for beats in (60, 61, 62)),
    )
    await desk.record()
    patient = bytes.fromhex(response["entry"][0]["response"]["location"].split("/")[1])
    assert [line.is_in_segment for line in await records_of(desk.care.north.rpc, patient)] == [True] * 4
    assert len(planners) == 1


async def test_a_result_message_becomes_a_segment(desk):
    institution, active_records = desk.care.north, ActiveRecordStore(desk.writes.store.database)
    delivery = MessageDelivery(
        desk.road, RecordIds(institution.wallet.root), active_records, SenderProfiles()
    )
    (message,) = messages(io.BytesIO(RESULT_MESSAGE))
    batch = (await delivery.deliver(message, header_of(RESULT_MESSAGE), institution.clock_ms)).batches[-1]
    async with background_recording(desk.road):
        assert (await desk.road.settled(batch.key)).code == ""
    lines = await records_of(institution.rpc, batch.patients[0])
    assert sum(line.is_in_segment for line in lines) >= 4
