"""Applications file resources in a chart: staff see them at once, and the ledger gets them once, in batches."""

import asyncio
import json
from dataclasses import replace
from functools import partial
from unittest import mock

import pytest

from consilium.appkit import filing
from consilium.client.operations.network.history import records_of
from consilium.contracts.kernel import classes
from consilium.database import chart_entries
from consilium.formats import secret_codes
from consilium.formats.clinical.reconcile import INCOMPLETE_NOTICE
from consilium.gateway.protocols.bulk.summary.document import summarize
from consilium.gateway.protocols.writes import filed_entries
from consilium.gateway.protocols.writes.filed_policy import FiledEntryPolicy
from consilium.gateway.shared.charts import records as chart_records
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from tests.support.jobs import failed_codes
from tests.unit.gateway.protocols.writes.desk import open_desk

pytestmark = [pytest.mark.integration, pytest.mark.extended]

HIV_LABEL = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}


class Clinic:
    """An endpoint with one patient, and the steps that its tests share."""

    def __init__(self, desk):
        self.desk, self.database, self.denied = desk, desk.writes.store.database, {}

        async def denied_categories(requester, patients):
            return self.denied

        classifier = ImportClassifier(desk.care.north, IntakeJournal(self.database))
        desk.writes.filed_policy = FiledEntryPolicy(classifier, denied_categories)

    def order(self, order_id="rx-1", status="active", **elements):
        return {
            "resourceType": "MedicationRequest",
            "id": order_id,
            "status": status,
            "intent": "order",
            "medicationCodeableConcept": {"text": "Warfarin 5 mg"},
            "subject": {"reference": f"Patient/{self.desk.who}"},
            **elements,
        }

    def appointment(self, status="proposed"):
        participant = {"actor": {"reference": f"Patient/{self.desk.who}"}, "status": "accepted"}
        return {
            "resourceType": "Appointment",
            "id": "visit-1",
            "status": status,
            "participant": [participant],
        }

    async def file(self, *resources):
        return await filing.file(self.database, "example", *resources)

    def transact(self, function, *arguments):
        with self.database.write() as transaction:
            return function(transaction, self.desk.patient, *arguments)

    async def record(self):
        await self.desk.writes.filed_entries.release_due(0)
        await self.desk.record()

    async def record_count(self):
        return len(await records_of(self.desk.care.north.rpc, self.desk.patient))

    async def shown(self, resource_type="MedicationRequest"):
        resources = await self.desk.search(f"{resource_type}?patient={self.desk.who}")
        return [
            (f"{resource_type}/{item['id']}", item["meta"]["versionId"], item["status"]) for item in resources
        ]


@pytest.fixture
async def clinic(tmp_path):
    async with open_desk(tmp_path) as desk:
        await desk.send("POST", "Observation", desk.pulse(), 201)
        await desk.record()
        yield Clinic(desk)


async def test_an_entry_keeps_its_id_and_versions_from_filing_to_the_ledger(clinic):
    count = await clinic.record_count()
    order, appointment = await clinic.file(clinic.order(), clinic.appointment())
    assert await clinic.file(clinic.order()) == [order]
    assert await clinic.file(clinic.appointment("cancelled")) == [appointment]
    for is_recorded in (False, True):
        assert await clinic.shown() == [(order, "1", "active")]
        assert await clinic.shown("Appointment") == [(appointment, "2", "cancelled")]
        assert (await clinic.desk.endpoint.get(order))["status"] == "active"
        assert ('"anchored"' in json.dumps(await clinic.desk.endpoint.get(f"{order}/$anchor"))) == is_recorded
        assert await clinic.record_count() == count + 3 * is_recorded
        await clinic.record()
    for number, status in (("2", "on-hold"), ("3", "active")):
        assert await filing.update(clinic.database, "example", clinic.order(status=status)) == [order]
        assert await clinic.shown() == [(order, number, status)]
        await clinic.record()
        assert await clinic.shown() == [(order, number, status)]
    assert await filing.update(clinic.database, "example", clinic.order("never-filed")) == [""]


