"""A search by name and the inbox preview no more of a patient's queued records than they need."""

from contextlib import nullcontext
from unittest import mock

import pytest

from consilium.database import queued_patients
from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.shared.queued.access import QueuedAccess
from consilium.gateway.shared.queued.notices import QueuedNotices, _Waiting
from consilium.gateway.shared.queued.previews import Previews
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.preview import ChartPreview
from consilium.ingest.queue.splitter import SMALL_BATCH_RECORDS_MAX
from consilium.runtime.clock import wall_ms
from tests.unit.gateway.protocols.writes.desk import entry, open_desk, person, pulse

pytestmark = pytest.mark.integration


@pytest.fixture
async def desk(tmp_path):
    async with open_desk(tmp_path) as desk:
        database = desk.writes.store.database
        previews = Previews(desk.care.north, IntakeJournal(database))
        desk.writes.queued = QueuedAccess(previews, database, mock.AsyncMock(return_value={}))
        await desk.put(person("nora", "77"))
        await desk.record()
        await desk.endpoint.get(f"Patient/{await desk.chart_id('Patient', 'nora')}/$everything")
        yield desk


async def queue_pulses(desk, beats):
    await desk.bundle(
        "transaction", *(entry("POST", "Observation", pulse("Patient/nora", beat)) for beat in beats)
    )


async def test_a_search_by_name_reads_no_queued_record_of_another_type(desk):
    await queue_pulses(desk, range(60, 80))
    store = desk.writes.store
    with (
        mock.patch.object(store._cache, "get", wraps=store._cache.get) as read_version,
        mock.patch.object(
            ChartPreview, "_add_run", autospec=True, side_effect=ChartPreview._add_run
        ) as preview,
        mock.patch.object(
            PendingWrites, "status", autospec=True, side_effect=PendingWrites.status
        ) as read_status,
    ):
        assert len(await desk.search("Patient?name=Udall")) == 1
        assert (read_version.call_count, preview.call_count, read_status.call_count) == (0, 0, 0)
        assert len(await desk.search("Observation?_count=50")) == 20
        assert (read_version.call_count, preview.call_count, read_status.call_count) == (20, 1, 1)


async def test_a_search_by_name_classifies_no_result_that_came_with_the_patient(desk):
    results = [entry("POST", "Observation", pulse("Patient/nora", beats)) for beats in range(60, 80)]
    patient = person("nora", "77") | {"telecom": [{"system": "phone", "value": "555-0100"}]}
    await desk.bundle("transaction", entry("PUT", "Patient/nora", patient), *results)
    with mock.patch.object(
        ChartPreview, "_classify", autospec=True, side_effect=ChartPreview._classify
    ) as classify:
        (match,) = await desk.search("Patient?name=Udall")
    assert match["telecom"] == patient["telecom"]
    assert [len(call.args[1].entries) for call in classify.call_args_list] == [1]


async def test_a_search_by_name_finds_a_queued_change_of_name_among_other_records(desk):
    assert len(await desk.search("Patient?name=Udall")) == 1
    await queue_pulses(desk, [60])
    await desk.put(person("nora", "77") | {"name": [{"family": "Udall-Vance", "given": ["Nora"]}]}, 200)
    await queue_pulses(desk, [61])
    (match,) = await desk.search("Patient?name=Udall-Vance")
    assert match["meta"]["versionId"] == "2"
    assert await desk.search("Patient?family:exact=Udall") == []
    assert len(await desk.search("Patient?name=Udall&_has:Observation:subject:code=8867-4")) == 1


async def previewed_for_notices(desk):
    account = bytes.fromhex(await desk.chart_id("Patient", "nora"))
    return len((await desk.writes.queued.previews.of(account, for_notices=True)).records)


async def test_the_inbox_previews_ordinary_records_only_once_they_are_late(desk):
    await queue_pulses(desk, [60, 61])
    assert await previewed_for_notices(desk) == 0
    assert len(await desk.search("Observation")) == 2  # A chart shows them at once.

    previews, quorum = desk.writes.queued.previews, mock.Mock(repeatable_work=nullcontext)
    journal = IntakeJournal(desk.writes.store.database)
    notices = QueuedNotices(desk.care.north, journal, previews, quorum, None)
    await notices._handle(_Waiting(bytes.fromhex(await desk.chart_id("Patient", "nora")), 0))
    assert await previewed_for_notices(desk) == 2
    await queue_pulses(desk, [62])  # It may correct a record that an item already has.
    assert await previewed_for_notices(desk) == 3


async def test_only_plain_results_give_late_notices(desk):
    def due_in_ms():
        with desk.writes.store.database.read() as transaction:
            return transaction.execute(queued_patients.PATIENTS.select()).one().due_ms - wall_ms()

    await queue_pulses(desk, [60])
    assert due_in_ms() > queued_patients.NOTICE_AFTER_MS
    await desk.bundle(
        "transaction", entry("POST", "Observation", pulse("Patient/nora", 61) | {"status": "corrected"})
    )
    assert due_in_ms() <= queued_patients.NOTICE_AFTER_MS


async def test_the_inbox_previews_a_critical_result_in_a_large_batch_at_once(desk):
    flag = {"system": "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation", "code": "HH"}
    results = [pulse("Patient/nora", beats) for beats in range(60, 60 + SMALL_BATCH_RECORDS_MAX)]
    results.append(pulse("Patient/nora", 220, interpretation=[{"coding": [flag]}]))
    await desk.bundle("transaction", *(entry("POST", "Observation", result) for result in results))
    assert await previewed_for_notices(desk) == len(results)
