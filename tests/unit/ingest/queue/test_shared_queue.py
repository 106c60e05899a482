"""Several processes share the ingestion queue through the database, on SQLite and on PostgreSQL."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from consilium.appkit import plugins
from consilium.database import leases as database_leases, open_database, suspensions
from consilium.database.managed_wallets import ManagedWallets
from consilium.formats.person_matching.traits import read_traits
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.intake import Intake
from consilium.ingest.matching import tables
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue import leases, pipeline, tables as queue_tables, wiring
from consilium.ingest.queue.api import Change, IngestionBatch, QueuedBatchStatus
from consilium.ingest.queue.inbox import Inbox, QueuedPatient, ReferenceMapping, Row
from consilium.ingest.queue.pipeline import IngestionPipeline, background_recording
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.testkit.memory.network import empty_network
from tests.support.databases import institution_config, running_postgresql
from tests.unit.ingest.journals import plaintext_in, rows_about, rows_of
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    BOB,
    WITHIN_S,
    Hospital,
    delivery,
    opened as opened,
    patient,
    pulse,
)
from tests.unit.ingest.readers.hl7v2.messages import result


@pytest.fixture
def database_setting(database_url):
    return database_url


def observation(number, whose="Patient/1"):
    return Change(f"Observation/{number}", pulse(60 + number, str(number), whose))


def handler_of(hospital):
    store = ActiveRecordStore(hospital.database)
    return MessageHandler(hospital.road, RecordIds(bytes(32)), store, wall_ms, lambda claim: None)


def let_leases_expire(monkeypatch):
    """Move the leases' clock past every lease that exists."""
    later_ms = leases.wall_ms() - wall_ms() + 2 * leases.LEASE_MS
    for module in (leases, database_leases):
        monkeypatch.setattr(module, "wall_ms", lambda: wall_ms() + later_ms)


async def test_two_gateways_give_a_patient_one_account_and_record_each_result_once(opened):
    async with opened() as one, opened() as two:
        both = (one, two)
        first = await asyncio.gather(
            *(
                each.road.take(IngestionBatch(bytes([number]), f"urn:source:{number}", (ADA,)))
                for number, each in enumerate(both)
            )
        )
        await one.bring(ADA)
        batches = [delivery(observation(number)) for number in range(12)]
        # Each batch reaches both gateways, as if its sender had retried.
        taken = await asyncio.gather(*(each.road.take(batch) for batch in batches for each in both))
        for accepted in (*first, *taken):
            assert (await two.settled(accepted)).status is QueuedBatchStatus.ANCHORED
        await one.care.tick()
        assert len(list(ManagedWallets(two.database).accounts())) == 1
        observations = {accepted.records[0] for accepted in taken}
        recorded = {line.record for line in await two.lines(taken[0].records[0])}
        patients = {(await one.road.find(each.records[0])).record for each in first}
        assert len(observations) == 12
        assert recorded == observations | patients


@pytest.mark.extended
@pytest.mark.parametrize("step", ["take", "put_envelopes", "submit", "wait"])
async def test_another_gateway_takes_over_from_a_frozen_one_and_nothing_is_recorded_twice(
    opened, monkeypatch, step
):
    """Until the first gateway continues, the second cannot tell it from one that was killed."""
    frozen, thawed, ended = asyncio.Event(), asyncio.Event(), asyncio.Event()
    monkeypatch.setattr(pipeline, "RENEW_EVERY_S", 3_600)
    monkeypatch.setattr(pipeline, "TRY_AGAIN_MS", 1)
    async with asyncio.timeout(WITHIN_S), opened() as one:
        await one.bring(ADA)
        owner = Intake if step == "take" else one.care.rpc
        real, record_patient = getattr(owner, step), IngestionPipeline._record_patient

        async def freeze(*arguments, **options):
            if not frozen.is_set():
                frozen.set()
                await thawed.wait()
            return await real(*arguments, **options)

        async def notice_end(self, *arguments):
            await record_patient(self, *arguments)
            if self is one.road and thawed.is_set():
                ended.set()

        monkeypatch.setattr(owner, step, freeze)
        monkeypatch.setattr(IngestionPipeline, "_record_patient", notice_end)
        taken = await one.road.take(delivery(observation(1), observation(2)))
        await frozen.wait()
        async with opened() as two:
            let_leases_expire(monkeypatch)
            assert (await two.settled(taken)).status is QueuedBatchStatus.ANCHORED
            # This batch gives the first gateway a new lease, under which its old work must not continue.
            later = await one.road.take(delivery(observation(3)))
            thawed.set()
            await ended.wait()
            last = await one.settled(later)
            recorded = {line.record for line in await two.lines(last.records[0])}
            assert len(recorded) == 4
            assert {(await two.road.find(record)).record for record in taken.records} < recorded