async def test_entries_wait_for_the_next_batch_unless_their_type_needs_none(clinic):
    writes, clock = clinic.desk.writes, mock.Mock()
    running = filed_entries.FiledEntries(writes.store, writes.queue, clock)
    restarted = filed_entries.FiledEntries(writes.store, writes.queue, clock)
    for gateway, now_ms, order_id, waiting_types in (
        (running, 840_000, "rx-1", ["MedicationRequest"]),
        (running, 1_679_999, "rx-1", ["MedicationRequest"]),
        (running, 1_680_000, "rx-1", []),
        (restarted, 1_680_001, "rx-2", []),
    ):
        with mock.patch.object(chart_entries, "wall_ms", return_value=840_000):
            await clinic.file(clinic.order(order_id), clinic.desk.pulse(80, id="pulse"))
        clock.return_value = now_ms
        with mock.patch.object(filed_entries, "wall_ms", clock):
            await gateway.release_due(900)
        assert [
            entry.name.resource_type for entry in clinic.transact(chart_entries.waiting_for)
        ] == waiting_types


async def test_a_crash_or_a_restore_records_nothing_twice(clinic):
    count = await clinic.record_count()
    (order,) = await clinic.file(clinic.order())
    crash = mock.patch.object(filed_entries.FiledEntries, "_finish", side_effect=Refused("database.locked"))
    with crash, pytest.raises(Refused):
        await clinic.record()
    await clinic.record()
    with clinic.database.write() as transaction:
        transaction.execute(chart_entries.RESOURCES.delete())
    assert await clinic.file(clinic.order()) == [order]
    await clinic.record()
    assert (await clinic.shown(), await clinic.record_count()) == ([(order, "1", "active")], count + 1)


async def test_a_correction_follows_the_waiting_entry_that_it_corrects(clinic):
    (order,) = await clinic.file(clinic.order())
    await clinic.desk.put({**await clinic.desk.endpoint.get(order), "status": "on-hold"}, 200)
    await clinic.record()
    assert await clinic.shown() == [(order, "2", "on-hold")]
    await clinic.file(clinic.order(status="stopped"))
    for _ in range(2):
        assert await clinic.shown() == [(order, "3", "stopped")]
        await clinic.record()


async def test_an_invalid_entry_goes_to_the_review_queue(clinic):
    await clinic.file(clinic.order(status=7))
    assert await clinic.shown() == []
    await clinic.record()
    (item,) = ReviewQueue(clinic.database).page()
    assert (item.description.source, item.description.accounts) == (
        "application example",
        (clinic.desk.patient,),
    )
    await clinic.file(clinic.order())
    await clinic.record()
    assert [status for *_, status in await clinic.shown()] == ["active"]


async def test_an_entry_waits_as_a_failed_item_while_the_database_is_damaged(clinic):
    count, writes = await clinic.record_count(), clinic.desk.writes
    clock = mock.Mock(return_value=writes.clock_ms())
    gateway = filed_entries.FiledEntries(writes.store, writes.queue, clock)
    await clinic.file(clinic.order())
    with mock.patch.object(type(writes.queue), "take", side_effect=Refused("database.damaged")):
        await gateway.release_due(0)
    assert failed_codes(clinic.database) == ["database.damaged"]
    assert not ReviewQueue(clinic.database).page()
    clock.return_value += 60_000
    await gateway.release_due(0)
    await clinic.desk.record()
    assert (await clinic.record_count(), failed_codes(clinic.database)) == (count + 1, [])


