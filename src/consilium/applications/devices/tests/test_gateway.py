"""A gateway anchors, flags and records by itself, and is killed at any moment."""

from __future__ import annotations

import asyncio
from datetime import UTC
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consilium.applications.devices import client, contract
from consilium.applications.devices.database import alerts, assignments, schema
from consilium.applications.devices.database.alerts import Plan
from consilium.applications.devices.database.days import Day
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.formats import readers
from consilium.applications.devices.model.measurements import OXYGEN, TEMPERATURE
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, MINUTE_MS, Home, bind, home, reading
from consilium.applications.devices.workflows import recording
from consilium.applications.devices.workflows.hub import Gateway, external_alerts, sync_alerts
from consilium.applications.devices.workflows.recording import content_of
from consilium.client.operations.charts import charts
from consilium.client.operations.network.history import certified_height
from consilium.client.operations.records import corrections
from consilium.client.session import Session
from consilium.contracts.kernel.classes import REPRODUCTIVE
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import some
from consilium.testkit.memory.network import code_of, staff


async def test_each_minute_is_anchored_once(database) -> None:
    async with home(database) as at:
        care, who = at.care, at.care.north.identity
        first = at.gateway.minute
        await at.measure(1)
        assert (await at.gateway.tick()).anchored == 0  # the minute is not over
        await at.pass_time(MINUTE_MS)
        assert (await at.gateway.tick()).anchored == 1
        await at.pass_time(3 * MINUTE_MS)
        assert (await at.gateway.tick()).anchored == 1
        await care.tick()
        known = await client.anchored(care.north, who)
        assert known is not None
        assert (known.since, known.last, known.missing, known.count) == (first, at.gateway.minute - 1, 0, 2)


async def test_minutes_while_the_gateway_was_down_count_as_missing(database) -> None:
    async with home(database) as at:
        care = at.care
        await at.measure(1)
        await at.pass_time(10 * MINUTE_MS)  # killed, and started again
        again = Gateway(care.north, at.book, at.owner)
        await again.begin()
        await at.pass_time(MINUTE_MS)
        assert (await again.tick()).anchored == 2
        await care.tick()
        known = await client.anchored(care.north, care.north.identity)
        assert known is not None
        assert known.missing == 9


async def test_every_minute_is_anchored_even_if_the_ledgers_response_is_lost(database) -> None:
    """The network takes a minute, and its answer never comes: the gateway says it again, with what came meanwhile
    behind it."""
    async with home(database) as at:
        care, who = at.care, at.care.north.identity
        await at.measure(1)
        await at.pass_time(MINUTE_MS)
        care.rpc.fail["wait"] = [Refused("rpc.timeout", "")]
        with pytest.raises(Refused, match="timeout"):
            await at.gateway.tick()
        await at.measure(2)
        await at.pass_time(5 * MINUTE_MS)
        again = Gateway(care.north, at.book, at.owner)
        await again.begin()
        await again.tick()
        await at.pass_time(MINUTE_MS)
        await again.tick()
        await care.tick()
        known = await client.anchored(care.north, who)
        assert known is not None
        assert known.last == again.minute - 1
        entries = await at.book.ask(
            lambda file: [
                (row.after_entry, row.last_entry) for rows in file.pages(schema.BATCHES) for row in rows
            ]
        )
        assert [begin for begin, _ in entries[1:]] == [end for _, end in entries[:-1]]
        assert entries[-1][1] == 3  # who has the device, and both readings


async def plan_for(at: Home, *responders: bytes, rules: str) -> None:
    await client.plan(at.care.north, some("plan"), contract.rules_digest(bytes(16), rules), responders, 15)
    plan = Plan("lungs", some("plan"), bytes(16), rules, responders, 15)
    await at.book.change(lambda file: alerts.keep_plan(file, plan))
    await at.book.change(lambda file: alerts.watch(file, at.care.petra.identity, "lungs", at.now_ms))


