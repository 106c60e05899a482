"""The topics `encounter` and `appointment`, and filters that name a patient list."""

from __future__ import annotations

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import following
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.gateway.protocols.subscriptions.visit_events import new_visits
from consilium.gateway.shared.charts.assembly import ChartRecord
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.errors import Refused
from tests.unit.gateway.endpoints import HOSPITAL, PATIENT, RECORDED_MS, chart_of
from tests.unit.gateway.protocols.subscriptions.desk import desk

TODAY, LAST_MONTH = requests.instant(RECORDED_MS), requests.instant(RECORDED_MS - 30 * DAY_MS)
ADMITTED = {
    "resourceType": "Encounter",
    "status": "in-progress",
    "class": {"code": "IMP"},
    "period": {"start": TODAY},
}
LONG_STAY = ADMITTED | {"period": {"start": LAST_MONTH}}
OLD_STAY = ADMITTED | {"status": "finished", "period": {"start": LAST_MONTH, "end": LAST_MONTH}}
BOOKED = {"resourceType": "Appointment", "status": "booked", "start": TODAY}
WARD = "Encounter?patient:in=Group/ward"


def versions(first_number: int, *resources: dict) -> list[ChartRecord]:
    """Return consecutive versions of one resource, whose record ids count up from a number."""
    return [
        replace(
            ChartRecord(
                bytes([first_number + index]) * 16,
                HOSPITAL,
                RECORDED_MS,
                json.dumps(resource).encode(),
                resource["resourceType"],
            ),
            first_record=bytes([first_number]) * 16,
            version_number=index + 1,
            is_current=index == len(resources) - 1,
        )
        for index, resource in enumerate(resources)
    ]


def group(*patients: bytes, **fields) -> dict:
    members = [{"entity": {"reference": f"Patient/{patient.hex()}"}, **fields} for patient in patients]
    return {"resourceType": "Group", "member": members}


@pytest.mark.parametrize(
    ("history", "is_event"),
    [
        ([ADMITTED], True),
        ([ADMITTED | {"class": {"code": "EMER"}}], True),
        ([ADMITTED | {"class": {"code": "AMB"}}], False),
        ([ADMITTED | {"status": "planned"}], False),
        ([OLD_STAY], False),
        ([LONG_STAY, OLD_STAY], False),
        ([ADMITTED, ADMITTED | {"reasonCode": [{"text": "A repair found this."}]}], False),
        ([ADMITTED, ADMITTED | {"status": "cancelled"}], True),
        ([LONG_STAY, LONG_STAY | {"status": "finished"}], True),
        ([LONG_STAY, LONG_STAY | {"location": [{"location": {"display": "Ward 3"}}]}], True),
        ([BOOKED], True),
        ([BOOKED | {"start": LAST_MONTH}], False),
        ([BOOKED, BOOKED | {"meta": {"security": [{"code": "R"}]}}], False),
        ([BOOKED, BOOKED | {"status": "cancelled"}], True),
        ([BOOKED, BOOKED | {"start": requests.instant(RECORDED_MS + DAY_MS)}], True),
    ],
)
def test_only_a_recent_change_of_state_is_an_event(history, is_event):
    records = versions(1, *history)
    visits = new_visits(chart_of(records), history[0]["resourceType"], {records[-1].record}, set())
    assert [visit.record for visit in visits] == [records[-1].record] * is_event


def test_a_release_or_a_replacement_is_no_event_and_a_quick_repair_hides_none():
    (released,) = versions(1, ADMITTED)
    assert new_visits(chart_of([released]), "Encounter", {released.record}, {released.record}) == []
    first, withdrawn = versions(2, ADMITTED, ADMITTED | {"status": "entered-in-error"})
    chart = chart_of([first, withdrawn, released])
    assert new_visits(chart, "Encounter", {withdrawn.record, released.record}, {withdrawn.record}) == []
    first, repaired = versions(2, ADMITTED, ADMITTED)
    (visit,) = new_visits(chart_of([first, repaired]), "Encounter", {first.record}, set())
    assert visit.record == repaired.record


@pytest.mark.parametrize(
    ("topic", "filters"),
    [
        (topics.ENCOUNTER, ("Encounter?patient:in=ward",)),
        (topics.ENCOUNTER, (WARD, "Encounter?status=finished")),
        (topics.ENCOUNTER, (f"{WARD}&patient:in=Group/other",)),
        (topics.TASK, ("Task?patient:in=Group/ward",)),
    ],
)
def test_an_unsupported_list_filter_is_refused(topic, filters):
    settings = requests.SubscriptionSettings(topic.url, "https://ward.example/hook", filters=filters)
    with pytest.raises(Refused, match="patient:in"):
        requests.read(requests.to_resource(settings, "x", "requested", ""))


@pytest.mark.integration
@pytest.mark.extended
async def test_a_subscriber_hears_of_current_members_until_they_stop_the_following(database, monkeypatch):
    async with desk(database, monkeypatch) as gateway:
        lists, charts, other = PatientListStore(database), gateway.endpoint.charts, b"o" * 16
        await gateway.subscribe(topics.ENCOUNTER, status=400, filters=(WARD,))
        lists.save("Group", "ward", group(other))
        await gateway.until(await gateway.subscribe(topics.ENCOUNTER, filters=(WARD,)), "active")
        opened_patients, open_chart = [], charts.open

        async def counting_open(requester, patient):
            opened_patients.append(patient)
            return await open_chart(requester, patient)

        monkeypatch.setattr(charts, "open", counting_open)
        marker_numbers = iter(range(100, 200))

        async def notified_of(*history: dict) -> bool:
            """Add the last version to the chart. Another member's admission then shows that it was processed."""
            opened_patients.clear()
            records, (marker,) = versions(1, *history), versions(next(marker_numbers), ADMITTED)
            charts.by_patient |= {PATIENT: chart_of(records), other: chart_of([marker])}
            gateway.ledger.current = {record.record: records[-1].record for record in records[:-1]}
            await gateway.happens(records[-1])
            await gateway.happens(marker, patient=other)
            focuses = []
            while f"Encounter/{marker.record.hex()}" not in focuses:
                focuses += [focus for _, focus in (await gateway.hook.next())["events"]]
            return len(focuses) > 1

        assert not await notified_of(ADMITTED)
        assert PATIENT not in opened_patients
        lists.save("Group", "ward", group(other, PATIENT))
        with monkeypatch.context() as patch:
            result = SimpleNamespace(record=bytes([1]) * 16, kind="Observation")
            patch.setattr(IntakeJournal, "recorded_in", lambda _, patient, bundle_id: [result])
            assert not await notified_of({"resourceType": "Observation", "status": "final"})
        assert PATIENT not in opened_patients
        assert await notified_of(ADMITTED)
        assert not await notified_of(ADMITTED, ADMITTED)
        discharged = ADMITTED | {"status": "finished"}
        assert await notified_of(ADMITTED, ADMITTED, discharged)
        with database.write() as transaction:
            following.stop(transaction, PATIENT, RECORDED_MS)
        assert not await notified_of(ADMITTED, ADMITTED, discharged, ADMITTED)
        assert PATIENT not in opened_patients


def test_a_former_member_is_not_in_a_list(database):
    lists = PatientListStore(database)
    lists.save("Group", "now", group(PATIENT))
    lists.save("Group", "inactive", group(PATIENT, inactive=True))
    lists.save("Group", "ended", group(PATIENT, period={"end": LAST_MONTH}))
    names = [("Group", name) for name in ("now", "inactive", "ended", "unknown")]
    assert lists.lists_with(names, {PATIENT}, RECORDED_MS) == {("Group", "now")}