async def test_declining_removes_waiting_entries_but_keeps_recorded_ones_current(clinic):
    (order,) = await clinic.file(clinic.order())
    await clinic.record()
    await clinic.file(clinic.order("rx-2"), clinic.order(status="on-hold"), clinic.appointment())
    clinic.transact(chart_entries.decline, ["medications"])
    clinic.transact(partial(chart_entries.decline, is_by_staff=True), [])
    assert await clinic.file(clinic.order("rx-2"), clinic.order(status="stopped")) == ["", order]
    await clinic.record()
    assert await clinic.shown() == [(order, "3", "stopped")]
    assert len(await clinic.shown("Appointment")) == 1


async def test_an_order_that_is_being_recorded_while_the_patient_declines_stays_current(clinic):
    (order,) = await clinic.file(clinic.order())
    crash = mock.patch.object(filed_entries.FiledEntries, "_finish", side_effect=Refused("database.locked"))
    with crash, pytest.raises(Refused):
        await clinic.record()
    clinic.transact(chart_entries.decline, ["medications"])
    assert await clinic.file(clinic.order(status="stopped")) == [order]
    await clinic.record()
    assert await clinic.shown() == [(order, "2", "stopped")]


async def test_two_gateways_record_a_batch_once(clinic):
    count, writes = await clinic.record_count(), clinic.desk.writes
    (order,) = await clinic.file(clinic.order())
    await clinic.file(clinic.order(status="stopped"))
    gateways = [filed_entries.FiledEntries(writes.store, writes.queue, writes.clock_ms) for _ in range(2)]
    await asyncio.gather(*(gateway.release_due(0) for gateway in gateways))
    await clinic.desk.record()
    assert (await clinic.shown(), await clinic.record_count()) == ([(order, "2", "stopped")], count + 2)


async def test_the_summary_lists_a_waiting_order_and_its_dispense_once(clinic):
    (order,) = await clinic.file(clinic.order())
    dispense = {
        "resourceType": "MedicationDispense",
        "id": "dispense-1",
        "status": "completed",
        "medicationCodeableConcept": {"text": "Coumadin 5 mg"},
        "subject": clinic.order()["subject"],
        "authorizingPrescription": [{"reference": order}],
    }
    await clinic.file(dispense)
    for _ in range(2):
        chart = await clinic.desk.writes.open(clinic.desk.endpoint.askers.one, clinic.desk.patient)
        summary = summarize(chart, base="http://localhost/fhir", generated_ms=clinic.desk.writes.clock_ms())
        sections = summary["entry"][0]["resource"]["section"]
        (medications,) = [section for section in sections if section["title"] == "Medicines"]
        narrative = medications["text"]["div"]
        assert "Warfarin 5 mg" in narrative
        assert "Coumadin" not in narrative
        assert INCOMPLETE_NOTICE in narrative
        await clinic.record()


async def test_a_later_state_does_not_bring_back_a_deleted_entry(clinic):
    (order,) = await clinic.file(clinic.order())
    await clinic.desk.send("DELETE", order, None, 204)
    await clinic.record()
    await filing.update(clinic.database, "example", clinic.order(status="on-hold"))
    for _ in range(2):
        assert await clinic.shown() == []
        await clinic.record()


async def test_an_entry_that_was_entered_in_error_gets_no_later_state_until_it_is_restored(clinic):
    (order,) = await clinic.file(clinic.order())
    for corrected_status, shown_status in (("entered-in-error", "entered-in-error"), ("active", "stopped")):
        await clinic.desk.put({**await clinic.desk.endpoint.get(order), "status": corrected_status}, 200)
        await filing.update(clinic.database, "example", clinic.order(status="stopped"))
        await clinic.record()
        assert (await clinic.desk.endpoint.get(order))["status"] == shown_status


async def test_erasures_remove_waiting_entries_and_refuse_later_ones(clinic):
    (order,) = await clinic.file(clinic.order())
    await clinic.record()
    await clinic.file(clinic.order(status="on-hold"), clinic.appointment())
    clinic.desk.writes.store.erase_versions(clinic.desk.patient, lambda record_id: record_id.hex() in order)
    assert await clinic.file(clinic.order(status="stopped")) == [""]
    assert [entry.name.resource_type for entry in clinic.transact(chart_entries.waiting_for)] == [
        "Appointment"
    ]
    clinic.database.erase(clinic.desk.patient, [chart_entries.SCHEMA])
    assert await clinic.file(clinic.order("rx-2")) == [""]
    assert clinic.transact(chart_entries.waiting_for) == []


