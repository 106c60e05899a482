"""What changes on the hospital's server comes in once, and goes when it is gone there."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import pytest
from aiohttp import web

from consilium.gateway.connector import search, submission
from consilium.ledger.errors import Refused
from tests.hospital_server import Hospital
from tests.unit.gateway.connector.conftest import KeepingRoad, allergy, patient

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("can_export", [False, True])
async def test_what_is_there_and_what_comes_is_taken_once(
    hospital: Hospital, road: KeepingRoad, follow, can_export
) -> None:
    hospital.can_export = can_export
    hospital.put(patient())
    for number in range(7):
        hospital.put(allergy(f"c{number}"))
    hospital.page_max = 3
    async with follow() as rounds:
        assert await rounds.once() == 8
        assert await rounds.once() == 0
    assert sorted(road.came) == sorted(["Patient/1", *(f"Condition/c{number}" for number in range(7))])
    hospital.put(allergy("c3", note=[{"text": "milder"}]))
    async with follow() as rounds:  # another process
        assert await rounds.once() == 1
    assert road.stands["Condition/c3"]["note"] == [{"text": "milder"}]


@pytest.mark.parametrize("way", ["history", "deleted", "comparison"])
async def test_what_is_deleted_is_taken_out(hospital: Hospital, road: KeepingRoad, follow, way) -> None:
    hospital.has_history, hospital.can_export = way == "history", way == "deleted"
    hospital.put(patient())
    hospital.put(allergy("wrong"))
    hospital.put(allergy("right"))
    async with follow() as rounds:
        await rounds.once()
        hospital.delete("Condition/wrong")
        if way == "comparison":
            rounds._parts.known.say("compare Condition", 0.0)
        assert await rounds.once() == 1
        assert await rounds.once() == 0
    assert road.taken_out == [("Condition/wrong", False)]
    assert sorted(road.stands) == ["Condition/right", "Patient/1"]
    hospital.put(allergy("wrong"))
    async with follow() as rounds:
        assert await rounds.once() == 1
    assert "Condition/wrong" in road.stands


async def test_an_error_is_followed(hospital: Hospital, road: KeepingRoad, follow) -> None:
    hospital.put(patient())
    hospital.put(allergy("wrong"))
    async with follow() as rounds:
        await rounds.once()
        hospital.put(allergy("wrong", verificationStatus={"coding": [{"code": "entered-in-error"}]}))
        await rounds.once()
    last = [one for each in road.deliveries.values() for one in each.changes][-1]
    assert (last.reference, last.is_error) == ("Condition/wrong", True)


async def test_a_merge_moves_what_the_hospital_moves(hospital: Hospital, road: KeepingRoad, follow) -> None:
    hospital.put(patient("old"))
    hospital.put(patient("kept"))
    hospital.put(allergy("one", "old"))
    async with follow() as rounds:
        await rounds.once()
        link = [{"other": {"reference": "Patient/kept"}, "type": "replaced-by"}]
        hospital.put(patient("old", active=False, link=link))
        hospital.put(allergy("one", "kept"))
        await rounds.once()
        assert rounds._parts.handing.told.merged == {"Patient/old": "Patient/kept"}
    assert road.taken_out == [("Condition/one", True)]  # it was never true of the account that had it
    assert road.stands["Condition/one"]["subject"] == {"reference": "Patient/kept"}


async def test_who_opted_out_stays_out_until_they_come_back(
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
        await rounds.once()
        hospital.put(allergy("c1", "1", note=[{"text": "changed"}]))
        await rounds.once()
        assert sorted(road.stands) == ["Condition/c3", "Patient/3"]
        hospital.put(group)
        await rounds.once()
    assert sorted(road.stands) == ["Condition/c1", "Condition/c3", "Patient/1", "Patient/3"]
    assert road.stands["Condition/c1"]["note"] == [{"text": "changed"}]


async def test_what_was_held_is_tried_again_though_the_road_had_no_room_for_it(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    async with follow({"1"}) as rounds:
        await rounds.once()
    async with follow() as rounds:
        road.refuses = lambda value: "receiving.full"
        with pytest.raises(Refused, match=r"receiving\.full"):
            await rounds._parts.again.unsettled()
        road.refuses = lambda value: ""
        await rounds._parts.again.unsettled()
    assert sorted(road.stands) == ["Condition/one", "Patient/1"]


async def test_of_a_group_nobody_else_comes(hospital: Hospital, road: KeepingRoad, follow) -> None:
    hospital.put(patient("1"))
    hospital.put(patient("2"))
    member = {"entity": {"reference": f"{hospital.base}/Patient/2"}}
    hospital.put(
        {"resourceType": "Group", "id": "ward", "type": "person", "actual": True, "member": [member]}
    )
    async with follow(group="Group/ward") as rounds:
        await rounds.once()
    assert sorted(road.stands) == ["Patient/2"]


async def test_what_records_refer_to_comes_with_them(hospital: Hospital, road: KeepingRoad, follow) -> None:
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
        await rounds.once()
        hospital.put(asked | {"status": "stopped"})
        await rounds.once()
    assert sorted(road.stands) == ["Medication/m", "MedicationRequest/r", "Organization/o", "Patient/1"]
    assert road.came.count("Medication/m") == 1


async def test_the_text_of_a_document_comes_with_it(hospital: Hospital, road: KeepingRoad, follow) -> None:
    hospital.put(patient())
    hospital.put({"resourceType": "Binary", "id": "text", "contentType": "text/plain", "data": "SGVsbG8="})
    for name, url in (
        ("d1", f"{hospital.base}/Binary/text"),
        ("d2", "https://elsewhere.example/fhir/Binary/other"),
    ):
        attachment = {"contentType": "text/plain", "url": url}
        hospital.put(allergy(name) | {"resourceType": "Observation", "content": [{"attachment": attachment}]})
    async with follow() as rounds:
        await rounds.once()
    assert sorted(road.stands) == ["Binary/text", "Observation/d1", "Observation/d2", "Patient/1"]
    assert not any("other" in one for one in hospital.asked)


async def test_one_fault_keeps_nothing_else_out(hospital: Hospital, road: KeepingRoad, follow) -> None:
    hospital.put(patient())
    for number in range(9):
        hospital.put(allergy(f"c{number}"))
    road.refuses = lambda value: "bundle.invalid_resource" if value["id"] == "c4" else ""
    async with follow() as rounds:
        await rounds.once()
        assert list(rounds._parts.handing.told.left_out) == ["Condition/c4"]
        assert len(road.stands) == 9
        assert await rounds.once() == 0
        hospital.put(allergy("c4", note=[{"text": "mended"}]))
        road.refuses = lambda value: ""
        assert await rounds.once() == 1
    assert len(road.stands) == 10


async def test_what_the_ledger_refuses_later_is_named_and_tried_again(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    road.refused_later.add("Condition/one")
    async with follow() as rounds:
        await rounds.once()
        await rounds.settle()
        assert "records.other_custodian" in rounds._parts.handing.told.left_out["Condition/one"]
        road.refused_later.clear()
        rounds._parts.known.say("again", 0.0)
        assert await rounds.once() == 1
    assert road.came == ["Patient/1", "Condition/one", "Condition/one"]


async def test_a_deletion_that_the_ledger_refuses_is_named_and_tried_again(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    async with follow() as rounds:
        await rounds.once()
        await rounds.settle()
        hospital.delete("Condition/one")
        road.refused_later.add("Condition/one")
        await rounds.once()
        await rounds.settle()
        assert rounds._parts.handing.told.taken_out == 0
        assert "records.other_custodian" in rounds._parts.handing.told.left_out["Condition/one"]
        road.refused_later.clear()
        rounds._parts.known.say("again", 0.0)
        assert await rounds.once() == 1
        await rounds.settle()
        assert await rounds.once() == 0
    assert road.taken_out == [("Condition/one", False)] * 2


async def dies_once_the_road_has_something(road: KeepingRoad, follow) -> None:
    async def take(delivery):
        await KeepingRoad.take(road, delivery)
        raise ZeroDivisionError

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(road, "take", take)
        async with follow() as rounds:
            with pytest.raises(ZeroDivisionError):
                await rounds.once()


@pytest.mark.parametrize("noticed_by", ["history", "comparing"])
async def test_what_is_deleted_while_nobody_knows_that_it_went_is_taken_out(
    hospital: Hospital, road: KeepingRoad, follow, noticed_by: str
) -> None:
    hospital.put(patient())
    async with follow() as rounds:
        await rounds.once()
    hospital.put(allergy("one"))
    await dies_once_the_road_has_something(road, follow)
    assert "Condition/one" in road.stands
    hospital.delete("Condition/one")
    async with follow() as rounds:
        await (rounds.once() if noticed_by == "history" else rounds._parts.comparing.compare("Condition"))
    assert list(road.stands) == ["Patient/1"]


async def test_one_run_waits_for_what_an_earlier_process_handed_over(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    async with follow() as rounds:
        await rounds.once()
    road.undecided.update(road.deliveries)
    async with follow() as rounds:
        assert await rounds.once() == 0
        assert road.undecided
        await rounds.settle()
    assert not road.undecided


async def test_one_run_waits_on_while_the_ledger_decides_on_others(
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
        await rounds.once()
        road.undecided.update(road.deliveries)
        await asyncio.wait_for(rounds.settle(), 5)
    assert (len(road.deliveries), road.undecided) == (4, set())


async def test_a_process_that_dies_before_it_notes_doubles_nothing(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    await dies_once_the_road_has_something(road, follow)
    assert road.came == ["Patient/1"]
    async with follow() as rounds:
        await rounds.once()
    assert road.came == ["Patient/1", "Condition/one"]


async def test_pages_that_change_while_they_are_read_lose_nothing(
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
            patched.setattr("consilium.gateway.connector.reconciliation.Comparing.is_due", _never)
            await rounds.once()
    assert {f"Condition/c{number}" for number in range(8)} < set(road.stands)


async def test_an_emptied_server_takes_nothing_out(hospital: Hospital, road: KeepingRoad, follow) -> None:
    hospital.has_history = False
    hospital.put(patient())
    for number in range(120):
        hospital.put(allergy(f"c{number}"))
    async with follow() as rounds:
        await rounds.once()
        hospital.now.clear()
        rounds._parts.known.say("compare Condition", 0.0)
        await rounds.once()
        assert rounds._left_out["Condition"].code == "following.many_gone"
    assert len(road.stands) == 121
    async with follow(is_confirmed=True) as rounds:
        await rounds.once()
    assert len(road.stands) == 1


async def test_another_clock_at_the_hospital_makes_no_difference(
    road: KeepingRoad, follow, hospital: Hospital
) -> None:
    hospital._ahead = timedelta(hours=-7)
    hospital.put(patient())
    async with follow() as rounds:
        await rounds.once()
        hospital.put(allergy("one"))
        assert await rounds.once() == 1
        hospital.delete("Condition/one")
        assert await rounds.once() == 1


async def _never(comparing: object, kind: str) -> bool:
    return False
