"""`Patient/[id]/$summary` and `DocumentReference/$docref` over HTTP."""

from __future__ import annotations

from zoneinfo import ZoneInfo

import pytest

from consilium.formats import strict
from consilium.gateway.protocols.bulk.routes import patient_documents
from tests.unit.gateway.protocols.bulk.some_charts import ADA, BEN, FakeAskers, FakeCharts, Only, a_chart

pytestmark = pytest.mark.integration

SUMMARY = f"/fhir/Patient/{ADA.hex()}/$summary"
DOCREF = "/fhir/DocumentReference/$docref"
LETTER = {
    "resourceType": "DocumentReference",
    "id": "letter",
    "status": "current",
    "type": {"coding": [{"system": "http://loinc.org", "code": "18842-5"}]},
    "date": "2024-05-01T10:00:00Z",
    "context": {"period": {"start": "2024-04-20", "end": "2024-04-28"}},
    "content": [{"attachment": {"url": "Binary/1"}}],
}


def types_in(bundle: dict) -> list[str]:
    return [one["resource"]["resourceType"] for one in bundle["entry"]]


async def test_summary_returns_a_fhir_document(serve):
    client = await serve(FakeCharts(a_chart()), patient_documents.routes)
    for asked in (client.get(SUMMARY), client.post(SUMMARY)):
        async with asked as answer:
            assert answer.status == 200
            summary = await answer.json()
            assert (summary["type"], types_in(summary)) == ("document", ["Composition", "Patient"])


@pytest.mark.parametrize("is_incomplete", [False, True])
async def test_summary_and_docref_warn_if_records_are_missing(serve, is_incomplete):
    chart = a_chart()
    chart.is_incomplete = is_incomplete
    client = await serve(FakeCharts(chart), patient_documents.routes)
    async with client.get(SUMMARY) as answer:
        composition = (await answer.json())["entry"][0]["resource"]
    assert composition["status"] == ("preliminary" if is_incomplete else "final")
    assert ("could not be retrieved" in composition["section"][0]["text"]["div"]) == is_incomplete
    async with client.get(DOCREF, params={"patient": ADA.hex()}) as answer:
        assert ("could not be retrieved" in await answer.text()) == is_incomplete


async def test_the_denial_response_is_identical_for_every_patient_id(serve):
    client = await serve(FakeCharts(a_chart()), patient_documents.routes)
    said = set()
    for patient in (BEN.hex(), "f" * 32, "nobody"):
        async with client.get(f"/fhir/Patient/{patient}/$summary") as answer:
            said.add((answer.status, await answer.text()))
    ((status, _),) = said
    assert status == 403


@pytest.mark.parametrize(
    ("asked", "found"),
    [
        ({}, 2),
        ({"type": "18842-5"}, 1),
        ({"type": "http://loinc.org|18842-5"}, 1),
        ({"type": "http://loinc.org|18842-5,60591-5"}, 2),
        ({"type": "34133-9"}, 0),
        ({"start": "2024-04-28"}, 2),
        ({"start": "2024-04-29"}, 1),
        ({"end": "2024-04-19"}, 1),
        ({"end": "2024-04"}, 2),
        ({"on-demand": "true"}, 1),
        ({"on-demand": "false"}, 2),
    ],
)
async def test_documents_are_found_by_type_and_time(serve, asked, found):
    client = await serve(FakeCharts(a_chart(LETTER)), patient_documents.routes)
    async with client.get(DOCREF, params={"patient": ADA.hex(), **asked}) as answer:
        bundle = await answer.json()
        assert (answer.status, bundle["total"]) == (200, found)
        assert types_in(bundle)[-1] == "OperationOutcome"
    values = [{"name": "patient", "valueId": ADA.hex()}]
    values += [{"name": name, "valueString": value} for name, value in asked.items()]
    body = {"resourceType": "Parameters", "parameter": values}
    async with client.post(DOCREF, json=body) as answer:
        assert (await answer.json())["total"] == found


@pytest.mark.parametrize(
    "asked",
    [
        {},
        {"start": "yesterday"},
        {"on-demand": "1"},
        {"colour": "red"},
        {"type": [str(one) for one in range(201)]},
    ],
)
async def test_docref_rejects_missing_or_unsupported_parameters(serve, asked):
    client = await serve(FakeCharts(a_chart()), patient_documents.routes)
    patient = {"patient": ADA.hex()} if asked else {}
    async with client.get(DOCREF, params={**patient, **asked}) as answer:
        assert answer.status == 400
        assert (await answer.json())["resourceType"] == "OperationOutcome"


async def test_lenient_handling_ignores_an_unknown_parameter(serve):
    client = await serve(FakeCharts(a_chart()), patient_documents.routes)
    asked = client.get(
        DOCREF, params={"patient": ADA.hex(), "colour": "red"}, headers={"Prefer": "handling=lenient"}
    )
    async with asked as answer:
        assert answer.status == 200


async def test_token_scopes_limit_summary_and_docref(serve):
    client = await serve(
        FakeCharts(a_chart(LETTER)),
        patient_documents.routes,
        askers=FakeAskers(scopes=Only("DocumentReference")),
    )
    async with client.get(SUMMARY) as answer:
        assert answer.status == 403
    async with client.get(DOCREF, params={"patient": ADA.hex()}) as answer:
        assert (await answer.json())["total"] == 1


async def test_docref_reads_a_documents_dates_in_the_same_zone_as_its_parameters(serve):
    client = await serve(FakeCharts(a_chart(LETTER)), patient_documents.routes)
    parameters = {"patient": ADA.hex(), "type": "18842-5", "start": "2024-04-29"}
    with strict.serving_in_zone(ZoneInfo("Europe/Berlin")):
        async with client.get(DOCREF, params=parameters) as response:
            assert (await response.json())["total"] == 0