@pytest.mark.parametrize("is_passed_on", [False, True])
def test_a_new_lease_does_not_revive_work_that_another_gateway_has_finished(
    database, monkeypatch, is_passed_on
):
    who = b"W" * 16
    ref, one, two = database.patient_ref(who), Inbox(database, 1_024), Inbox(database, 1_024)
    one.leases.is_recording = two.leases.is_recording = True
    first, second = (
        Row(key, [], [(who, key)], [QueuedPatient(who, b"{}")], [], has_session=key == b"second")
        for key in (b"first", b"second")
    )
    one.store_batches([first])
    stale = one.next_group(ref)
    let_leases_expire(monkeypatch)
    if is_passed_on:
        one.store_batches([second])
    two.next_group(ref)
    two.finish_parts(who, stale.numbers, height=1, error_code="", ledger_ids={})
    one.store_batches([second])
    assert one.leases.available((), 1) == [ref]
    with pytest.raises(Refused, match=r"receiving\.taken_over"):
        IntakeJournal(database, one.leases.require).begin(bytes(32), who, bytes(16))
    one.finish_parts(who, one.next_group(ref).numbers, height=2, error_code="", ledger_ids={})
    assert [one.state(row.key).height for row in (first, second)] == [1, 2]


def test_a_lease_excludes_others_until_it_expires_and_follows_a_practitioners_session(database, monkeypatch):
    who = b"W" * 16
    ref, one, two = database.patient_ref(who), Inbox(database, 1_024), Inbox(database, 1_024)
    one.leases.is_recording = two.leases.is_recording = True
    for number, inbox in enumerate((one, two)):
        inbox.store_batches(
            [Row(bytes([number]), [], [(who, b"part")], [QueuedPatient(who, b"{}")], [], has_session=True)]
        )
    assert (one.leases.available((), 1), two.leases.available((), 1), two.next_group(ref)) == (
        [ref],
        [],
        None,
    )
    one.finish_parts(who, one.next_group(ref).numbers, height=1, error_code="", ledger_ids={})
    assert (one.leases.available((), 1), two.next_group(ref).follows_another) == ([], True)

    let_leases_expire(monkeypatch)
    two.leases.renew([ref])
    assert one.next_group(ref) is None
    let_leases_expire(monkeypatch)
    numbers = one.next_group(ref).numbers
    with pytest.raises(Refused, match=r"receiving\.taken_over"):
        two.finish_parts(who, numbers, height=2, error_code="", ledger_ids={})
    one.leases.release_all()
    assert two.next_group(ref).numbers == numbers


async def test_the_queue_stores_no_plaintext_and_an_erasure_spares_other_patients(opened):
    async with opened() as hospital:
        assert b"MSA|AA|" in await handler_of(hospital).answer(Frame(result().encode()))
        first = await hospital.bring(ADA, BOB)
        ada = (await hospital.road.find(first.records[0])).patient
    async with opened(records=False) as hospital:
        database, wallets = hospital.database, ManagedWallets(hospital.database)
        shared = await hospital.road.take(delivery(observation(1), observation(2, "Patient/2")))
        own = await hospital.road.take(delivery(observation(3)))
        personal = [ada, wallets.of_account(ada).open(str)[0].root, *first.records, *shared.records, own.key]
        personal += [b"Lovelace", b"mrn-1", b"1815-12-10", b"8867-4", b"Observation/", b"ehr.example"]
        assert plaintext_in(database, personal) == []

        bob = (await hospital.road.find(first.records[1])).patient
        (of_message,) = set(wallets.accounts()) - {ada, bob}
        assert {"messages_active", "messages_demographics"} <= rows_about(database, of_message)
        for account in (ada, of_message):
            database.erase(account, plugins.schemas())
            assert rows_about(database, account) == set()
        assert not rows_of(database)["messages_active"]
        assert [await hospital.road.status(one.key) for one in (first, own)] == [None, None]
        assert (await hospital.road.status(shared.key)).records == (None, shared.records[1])
        # The source's reference blocks the patient even without her record number.
        for again in (ADA, Change("Patient/1", patient(identifier=[{"value": "another"}]))):
            with pytest.raises(Refused, match=r"erasure\.erased"):
                await hospital.road.take(delivery(again))
        late = Row(b"late", [], [(ada, b"part")], [QueuedPatient(ada, b"{}")], [])
        assert Inbox(database, 10**6).store_batches([late]) == [None]
        async with background_recording(hospital.road):
            await hospital.bring(observation(4, "Patient/2"))
        assert len(await hospital.lines(shared.records[1])) == 3
        assert [one.pending_bytes for one in rows_of(database)["queue_totals"]] == [0]