async def test_three_low_readings_raise_one_alert(database) -> None:
    async with home(database) as at:
        care = at.care
        nurse = await staff(care.north, "nurse")
        await plan_for(at, nurse.identity, rules="oxygen saturation below 90 % in three readings in a row")
        for number, value in enumerate((91, 89, 88, 87, 86), 1):
            await at.measure(number, value, kind=OXYGEN)
            await at.pass_time(MINUTE_MS)
            assert (await at.gateway.tick()).flagged == (number == 4)
        (look,) = await sync_alerts(care.north, at.book)
        assert (look.person, look.rule, look.state) == (
            care.petra.identity,
            "oxygen saturation below 90 % in three readings in a row",
            "flagged",
        )
        assert (await client.asked(care.session(nurse), nurse.identity))[0] == [look.id]
        assert await code_of(client.close(care.session(nurse), look.id)) == "devices.not_answered"
        await client.answer(care.session(nurse), look.id)
        (look,) = await sync_alerts(care.north, at.book)
        assert (look.state, look.answered_by) == ("answered", nurse.identity)
        await client.close(care.session(nurse), look.id)
        assert await sync_alerts(care.north, at.book) == []
        for number in (6, 7, 8):  # it goes on: somebody is to look again
            await at.measure(number, 85, kind=OXYGEN)
            await at.pass_time(MINUTE_MS)
        assert (await at.gateway.tick()).flagged == 1


async def test_a_day_becomes_one_record_and_late_readings_create_a_new_version(database) -> None:
    async with home(database) as at:
        care = at.care
        midnight_ms = at.now_ms // DAY_MS * DAY_MS + DAY_MS
        await at.pass_time(midnight_ms - at.now_ms + 8 * HOUR_MS)
        for number in (1, 2, 5):
            await at.measure(number, 100 + number)
            await at.pass_time(5 * MINUTE_MS)
        assert not (await at.gateway.tick()).recorded
        await at.pass_time(DAY_MS)
        (first,) = (await at.gateway.tick()).recorded
        assert (first.patient, first.version, first.refusal) == (care.petra.identity, 1, None)
        late_ms = midnight_ms + 8 * HOUR_MS + 6 * MINUTE_MS
        await at.gateway.ingest([reading(3, late_ms, 103, arrived_ms=None)])
        assert not (await at.gateway.tick()).recorded
        await at.pass_time(7 * HOUR_MS)
        (second,) = (await at.gateway.tick()).recorded
        assert second.version == 2
        assert first.record is not None
        assert second.record is not None
        await care.tick()
        assert await corrections.newest(care.north, [first.record]) == [second.record]
        chart = await charts.read_chart(care.patient, [care.rpc], "PATRQT", care.petra.identity)
        found = {one.record: one.payload for one in chart}
        read = readers.read(found[second.record], UTC)
        assert [str(one.values[0].number) for one in read.readings if one.counts] == [
            "101",
            "102",
            "103",
            "105",
        ]
        assert b"Missing: 1 reading of D1" in found[second.record]
        assert b"Late by more than an hour: 1 reading" in found[second.record]


async def test_a_closed_alert_is_added_to_the_record_of_its_day_and_category(database) -> None:
    async with home(database) as at:
        nurse = await staff(at.care.north, "nurse")
        await plan_for(at, nurse.identity, rules="body temperature above 38 Cel")
        await bind(at.book, at.care.petra.identity, device="serial|D2", sensitivity=REPRODUCTIVE)
        await at.measure(1, 97)
        await at.measure(1, 39, kind=TEMPERATURE, device="serial|D2")
        await at.gateway.submit_alerts()
        (look,) = await sync_alerts(at.care.north, at.book)
        await at.pass_time(2 * DAY_MS)
        first = {one.record: one for one in (await at.gateway.tick()).recorded}
        assert len(first) == 2
        await client.answer(at.care.session(nurse), look.id)
        await client.close(at.care.session(nurse), look.id)
        await sync_alerts(at.care.north, at.book)
        await at.pass_time(DAY_MS)
        (again,) = (await at.gateway.tick()).recorded
        assert again.version == 2
        days = await at.book.ask(
            lambda file: sorted(recording._day_of(file, row) for row in file.execute(schema.DAYS.select()))
        )
        told = [await at.book.ask(lambda file, day=day: content_of(file, Day(*day)).alerts) for day in days]
        assert [len(one) for one in told] == [0, 1]


