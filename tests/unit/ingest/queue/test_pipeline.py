"""Records come in by themselves, over the road, and stand on the ledger once."""

from __future__ import annotations

import asyncio
import hmac
import json
from typing import Any

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from consilium.appkit import plugins
from consilium.client.operations.charts.erasure import erasures_of
from consilium.database import Database, patient_secrets
from consilium.formats.person_matching.traits import SALT_BYTES, read_traits
from consilium.gateway.protocols.mllp import message_store as messages
from consilium.ingest.identity_erasure import destroy_mapping
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.queue.api import Change, IngestionBatch, QueuedBatchStatus
from consilium.ingest.queue.erasure import stop_ingestion
from consilium.ingest.queue.inbox import _NEXT_PARTS, Inbox, QueuedPatient, ReferenceMapping, Row
from consilium.ingest.queue.leases import Leases
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from tests.unit.ingest.journals import rows_about, rows_of
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    BOB,
    SOURCE,
    Ended,
    Opened,
    database_setting as database_setting,
    delivery,
    opened as opened,
    patient,
    pulse,
)


async def test_a_new_patient_and_a_result_are_recorded_on_the_ledger(opened: Opened) -> None:
    async with opened() as hospital:
        taken = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        assert None not in taken.records
        assert {one.record for one in await hospital.lines(taken.records[0])} == set(taken.records)


async def test_a_write_is_traced_until_its_block(opened: Opened, monkeypatch) -> None:
    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(tracing, "_tracer", provider.get_tracer("test"))
    async with opened() as hospital:
        with tracing.span("request"):
            taken = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        await asyncio.gather(*tracing._follow_tasks)
    spans = exporter.get_finished_spans()
    assert {one.name: dict(one.attributes) for one in spans} == {
        "request": {},
        "ingest.accept": {"consilium.changes": 2},
        "ingest.commit": {"consilium.height": taken.height},
    }
    assert len({one.context.trace_id for one in spans}) == 1


async def test_a_resent_batch_is_recorded_once(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA)
        again = await hospital.bring(ADA)
        assert again == first
        later = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        assert len(await hospital.lines(later.records[1])) == 2


