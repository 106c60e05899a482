"""A batch of messages stops at an outage of the database."""

from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.messages import result


async def test_an_outage_also_rejects_the_later_messages_of_a_frame_to_preserve_order(desk, monkeypatch):
    take, faults = desk.road.take, [None, Refused("database.locked")]

    async def fail_the_second(batch):
        if faults and (fault := faults.pop(0)):
            raise fault
        return await take(batch)

    monkeypatch.setattr(desk.road, "take", fail_the_second)
    frame = "".join(result(f"{number}.5", number=number) for number in (1, 2, 3))
    answer = await desk.answer(frame)
    assert all(one in answer for one in ("MSA|AA|1", "MSA|AR|2", "MSA|AR|3"))
    assert len(desk.road.deliveries) == 1
    assert (await desk.answer(frame)).count("MSA|AA|") == 3
    assert len(desk.road.deliveries) == 3