async def test_a_device_that_stays_silent_raises_another_alert(database) -> None:
    async with home(database) as at:
        north = at.care.north
        await plan_for(at, north.identity, rules="no reading for 24 hours")
        for _ in range(2):
            await at.pass_time(DAY_MS - HOUR_MS)
            assert await at.gateway.submit_alerts() == 0
            await at.pass_time(2 * HOUR_MS)
            assert await at.gateway.submit_alerts() == 1
            (look,) = await sync_alerts(north, at.book)
            await client.answer(north, look.id)
            await client.close(north, look.id)
            assert await sync_alerts(north, at.book) == []


async def test_silence_is_measured_from_the_start_of_the_assignment(database) -> None:
    async with home(database) as at:
        north = at.care.north
        await at.book.change(lambda file: assignments.release(file, 1, at.now_ms, at.now_ms))
        await plan_for(at, north.identity, rules="no reading for 24 hours")
        await at.pass_time(2 * DAY_MS)
        await bind(at.book, at.care.petra.identity, at.now_ms)
        assert await at.gateway.submit_alerts() == 0
        await at.pass_time(25 * HOUR_MS)
        assert await at.gateway.submit_alerts() == 1


async def test_a_backdated_release_removes_readings_from_the_chart(database) -> None:
    """The nurse says two days later that Petra had given it back before."""
    async with home(database) as at:
        since_ms = at.now_ms
        await at.measure(1, 55)
        await at.pass_time(2 * DAY_MS)
        (first,) = (await at.gateway.tick()).recorded
        await at.book.change(lambda file: assignments.release(file, 1, since_ms, at.now_ms))
        await at.pass_time(DAY_MS)
        (second,) = (await at.gateway.tick()).recorded
        assert (first.patient, first.day, 2) == (second.patient, second.day, second.version)
        await at.care.tick()
        chart = await charts.read_chart(at.care.patient, [at.care.rpc], "PATRQT", at.care.petra.identity)
        (payload,) = [one.payload for one in chart if one.record == second.record]
        assert b"Observation" not in payload


