"""The connector honours an opt-out however the list names the patient, or it stops."""

from __future__ import annotations

import json

import pytest
from aiohttp import web

from consilium.gateway.protocols.connector.source import Source
from consilium.ledger.errors import Refused
from tests.support.tables import for_each
from tests.unit.gateway.protocols.connector.conftest import allergy, patient

pytestmark = [pytest.mark.integration, pytest.mark.extended]

NUMBER = {"system": "urn:mrn", "value": "a-1"}
CONTAINED = [{"resourceType": "Patient", "id": "inside", "identifier": [NUMBER]}]
MEMBERS = {
    "relative": {"reference": "Patient/1"},
    "versioned": {"reference": "Patient/1/_history/3"},
    "slashes": {"reference": "/Patient/1/"},
    "base path": {"reference": "/fhir/Patient/1"},
    "absolute": {"reference": "http://HOST/Patient/1"},
    "other scheme": {"reference": "HTTPS://HOST/Patient/1/_history/3"},
    "search": {"reference": "Patient?identifier=urn:mrn|a-1"},
    "encoded search": {"reference": "http://HOST/Patient?identifier=urn%3Amrn%7Ca-1"},
    "contained": {"reference": "#inside"},
    "identifier": {"identifier": NUMBER},
    "identifier in capitals": {"type": "Patient", "identifier": {"system": "URN:MRN", "value": " A-1"}},
    "identifier beside a UUID": {"reference": "urn:uuid:0a", "identifier": NUMBER},
}
WITHOUT_SYSTEM = {"identifier": {"value": "a-1"}}
TYPES = ("Patient", "Condition")
FIRST, SECOND = ["Condition/c1", "Patient/1"], ["Condition/c2", "Patient/2"]


@pytest.fixture(autouse=True)
def two_patients(hospital) -> None:
    hospital.put(patient("1", identifier=[NUMBER]))
    hospital.put(patient("2", identifier=[{"system": "urn:mrn", "value": "a-2"}]))
    hospital.put(allergy("c1", "1"))
    hospital.put(allergy("c2", "2"))


def put_list(hospital, *members, kind="Group", **more) -> str:
    field, element = ("member", "entity") if kind == "Group" else ("entry", "item")
    text = json.dumps([{element: member} for member in members])
    entries = json.loads(text.replace("HOST", hospital.base.removeprefix("http://")))
    hospital.put({"resourceType": kind, "id": "list", "contained": CONTAINED, field: entries, **more})
    return f"{kind}/list"


@pytest.mark.parametrize(("kind", "can_export"), [("Group", False), ("List", True)])
@pytest.mark.parametrize("member", [*MEMBERS.values(), WITHOUT_SYSTEM], ids=[*MEMBERS, "no system"])
async def test_an_opted_out_patient_is_not_imported_until_the_opt_out_is_withdrawn(
    hospital, road, follow, member, kind, can_export
):
    hospital.can_export = can_export
    async with follow(opted_out=(put_list(hospital, member, kind=kind),), types=TYPES) as rounds:
        await rounds.run_cycle()
        assert sorted(road.came) == SECOND
        put_list(hospital, kind=kind)
        await rounds.run_cycle()
    assert sorted(road.came) == sorted(FIRST + SECOND)


@for_each(
    "member",
    [
        None,
        "Patient/1",
        {"display": "Nora Harlow"},
        {"reference": "Group/nested"},
        {"reference": "Group/nested", "identifier": NUMBER},
        {"type": "Group", "identifier": NUMBER},
        {"reference": "RelatedPerson/1"},
        {"reference": "patient/1"},
        {"reference": "1"},
        {"reference": "urn:uuid:0a"},
        {"reference": "#missing"},
        {"reference": "https://other.example/fhir/Patient/1"},
        {"reference": "http://HOST/../other/Patient/1"},
        {"reference": "http://[/Patient/1"},
        {"reference": "Patient?name=Harlow"},
        {"reference": "Patient?identifier=a-1,a-2"},
        {"identifier": {"system": "urn:mrn"}},
    ],
    ids=str,
)
async def test_an_unparsable_opt_out_list_member_stops_the_sync_cycle(hospital, road, follow, member):
    async with follow(opted_out=(put_list(hospital, MEMBERS["relative"], member),)) as rounds:
        with pytest.raises(Refused, match=r"following\.bad_list.*Group/list: member\[1\]") as refused:
            await rounds.run_cycle()
    assert "Harlow" not in str(refused.value)
    assert road.came == []


