"""Who is on a hospital's lists, by name, without a chart being opened."""

from __future__ import annotations

import pytest

from consilium.gateway.protocols.bulk.match.lookup_limit import LOOKUPS_MAX
from consilium.gateway.protocols.bulk.routes import list_members, patient_lists
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.smart import scopes
from tests.unit.gateway.protocols.bulk.some_charts import ADA, BEN, CAI, FakeAskers, FakeCharts, a_chart

MEMBERS = [
    {"entity": {"reference": f"Patient/{ADA.hex()}", "display": "Ada E."}},
    {"entity": {"reference": f"Patient/{BEN.hex()}", "display": "Ben Olsen"}},
    {"entity": {"reference": f"Patient/{CAI.hex()}"}},
]
WARD = {"resourceType": "Group", "type": "person", "actual": True, "name": "Ward 3", "member": MEMBERS}


@pytest.fixture
def people(serve, database):
    lists = PatientListStore(database)

    def routes(parts):
        return [*list_members.routes(parts, lists), *patient_lists.routes(parts, lists)]

    async def start(charts: FakeCharts, **more):
        assert lists.all() == []
        lists.save("Group", "ward-3", {**WARD, "id": "ward-3"})
        return await serve(charts, routes, **more)

    return start


async def entries(client, path: str) -> list[dict]:
    async with client.get(path) as answer:
        assert answer.status == 200, await answer.text()
        found = (await answer.json())["entry"]
    return [one["resource"] for one in found if one["search"]["mode"] == "match"]


@pytest.mark.integration
async def test_member_names_come_from_the_list_or_from_open_charts(people):
    charts = FakeCharts(a_chart(patient=ADA), a_chart(patient=BEN))
    client = await people(charts)
    (ward,) = await entries(client, "/fhir/$lists")
    assert (ward["id"], ward["name"], "member" in ward) == ("ward-3", "Ward 3", False)
    found = await entries(client, "/fhir/Group/ward-3/$members")
    assert [one["id"] for one in found] == [ADA.hex(), BEN.hex(), CAI.hex()]
    assert [one.get("name") for one in found] == [[{"text": "Ada E."}], [{"text": "Ben Olsen"}], None]
    assert charts.asked == []
    charts.asked.append(ADA)
    found = await entries(client, "/fhir/Group/ward-3/$members")
    assert found[0]["name"] == [{"family": "Ek"}]


@pytest.mark.integration
async def test_a_single_patient_token_cannot_read_patient_lists(people):
    client = await people(FakeCharts(), askers=FakeAskers(patient=BEN))
    for path in ("/fhir/$lists", "/fhir/Group/ward-3/$members"):
        async with client.get(path) as answer:
            assert answer.status == 403


@pytest.mark.integration
async def test_a_token_without_the_patient_scope_gets_nothing_from_open_charts(people):
    charts = FakeCharts(a_chart(patient=ADA))
    client = await people(charts, askers=FakeAskers(scopes=scopes.read("user/Group.r")))
    charts.asked.append(ADA)
    assert (await entries(client, "/fhir/Group/ward-3/$members"))[0]["name"] == [{"text": "Ada E."}]


@pytest.mark.integration
async def test_a_service_cannot_use_a_list_to_exceed_the_limit_on_lookups(people):
    client = await people(FakeCharts(), askers=FakeAskers(automated=True), systems=("urn:mrn",))

    async def status(numbers):
        members = [
            {"entity": {"identifier": {"system": "urn:mrn", "value": f"A-71{one}"}}} for one in numbers
        ]
        assert (await client.put("/fhir/Group/all", json={**WARD, "member": members})).ok
        return (await client.get("/fhir/Group/all/$members")).status

    assert await status(range(LOOKUPS_MAX + 1)) == 429
    assert await status(range(LOOKUPS_MAX)) == 200
    assert await status(range(LOOKUPS_MAX)) == 200
    assert await status([LOOKUPS_MAX]) == 429


@pytest.mark.integration
async def test_operations_accept_count_and_refuse_unknown_filters(people):
    client = await people(FakeCharts())
    for path in ("/fhir/$lists", "/fhir/Group/ward-3/$members"):
        assert await entries(client, f"{path}?_count=100") == await entries(client, path)
        async with client.get(f"{path}?_count=100&colour=red") as answer:
            assert answer.status == 400
