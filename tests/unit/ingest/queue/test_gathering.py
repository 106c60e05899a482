"""Routine results wait for others to share their block. No other write waits, and each takes them along."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from consilium.database import queued_patients
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.queue import pipeline
from consilium.ingest.queue.api import Change
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    WITHIN_S,
    database_setting as database_setting,
    delivery,
    opened as opened,
    pulse,
)
from tests.unit.ingest.readers.hl7v2.messages import PERSON, admission, message, result, segment

pytestmark = [pytest.mark.integration, pytest.mark.extended]

POLL = Retry(first_s=0.01, max_s=0.1, within_s=WITHIN_S)
STRANGER = PERSON | {3: "4712^^^KH&1.2.276.0.99999.1&ISO^MR", 5: "Okafor^Nia", 7: "19910217", 8: "F"}
OPT_OUT = {
    "resourceType": "Consent",
    "id": "9",
    "status": "active",
    "scope": {"text": "Privacy"},
    "category": [{"text": "Sharing"}],
    "patient": {"reference": "Patient/1"},
    "provision": {"type": "deny"},
}
OTHER_RESULT = result("6.1", number=3).replace("|F1|", "|F2|").replace("|P1|", "|P2|")
URGENT_MESSAGES = {
    "a critical result": OTHER_RESULT.replace("|N|", "|LL|"),
    "an emergency registration": message(
        "ADT^A04^ADT_A01", segment("PV1", {1: "1", 2: "E"}), person=STRANGER
    ),
    "an emergency visit": admission("A04", number=3).replace("|I|", "|E|").replace("V-1", "V-2"),
    "a new patient's result": result(number=3, person=STRANGER),
    "a correction": result("4.1", number=3).replace("|||F", "|||C"),
    "a retraction": result(number=3).replace("|||F", "|||W"),
}


class Ward:
    """A hospital's listener and queue."""

    def __init__(self, hospital):
        self.queue, self._database = hospital.road, hospital.database
        store = ActiveRecordStore(hospital.database)
        self._handler = MessageHandler(
            hospital.road, RecordIds(bytes(32)), store, wall_ms, lambda claim: None
        )

    async def send(self, text):
        assert b"MSA|AA|" in await self._handler.answer(Frame(text.encode()))

    def waiting_rows(self):
        with self._database.read() as transaction:
            return transaction.execute(queued_patients.PATIENTS.select()).all()

    async def drain(self):
        rows = await POLL.poll(lambda: asyncio.to_thread(self.waiting_rows), lambda rows: not rows)
        assert not rows


@asynccontextmanager
async def ward_with_waiting_result(opened):
    """Yield a ward whose recorder gathers for an hour, and has one routine result."""
    async with opened(records=False) as hospital:
        ward, recording = Ward(hospital), asyncio.create_task(hospital.road.run(None, 0.2, 3_600))
        try:
            await hospital.bring(ADA)
            await ward.send(admission("A01"))
            await ward.drain()
            await ward.send(result(number=2))
            assert [row.priority for row in ward.waiting_rows()] == [queued_patients.ROUTINE]
            assert ward.queue._due_patients(set(), 10) == []
            yield ward
        finally:
            recording.cancel()
            await asyncio.gather(recording, return_exceptions=True)


@pytest.mark.parametrize("name", URGENT_MESSAGES)
async def test_an_urgent_message_does_not_wait(opened, name):
    async with ward_with_waiting_result(opened) as ward:
        await ward.send(URGENT_MESSAGES[name])
        await ward.drain()


@pytest.mark.parametrize(
    ("change", "is_routine"),
    [
        (Change("Observation/1", pulse(61, "1")), False),
        (Change("Consent/9", json.dumps(OPT_OUT).encode()), True),
    ],
    ids=["a clinician's own write", "a restriction that its source calls routine"],
)
async def test_a_fhir_write_does_not_wait(opened, change, is_routine):
    async with ward_with_waiting_result(opened) as ward:
        await ward.queue.take(replace(delivery(change), is_routine=is_routine))
        await ward.drain()


@pytest.mark.parametrize("reason", ["the interval ends", "the round is full"])
async def test_routine_results_wait_only_for_a_while(opened, monkeypatch, reason):
    async with ward_with_waiting_result(opened) as ward:
        await ward.send(OTHER_RESULT)
        assert ward.queue._due_patients(set(), 10) == []
        if reason == "the interval ends":
            ward.queue._last_round_s -= 3_600
        else:
            monkeypatch.setattr(pipeline, "GATHERED_PATIENTS_MAX", 1)
        await ward.drain()


@pytest.mark.parametrize(
    ("priority", "due_ms"),
    [(queued_patients.LIVE, 15_000), (queued_patients.CRITICAL, 1_500), (queued_patients.RESTRICTION, 1_500)],
)
async def test_a_large_batch_gives_early_notices_only_if_it_is_urgent(opened, priority, due_ms):
    async with opened(records=False) as hospital:
        with hospital.database.write() as transaction:
            queued_patients.note_accepted(transaction, [(bytes(16), priority)], 0, is_unhurried=True)
            assert transaction.execute(queued_patients.PATIENTS.select()).one().due_ms == due_ms


async def test_a_critical_result_gives_its_notices_as_soon_as_without_gathering(opened):
    async with opened(records=False) as hospital:
        with hospital.database.write() as transaction:
            for priority, due_ms in ((queued_patients.ROUTINE, 15_000), (queued_patients.CRITICAL, 1_500)):
                queued_patients.note_accepted(transaction, [(bytes(16), priority)], 0)
                assert transaction.execute(queued_patients.PATIENTS.select()).one().due_ms == due_ms


async def test_a_critical_result_ends_the_pause_after_a_large_round(opened):
    async with opened(records=False) as hospital:
        ward = Ward(hospital)
        await ward.send(admission("A01"))
        assert await ward.queue._sleep_unless_urgent(0.01)
        await ward.send(URGENT_MESSAGES["a critical result"])
        assert not await asyncio.wait_for(ward.queue._sleep_unless_urgent(3_600), WITHIN_S)
