"""Reading by id over HTTP: as the client wants it, and nothing that it may not have."""

from __future__ import annotations

import base64
import json

import pytest

from consilium.gateway.protocols.rest import reads
from consilium.gateway.shared.charts.assembly import ChartRecord
from consilium.gateway.shared.charts.provenance import Institutions
from consilium.ingest.validation.structure import check_resource
from tests.unit.gateway.endpoints import (
    HOSPITAL,
    PATIENT,
    FakeCharts,
    FhirEndpoint,
    chart_of,
    record_id,
    served,
)

pytestmark = pytest.mark.integration

WHO = PATIENT.hex()


async def test_each_resource_returned_by_everything_can_be_read(fhir_endpoint: FhirEndpoint) -> None:
    everything = await fhir_endpoint.get(f"Patient/{WHO}/$everything")
    *found, note = everything["entry"]
    assert everything["total"] == len(found) == len(fhir_endpoint.chart.entries)
    assert note["search"] == {"mode": "outcome"}
    for entry in found:
        place = entry["fullUrl"].removeprefix(f"{fhir_endpoint.url}/")
        assert await fhir_endpoint.get(place) == entry["resource"]


async def test_the_everything_operation_supports_paging_and_type_filters(fhir_endpoint: FhirEndpoint) -> None:
    whole = (await fhir_endpoint.get(f"Patient/{WHO}/$everything"))["entry"][:-1]
    found, path = [], f"Patient/{WHO}/$everything?_count=7"
    while path:
        page = await fhir_endpoint.get(path)
        assert page["total"] == len(whole)
        assert page["entry"][-1]["search"]["mode"] == "outcome"
        found += page["entry"][:-1]
        links = {one["relation"]: one["url"] for one in page["link"]}
        path = links.get("next", "").removeprefix(f"{fhir_endpoint.url}/")
    assert found == whole
    newest = await fhir_endpoint.get(f"Patient/{WHO}/$everything?_sort=-_lastUpdated&_count=3")
    assert [one["fullUrl"] for one in newest["entry"][:-1]] == [one["fullUrl"] for one in whole[:-4:-1]]
    await fhir_endpoint.get(f"Patient/{WHO}/$everything?_sort=code", 400)
    some = await fhir_endpoint.get(f"Patient/{WHO}/$everything?_type=Patient,Condition")
    assert {one["resource"]["resourceType"] for one in some["entry"][:-1]} == {"Patient", "Condition"}
    late = await fhir_endpoint.get(f"Patient/{WHO}/$everything?_since=2030-01-01")
    assert late["total"] == 0
    old = await fhir_endpoint.get(f"Patient/{WHO}/$everything?end=1800&_type=Patient,Observation")
    assert {one["resource"]["resourceType"] for one in old["entry"][:-1]} == {"Patient"}
    for wrong in ("_count=-1", "_count=x", "_since=soon", "colour=red"):
        await fhir_endpoint.get(f"Patient/{WHO}/$everything?{wrong}", status=400)


async def test_the_denial_response_is_identical_for_every_patient_id(fhir_endpoint: FhirEndpoint) -> None:
    answers = [
        (await fhir_endpoint.ask("GET", f"Patient/{who}"))[1] for who in ("ab" * 16, "cd" * 16, "nobody")
    ]
    assert len(set(answers)) == 1
    outcome = json.loads(answers[0])
    assert outcome["issue"][0]["code"] == "forbidden"


async def test_a_resource_links_to_its_original_bytes(fhir_endpoint: FhirEndpoint) -> None:
    person = await fhir_endpoint.get(f"Patient/{WHO}")
    (origin,) = person["meta"]["extension"]
    (place,) = [one["valueUrl"] for one in origin["extension"] if one["url"] == "original"]
    entry = fhir_endpoint.chart.find("Patient", WHO)
    assert entry is not None
    _, raw = await fhir_endpoint.ask("GET", place)
    assert raw == entry.original
    binary = await fhir_endpoint.get(place, Accept="application/fhir+json")
    assert base64.b64decode(binary["data"]) == entry.original


async def test_a_file_is_served_unchanged_as_a_download() -> None:
    page = ChartRecord(record_id("page"), HOSPITAL, 1, b"<script>", "Binary", media_type="text/html")
    async with served(FakeCharts([chart_of([page])])) as endpoint:
        await endpoint.get(f"Patient/{WHO}")
        place = f"Binary/{page.record.hex()}"
        answer, raw = await endpoint.ask("GET", place)
        assert (raw, answer.content_type) == (page.payload, "text/html")
        assert (answer.headers["Content-Disposition"], answer.headers["Content-Security-Policy"]) == (
            "attachment",
            "sandbox",
        )
        for accepted in ("application/fhir+json", "application/json"):
            assert base64.b64decode((await endpoint.get(place, Accept=accepted))["data"]) == page.payload


async def test_an_authoring_institution_is_served_as_a_named_organization() -> None:
    def parts(askers, charts):
        return reads.routes(askers, charts, Institutions({HOSPITAL: "St. Anna"}))

    async with served(FakeCharts([]), parts) as endpoint:
        found = await endpoint.get(f"Organization/{HOSPITAL.hex()}")
        assert found["name"] == "St. Anna"
        assert not check_resource(found).faults
        await endpoint.get(f"Organization/{'ab' * 16}", 404)
