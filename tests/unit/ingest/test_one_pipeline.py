"""All sources feed one chart: versions, corrections, moves, categories, failures and restores."""

from __future__ import annotations

import asyncio
import base64
import json
import shutil
from unittest.mock import AsyncMock

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.operations.charts.erasure import erasures_of
from consilium.client.operations.records import corrections, records as recording
from consilium.client.session import Session
from consilium.contracts.kernel.classes import ADOLESCENT, HIV, RESTRICTED
from consilium.contracts.writing.corrections import VERSIONS_MAX
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.driver import ImportDriver
from consilium.ingest.intake import Intake
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.matching.tables import CATEGORIES, FINGERPRINTS
from consilium.ingest.queue import import_leases
from consilium.ingest.queue.api import Change, QueuedBatchStatus
from consilium.ingest.review.bundles import decode_changes
from consilium.ingest.review.items import State
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.revisions import RevisionResolver
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused
from tests.unit.ingest.queue.pipeline_fixtures import (
    Ended,
    database_setting as database_setting,
    opened as opened,
)
from tests.unit.ingest.queue.recorder_fixtures import cut_off
from tests.unit.ingest.sources import NORA, Sources, allergies, export, observation, person, report

pytestmark = pytest.mark.integration

POTASSIUM, SODIUM, CHLORIDE = "2823-3", "2951-2", "2075-0"
HIV_LABEL = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


def by_account(sources, name, value, **more):
    return observation(name, value, subject=sources.account().hex(), **more)


def owner(sources):
    wallets = ManagedWallets(sources.database)
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    session = sources.session
    return Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)


async def categories(sources, line):
    class_map = await recording.class_map_from(sources.session, owner(sources).wallet)
    return {class_map.class_of(one) for one in (line.compartment, *line.also)}


def forget_records(sources):
    """Leave the journal as release 499cb9f did, which stored nothing about single records."""
    with sources.database.write() as transaction:
        for table in (FINGERPRINTS, CATEGORIES):
            transaction.execute(table.delete())


async def test_records_from_all_sources_reach_the_same_patients_chart(sources):
    await sources.mllp(report(8, "F", {POTASSIUM: 1}))
    await sources.rest(by_account(sources, "a", 2))
    await sources.mllp(report(9, "F", {POTASSIUM: 3}, order="F2"))
    await sources.connector(NORA, observation("b", 4))
    await sources.rest(by_account(sources, "c", 5))
    await sources.connector(observation("d", 6))
    await sources.drain()
    await sources.file(export(NORA, observation("d", 6), observation("e", 7)))
    await sources.mllp(report(10, "F", {POTASSIUM: 8}, order="F3"))
    assert await sources.values() == [1, 2, 3, 4, 5, 6, 7, 8]


async def test_a_late_version_does_not_replace_or_restore_a_resource(sources):
    await sources.connector(NORA, observation("a", 1, 1), observation("b", 2, 1), observation("c", 3))
    await sources.connector(observation("a", 1, 5))
    await sources.connector(Change("Observation/b", None, version=SourceVersion(sent_ms=1_773_000_000_000)))
    await sources.drain()
    late = observation("a", 10, 3), observation("b", 20, 3), observation("c", 30, status="preliminary")
    (result,) = await sources.file(export(NORA, *late))
    assert "newer version was already imported: 3" in result.notes[0]
    assert await sources.values() == [1, 3]
    await sources.connector(observation("b", 4, 20))
    assert await sources.values() == [1, 3, 4]


@pytest.mark.extended
async def test_a_resource_can_be_updated_past_the_version_limit(sources):
    await sources.connector(NORA)
    for value in range(VERSIONS_MAX - 1):
        await sources.connector(observation("a", value))
    await sources.drain()
    await sources.sdk(export(NORA, observation("a", 100)))
    await sources.drain()
    await sources.file(export(NORA, observation("a", 101)))
    await sources.connector(observation("a", 102))
    assert await sources.values() == [102]
    _, *versions = [one.record for one in await sources.lines() if not one.is_placeholder]
    assert len(versions) == VERSIONS_MAX + 2
    assert await corrections.newest(sources.session, versions[:1]) == versions[-1:]

    verdict, _ = await erasure.request(
        sources.session, "recorded-in-error", patient=sources.account(), record_ids=versions[-1:]
    )
    await sources.drain()
    await erasure.contest(owner(sources), verdict.erasure)
    await sources.drain()
    await erasure.request(owner(sources), "objected", record_ids=versions[-1:])
    assert len(await sources.lines()) == 1
    outcomes = sorted(one.outcome for _, one in await erasures_of(sources.session, sources.account()))
    assert outcomes == ["carried-out"] * 2 + ["contested"] * 2


