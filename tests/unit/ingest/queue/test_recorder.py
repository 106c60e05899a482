"""Wherever the process ends while it records: each version is there once, and what is deleted goes."""

from __future__ import annotations

import asyncio
import itertools
import shutil

import pytest

from consilium.contracts.kernel.classes import HIV
from consilium.contracts.records import records
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue import pipeline
from consilium.ingest.queue.api import Change, IngestionBatch, QueuedBatchStatus
from consilium.ingest.queue.inbox import Inbox, Run
from consilium.ingest.validation.conditions import Condition
from consilium.ledger.errors import Refused
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    BOB,
    SOURCE,
    Ended,
    database_setting as database_setting,
    opened as opened,
    pulse,
)
from tests.unit.ingest.queue.recorder_fixtures import cut_off

pytestmark = [pytest.mark.integration, pytest.mark.extended]

_keys = itertools.count()


def result(name, beats, day=1):
    return Change(
        f"Observation/{name}", pulse(beats, name, meta={"lastUpdated": f"2026-01-0{day}T00:00:00Z"})
    )


def gone(name):
    return Change(f"Observation/{name}", None)


async def take(hospital, *changes):
    """Under a key of its own, as when a sender groups its changes otherwise after a crash."""
    return await hospital.road.take(IngestionBatch(next(_keys).to_bytes(32, "big"), SOURCE, changes))


async def chart(hospital, last, first):
    """How many records there are once `last` is recorded, and how many of them nothing has replaced."""
    assert (await hospital.settled(last)).status is QueuedBatchStatus.ANCHORED
    await hospital.care.tick()
    lines = await hospital.lines(first.records[0])
    return len(lines), sum(one.later is None for one in lines)


CUTS = [
    (),
    ("put_envelopes",),
    ("wait",),
    ("arrived",),
    ("put_envelopes", "wait"),
    ("put_envelopes", "arrived"),
]


@pytest.mark.parametrize("cuts", CUTS, ids="+".join)
@pytest.mark.parametrize("is_at_once", [True, False], ids=["deleted at once", "deleted later"])
async def test_deletions_are_applied_despite_interruptions(opened, monkeypatch, cuts, is_at_once):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("known", 61))
    async with opened(records=False) as hospital:
        last = came = await take(hospital, result("known", 61), result("new", 62))
        if is_at_once:
            last = await take(hospital, gone("known"), gone("new"))
    for where in cuts:
        await cut_off(opened, monkeypatch, where)
    async with opened() as hospital:
        if not is_at_once:
            await chart(hospital, last, first)
            last = await take(hospital, gone("known"), gone("new"))
        # The patient, two results, and a last version in the place of each.
        assert await chart(hospital, last, first) == (5, 3)
        replaced = {one.record for one in await hospital.lines(first.records[0]) if one.later}
        assert {(await hospital.road.find(one)).record for one in came.records} == replaced


@pytest.mark.parametrize("is_lost", [False, True], ids=["envelope kept", "envelope lost"])
async def test_a_restored_queue_records_only_the_lost_records_again(opened, monkeypatch, tmp_path, is_lost):
    async with opened() as hospital:
        first = await hospital.bring(ADA)
    async with opened(records=False) as hospital:
        batches = [await take(hospital, result(name, 61)) for name in ("7", "8")]
    shutil.copytree(tmp_path / "database", tmp_path / "copy")
    async with opened() as hospital:
        assert await chart(hospital, batches[-1], first) == (3, 3)
        rpc, get_envelope = hospital.care.rpc, hospital.care.rpc.get_envelope
        record = await hospital.care.north.state(records.RECORDS, batches[0].records[0])

    async def without_the_first(digest):
        if is_lost and digest == record.envelope:
            raise Refused("vault.unknown", digest.hex())
        return await get_envelope(digest)

    monkeypatch.setattr(rpc, "get_envelope", without_the_first)
    shutil.rmtree(tmp_path / "database")
    (tmp_path / "copy").rename(tmp_path / "database")
    async with opened() as hospital:
        assert await chart(hospital, batches[-1], first) == (3 + is_lost, 3 + is_lost)
        ids = [batch.records[0] for batch in batches]
        assert [(await hospital.road.find(one)).record == one for one in ids] == [not is_lost, True]


@pytest.mark.parametrize("change", [result("7", 62, day=2), gone("7")], ids=["corrected", "deleted"])
async def test_an_interrupted_update_replaces_the_old_version_after_a_restart(opened, monkeypatch, change):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 61))
    async with opened(records=False) as hospital:
        last = await take(hospital, change)
    await cut_off(opened, monkeypatch, "wait")
    async with opened() as hospital:
        assert await chart(hospital, last, first) == (3, 2)


async def test_a_deletion_applies_even_if_an_older_version_arrived_last(opened):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 62, day=2))
        await hospital.bring(result("7", 61, day=1))
        assert await chart(hospital, await take(hospital, gone("7")), first) == (3, 2)


@pytest.mark.parametrize(
    ("before", "known", "then", "expected"),
    [
        ([], result("7", 61), gone("7"), (3, 2)),
        ([gone("7")], gone("7"), result("7", 70, day=3), (4, 2)),
    ],
    ids=["known, then deleted", "deleted twice, then made anew"],
)
async def test_a_replayed_duplicate_does_not_undo_later_changes(
    opened, monkeypatch, before, known, then, expected
):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 61))
        for change in before:
            await hospital.bring(change)
    async with opened(records=False) as hospital:
        await take(hospital, known)
        last = await take(hospital, then)
    await cut_off(opened, monkeypatch, "arrived")
    async with opened() as hospital:
        assert await chart(hospital, last, first) == expected


