"""Nothing that the connector fails to import goes unnoticed."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest
from aiohttp import web

from consilium.gateway.protocols.connector.status import statuses
from consilium.ingest.review import store
from consilium.ingest.review.bundles import decode_changes
from consilium.ingest.review.items import Decision, State
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.connector.conftest import allergy, patient

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.fixture
def queue(database, hospital):
    hospital.put(patient())
    hospital.put(allergy("a"))
    return store.ReviewQueue(database)


def reject_conditions(value):
    return "bundle.invalid_resource" if value["resourceType"] == "Condition" else ""


async def test_a_rejected_resource_is_held_until_a_version_is_imported(hospital, road, follow, queue):
    road.refuses = reject_conditions
    async with follow() as rounds:
        await rounds.run_once()
        await rounds._components.refetcher.retry_unsettled()
        (item,) = queue.page(None)
        assert [one.reference for one in decode_changes(queue.original(item.number))] == [
            "Patient/1",
            "Condition/a",
        ]
        hospital.put(allergy("a", note=[{"text": "still wrong"}]))
        await rounds.run_once()
        assert [one.state for one in queue.page(None)] == [State.RESOLVED, State.OPEN]
        assert rounds.open_items() == 1
        road.refuses = lambda value: ""
        await rounds._components.refetcher.retry_unsettled()
        assert rounds.open_items() == 0
    assert "Condition/a" in road.stands


async def test_imported_and_skipped_batches_are_audited(road, follow, queue):
    activities = asyncio.Queue()
    road.refuses = reject_conditions
    async with follow() as rounds:
        rounds._components.submitter._audit = SimpleNamespace(record=activities.put)
        await rounds.run_cycle()
    imported, skipped = activities.get_nowait(), activities.get_nowait()
    assert (imported.outcome, imported.address, skipped.outcome) == ("0", "127.0.0.1", "4")
    assert skipped.description == "FHIR connector, 1 changes bundle.invalid_resource"


@pytest.mark.parametrize("state", [State.DISCARDED, State.RESOLVED])
async def test_a_resource_that_a_reviewer_has_closed_is_not_retried(hospital, road, follow, queue, state):
    road.refuses = reject_conditions
    async with follow() as rounds:
        await rounds.run_cycle()
        queue.decide(1, Decision("decide", "ann", "", 1), state=state)
        road.refuses = lambda value: ""
        await rounds._components.refetcher.retry_unsettled()
        assert road.came == ["Patient/1"]
        hospital.delete("Condition/a")
        await rounds.run_cycle()
    assert bool(road.taken_out) == (state is State.RESOLVED)


async def test_a_full_review_queue_stops_the_sync_cycle_and_loses_no_resource(
    road, follow, queue, monkeypatch
):
    road.refuses = reject_conditions
    async with follow() as rounds:
        with monkeypatch.context() as patched:
            patched.setattr(store, "OPEN_ITEMS_MAX", 0)
            with pytest.raises(Refused, match=r"review\.full"):
                await rounds.run_cycle()
        await rounds.run_cycle()
    assert [one.description.label for one in queue.page()] == ["Condition/a"]


async def test_a_record_without_a_patient_id_tells_its_reviewer_to_assign_it(hospital, follow, queue):
    members = [{"entity": {"reference": "Patient/1"}}]
    hospital.put({"resourceType": "Group", "id": "out", "type": "person", "actual": True, "member": members})
    hospital.put(allergy("a") | {"subject": {"display": "Ada Example"}})
    async with follow(opted_out=("Group/out",)) as rounds:
        await rounds.run_cycle()
    (item,) = queue.page()
    assert "Assign it to its patient" in str(item.description.details)


async def test_an_entry_without_an_id_is_held_in_the_review_queue(hospital, follow, queue):
    page = {"resourceType": "Bundle", "entry": [{"resource": {"resourceType": "Condition"}}]}
    hospital.faults.append(
        lambda request: web.json_response(page) if request.path == "/fhir/Condition" else None
    )
    async with follow() as rounds:
        await rounds.run_cycle()
        await rounds.run_cycle()
    (item,) = queue.page()
    assert json.loads(decode_changes(queue.original(item.number))[0].resource) == {
        "resourceType": "Condition"
    }


@pytest.mark.parametrize(
    ("issue", "is_failure"),
    [
        ({"severity": "error", "code": "transient", "diagnostics": "Harlow"}, True),
        ({"severity": "warning", "code": "incomplete"}, True),
        ("not an issue", True),
        ({"severity": "information", "code": "informational"}, False),
    ],
    ids=str,
)
async def test_a_failed_export_does_not_advance_the_position(
    hospital, follow, queue, database, issue, is_failure
):
    def fail(request):
        if request.path.endswith("/errors"):
            return web.json_response({"resourceType": "OperationOutcome", "issue": [issue]})
        if request.method == "GET" and request.path.endswith("/export/0"):
            errors = [{"type": "OperationOutcome", "url": f"{hospital.base}/errors"}]
            return web.json_response(
                {"transactionTime": "2020-01-01T00:00:00Z", "output": [], "error": errors}
            )
        return None

    hospital.can_export = True
    hospital.faults.append(fail)
    async with follow() as rounds:
        if is_failure:
            with pytest.raises(Refused, match=r"following\.export_failed") as caught:
                await rounds.run_once()
            assert "Harlow" not in str(caught.value)
            (status,) = statuses(database)
            assert (status["trouble"]["code"], status["round_ms"]) == ("following.export_failed", None)
        else:
            await rounds.run_once()
        await rounds.run_once()
    assert ["_since" in one for one in hospital.asked if "$export" in one] == [False, not is_failure]
    assert statuses(database)[0]["trouble"] is None


@pytest.mark.parametrize("status", [400, 403, 404, 501])
async def test_the_connector_falls_back_to_search_if_the_server_offers_no_export(
    hospital, road, follow, queue, status
):
    hospital.can_export = True
    hospital.faults.append(lambda request: web.Response(status=status) if "$export" in request.path else None)
    async with follow(by="export") as rounds:
        with pytest.raises(Refused, match=f"status {status}"):
            await rounds.run_cycle()
    async with follow() as rounds:
        assert await rounds.run_once() == 2
    assert sorted(road.stands) == ["Condition/a", "Patient/1"]