@pytest.mark.extended
async def test_a_resource_that_reached_the_version_limit_in_an_earlier_release_can_be_updated(
    sources, monkeypatch
):
    await sources.connector(NORA)
    with monkeypatch.context() as patch:
        patch.setattr(RevisionResolver, "_add_placeholder", lambda *_: None)
        for value in range(VERSIONS_MAX):
            await sources.connector(observation("a", value))
        await sources.drain()
    taken = await sources.connector(observation("a", 100))
    ((line, resource),) = await sources.chart("Observation")
    assert resource["valueQuantity"]["value"] == 100
    assert (await sources.hospital.road.find(taken.records[0])).record == line.record
    await sources.connector(Change("Observation/a", None))
    assert await sources.values() == []


async def test_an_update_is_recorded_even_if_the_version_that_it_replaces_was_never_recorded(sources):
    await sources.connector(NORA)
    await sources.rest(by_account(sources, "a", 2), condition=Condition(is_update=True, record=b"r" * 16))
    assert await sources.values() == [2]


@pytest.mark.parametrize("first", ["file", "queue"])
async def test_a_file_import_and_the_queue_do_not_write_to_a_chart_concurrently(sources, monkeypatch, first):
    """The first writer stops between comparing and recording, until the second one has found the chart taken."""
    await sources.connector(NORA)
    await sources.drain()
    message, compared, proceed = report(8, "F", {POTASSIUM: 1}), asyncio.Event(), asyncio.Event()
    anchor, acquire, loop = ImportDriver._anchor, import_leases._acquire, asyncio.get_running_loop()

    async def stop_once(*arguments):
        if compared.is_set():
            proceed.set()
        compared.set()
        await proceed.wait()
        return await anchor(*arguments)

    def report_wait(*arguments):
        if not (is_free := acquire(*arguments)):
            loop.call_soon_threadsafe(proceed.set)
        return is_free

    monkeypatch.setattr(ImportDriver, "_anchor", stop_once)
    monkeypatch.setattr(import_leases, "_acquire", report_wait)
    if first == "queue":
        await sources.mllp(message)
        await compared.wait()
        await sources.file(message)
    else:
        importing = asyncio.create_task(sources.file(message))
        await compared.wait()
        await sources.mllp(message)
        leases, patient = sources.hospital.road.leases, sources.database.patient_ref(sources.account())
        assert leases.available((), 8) == []
        with sources.database.read() as transaction, pytest.raises(Refused, match="taken_over"):
            leases.require_no_import(transaction, patient)
        proceed.set()
        await importing
    assert await sources.values() == [1]


@pytest.mark.parametrize("second", ["file", "sdk"])
async def test_an_import_settles_the_transaction_that_a_crashed_queue_has_signed(opened, monkeypatch, second):
    async with opened() as hospital:
        await hospital.settled(await Sources(hospital).connector(NORA))
    async with opened(records=False) as hospital:
        await Sources(hospital).connector(observation("a", 1, 1))
    await cut_off(opened, monkeypatch, "submit")
    async with opened(records=False) as hospital:
        sources, content = Sources(hospital), export(NORA, observation("a", 2, 2))
        await (sources.file(content) if second == "file" else sources.sdk(content, node=hospital.folder))
    async with opened() as hospital:
        assert await Sources(hospital).values() == [2]


async def test_the_queue_settles_the_transaction_that_a_crashed_import_has_signed(sources):
    await sources.connector(NORA)
    await sources.drain()
    sources.hospital.care.rpc.fail["submit"] = [Ended()]
    with pytest.raises(Ended):
        await sources.file(export(NORA, observation("a", 1, 1)))
    await sources.connector(observation("a", 2, 2))
    await sources.drain()
    assert sources.journal.unsettled(sources.account()) == []
    assert await sources.values() == [2]


async def test_a_resource_moves_to_its_new_subject(sources):
    ines = person("200", "Wardlow", "Ines", "1960-02-11")
    await sources.connector(NORA, observation("a", 1, 1), observation("b", 2, 1))
    await sources.drain()
    await sources.connector(ines, observation("a", 1, 3, subject="p200"))
    await sources.drain()
    (result,) = await sources.file(export(ines, observation("b", 2, 3, subject="p200")))
    assert "moved from another patient: 1" in result.notes[0]
    await sources.connector(observation("a", 9, 2), observation("c", 3, 4, subject="p200"))
    await sources.drain()
    await sources.connector(observation("c", 3, 2))
    assert (await sources.values(), await sources.values(ines)) == ([], [1, 2, 3])


