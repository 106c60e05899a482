"""What changes on the hospital's server comes in once, and goes when it is gone there."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import pytest
from aiohttp import web

from consilium.gateway.protocols.connector import search, submission
from consilium.ledger.errors import Refused
from tests.support.servers.hospital_server import Hospital
from tests.unit.gateway.protocols.connector.conftest import KeepingRoad, allergy, patient

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.mark.parametrize("can_export", [False, True])
async def test_existing_and_new_resources_are_imported_once(
    hospital: Hospital, road: KeepingRoad, follow, can_export
) -> None:
    hospital.can_export = can_export
    hospital.put(patient())
    for number in range(7):
        hospital.put(allergy(f"c{number}"))
    hospital.page_max = 3
    async with follow() as rounds:
        assert await rounds.run_cycle() == 8
        assert await rounds.run_cycle() == 0
    assert sorted(road.came) == sorted(["Patient/1", *(f"Condition/c{number}" for number in range(7))])
    hospital.put(allergy("c3", note=[{"text": "milder"}]))
    async with follow() as rounds:  # another process
        assert await rounds.run_cycle() == 1
    assert road.stands["Condition/c3"]["note"] == [{"text": "milder"}]


@pytest.mark.parametrize("way", ["history", "deleted", "comparison"])
async def test_a_deleted_resource_is_retracted(hospital: Hospital, road: KeepingRoad, follow, way) -> None:
    hospital.has_history, hospital.can_export = way == "history", way == "deleted"
    hospital.put(patient())
    hospital.put(allergy("wrong"))
    hospital.put(allergy("right"))
    async with follow() as rounds:
        await rounds.run_cycle()
        hospital.delete("Condition/wrong")
        if way == "comparison":
            rounds._components.state_store.set_value("compare Condition", 0.0)
        assert await rounds.run_cycle() == 1
        assert await rounds.run_cycle() == 0
    assert road.taken_out == [("Condition/wrong", False)]
    assert sorted(road.stands) == ["Condition/right", "Patient/1"]
    hospital.put(allergy("wrong"))
    async with follow() as rounds:
        assert await rounds.run_cycle() == 1
    assert "Condition/wrong" in road.stands


async def test_a_resource_marked_entered_in_error_is_submitted_as_an_error(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("wrong"))
    async with follow() as rounds:
        await rounds.run_cycle()
        hospital.put(allergy("wrong", verificationStatus={"coding": [{"code": "entered-in-error"}]}))
        await rounds.run_cycle()
    last = [one for each in road.deliveries.values() for one in each.changes][-1]
    assert (last.reference, last.is_error) == ("Condition/wrong", True)


async def test_a_patient_merge_moves_the_records_that_the_server_has_moved(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient("old"))
    hospital.put(patient("kept"))
    hospital.put(allergy("one", "old"))
    async with follow() as rounds:
        await rounds.run_cycle()
        link = [{"other": {"reference": "Patient/kept"}, "type": "replaced-by"}]
        hospital.put(patient("old", active=False, link=link))
        hospital.put(allergy("one", "kept"))
        await rounds.run_cycle()
        assert rounds._components.submitter.stats.merged == {"Patient/old": "Patient/kept"}
    assert road.taken_out == [("Condition/one", True)]  # it was never true of the account that had it
    assert road.stands["Condition/one"]["subject"] == {"reference": "Patient/kept"}


async def test_an_opted_out_patient_is_excluded_until_the_opt_out_ends(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    for name in ("1", "2", "3"):
        hospital.put(patient(name))
        hospital.put(allergy(f"c{name}", name))
    group = {"resourceType": "Group", "id": "out", "type": "person", "actual": True}
    hospital.put(group | {"member": [{"entity": {"reference": "Patient/1"}}]})
    async with follow(
        {"2"}, opted_out=("Group/out",)
    ) as rounds:  # one by the ledger, one by the hospital's list
        await rounds.run_cycle()
        hospital.put(allergy("c1", "1", note=[{"text": "changed"}]))
        await rounds.run_cycle()
        assert sorted(road.stands) == ["Condition/c3", "Patient/3"]
        hospital.put(group)
        await rounds.run_cycle()
    assert sorted(road.stands) == ["Condition/c1", "Condition/c3", "Patient/1", "Patient/3"]
    assert road.stands["Condition/c1"]["note"] == [{"text": "changed"}]


async def test_a_held_resource_is_retried_again_after_the_queue_was_full(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    async with follow({"1"}) as rounds:
        await rounds.run_cycle()
    async with follow() as rounds:
        road.refuses = lambda value: "receiving.full"
        with pytest.raises(Refused, match=r"receiving\.full"):
            await rounds._components.refetcher.retry_unsettled()
        road.refuses = lambda value: ""
        await rounds._components.refetcher.retry_unsettled()
    assert sorted(road.stands) == ["Condition/one", "Patient/1"]


async def test_only_members_of_the_followed_group_are_imported(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient("1"))
    hospital.put(patient("2"))
    member = {"entity": {"reference": f"{hospital.base}/Patient/2"}}
    hospital.put(
        {"resourceType": "Group", "id": "ward", "type": "person", "actual": True, "member": [member]}
    )
    async with follow(group="Group/ward") as rounds:
        await rounds.run_cycle()
    assert sorted(road.stands) == ["Patient/2"]


async def test_referenced_resources_are_submitted_with_their_records(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put({"resourceType": "Medication", "id": "m", "manufacturer": {"reference": "Organization/o"}})
    hospital.put({"resourceType": "Organization", "id": "o", "name": "Maker"})
    hospital.put({"resourceType": "Organization", "id": "other", "name": "Nobody's"})
    asked = allergy("r") | {
        "resourceType": "MedicationRequest",
        "medicationReference": {"reference": "Medication/m"},
    }
    hospital.put(asked)
    async with follow() as rounds:
        await rounds.run_cycle()
        hospital.put(asked | {"status": "stopped"})
        await rounds.run_cycle()
    assert sorted(road.stands) == ["Medication/m", "MedicationRequest/r", "Organization/o", "Patient/1"]
    assert road.came.count("Medication/m") == 1


async def test_a_documents_binary_content_is_submitted_with_it(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put({"resourceType": "Binary", "id": "text", "contentType": "text/plain", "data": "SGVsbG8="})
    for name, url in (
        ("d1", f"{hospital.base}/Binary/text"),
        ("d2", "https://elsewhere.example/fhir/Binary/other"),
    ):
        attachment = {"contentType": "text/plain", "url": url}
        hospital.put(allergy(name) | {"resourceType": "Observation", "content": [{"attachment": attachment}]})
    async with follow() as rounds:
        await rounds.run_cycle()
    assert sorted(road.stands) == ["Binary/text", "Observation/d1", "Observation/d2", "Patient/1"]
    assert not any("other" in one for one in hospital.asked)


async def test_a_suspended_enrolment_does_not_block_other_patients(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(patient() | {"id": "2"})
    hospital.put(allergy("one"))
    road.refuses = lambda value: "records.enrolment_suspended" if value["id"] == "2" else ""
    async with follow() as rounds:
        await rounds.run_cycle()
        assert list(rounds._components.submitter.stats.errors_by_name) == ["Patient/2"]
    assert set(road.stands) == {"Patient/1", "Condition/one"}


async def test_one_invalid_resource_does_not_block_the_others(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    for number in range(9):
        hospital.put(allergy(f"c{number}"))
    road.refuses = lambda value: "bundle.invalid_resource" if value["id"] == "c4" else ""
    async with follow() as rounds:
        await rounds.run_cycle()
        assert list(rounds._components.submitter.stats.errors_by_name) == ["Condition/c4"]
        assert len(road.stands) == 9
        assert await rounds.run_cycle() == 0
        hospital.put(allergy("c4", note=[{"text": "mended"}]))
        road.refuses = lambda value: ""
        assert await rounds.run_cycle() == 1
    assert len(road.stands) == 10


async def test_a_resource_that_the_ledger_rejects_later_is_reported_and_retried(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    road.refused_later.add("Condition/one")
    async with follow() as rounds:
        await rounds.run_cycle()
        await rounds.settle()
        assert "records.other_custodian" in rounds._components.submitter.stats.errors_by_name["Condition/one"]
        road.refused_later.clear()
        rounds._components.state_store.set_value("again", 0.0)
        assert await rounds.run_cycle() == 1
    assert road.came == ["Patient/1", "Condition/one", "Condition/one"]


async def test_a_deletion_that_the_ledger_rejects_is_reported_and_retried(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    async with follow() as rounds:
        await rounds.run_cycle()
        await rounds.settle()
        hospital.delete("Condition/one")
        road.refused_later.add("Condition/one")
        await rounds.run_cycle()
        await rounds.settle()
        assert rounds._components.submitter.stats.retracted_count == 0
        assert "records.other_custodian" in rounds._components.submitter.stats.errors_by_name["Condition/one"]
        road.refused_later.clear()
        rounds._components.state_store.set_value("again", 0.0)
        assert await rounds.run_cycle() == 1
        await rounds.settle()
        assert await rounds.run_cycle() == 0
    assert road.taken_out == [("Condition/one", False)] * 2


async def dies_once_the_road_has_something(road: KeepingRoad, follow) -> None:
    async def take(delivery):
        await KeepingRoad.take(road, delivery)
        raise ZeroDivisionError

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(road, "take", take)
        async with follow() as rounds:
            with pytest.raises(ZeroDivisionError):
                await rounds.run_cycle()


@pytest.mark.parametrize("noticed_by", ["history", "comparing"])
async def test_a_deletion_is_detected_after_a_crash_during_submission(
    hospital: Hospital, road: KeepingRoad, follow, noticed_by: str
) -> None:
    hospital.put(patient())
    async with follow() as rounds:
        await rounds.run_cycle()
    hospital.put(allergy("one"))
    await dies_once_the_road_has_something(road, follow)
    assert "Condition/one" in road.stands
    hospital.delete("Condition/one")
    async with follow() as rounds:
        await (
            rounds.run_cycle()
            if noticed_by == "history"
            else rounds._components.reconciler.compare("Condition")
        )
    assert list(road.stands) == ["Patient/1"]


async def test_a_single_run_waits_for_batches_that_an_earlier_process_submitted(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    async with follow() as rounds:
        await rounds.run_cycle()
    road.undecided.update(road.deliveries)
    async with follow() as rounds:
        assert await rounds.run_cycle() == 0
        assert road.undecided
        await rounds.settle()
    assert not road.undecided


async def test_a_single_run_keeps_waiting_while_other_batches_make_progress(
    hospital: Hospital, road: KeepingRoad, follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(submission, "UNDECIDED_MAX_S", 0.02)

    async def another_is_decided(key: bytes) -> None:
        road.undecided.remove(max(road.undecided))
        await asyncio.Event().wait()

    monkeypatch.setattr(road, "settled", another_is_decided)
    for name in "1234":
        hospital.put(patient(name))
    async with follow() as rounds:
        await rounds.run_cycle()
        road.undecided.update(road.deliveries)
        await asyncio.wait_for(rounds.settle(), 5)
    assert (len(road.deliveries), road.undecided) == (4, set())


async def test_a_crash_before_saving_the_state_creates_no_duplicates(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    await dies_once_the_road_has_something(road, follow)
    assert road.came == ["Patient/1"]
    async with follow() as rounds:
        await rounds.run_cycle()
    assert road.came == ["Patient/1", "Condition/one"]


async def test_no_resource_is_lost_if_pages_change_during_paging(
    hospital: Hospital, road: KeepingRoad, follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A resource that changes goes to the end, and another slides over the edge to the page that was read."""
    monkeypatch.setattr(search, "SLACK_S", 0)
    hospital.page_max = 2
    hospital.put(patient())
    for number in range(8):
        hospital.put(allergy(f"c{number}"))
        await asyncio.sleep(0.002)

    def changes(request: web.Request) -> None:
        if (
            request.path == "/fhir/Condition"
            and "_elements" not in request.query
            and len(hospital.versions) < 15
        ):
            hospital.put(hospital.now[f"Condition/c{len(hospital.versions) - 9}"])

    hospital.faults.append(changes)
    async with follow() as rounds:
        with monkeypatch.context() as patched:
            patched.setattr("consilium.gateway.protocols.connector.reconciliation.Reconciler.is_due", _never)
            await rounds.run_cycle()
    assert {f"Condition/c{number}" for number in range(8)} < set(road.stands)


async def test_an_emptied_server_does_not_cause_mass_retraction(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.has_history = False
    hospital.put(patient())
    for number in range(120):
        hospital.put(allergy(f"c{number}"))
    async with follow() as rounds:
        await rounds.run_cycle()
        hospital.now.clear()
        rounds._components.state_store.set_value("compare Condition", 0.0)
        await rounds.run_cycle()
        assert rounds._errors_by_type["Condition"].code == "following.many_gone"
    assert len(road.stands) == 121
    async with follow(is_confirmed=True) as rounds:
        await rounds.run_cycle()
    assert len(road.stands) == 1


async def test_the_servers_clock_skew_does_not_affect_syncing(
    road: KeepingRoad, follow, hospital: Hospital
) -> None:
    hospital._ahead = timedelta(hours=-7)
    hospital.put(patient())
    async with follow() as rounds:
        await rounds.run_cycle()
        hospital.put(allergy("one"))
        assert await rounds.run_cycle() == 1
        hospital.delete("Condition/one")
        assert await rounds.run_cycle() == 1


async def _never(comparing: object, kind: str) -> bool:
    return False
