"""Read the charts of a desk, and send it HL7 v2 messages."""

import asyncio
from unittest import mock

from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.shared.charts.assembly import ORIGIN
from consilium.ingest.queue.pipeline import background_recording
from tests.unit.gateway.protocols.writes.desk import RECORDED_WITHIN_S


def record_of(resource):
    (origin,) = (extension for extension in resource["meta"]["extension"] if extension["url"] == ORIGIN)
    return next(part["valueString"] for part in origin["extension"] if part["url"] == "record")


async def chart(desk, patient, resource_type):
    bundle = await desk.endpoint.get(f"{resource_type}?patient={patient}")
    return [found["resource"] for found in bundle.get("entry", ()) if found["search"]["mode"] == "match"]


async def send_message(desk, *segments):
    """Send an HL7 v2 message, and wait until it is recorded."""
    store = ActiveRecordStore(desk.writes.store.database)
    handler = MessageHandler(desk.road, RecordIds(bytes(32)), store, desk.writes.clock_ms, lambda claim: None)
    with mock.patch.object(desk.road, "take", wraps=desk.road.take) as take:
        answer = await handler.answer(Frame("\r".join(segments).encode()))
    assert b"MSA|AA|" in answer, answer
    async with background_recording(desk.road), asyncio.timeout(RECORDED_WITHIN_S):
        assert (await desk.road.settled(take.call_args.args[0].key)).code == ""
    await desk.record()
