"""A hospital's lists: who is on one, and their charts in one answer."""

from __future__ import annotations

from functools import partial

import pytest

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.gateway.protocols.bulk.routes import patient_lists
from consilium.gateway.protocols.bulk.wards import list_charts
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.members import MEMBERS_MAX
from consilium.gateway.protocols.smart import scopes
from consilium.ingest.validation.patient_identifiers import says_who
from tests.support.tables import for_each
from tests.unit.gateway.protocols.bulk.some_charts import (
    ADA,
    BEN,
    CAI,
    FakeAskers,
    FakeCharts,
    Known,
    a_chart,
)
from tests.unit.gateway.stored import stored_bytes

pytestmark = pytest.mark.integration

WARD = "/fhir/Group/ward-3"
EVERYTHING = f"{WARD}/$everything"


def a_ward(*members: dict | bytes, **more: object) -> dict:
    named = [
        {"entity": {"reference": f"Patient/{one.hex()}"}} if isinstance(one, bytes) else one
        for one in members
    ]
    return {"resourceType": "Group", "type": "person", "actual": True, "member": named, **more}


@pytest.fixture
def lists(database) -> PatientListStore:
    return PatientListStore(database)


@pytest.fixture
def ward(serve, lists):
    """Serves charts, and has a ward with these members."""

    async def start(charts: FakeCharts, *members: dict | bytes, **more):
        client = await serve(charts, partial(patient_lists.routes, lists=lists), **more)
        async with client.put(WARD, json=a_ward(*members)) as answer:
            assert answer.status == 201, await answer.text()
        return client

    return start


async def test_a_single_patient_token_does_not_reveal_the_other_list_members(ward):
    client = await ward(FakeCharts(a_chart(patient=BEN)), ADA, BEN, askers=FakeAskers(patient=BEN))
    for path in (WARD, "/fhir/Group/no-such-ward"):
        async with client.get(path) as answer:
            assert answer.status == 403
            assert ADA.hex() not in await answer.text()


async def test_a_list_is_written_read_and_deleted(ward, lists, database):
    client = await ward(FakeCharts(), ADA)
    assert ADA.hex().encode() not in stored_bytes(database)
    async with client.put(WARD, json=a_ward(BEN)) as answer:
        assert answer.status == 200
    async with client.get(WARD) as answer:
        assert (await answer.json())["member"] == a_ward(BEN)["member"]
    async with client.delete(WARD) as answer:
        assert answer.status == 204
    async with client.get(WARD) as answer:
        assert answer.status == 404


async def test_group_everything_opens_each_chart_and_returns_one_bundle(ward):
    charts = FakeCharts(a_chart(patient=ADA), a_chart(patient=BEN))
    client = await ward(charts, ADA, BEN)
    async with client.get(EVERYTHING) as answer:
        bundle = await answer.json()
    assert bundle["total"] == 2
    assert charts.asked == [ADA, BEN]
    assert bundle["entry"][-1]["search"] == {"mode": "outcome"}


async def test_a_patient_who_denies_access_leaves_no_trace_in_the_response(ward, lists):
    client = await ward(FakeCharts(a_chart(patient=ADA)), ADA, BEN, CAI)
    async with client.get(EVERYTHING) as answer:
        denied = await answer.read()
    async with client.put(WARD, json=a_ward(ADA)) as answer:
        assert answer.status == 200
    async with client.get(EVERYTHING) as answer:
        assert await answer.read() == denied


async def test_a_single_patient_token_opens_only_that_patients_chart(ward):
    charts = FakeCharts(a_chart(patient=ADA), a_chart(patient=BEN))
    client = await ward(charts, ADA, BEN, askers=FakeAskers(patient=BEN))
    async with client.get(EVERYTHING) as answer:
        assert (await answer.json())["total"] == 1
    assert charts.asked == [BEN]