async def test_a_security_label_applies_until_an_update_explicitly_removes_it(sources):
    async def is_general_after(resource):
        await sources.connector(resource)
        ((line, _),) = await sources.chart("Observation")
        return await sources.is_general(line)

    await sources.connector(NORA)
    assert await is_general_after(observation("a", 1, 1))
    assert not await is_general_after(observation("a", 1, 2, meta=HIV_LABEL))
    assert await is_general_after(observation("a", 1, 3))
    assert not await is_general_after(observation("a", 1, 4, meta=HIV_LABEL))
    assert not await is_general_after(
        observation("a", 2)
    )  # It has no `meta`, so it says nothing about labels.


async def test_an_update_keeps_sensitivity_categories_from_a_linked_order_and_the_patients_age(opened):
    young = person(born="2011-01-01")
    order = {
        "resourceType": "ServiceRequest",
        "id": "order",
        "meta": HIV_LABEL,
        "status": "active",
        "intent": "order",
        "subject": {"reference": "Patient/p100"},
    }
    linked = {"basedOn": [{"reference": "ServiceRequest/order"}], "effectiveDateTime": "2026-03-01"}
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.file(export(young, order, observation("a", 1, **linked)))
        ((first, _),) = await sources.chart("Observation")
        expected = await categories(sources, first)
        assert expected == {HIV, ADOLESCENT}
        forget_records(sources)
    async with opened() as hospital:
        sources = Sources(hospital)
        ((served, _),) = await sources.chart("ServiceRequest")
        update = by_account(sources, first.record.hex(), 2, day=2)
        await sources.rest(update, condition=Condition(is_update=True, record=first.record))
        linked["basedOn"] = [{"reference": f"ServiceRequest/{served.record.hex()}"}]
        await sources.rest(by_account(sources, "new", 3, **linked))
        assert await sources.values() == [2, 3]
        assert [await categories(sources, line) for line, _ in await sources.chart("Observation")] == [
            expected
        ] * 2


async def test_an_update_keeps_a_linked_category_that_the_compartments_do_not_reveal(sources, monkeypatch):
    """An import without the patient's wallet puts a sensitive record into every sensitive compartment."""
    order = {
        "resourceType": "ServiceRequest",
        "id": "order",
        "meta": HIV_LABEL,
        "status": "active",
        "intent": "order",
        "subject": {"reference": "Patient/p100"},
    }
    label = {"security": [HIV_LABEL["security"][0] | {"code": "PSY"}]}
    linked = observation("a", 1, 1, meta=label, basedOn=[{"reference": "ServiceRequest/order"}])
    await sources.connector(NORA)
    await sources.drain()
    with monkeypatch.context() as patch:
        patch.setattr(Intake, "_prepare_account", AsyncMock(return_value=None))
        await sources.file(export(NORA, order, linked))
    await sources.drain()
    forget_records(sources)
    await sources.file(export(NORA, observation("a", 2, 2)))
    ((line, _),) = await sources.chart("Observation")
    assert await categories(sources, line) == {RESTRICTED}


@pytest.mark.parametrize(("has_wallet", "expected"), [(True, HIV), (False, RESTRICTED)])
async def test_an_update_without_meta_keeps_a_label_that_the_old_content_also_explained(
    sources, monkeypatch, has_wallet, expected
):
    labelled = observation("a", 1, 1, meta=HIV_LABEL, note=[{"text": "HIV positive"}])
    await sources.connector(NORA)
    await sources.drain()
    with monkeypatch.context() as patch:
        if not has_wallet:
            patch.setattr(Intake, "_prepare_account", AsyncMock(return_value=None))
        await sources.file(export(NORA, labelled))
    await sources.drain()
    forget_records(sources)
    await sources.file(export(NORA, observation("a", 2)))
    assert await sources.values() == [2]
    ((line, _),) = await sources.chart("Observation")
    assert await categories(sources, line) == {expected}


async def test_an_update_without_the_wallet_keeps_the_category_from_the_patients_age(sources, monkeypatch):
    young, day = person(born="2011-01-01"), {"effectiveDateTime": "2026-03-01"}
    await sources.file(export(young, observation("a", 1, 1, note=[{"text": "HIV positive"}], **day)))
    await sources.drain()
    forget_records(sources)
    monkeypatch.setattr(Intake, "_prepare_account", AsyncMock(return_value=None))
    await sources.file(export(young, observation("a", 2, 2, **day)))
    assert await sources.values() == [2]
    ((line, _),) = await sources.chart("Observation")
    assert not await sources.is_general(line)