def test_demographics_that_arrived_before_their_account_are_erased_with_it(database):
    store, who, traits = ActiveRecordStore(database), b"W" * 16, read_traits({}, bytes(16))
    references = ("Patient/assigned-later", "Patient/never-assigned")
    for reference in references:
        store.finish(b"early", reference, traits)
    names = [ReferenceMapping(store.hash_reference(one), who, one.encode()) for one in references]
    Inbox(database, 1_024).store_batches(
        [Row(b"late", [], [(who, b"part")], [QueuedPatient(who, b"{}")], names)]
    )
    store.finish(b"late", references[0])
    assert "messages_demographics" in rows_about(database, who)
    database.erase(who, plugins.schemas())
    assert [store.traits_of(one) for one in references] == [None, None]


async def test_a_restore_without_the_journal_suspends_enrolment_until_it_is_confirmed(opened):
    async with opened(records=False) as hospital:
        await hospital.road.take(delivery(ADA))
        hooks = [*tables.SCHEMA.restore_hooks, *queue_tables.SCHEMA.restore_hooks]
        totals = rows_of(hospital.database)["queue_totals"]
        with hospital.database.write() as transaction:
            assert [text for hook in hooks for text in hook(transaction, True)] == []
            IntakeJournal(hospital.database).require_enrolment_open()
            (notice,) = [text for hook in hooks for text in hook(transaction, False)]
        assert "consilium database confirm" in notice
        assert rows_of(hospital.database)["queue_totals"] == totals

        with pytest.raises(Refused, match=r"records\.enrolment_suspended"):
            await hospital.road.take(delivery(BOB))
        assert b"MSA|AR|" in await handler_of(hospital).answer(Frame(result().encode()))
        await hospital.road.take(delivery(Change("Patient/1", patient(active=True)), observation(1)))
        with hospital.database.write() as transaction:
            assert suspensions.confirm(transaction, tables.ENROLMENT)
        await hospital.road.take(delivery(BOB))


@pytest.mark.extended
@pytest.mark.integration
async def test_an_outage_of_the_server_loses_nothing_that_was_acknowledged(tmp_path, monkeypatch):
    monkeypatch.setattr(pipeline, "TRY_AGAIN_MS", 50)
    async with asyncio.timeout(WITHIN_S), empty_network() as care, AsyncExitStack() as stack:
        server = stack.enter_context(running_postgresql())
        config = institution_config(tmp_path, server.new_database())
        database = stack.enter_context(open_database(config, care.north.wallet))
        hospital = Hospital(
            care, tmp_path, await wiring.open_pipeline(config, database, care.north, ()), database
        )
        await stack.enter_async_context(background_recording(hospital.road))
        handler, stopped, submit = handler_of(hospital), asyncio.Event(), care.rpc.submit
        await hospital.bring(ADA)

        async def submit_and_stop(*arguments):
            if not stopped.is_set():
                await asyncio.to_thread(server.stop)
                stopped.set()
            return await submit(*arguments)

        monkeypatch.setattr(care.rpc, "submit", submit_and_stop)
        taken = await hospital.road.take(delivery(observation(1)))
        await stopped.wait()
        with pytest.raises(Refused, match=r"database\.unreachable"):
            await hospital.road.take(delivery(observation(2)))
        answer = await handler.answer(Frame(result().encode()))
        assert b"MSA|AR|" in answer
        assert b"database.unreachable" in answer

        await asyncio.to_thread(server.start)
        assert (await hospital.settled(taken)).status is QueuedBatchStatus.ANCHORED
        assert b"MSA|AA|" in await handler.answer(Frame(result().encode()))
        await hospital.bring(observation(2))
        assert len(await hospital.lines(taken.records[0])) == 3
