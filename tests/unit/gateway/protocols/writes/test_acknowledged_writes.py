"""An acknowledged write stays one readable resource, however often it changes and while it cannot be recorded."""

from __future__ import annotations

import pytest

from consilium.contracts.writing.corrections import VERSIONS_MAX
from consilium.ingest.intake import Intake
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.review.items import Decision, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.writes.desk import person, pulse
from tests.unit.gateway.protocols.writes.own_ids_fixtures import before_and_after, desk as desk

pytestmark = pytest.mark.integration


@pytest.mark.extended
async def test_any_number_of_updates_keeps_one_resource(desk):
    count = 2 * VERSIONS_MAX
    await desk.put(desk.pulse(1, id="o1"))
    served = await desk.chart_id("Observation", "o1")
    for beats in range(2, count + 1):
        assert (await desk.put(desk.pulse(beats, id="o1"), 200))["meta"]["versionId"] == str(beats)
        if beats == VERSIONS_MAX:
            await desk.record()
    async for _ in before_and_after(desk):
        desk.log_in("reader")
        (found,) = await desk.search(f"Observation?patient={desk.who}")
        assert (found["id"], found["meta"]["versionId"], found["valueInteger"]) == (served, str(count), count)
        history = await desk.endpoint.get(f"Observation/{served}/_history?_count=100")
        versions = [
            (one["resource"]["meta"]["versionId"], one["resource"]["valueInteger"])
            for one in history["entry"]
        ]
        assert versions == [(str(one), one) for one in range(count, 0, -1)]
    await desk.send("DELETE", f"Observation/{served}", None, 204)
    async for _ in before_and_after(desk):
        await desk.endpoint.get(f"Observation/{served}", 410)
        assert await desk.search(f"Observation?patient={desk.who}") == []


async def test_patient_updates_and_deletions_still_work_at_the_version_limit(desk):
    for number in range(1, VERSIONS_MAX):
        status = 201 if number == 1 else 200
        await desk.put(
            {**person("p1", "81221"), "telecom": [{"system": "phone", "value": str(number)}]}, status
        )
        await desk.put(pulse("Patient/p1", number, id="o1"), status)
    await desk.put(person("p1", "81221"), 200)
    await desk.send("DELETE", "Observation/o1", None, 204)
    await desk.record()
    (found,) = await desk.search("Patient/p1/$everything")
    assert (found["meta"]["versionId"], "telecom" in found) == (str(VERSIONS_MAX), False)
    await desk.endpoint.get("Observation/o1", 410)
    await desk.put(pulse("Patient/p1", 99, id="o1"))
    await desk.record()
    (found,) = await desk.search("Observation?patient=p1")
    assert (found["meta"]["versionId"], found["valueInteger"]) == (str(VERSIONS_MAX + 1), 99)


async def test_a_retry_adds_no_version_if_the_database_failed_after_queueing_the_record(desk, monkeypatch):
    async def fail(_):
        raise Refused("database.unreachable")

    for method, body, status in (
        ("PUT", desk.pulse(1, id="o1"), 201),
        ("PUT", desk.pulse(2, id="o1"), 200),
        ("PUT", desk.pulse(1, id="o1"), 200),
        ("DELETE", None, 204),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(desk.writes, "save", fail)
            await desk.send(method, "Observation/o1", body, 503)
        await desk.send(method, "Observation/o1", body, status)
    await desk.record()
    history = (await desk.endpoint.get("Observation/o1/_history"))["entry"]
    assert [entry.get("resource", {}).get("valueInteger") for entry in history] == [None, 1, 2, 1]
    assert ReviewQueue(desk.writes.store.database).totals().open == 0


async def hold(desk, monkeypatch):
    """Post a result that cannot be recorded because the patient's wallet does not open, and return its URL."""

    async def locked(*_):
        raise Refused("wallet.wrong_passphrase")

    _, made = await desk.send("POST", "Observation", desk.pulse(61), 201)
    (accepted,) = desk.writes.store.expired(2**62)
    with monkeypatch.context() as patch:
        patch.setattr(Intake, "_account", locked)
        async with background_recording(desk.road):
            assert (await desk.road.settled(accepted.batch)).code == "wallet.wrong_passphrase"
    return f"Observation/{made['id']}"


async def test_a_write_awaiting_retry_stays_readable_and_is_recorded_before_a_later_update(desk, monkeypatch):
    place = await hold(desk, monkeypatch)
    assert (await desk.endpoint.get(place))["valueInteger"] == 61
    assert len(await desk.search(f"Observation?patient={desk.who}")) == 1
    assert (await desk.endpoint.get(f"{place}/$anchor"))["parameter"][0]["valueCode"] == "pending"
    await desk.put(desk.pulse(62, id=place.partition("/")[2]), 200)
    accepted = desk.writes.store.expired(2**62)
    async with background_recording(desk.road):
        assert (await desk.road.settled(max(accepted, key=lambda one: one.number).batch)).code == ""
    await desk.care.tick()
    desk.writes.store.sweep(accepted, [], 0)
    desk.writes.charts.close_all()
    history = (await desk.endpoint.get(f"{place}/_history"))["entry"]
    assert [one["resource"]["valueInteger"] for one in history] == [62, 61]
    assert ReviewQueue(desk.writes.store.database).totals().open == 0


async def test_a_write_that_a_reviewer_discards_is_no_longer_readable(desk, monkeypatch):
    await desk.put(desk.pulse(60, id="o1"))
    await desk.record()
    place = await hold(desk, monkeypatch)
    review = ReviewQueue(desk.writes.store.database)
    (item,) = review.page()
    review.decide(item.number, Decision("discard", "lee", "a test message", 0), state=State.DISCARDED)
    await desk.endpoint.get(place, 404)


async def test_a_practitioner_alone_is_rejected_because_it_belongs_to_no_chart(desk):
    doctor = {"resourceType": "Practitioner", "name": [{"text": "Lee"}]}
    _, outcome = await desk.send("POST", "Practitioner", doctor, 422)
    assert "Reference the patient" in outcome["issue"][0]["diagnostics"]