async def test_a_post_that_reuses_a_urn_and_an_id_creates_another_resource(sources):
    await sources.connector(NORA)
    await sources.drain()
    own_id = "7c1e0d52-3b1a-4f6e-9a55-0d2f6b8c1a02"
    for value in (1, 2):
        await sources.connector(
            Change(f"urn:uuid:{own_id}", json.dumps(by_account(sources, own_id, value)).encode())
        )
    assert await sources.values() == [1, 2]


async def test_records_missing_from_the_journal_are_not_duplicated(sources):
    await sources.file(export(NORA, observation("a", 1, 1), observation("b", 2, 1)))
    await sources.drain()
    forget_records(sources)
    (result,) = await sources.file(export(NORA, observation("a", 1, 1), observation("b", 3, 2)))
    assert (result.known, result.corrected, await sources.values()) == (2, 1, [1, 3])


async def test_a_batch_blocked_by_a_locked_wallet_is_held_for_review_and_retried(opened):
    async with opened() as hospital:
        sources, review = Sources(hospital), ReviewQueue(hospital.database)
        await sources.file(export(NORA), passphrase="an operator's own passphrase")
        pulse = by_account(sources, "a", 61)
        first = await hospital.settled(await sources.rest(pulse))
        assert (first.status, first.code) == (QueuedBatchStatus.REFUSED, "wallet.wrong_passphrase")
        again = await sources.rest(pulse)
        assert (again.status, again.records) == (QueuedBatchStatus.PENDING, first.records)
        assert await sources.values() == []
        (item,) = review.page()
        assert [json.loads(one.resource) for one in decode_changes(review.original(item.number))] == [pulse]
        (hospital.folder / "patients" / "passphrase").write_text("an operator's own passphrase")
    async with opened(records=False) as hospital:
        await hospital.road.retry_held()
    async with opened() as hospital:
        ((line, _),) = await Sources(hospital).chart("Observation")
        assert line.record == first.records[0]
        assert ReviewQueue(hospital.database).get(item.number).state is State.RESOLVED


async def test_a_rejected_batch_stays_queued_if_holding_it_for_review_crashes(opened, monkeypatch):
    def crash(*_, **__):
        raise Ended

    async with opened(records=False) as hospital:
        stale = Condition(is_update=True, version="9")
        await Sources(hospital).connector(NORA)
        taken = await Sources(hospital).rest(by_account(Sources(hospital), "a", 1), condition=stale)
    with monkeypatch.context() as patch:
        patch.setattr(ReviewQueue, "hold", crash)
        await cut_off(opened, monkeypatch)
    async with opened() as hospital:
        assert (await hospital.settled(taken)).code == "bundle.condition_failed"
        assert ReviewQueue(hospital.database).totals().open == 1


@pytest.mark.parametrize("count", [1, 300], ids=["one transaction", "an incomplete bundle"])
async def test_records_keep_their_ids_after_a_crash(opened, monkeypatch, count):
    async with opened() as hospital:
        await hospital.settled(await Sources(hospital).connector(NORA))
    async with opened(records=False) as hospital:
        taken = await Sources(hospital).connector(*(observation(f"n{one}", one) for one in range(count)))
    await cut_off(opened, monkeypatch, "put_envelopes" if count == 1 else "wait")
    async with opened() as hospital:
        lines = await Sources(hospital).lines()
        assert {one.record for one in lines[1:]} == set(taken.records)


async def test_a_resend_after_a_restore_is_not_duplicated(opened, tmp_path):
    messages = report(8, "P", {POTASSIUM: 1}), report(9, "F", {POTASSIUM: 2})

    async def send(sources):
        await sources.mllp(*messages)
        await sources.rest(by_account(sources, "a", 3))
        assert await sources.values() == [2, 3]

    async with opened() as hospital:
        await Sources(hospital).connector(NORA)
        await Sources(hospital).drain()
    shutil.copytree(tmp_path / "database", tmp_path / "copy")
    async with opened() as hospital:
        await send(Sources(hospital))
        await Sources(hospital).connector(observation("b", 4, 1), observation("c", 5, 1))
        count = len(await Sources(hospital).lines())
    shutil.rmtree(tmp_path / "database")
    (tmp_path / "copy").rename(tmp_path / "database")
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.mllp(*messages)
        await sources.rest(by_account(sources, "a", 3))
        await sources.connector(observation("c", 5, 1))
        assert (await sources.values(), len(await sources.lines())) == ([2, 3, 4, 5], count)