@pytest.mark.parametrize("leaves", [None, 1, 2, 3])
async def test_rejecting_one_queued_batch_neither_duplicates_nor_loses_the_patients_other_batches(
    opened, monkeypatch, leaves
):
    """The process ends after so many shares were told with whom they leave."""
    async with opened() as hospital:
        first = await hospital.bring(ADA)
    async with opened(records=False) as hospital:
        await take(hospital, result("7", 61))
        await take(hospital, gone("7"))
        outdated = Condition(is_update=True, version="9")
        refused = await take(hospital, Change("Observation/8", pulse(1, "8"), condition=outdated))
        await take(hospital, result("9", 63))
        last = await take(hospital, result("10", 64))
    if leaves:
        leave, calls = Inbox.assign_group, itertools.count()

        def ending(*arguments):
            if next(calls) == leaves:
                raise Ended
            leave(*arguments)

        with monkeypatch.context() as patch:
            patch.setattr(Inbox, "assign_group", ending)
            await cut_off(opened, monkeypatch)
    async with opened() as hospital:
        assert await chart(hospital, last, first) == (5, 4)
        assert (await hospital.settled(refused)).status is QueuedBatchStatus.REFUSED


async def test_recording_waits_until_the_records_of_another_process_are_certified(opened, monkeypatch):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 61))
        rpc = hospital.care.rpc
    (*_, anchored), height = await hospital.care.north.rpc.events(), rpc.certified_height
    asked, certified = asyncio.Event(), asyncio.Event()

    async def late(at_least=0):
        if at_least >= anchored.cursor.height:
            asked.set()
            await certified.wait()
        return await height(at_least)

    async def status():
        return {**rpc.service.status(), "height": anchored.cursor.height, "tip_is_empty": False}

    monkeypatch.setattr(rpc, "status", status)
    monkeypatch.setattr(rpc, "certified_height", late)
    async with opened() as hospital, asyncio.timeout(60):
        last = await take(hospital, gone("7"))
        await asked.wait()
        assert (await hospital.road.status(last.key)).status is QueuedBatchStatus.PENDING
        certified.set()
        assert await chart(hospital, last, first) == (3, 2)


async def test_sensitivity_categories_from_an_interrupted_import_are_available_to_later_imports(
    opened, monkeypatch
):
    label = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
    async with opened() as hospital:
        first = await hospital.bring(ADA)
    async with opened(records=False) as hospital:
        last = await take(hospital, Change("Observation/7", pulse(61, meta={"security": [label]})))
    await cut_off(opened, monkeypatch, "wait")
    async with opened() as hospital:
        assert await chart(hospital, last, first) == (2, 2)
        patient = (await hospital.road.find(first.records[0])).patient
        earlier = EarlierClasses(IntakeJournal(hospital.database), hospital.care.north.wallet)
        assert earlier.by_reference(patient, ["Observation/7"]) == {"Observation/7": (HIV,)}


def test_progress_cannot_be_saved_for_a_patient_without_queued_changes(database):
    """They were erased while it was prepared."""
    inbox = Inbox(database, 1_000)
    with pytest.raises(Refused, match=r"receiving\.taken_over"):
        inbox.save_run(bytes(16), bytes(32), Run({bytes(16): bytes([1]) * 16}, is_done=True))
    assert inbox.load_run(bytes(32)) == Run({}, is_done=False)


@pytest.mark.parametrize("step", ["save_run", "finish_parts"])
async def test_a_briefly_full_disk_does_not_reject_accepted_batches(opened, monkeypatch, step):
    faults, real = [Refused("database.full", "no room")], getattr(Inbox, step)

    def full(*arguments, **options):
        if faults:
            raise faults.pop()
        real(*arguments, **options)

    monkeypatch.setattr(pipeline, "TRY_AGAIN_MS", 1)
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 61))
        monkeypatch.setattr(Inbox, step, full)
        last = await take(hospital, result("7", 61), result("8", 62))
        assert await chart(hospital, last, first) == (3, 3)
    assert not faults


@pytest.mark.parametrize("where", ["put_envelopes", "wait", "arrived"])
async def test_concurrent_patients_are_recorded_once_despite_a_crash_and_a_rejection(
    opened, monkeypatch, where
):
    async with opened() as hospital:
        ada, bob = await hospital.bring(ADA), await hospital.bring(BOB)
    async with opened(records=False) as hospital:
        adas = await take(hospital, result("7", 61))
        bobs = await take(hospital, Change("Observation/8", pulse(62, "8", "Patient/2")))
    await cut_off(opened, monkeypatch, where)
    async with opened() as hospital:
        outdated = Condition(is_update=True, version="9")
        rejected, later = await asyncio.gather(
            take(hospital, Change("Observation/9", pulse(1, "9"), condition=outdated)),
            take(hospital, Change("Observation/10", pulse(63, "10", "Patient/2"))),
        )
        assert (await hospital.settled(rejected)).status is QueuedBatchStatus.REFUSED
        assert await chart(hospital, adas, ada) == (2, 2)
        assert (await hospital.settled(bobs)).status is QueuedBatchStatus.ANCHORED
        assert await chart(hospital, later, bob) == (3, 3)
