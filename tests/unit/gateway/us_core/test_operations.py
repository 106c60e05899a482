"""`$docref` and `$validate`, checked over HTTP."""

import pytest

from consilium.formats.fhir.xml import xml_of
from consilium.ingest.validation.sender_addresses import DELETED
from consilium.ingest.validation.structure import check_resource
from tests.unit.gateway.endpoints import PATIENT
from tests.unit.gateway.us_core.requirements import LOINC, US_CORE, concept, resources

pytestmark = pytest.mark.integration

PERSON = PATIENT.hex()
DOCREF = "DocumentReference/$docref"
IPS = "http://hl7.org/fhir/uv/ips/StructureDefinition/Composition-uv-ips"
RESULT = {"resourceType": "Observation", "id": "a", "status": "final", "code": {"text": "Sodium"}}


def parameters(**values):
    return {
        "resourceType": "Parameters",
        "parameter": [{"name": name, **value} for name, value in values.items()],
    }


def problems(outcome):
    assert check_resource(outcome).faults == []
    return [(one["severity"], *one.get("expression", ())) for one in outcome["issue"][:-1]]


async def test_docref_takes_a_coded_type(client):
    discharge = concept(LOINC, "18842-5")
    for value in ({"valueCodeableConcept": discharge}, {"valueCoding": discharge["coding"][0]}):
        bundle = await client.post(DOCREF, parameters(patient={"valueId": PERSON}, type=value))
        assert bundle["total"] == 1
        assert bundle["entry"][0]["fullUrl"].endswith(client.ids["DocumentReference/type"])


async def test_docref_lists_the_newest_document_first(client):
    found = await client.search(DOCREF, {"patient": PERSON, "type": "34133-9"})
    assert [one["context"]["period"]["start"][:4] for one in found] == [*5 * ["2020"], "2010"]


async def test_the_generated_reference_has_the_required_elements_and_resolves(client):
    (found,) = await client.search(DOCREF, {"patient": PERSON, "profile": IPS})
    assert {"status", "type", "category", "subject", "content"} <= set(found)
    assert check_resource(found).faults == []
    assert (await client.endpoint.get(f"DocumentReference/{found['id']}"))["content"] == found["content"]
    url = found["content"][0]["attachment"]["url"].removeprefix(f"{client.endpoint.url}/")
    assert (await client.endpoint.get(f"{url}?profile={IPS}|2.0.0"))["type"] == "document"


async def test_docref_and_summary_report_an_unsupported_profile(client):
    for path in (f"{DOCREF}?patient={PERSON}&", f"Patient/{PERSON}/$summary?"):
        (issue,) = (await client.endpoint.get(f"{path}profile=urn:example:ccd", 400))["issue"]
        assert (issue["code"], "urn:example:ccd" in issue["details"]["text"]) == ("not-supported", True)


async def test_valid_resources_have_no_errors(client):
    for resource in (one for one in resources() if one["id"] == "example"):
        assert problems(await client.post(f"{resource['resourceType']}/$validate", resource)) == []
    as_xml = xml_of(RESULT).encode()
    assert (
        problems(await client.post("Observation/$validate", as_xml, content_type="application/fhir+xml"))
        == []
    )
    base = "http://hl7.org/fhir/StructureDefinition/Observation"
    wrapped = parameters(
        resource={"resource": RESULT}, mode={"valueCode": "update"}, profile={"valueUri": base}
    )
    assert problems(await client.post("Observation/a/$validate", wrapped)) == []


async def test_validate_reports_each_problem_with_its_element(client):
    for path, change, expected in (
        (
            "",
            {"status": "done", "issued": "today"},
            [("error", "Observation.status"), ("error", "Observation.issued")],
        ),
        ("", {"subject": {"reference": "Medication/1"}}, [("error", "Observation.subject")]),
        ("", {"resourceType": "Patient"}, [("error",)]),
        ("", {"meta": {"tag": [DELETED]}}, [("error", "Observation.meta")]),
        ("", {"meta": {"profile": [f"{US_CORE}/x"]}}, [("warning", "Observation.meta.profile[0]")]),
        ("b/", {}, [("error", "Observation.id")]),
    ):
        mode = "update" if path else "create"
        outcome = await client.post(f"Observation/{path}$validate?mode={mode}", RESULT | change)
        assert problems(outcome) == expected, outcome


async def test_validate_reports_unsupported_requests(client):
    profile = f"{US_CORE}/StructureDefinition/us-core-observation-lab"
    for query, body, named in (
        (f"profile={profile}", RESULT, profile),
        ("", parameters(resource={"resource": RESULT}, profile={"valueUri": profile}), profile),
        ("mode=delete", RESULT, "mode=delete"),
        ("mode=update", RESULT, "[id]/$validate"),
        ("colour=red", RESULT, "colour"),
        ("", parameters(mode={"valueCode": "create"}), "resource"),
        ("", parameters(resource={"valueString": "x"}), "resource"),
        ("", b"{", "line 1 column 2"),
    ):
        outcome = await client.post(f"Observation/$validate?{query}", body, 400)
        assert named in outcome["issue"][0]["details"]["text"], outcome


async def test_validate_needs_a_scope_for_the_type(client):
    client.log_in("user/Observation.c", patient=None)
    await client.post("Observation/$validate", RESULT)
    await client.post("Patient/$validate", {"resourceType": "Patient"}, 403)