async def test_a_list_member_can_be_identified_by_record_number(ward):
    said = says_who({"identifier": [{"system": "urn:mrn", "value": "A-12"}]}, systems=["urn:mrn"])
    by_number = {"entity": {"identifier": {"system": "urn:mrn", "value": "a-12"}}}
    by_identity = {"entity": {"identifier": {"system": IDENTITY_SYSTEM, "value": BEN.hex()}}}
    unknown = {"entity": {"identifier": {"system": "urn:mrn", "value": "A-13"}}}
    gone = {"entity": {"reference": f"Patient/{CAI.hex()}"}, "period": {"end": "2020-01-01"}}
    charts = FakeCharts(*(a_chart(patient=one) for one in (ADA, BEN, CAI)))
    client = await ward(
        charts,
        *(by_number, by_identity, unknown, gone),
        known_patients=Known({said.keys[0]: [ADA]}),
        systems=("urn:mrn",),
    )
    async with client.get(EVERYTHING, params={"_type": "Patient"}) as answer:
        assert (await answer.json())["total"] == 2
    assert charts.asked == [ADA, BEN]


async def test_writing_a_list_requires_an_explicit_write_scope(serve, lists):
    asked = scopes.read("system/*.cruds user/*.cruds")
    for allowed, status in (
        ("system/*.rs", 403),
        ("user/*.cruds", 403),
        ("system/*.rs system/Group.ud", 201),
    ):
        granted = scopes.grant(asked, scopes.read(allowed))
        client = await serve(
            FakeCharts(),
            partial(patient_lists.routes, lists=lists),
            askers=FakeAskers(scopes=granted),
        )
        async with client.put(WARD, json=a_ward(ADA)) as answer:
            assert answer.status == status


@pytest.mark.parametrize("is_incomplete", [False, True])
async def test_everything_warns_if_readable_records_are_missing(ward, is_incomplete):
    chart = a_chart(patient=BEN)
    chart.is_incomplete = is_incomplete
    client = await ward(FakeCharts(a_chart(), chart), ADA, BEN)
    async with client.get(EVERYTHING) as response:
        assert ("could not be retrieved" in await response.text()) == is_incomplete


async def test_everything_rejects_an_unknown_type(ward):
    client = await ward(FakeCharts(a_chart()), ADA)
    async with client.get(f"{EVERYTHING}?_type=Allergy") as response:
        assert (response.status, "_type=Allergy" in await response.text()) == (400, True)


async def test_a_fhir_list_works_as_a_patient_list_and_skips_deleted_entries(serve, lists):
    client = await serve(FakeCharts(a_chart()), partial(patient_lists.routes, lists=lists))
    entries = [
        {"item": {"reference": f"Patient/{ADA.hex()}"}},
        {"item": {"reference": f"Patient/{BEN.hex()}"}, "deleted": True},
    ]
    told = {"resourceType": "List", "status": "current", "mode": "working", "entry": entries}
    async with client.put("/fhir/List/round", json=told) as answer:
        assert answer.status == 201
    async with client.get("/fhir/List/round/$everything") as answer:
        assert (await answer.json())["total"] == 1


@for_each(
    "told",
    [
        [],
        {"resourceType": "Patient"},
        a_ward(type="animal"),
        a_ward(actual=False),
        a_ward(id="another"),
        a_ward(colour="red"),
        a_ward(*[ADA] * (MEMBERS_MAX + 1)),
    ],
)
async def test_a_resource_that_is_not_a_list_of_people_is_rejected(serve, lists, told):
    client = await serve(FakeCharts(), partial(patient_lists.routes, lists=lists))
    async with client.put(WARD, json=told) as answer:
        assert answer.status == 400, await answer.text()


async def test_a_response_over_the_entry_limit_is_rejected_as_too_costly(ward, monkeypatch):
    monkeypatch.setattr(list_charts, "ENTRIES_MAX", 1)
    client = await ward(FakeCharts(a_chart(patient=ADA), a_chart(patient=BEN)), ADA, BEN)
    async with client.get(EVERYTHING) as answer:
        assert answer.status == 400
        assert (await answer.json())["issue"][0]["code"] == "too-costly"
