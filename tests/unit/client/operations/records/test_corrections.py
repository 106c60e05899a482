"""A correction: readers get the newest version, those who read the old one are told, and an erasure takes both."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from consilium.client.operations.charts import access, charts, erasure, moving
from consilium.client.operations.consent import consent, emergency
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import corrections, records
from consilium.client.operations.records.corrections import newest_of
from consilium.client.operations.records.records import Payload
from consilium.contracts.kernel.classes import HIV
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import HEADER, MemoryNetwork, empty_network, note

DAY_MS = 24 * 60 * 60 * 1000


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


async def record(care: MemoryNetwork, value: int) -> bytes:
    payload = Payload(note("potassium", value), HEADER)
    done = await records.import_records(care.north, care.petra.identity, [payload])
    await care.tick()
    return done.records[0]


async def chart(care: MemoryNetwork, *, older: bool = False) -> list[bytes]:
    read = await charts.read_chart(care.patient, care.rpc, "PATRQT", care.petra.identity, older=older)
    return [one.payload for one in read.opened]


async def test_a_read_omits_a_record_that_was_corrected_in_another_compartment(care: MemoryNetwork) -> None:
    old, kept = await record(care, 7), await record(care, 5)
    sensitive = Payload(note("potassium", 4), HEADER, (HIV,))
    class_map = await records.class_map_from(care.north, care.petra)
    done = await records.import_records(care.north, care.petra.identity, [sensitive], class_map=class_map)
    await care.tick()
    await corrections.correct(care.north, {done.records[0]: old})
    await care.tick()
    (general,) = {
        line.compartment for line in await records_of(care.rpc, care.petra.identity) if line.record == kept
    }
    parts = charts.read_patient(care.patient, care.rpc, "PATRQT", care.petra.identity, places=[general])
    assert [one.payload async for part in parts for one in part.opened] == [note("potassium", 5)]


async def test_readers_get_the_newest_version_and_are_notified(care: MemoryNetwork) -> None:
    old = await record(care, 7)
    now_ms = care.node.clock.wall_ms
    await consent.grant(
        care.patient, care.south.identity, ["TREAT"], not_before_ms=now_ms - 1, not_after_ms=now_ms + DAY_MS
    )
    assert (await access.request(care.south, "TREAT", record_ids=[old])).allowed
    await care.tick()
    new = await record(care, 4)
    told = await corrections.correct(care.north, {new: old})
    await care.tick()
    assert [one.reader for one in told[old]] == [care.south.identity]
    notices = await emergency.notices_of(care.rpc, care.south.identity)
    assert [(one.kind, one.record, one.outdated) for one in notices] == [
        ("corrections.read_before", new, old)
    ]
    of_petra = await emergency.notices_of(care.rpc, care.petra.identity)
    assert [one.kind for one in of_petra] == ["corrections.corrected"]
    assert await chart(care) == [note("potassium", 4)]
    assert await corrections.newest(care.south, [old, new]) == [new, new]
    assert await chart(care, older=True) == [note("potassium", 7), note("potassium", 4)]
    with pytest.raises(Refused, match=r"corrections\.outdated"):
        await moving.move(care.north, old, wallet=care.petra)
    await erasure.request(care.patient, "erasure-ordered", patient=care.petra.identity, record_ids=[old])
    await care.tick()
    assert not any(line.visible for line in await records_of(care.rpc, care.petra.identity))


def test_a_hidden_or_unconfirmed_record_does_not_supersede_another() -> None:
    one, two, three = b"1", b"2", b"3"
    later = {one: two, two: three, three: None}
    assert newest_of({one: 0, two: 0, three: 0}, later) == {three}
    assert newest_of({one: 0, two: 0}, later) == {two}
    assert newest_of({one: 0, three: 0}, later) == {three}
    assert newest_of({one: 0}, later) == {one}
    assert newest_of({one: 0, two: 1, three: 1}, later) == {one, three}
    assert newest_of({one: 0, two: 1, three: 0}, later) == {three}
    assert newest_of({one: 1, two: 0, three: 2}, later) == {two, three}