async def test_a_declined_entry_stays_out_after_the_patient_allows_its_topic_again(clinic):
    await clinic.file(clinic.order("waiting"))
    clinic.transact(chart_entries.decline, ["medications"])
    await clinic.file(clinic.order("declined"))
    clinic.transact(chart_entries.decline, [])
    *earlier_orders, new_order = await clinic.file(*map(clinic.order, ("waiting", "declined", "new")))
    assert earlier_orders == ["", ""]
    await clinic.record()
    assert await clinic.shown() == [(new_order, "1", "active")]


async def test_denials_and_patient_apps_do_not_get_waiting_entries(clinic):
    general, sensitive = await clinic.file(clinic.order(), clinic.order("rx-2", meta=HIV_LABEL))
    for denied, references in (
        ({classes.PSYCHIATRY}, {general, sensitive}),
        ({classes.HIV}, {general}),
        (classes.CLASSES, set()),
    ):
        clinic.denied = {clinic.desk.patient: frozenset(denied)}
        assert {reference for reference, *_ in await clinic.shown()} == references
    clinic.denied, writes, requester = {}, clinic.desk.writes, clinic.desk.endpoint.askers.one
    chart = await writes.charts.open(requester, clinic.desk.patient)
    assert await writes.with_writes(replace(requester, is_patient_app=True), chart) is chart


async def test_a_search_for_one_type_hides_an_order_whose_waiting_reason_is_denied(clinic, monkeypatch):
    (general,) = await clinic.file(clinic.order())
    await clinic.record()
    await clinic.file(
        clinic.desk.pulse(80, id="finding", meta=HIV_LABEL),
        clinic.order("rx-2", reasonReference=[{"reference": "Observation/finding"}]),
    )
    clinic.denied = {clinic.desk.patient: frozenset({classes.HIV})}
    charts, requester = clinic.desk.writes.charts, clinic.desk.endpoint.askers.one
    types_with_decisions = {"Medication", "MedicationRequest", "MedicationStatement"}
    for records_min, only_types in ((chart_records.RECORDS_MIN, set()), (1, types_with_decisions)):
        monkeypatch.setattr(chart_records, "RECORDS_MIN", records_min)
        charts.close_all()
        assert [reference for reference, *_ in await clinic.shown()] == [general]
        assert [chart.only_types for chart in charts.opened(requester)] == [only_types]


async def test_a_secret_code_never_enters_the_chart(clinic):
    code = secret_codes.write(secret_codes.SLIP, bytes(range(16)))
    forms = (code, code.lower().replace("-", " "), f"consilium:slip/{code.replace('-', '')}")
    notes = [{"text": f"Collect it with {form} today."} for form in forms]
    dosage = [{"text": "take with food once each week then stop"}]
    (order,) = await clinic.file(clinic.order(note=notes, dosageInstruction=dosage))
    resource = await clinic.desk.endpoint.get(order)
    assert json.dumps(resource).count(f"{filing.REMOVED_CODE} today.") == len(forms)
    assert resource["dosageInstruction"] == dosage


async def test_binary_data_that_resembles_a_code_is_filed_unchanged(clinic):
    code = secret_codes.write(secret_codes.SLIP, bytes(range(16)))
    attachment = {"contentType": "image/png", "data": f"AAA/{code.replace('-', '')}+AAA"}
    extensions = [{"url": "https://example.org/photo", "valueAttachment": attachment}]
    (order,) = await clinic.file(clinic.order(extension=extensions))
    assert (await clinic.desk.endpoint.get(order))["extension"] == extensions