async def test_a_new_version_replaces_the_old_one(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        second = await hospital.bring(Change("Observation/7", pulse(62)))
        by_id = {one.record: one for one in await hospital.lines(first.records[1])}
        assert by_id[first.records[1]].later == second.records[0]


async def test_a_deleted_resource_gets_a_final_version(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        await hospital.bring(Change("Observation/7", None))
        by_id = {one.record: one for one in await hospital.lines(first.records[1])}
        assert by_id[first.records[1]].later is not None
        nothing = await hospital.bring(Change("Observation/unheard", None))
        assert nothing.records == (None,)


async def test_two_conditional_creates_in_one_batch_record_one_resource(opened: Opened) -> None:
    async with opened() as hospital:
        asked = Condition(unless="urn:lab|7")
        same = b'{"identifier": [{"system": "urn:lab", "value": "7"}], '
        both = (
            Change(f"Observation/{one}", same + pulse(one, str(one))[1:], condition=asked) for one in (61, 62)
        )
        taken = await hospital.bring(ADA, *both)
        assert len(await hospital.lines(taken.records[0])) == 2


async def test_a_deleted_resource_can_be_restored_and_deleted_again(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        later = pulse(61, meta={"lastUpdated": "2026-01-02T00:00:00Z"})
        for key, resource in enumerate((None, later, None)):
            said = IngestionBatch(bytes([key]) * 32, SOURCE, (Change("Observation/7", resource),))
            await hospital.settled(await hospital.road.take(said))
            await hospital.care.tick()
        assert sum(one.later is not None for one in await hospital.lines(first.records[1])) == 3


async def test_an_update_may_repeat_the_content_of_an_earlier_version(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        record = first.records[1]
        for beats in (62, 61, 62):
            assert record is not None
            asked = Condition(is_update=True, record=record)
            record = (await hospital.bring(Change("Observation/7", pulse(beats), condition=asked))).records[0]
        by_id = {one.record: one for one in await hospital.lines(record)}
        assert (len(by_id), by_id[record].later) == (5, None)


async def test_a_record_for_an_unknown_patient_is_rejected(opened: Opened) -> None:
    async with opened() as hospital:
        with pytest.raises(Refused, match=r"receiving\.unknown_patient"):
            await hospital.road.take(delivery(Change("Observation/7", pulse(61))))
    async with opened(patients_folder="") as hospital:
        with pytest.raises(Refused, match=r"receiving\.unknown_patient"):
            await hospital.road.take(delivery(ADA))
        assert not rows_of(hospital.database)["wallets_wallets"]


async def test_an_accepted_batch_is_recorded_after_a_restart(opened: Opened) -> None:
    async with opened(records=False) as hospital:
        taken = await hospital.road.take(delivery(ADA, Change("Observation/7", pulse(61))))
        assert taken.status is QueuedBatchStatus.PENDING
        kept = await hospital.road.find(taken.records[1])
        assert kept is not None
        assert kept.resource == pulse(61)
    async with opened() as hospital:
        assert (await hospital.settled(taken)).status is QueuedBatchStatus.ANCHORED


async def test_many_small_batches_need_few_transactions(opened: Opened) -> None:
    async with opened() as hospital:
        await hospital.bring(ADA)
        before = hospital.care.rpc.calls.count("submit")
        brought = [delivery(Change(f"Observation/{one}", pulse(one, str(one)))) for one in range(60)]
        taken = await asyncio.gather(*map(hospital.road.take, brought))
        for one in taken:
            assert (await hospital.settled(one)).status is QueuedBatchStatus.ANCHORED
        assert hospital.care.rpc.calls.count("submit") - before <= 6
        await hospital.care.tick()
        lines = await hospital.lines(taken[0].records[0])
        assert {one.records[0] for one in taken} < {one.record for one in lines}
        assert len(lines) == 61


async def test_queued_batches_beyond_one_groups_size_limit_are_recorded_without_a_pause(
    opened: Opened, monkeypatch
) -> None:
    monkeypatch.setattr("consilium.ingest.queue.pipeline.GROUP_PARTS_MAX", 2)
    monkeypatch.setattr("consilium.ingest.queue.inbox._NEXT_PARTS", _NEXT_PARTS.limit(2))
    async with opened(records=False) as hospital:
        await hospital.road.take(delivery(ADA))
        for one in range(4):
            last = await hospital.road.take(delivery(Change(f"Observation/{one}", pulse(one, str(one)))))
        recording = asyncio.create_task(hospital.road.run(interval_s=3_600))
        try:
            assert (await hospital.settled(last)).status is QueuedBatchStatus.ANCHORED
        finally:
            recording.cancel()
            await asyncio.gather(recording, return_exceptions=True)


async def test_a_batch_about_two_patients_is_split_between_their_charts(opened: Opened) -> None:
    async with opened() as hospital:
        results = [Change(f"Observation/{one}", pulse(60, one, f"Patient/{one}")) for one in "12"]
        taken = await hospital.bring(ADA, BOB, *results)
        for place in (0, 1):
            theirs = {one.record for one in await hospital.lines(taken.records[place])}
            assert theirs == {taken.records[place], taken.records[place + 2]}


@pytest.mark.integration
@pytest.mark.parametrize("cut", ["put_envelopes", "submit", "wait"])
async def test_records_that_a_crash_interrupted_are_recorded_once(
    opened: Opened, cut: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The process ends while the records are on their way, before the ledger has them or after."""
    async with opened() as hospital:
        await hospital.bring(ADA)
    async with opened(records=False) as hospital:
        taken = await hospital.road.take(delivery(Change("Observation/7", pulse(61))))
        await hospital.road.take(delivery(Change("Observation/8", pulse(62, "8"))))
        hospital.care.rpc.fail[cut] = [Ended()]
        async with background_recording(hospital.road) as recording:
            with pytest.RaisesGroup(Ended):
                await recording
    async with opened() as hospital:
        await hospital.road.take(delivery(Change("Observation/9", pulse(63, "9"))))
        await hospital.settled(taken)
        last = await hospital.bring(Change("Observation/10", pulse(64, "10")))
        await hospital.care.tick()
        lines = await hospital.lines(last.records[0])
        assert len(lines) == 5
        kept = await hospital.road.find(taken.records[0])
        assert kept is not None
        assert kept.record in {one.record for one in lines}


async def test_a_record_entered_in_error_is_also_erased(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA, Change("Observation/7", pulse(61)))
        await hospital.bring(Change("Observation/7", None, is_error=True))
        kept = await hospital.road.find(first.records[1])
        assert kept is not None
        (erasure,) = await erasures_of(hospital.care.north, kept.patient)
        assert erasure[1].basis == "recorded-in-error"


async def test_an_erasure_drops_the_patients_pending_records_and_rejects_new_ones(opened: Opened) -> None:
    async with opened() as hospital:
        kept = await hospital.road.find((await hospital.bring(ADA, BOB)).records[0] or b"")
    assert kept is not None
    async with opened(records=False) as hospital:
        both = (Change("Observation/7", pulse(61)), Change("Observation/8", pulse(62, "8", "Patient/2")))
        waits = await hospital.road.take(delivery(*both))
        stop_ingestion(hospital.database, kept.patient)
        by_account = pulse(63, "9", f"Patient/{kept.patient.hex()}")
        for change in (
            Change("Observation/9", pulse(63, "9")),
            Change("Observation/9", by_account),
            Change("Patient/1", patient(active=True)),
        ):
            with pytest.raises(Refused, match=r"erasure\.erased"):
                await hospital.road.take(delivery(change))
        with pytest.raises(Refused, match=r"erasure\.erased"):
            await hospital.road.take(delivery(ADA, source="https://laboratory.example/fhir"))
        assert (await hospital.road.take(delivery(Change("Patient/1", None)))).records == (None,)
        async with background_recording(hospital.road):
            settled = await hospital.settled(waits)
            assert (settled.status, settled.code) == (QueuedBatchStatus.REFUSED, "erasure.erased")
            await hospital.bring(Change("Observation/10", pulse(64, "10", "Patient/2")))
        assert len(await hospital.lines(waits.records[1])) == 3
        assert [one.pending_bytes for one in rows_of(hospital.database)["queue_totals"]] == [0]


async def test_an_unlinked_patient_leaves_no_rows_and_is_not_imported_again(opened: Opened) -> None:
    async with opened() as hospital:
        first = await hospital.bring(ADA, BOB, Change("Observation/7", pulse(61)))
        kept = await hospital.road.find(first.records[0] or b"")
        assert kept is not None
        await hospital.bring(Change("Patient/1", patient(active=True)), source=messages.SOURCE)
        standing = messages.ActiveRecordStore(hospital.database)
        for who in ("Patient/1", "Patient/2"):
            standing.save_traits(who, read_traits({}, bytes(SALT_BYTES)))
        done = destroy_mapping(hospital.database, plugins.schemas(), kept.patient)
        assert [standing.traits_of(who) is None for who in ("Patient/1", "Patient/2")] == [True, False]
        assert done.person
        assert done.wallet is not None
        assert await hospital.road.status(first.key) is None  # it was about her too
        assert await hospital.road.find(first.records[1] or b"") is not None
        assert rows_about(hospital.database, kept.patient) == set()
        assert (await hospital.bring(Change("Observation/7", None))).records == (None,)
        with pytest.raises(Refused, match=r"erasure\.erased"):
            await hospital.road.take(delivery(ADA))
        await hospital.care.admit_petra()  # somebody recorded her again
        numbers = says_who(json.loads(patient())).all
        again = KnownPerson(hospital.care.petra.identity, numbers[0].key, numbers)
        IntakeJournal(hospital.database).note_known(again)
        taken = await hospital.road.take(delivery(ADA))
        kept = await hospital.road.find(taken.records[0] or b"")
        assert kept is not None
        assert kept.patient == hospital.care.petra.identity


async def test_a_patient_may_be_referenced_by_account_id(opened: Opened) -> None:
    async with opened() as hospital:
        await hospital.care.admit_petra()
        who = hospital.care.petra.identity
        taken = await hospital.bring(Change("", pulse(61, whose=f"Patient/{who.hex()}")), source="mllp")
        assert [one.record for one in await hospital.lines(taken.records[0])] == list(taken.records)


async def test_concurrent_different_patients_with_one_record_number_cause_a_conflict(
    opened: Opened,
) -> None:
    async with opened(records=False) as hospital:
        one = patient(birthDate="1985-12-10")
        other = patient(name=[{"family": "Hopper", "given": ["Grace"]}], birthDate="1996-12-09", id="2")
        both = (delivery(Change("Patient/1", one)), delivery(Change("Patient/2", other)))
        ended = await asyncio.gather(*map(hospital.road.take, both), return_exceptions=True)
        assert [each.code for each in ended if isinstance(each, Refused)] == ["bundle.person_differs"]


async def test_a_new_account_can_be_referenced_before_it_is_enrolled(opened: Opened) -> None:
    async with opened(records=False) as hospital:
        kept = await hospital.road.find((await hospital.road.take(delivery(ADA))).records[0] or b"")
        assert kept is not None
        said = Change("", pulse(61, whose=f"Patient/{kept.patient.hex()}"))
        assert (await hospital.road.take(delivery(said, source="FHIR"))).records != (None,)
    async with opened() as hospital:
        await hospital.bring(said, source="FHIR")
        assert len(await hospital.lines(kept.record)) == 2


async def test_a_validation_error_names_the_entry_and_element(opened: Opened) -> None:
    async with opened(records=False) as hospital:
        with pytest.raises(Refused, match=r"entry\[1\] .*Observation\.status"):
            await hospital.road.take(delivery(ADA, Change("Observation/7", pulse(61, status="odd"))))
        assert await hospital.road.status(delivery(ADA).key) is None


async def test_a_full_queue_rejects_the_batch_and_stores_nothing(opened: Opened) -> None:
    async with opened(records=False, waiting_bytes=1024 * 1024) as hospital:
        note = pulse(61, note=[{"text": "x" * 1024 * 1024}])
        with pytest.raises(Refused, match=r"receiving\.full"):
            await hospital.road.take(delivery(ADA, Change("Observation/7", note)))
        await hospital.road.take(delivery(ADA))


async def test_a_full_queue_still_takes_a_critical_result(opened: Opened) -> None:
    def large(size, name, **elements):
        return Change(f"Observation/{name}", pulse(190, name, note=[{"text": "x" * size}], **elements))

    flag = {"system": "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation", "code": "HH"}
    async with opened(records=False, waiting_bytes=1024 * 1024) as hospital:
        await hospital.road.take(delivery(ADA, large(1_000_000, "7")))
        with pytest.raises(Refused, match=r"receiving\.full"):
            await hospital.road.take(delivery(ADA, large(100_000, "8")))
        await hospital.road.take(delivery(ADA, large(100_000, "8", interpretation=[{"coding": [flag]}])))


async def test_recording_continues_after_a_temporarily_full_disk(
    opened: Opened, monkeypatch: pytest.MonkeyPatch
) -> None:
    left = [Refused("database.full", "no room"), Refused("database.unreachable", "no answer")]
    waiting = Leases.available

    def full(self: Leases, *given: Any) -> list[bytes]:
        if left:
            raise left.pop()
        return waiting(self, *given)

    monkeypatch.setattr(Leases, "available", full)
    async with opened() as hospital:
        await hospital.bring(ADA)
    assert not left


def test_after_a_rejection_the_reference_points_to_the_last_recorded_version(database: Database) -> None:
    who, mark, ids = b"W" * 16, b"M" * 16, [bytes([number]) * 16 for number in (1, 2, 3)]
    inbox = Inbox(database, 1024)
    for record in ids:
        share, named = (who, b"a part"), ReferenceMapping(mark, who, record)
        inbox.store_batches(
            [Row(record * 2, [record], [share], [QueuedPatient(who, b"a resource")], [named])]
        )
    first, *others = inbox.next_group(database.patient_ref(who)).numbers
    again = b"S" * 16
    inbox.finish_parts(who, [first], height=1, error_code="", ledger_ids={ids[0]: again})
    for number in others:
        inbox.leases.claim(database.patient_ref(who))
        inbox.finish_parts(who, [number], height=0, error_code="records.not_yours", ledger_ids={})
    assert inbox.resolve_references([mark])[mark][1] == again


async def test_a_record_id_derives_from_a_secret_that_an_erasure_destroys(opened: Opened) -> None:
    async with opened() as hospital:
        batch = IngestionBatch(b"k" * 32, SOURCE, (ADA,))
        receipt = await hospital.road.take(batch)
        await hospital.settled(receipt)
        account = (await hospital.road.find(receipt.records[0])).patient
        with hospital.database.read() as transaction:
            secret = patient_secrets.derive(transaction, "record id", account)
        assert receipt.records[0] == hmac.digest(secret, bytes(4) + batch.key, "sha256")[:16]
        destroy_mapping(hospital.database, plugins.schemas(), account)
        with hospital.database.write() as transaction, transaction.admitting_erased():
            assert patient_secrets.derive(transaction, "record id", account) != secret