@pytest.mark.parametrize(
    "fields",
    [
        {"resourceType": "Group", "actual": False},
        {"resourceType": "Group", "characteristic": [{"code": {"text": "opted out"}}]},
        {"resourceType": "Group", "quantity": 2},
        {"resourceType": "Group", "member": {"entity": MEMBERS["relative"]}},
        {"resourceType": "Group", "meta": {"tag": [{"code": "SUBSETTED"}]}},
        {"resourceType": "Group", "link": [{"relation": "next", "url": "Group/list?page=2"}]},
        {"resourceType": "Group", "modifierExtension": [{"url": "urn:all-others"}]},
        {"resourceType": "Group", "member": [{"entity": MEMBERS["relative"], "modifierExtension": [{}]}]},
        {"resourceType": "Group", "entry": [{"item": MEMBERS["relative"]}]},
        {"resourceType": "List", "mode": "changes"},
        {"resourceType": "List", "emptyReason": {"coding": [{"code": "withheld"}]}},
    ],
    ids=str,
)
async def test_an_incomplete_opt_out_list_stops_the_sync_cycle(hospital, road, follow, fields):
    hospital.faults.append(lambda request: web.json_response(fields) if "/list" in request.path else None)
    async with follow(opted_out=(f"{fields['resourceType']}/list",)) as rounds:
        with pytest.raises(Refused, match=r"following\.bad_list"):
            await rounds.run_cycle()
    assert road.came == []


@pytest.mark.parametrize("paging", [{"status": 206}, {"headers": {"Link": '<list?page=2>; rel="next"'}}])
async def test_an_opt_out_list_with_further_pages_stops_the_sync_cycle(hospital, road, follow, paging):
    first = {"resourceType": "Group", "member": [{"entity": MEMBERS["relative"]}]}
    hospital.faults.append(
        lambda request: web.json_response(first, **paging) if "/list" in request.path else None
    )
    async with follow(opted_out=("Group/list",)) as rounds:
        with pytest.raises(Refused, match=r"following\.bad_list"):
            await rounds.run_cycle()
    assert road.came == []


async def test_an_opt_out_does_not_match_the_same_identifier_value_in_another_system(hospital, road, follow):
    member = {"identifier": {"system": "urn:other", "value": "a-1"}}
    async with follow(opted_out=(put_list(hospital, member),)) as rounds:
        await rounds.run_cycle()
    assert sorted(road.came) == sorted(FIRST + SECOND)


async def test_an_opt_out_survives_a_merge(hospital, road, follow):
    hospital.put(patient("1", link=[{"type": "replaces", "other": {"reference": "Patient/old"}}]))
    async with follow(opted_out=(put_list(hospital, {"reference": "Patient/old"}),)) as rounds:
        await rounds.run_cycle()
    assert sorted(road.came) == SECOND


async def test_a_record_that_cannot_be_checked_against_the_opt_out_list_is_not_imported(
    hospital, road, follow
):
    hospital.put(allergy("by-number", subject={"identifier": NUMBER}))
    hospital.put(allergy("of-hidden", "hidden"))
    road.stands["Patient/hidden"] = {}
    async with follow(opted_out=(put_list(hospital, MEMBERS["identifier"]),)) as rounds:
        await rounds.run_cycle()
        assert list(rounds._components.submitter.stats.errors_by_name) == ["Condition/by-number"]
    assert sorted(road.came) == SECOND


@pytest.mark.parametrize("member", MEMBERS.values(), ids=MEMBERS)
async def test_a_followed_group_accepts_the_same_member_formats_as_an_opt_out_list(
    hospital, road, follow, member
):
    others = ({"reference": "Practitioner/2"}, {"identifier": {"value": "a-2"}})
    async with follow(group=put_list(hospital, member, *others)) as rounds:
        await rounds.run_cycle()
    assert sorted(road.came) == FIRST


def test_an_empty_list_name_is_rejected():
    with pytest.raises(Refused, match=r"following\.bad_source"):
        Source(url="https://ehr.example/fhir", opted_out=("",))