async def test_a_different_patient_name_under_the_same_record_number_is_an_identity_conflict(sources):
    await sources.connector(NORA)
    other = person(family="Wardlow", given="Ines")
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        await sources.connector(other, observation("a", 1))
    with pytest.raises(Refused, match=r"bundle\.person_differs"):
        await sources.file(export(other, observation("a", 1)))
    await sources.mllp(report(8, "F", {POTASSIUM: 1}, name="Wardlow^Ines"))
    await sources.mllp(report(8, "F", {POTASSIUM: 2}), report(9, "F", {POTASSIUM: 3}, "F2", name="Gale^Ines"))
    assert await sources.values() == [2]
    assert ReviewQueue(sources.database).totals().kinds == {"identity-conflict": 2}


@pytest.mark.parametrize("route", ["mllp", "file"])
async def test_hl7_versions_are_ordered_as_the_sender_states(sources, route):
    async def send(*messages):
        for message in messages:
            await getattr(sources, route)(message)
            await sources.drain()

    await send(report(10, "F", {POTASSIUM: 6.8, SODIUM: 140}), report(11, "P", {POTASSIUM: 4}))
    assert await sources.values() == [6.8, 140]
    before = {one.record for one in await sources.lines()}
    await send(report(12, "C", {POTASSIUM: 6.1}))
    assert await sources.values() == [6.1]
    # One block anchors the correction, withdraws the other line and links the versions.
    (bundle,) = {one.bundle for one in await sources.lines() if one.record not in before}
    events = await sources.session.rpc.events(kinds=["records.anchored", "corrections.corrected"])
    changed = [one for one in events if one.cursor.height == events[-1].cursor.height]
    assert sum(one.event.kind == "corrections.corrected" for one in changed) == sum(
        one.later is not None for one in await sources.lines()
    )
    assert sum(one.event.kind == "records.anchored" for one in changed) == sum(
        one.bundle == bundle for one in await sources.lines()
    )
    await send(report(9, "F", {POTASSIUM: 5, SODIUM: 139, CHLORIDE: 100}))
    await send(*(report(hour, "F", {POTASSIUM: hour}, "G1", f"{hour}00") for hour in (13, 17)))
    assert await sources.values() == [6.1, 13, 17]

    await send(allergies(8, "PHARMACY", "7980", "1191"), allergies(9, "DIET", "2670"))
    assert await sources.codes("AllergyIntolerance") == ["1191", "2670", "7980"]
    await send(allergies(11, "PHARMACY", "7980"), allergies(10, "PHARMACY", "1191", "723"))
    assert await sources.codes("AllergyIntolerance") == ["1191", "2670", "723", "7980"]
    assert await erasures_of(sources.session, sources.account()) == []


@pytest.mark.extended
@pytest.mark.parametrize(
    "routes", [("mllp", "mllp"), ("file", "file"), ("mllp", "file"), ("file", "mllp")], ids="+".join
)
async def test_a_report_lists_its_current_results(sources, routes):
    async def listed_after(route, message):
        await getattr(sources, route)(message)
        lines = {one.record: one for one in await sources.lines()}
        values = {}
        for record in lines:
            own = await read_own_record(sources.session, record)
            value = own.resource.get("valueQuantity", {}).get("value")
            values |= (
                dict.fromkeys((own.header.full_url, f"Observation/{own.resource.get('id')}"), value)
                if value
                else {}
            )
        reports = await sources.chart("DiagnosticReport")
        return [[values[one["reference"]] for one in report["result"]] for _, report in reports]

    first, second = routes
    assert await listed_after(first, report(8, "F", {POTASSIUM: 1})) == [[1]]
    assert await listed_after(second, report(9, "F", {POTASSIUM: 1, SODIUM: 2})) == [[1, 2]]
    assert await listed_after(first, report(10, "F", {CHLORIDE: 3})) == [[1, 2, 3]]
    assert await listed_after(second, report(11, "W", {SODIUM: 2})) == [[1, 3]]
    assert await listed_after(first, report(12, "W", {POTASSIUM: 1, CHLORIDE: 3})) == []
    assert await listed_after(second, report(13, "F", {CHLORIDE: 4})) == [[4]]


async def test_a_message_about_several_patients_updates_each_chart(sources):
    ines = person("200", "Wardlow", "Ines")
    second = report(8, "F", {SODIUM: 2}, name="Wardlow^Ines").replace("A-100-", "A-200-").partition("\r")[2]
    await sources.mllp(report(8, "F", {POTASSIUM: 1}) + second)
    assert (await sources.values(), await sources.values(ines)) == ([1], [2])
    ((_, original),) = await sources.chart("DocumentReference", ines)
    assert b"Gale" not in base64.b64decode(original["content"][0]["attachment"]["data"])