async def test_two_concurrent_processes_record_a_day_only_once(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Somebody anchors by hand while the gateway records: the second waits, and finds nothing left to do."""
    real, is_recording, goes_on = recording.import_records, asyncio.Event(), asyncio.Event()

    async def slow(*arguments: Any, **options: Any) -> Any:
        is_recording.set()
        await goes_on.wait()
        return await real(*arguments, **options)

    monkeypatch.setattr(recording, "import_records", slow)
    async with home(database) as at, DeviceDatabase(at.book.source) as book:
        await at.measure(1)
        await at.pass_time(2 * DAY_MS)
        first = asyncio.create_task(at.gateway.tick())
        await is_recording.wait()
        second = asyncio.create_task(Gateway(at.care.north, book, at.owner, at.care.north).tick())
        await asyncio.sleep(0.3)
        assert not second.done()
        goes_on.set()
        assert [len((await one).recorded) for one in (first, second)] == [1, 0]


async def test_all_of_waits_for_every_task_after_a_failure_or_cancellation() -> None:
    ended = []

    async def one(number: int) -> None:
        await asyncio.sleep(number / 100)
        ended.append(number)
        if not number:
            raise Refused("rpc.timeout", "")

    with pytest.raises(Refused):
        await recording.all_of(map(one, range(3)))
    assert ended == [0, 1, 2]
    running = asyncio.create_task(recording.all_of(map(one, range(1, 4))))
    await asyncio.sleep(0)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert ended == [0, 1, 2, 1, 2, 3]


async def test_ending_a_plan_drops_its_unsubmitted_alerts(database) -> None:
    async with home(database) as at:
        north = at.care.north
        await plan_for(at, north.identity, rules="blood glucose below 54")
        await at.measure(1, 50)
        await client.plan(north, some("plan"), bytes(32), (), 1)
        assert (await at.gateway.tick()).flagged == 0  # the program was killed before the book heard of it
        await at.book.change(lambda file: alerts.drop_plan(file, "lungs"))
        assert not await at.gateway.has_pending_alerts()
        assert (await at.gateway.tick()).flagged == 0


async def test_an_alert_is_still_raised_if_another_institution_takes_its_id(database) -> None:
    async with home(database) as at:
        north, south = at.care.north, at.care.south
        await plan_for(at, north.identity, rules="blood glucose below 54")
        await at.measure(1, 50)
        (look,) = await at.book.ask(alerts.open_alerts)
        await client.plan(south, some("another"), bytes(32), [south.identity], 15)
        await client.flag(south, look.id, some("another"))
        assert [await at.gateway.submit_alerts() for _ in range(2)] == [0, 1]
        (look,) = await sync_alerts(north, at.book)
        (known,) = await client.looks(north, [look.id])
        assert known is not None
        assert (look.state, known.institution) == ("flagged", north.identity)


async def test_the_gateway_recovers_after_its_clock_was_briefly_ahead(database) -> None:
    async with home(database) as at:
        right, ahead = (
            at.care.north,
            Session(
                at.care.rpc,  # type: ignore[arg-type]
                at.care.north.genesis,
                at.care.north.wallet,
                clock_ms=lambda: right.clock_ms + DAY_MS,
            ),
        )
        gateway = Gateway(ahead, at.book, at.owner, right)
        await gateway.begin()
        await gateway.ingest([reading(1, at.now_ms)])
        assert not (await gateway.tick()).recorded
        await at.measure(2)
        gateway = Gateway(right, at.book, at.owner, right)
        await gateway.begin()
        for _ in range(2):
            await at.pass_time(2 * MINUTE_MS)
            assert (await gateway.tick()).anchored == 1
        (end,) = await at.book.ask(
            lambda file: max(
                (row.last_entry,) for row in file.execute(schema.BATCHES.select()) if row.is_anchored
            )
        )
        assert end == 3  # who has the device, and both readings


async def test_a_nurses_wallet_cannot_act_as_a_gateway(database) -> None:
    async with home(database) as at:
        nurse = at.care.session(await staff(at.care.north, "nurse"))
        assert await code_of(Gateway(nurse, at.book, at.owner).begin()) == "devices.not_a_gateway"


async def test_closing_an_alert_updates_the_chart_only_in_the_nightly_batch(database) -> None:
    """Soon afterwards it would say on the chain whom the look was about."""
    async with home(database) as at:
        north = at.care.north
        await plan_for(at, north.identity, rules="blood glucose below 54")
        await at.measure(1, 50)
        await at.gateway.submit_alerts()
        await at.pass_time(2 * DAY_MS - at.now_ms % DAY_MS + 2 * HOUR_MS)
        assert len((await at.gateway.tick()).recorded) == 1
        (look,) = await sync_alerts(north, at.book)
        await client.answer(north, look.id)
        await client.close(north, look.id)
        await sync_alerts(north, at.book)
        await at.pass_time(22 * HOUR_MS)
        assert not (await at.gateway.tick()).recorded
        await at.pass_time(2 * HOUR_MS)
        assert len((await at.gateway.tick()).recorded) == 1


async def test_an_external_alert_is_not_treated_as_closed_before_it_is_certified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with home(tmp_path) as at, DeviceDatabase(tmp_path / "south.sqlite") as book:
        south = at.care.south
        owner = await book.owner(south.identity)
        await plan_for(at, south.identity, rules="blood glucose below 54")
        await at.measure(1, 50)
        before = await certified_height(south.rpc)
        await at.gateway.submit_alerts()
        with monkeypatch.context() as patch:
            patch.setattr(south.rpc, "state", AsyncMock(return_value=(None, before)))
            patch.setattr(south.rpc, "states", AsyncMock(side_effect=lambda keys: [None] * len(keys)))
            assert await external_alerts(south, book, owner) == {}
        await at.care.catch_up()
        assert len(await external_alerts(south, book, owner)) == 1


async def test_another_institution_sees_the_alerts_that_it_must_respond_to(tmp_path: Path) -> None:
    async with home(tmp_path) as at, DeviceDatabase(tmp_path / "south.sqlite") as book:
        south = at.care.south
        owner = await book.owner(south.identity)
        await plan_for(at, south.identity, rules="blood glucose below 54")
        await at.measure(1, 50)
        await at.gateway.submit_alerts()
        await at.care.catch_up()
        ((look, found),) = (await external_alerts(south, book, owner)).items()
        assert found.institution == at.care.north.identity
        await client.answer(south, look)
        await client.close(south, look)
        assert await external_alerts(south, book, owner) == {}
        assert await external_alerts(at.care.north, at.book, at.owner) == {}
