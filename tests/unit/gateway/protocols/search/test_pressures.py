"""A converted blood pressure is found by its panel's code and by the code of either value, but never twice."""

import pytest

from consilium.gateway.protocols.search.criteria import parse_criteria
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import selected_positions
from tests.unit.gateway.protocols.writes.desk import desk_at
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import Sources
from tests.unit.ingest.us_core_cases import pressure

pytestmark = pytest.mark.integration

PANEL = "panel"
RESULTS = {
    "code=8480-6&value-quantity=gt180": [210],
    "code=http://loinc.org|8462-4&value-quantity=gt120&date=2026-03-10&category=vital-signs": [125],
    "code=8462-4&value-quantity=gt180": [],
    "code-value-quantity=8480-6$gt180": [210],
    "code=8480-6,8462-4&_sort=value-quantity": [125, 210],
    "code=8480-6,8462-4,85354-9": [PANEL],
    "code:text=systolic": [210],
    "category=vital-signs&value-quantity=gt180": [210],
    "combo-code=8480-6&value-quantity=gt180": [210],
    "combo-value-quantity=gt180": [PANEL],
    "code=8480-6&_summary=true": [210],
    "code=8480-6&_revinclude=Provenance:target&_sort=-date": [210],
    "code:not=85354-9": [],
    "combo-code=8480-6": [PANEL],
    "combo-code-value-quantity=8480-6$gt180": [PANEL],
    "component-code=8480-6": [PANEL],
    "category=vital-signs": [PANEL],
    "_count=10": [PANEL],
}


@pytest.fixture
async def desk(opened):
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.mllp(pressure(7, 210, 125))
        await sources.drain()
        async with desk_at(hospital.care, hospital.database, hospital.road, sources.account()) as desk:
            yield desk


async def test_each_search_finds_the_pressure_in_one_form(desk):
    for query, expected_values in RESULTS.items():
        results = await desk.search(f"Observation?patient={desk.who}&{query}")
        assert [
            result.get("valueQuantity", {}).get("value", PANEL) for result in results
        ] == expected_values, query
    everything = await desk.endpoint.get(f"Patient/{desk.who}/$everything")
    assert [entry["resource"]["resourceType"] for entry in everything["entry"]].count("Observation") == 1


async def test_a_derived_value_can_be_read_and_its_references_followed(desk):
    bundle = await desk.endpoint.get(
        f"Observation?patient={desk.who}&code=8480-6&_include=Observation:subject"
    )
    systolic, patient = (entry["resource"] for entry in bundle["entry"][:2])
    assert (bundle["total"], patient["id"]) == (1, desk.who)
    assert await desk.endpoint.get(f"Observation/{systolic['id']}") == systolic
    assert len((await desk.endpoint.get(systolic["derivedFrom"][0]["reference"]))["component"]) == 2
    assert len(await desk.search(f"DiagnosticReport?patient={desk.who}&result.code=8480-6")) == 1


async def test_derived_values_are_counted_and_paged(desk):
    query = f"Observation?patient={desk.who}&code=8480-6,8462-4"
    assert (await desk.endpoint.get(f"{query}&_summary=count"))["total"] == 2
    assert (await desk.endpoint.get(f"{query},85354-9&_summary=count"))["total"] == 1
    first_page = await desk.endpoint.get(f"{query}&_count=1&_sort=value-quantity")
    (next_url,) = (link["url"] for link in first_page["link"] if link["relation"] == "next")
    (systolic,) = await desk.search(next_url.partition("/fhir/")[2])
    assert (first_page["total"], systolic["valueQuantity"]["value"]) == (2, 210)
    version = systolic["meta"]["versionId"]
    assert await desk.endpoint.get(f"Observation/{systolic['id']}/_history/{version}") == systolic


async def test_the_criteria_of_subscriptions_and_exports_select_the_panel(desk):
    chart = await desk.writes.charts.open(desk.endpoint.askers.one, desk.patient)
    query = parse_criteria("Observation?code=8480-6,8462-4&value-quantity=gt100", "criteria")
    assert selected_positions(chart, index_of(chart, "Observation"), query.criteria) == [0]
