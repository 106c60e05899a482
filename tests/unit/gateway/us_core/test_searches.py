"""The single-patient requirements of US Core 6.1.0 and IPA 1.0, checked over HTTP."""

from dataclasses import replace
from itertools import product
from xml.etree import ElementTree

import pytest

from consilium.formats.fhir.values import references
from tests.support.tables import for_each
from tests.unit.gateway.endpoints import PATIENT, chart_of
from tests.unit.gateway.us_core.requirements import (
    BETWEEN,
    PATIENT_SEARCHES,
    PATIENT_VALUES,
    PERSON as EXAMPLE_PATIENT,
    REQUIREMENTS,
    RXNORM,
    US_CORE,
    bundle,
    concept,
    resources,
    to,
)

pytestmark = pytest.mark.integration

PERSON = PATIENT.hex()


def addresses(found):
    return sorted(f"{one['resourceType']}/{one['id']}" for one in found)


def cases(client, kind, names):
    """Yield each form of a search, and the author's ids of the resources that it must find."""
    parameters = REQUIREMENTS[kind].parameters
    if names == ["_id"]:
        yield {"_id": client.ids[f"{kind}/example"].partition("/")[2]}, {"example"}
        return
    own = {name: parameters[name] for name in names if name != "patient"}
    query = {name: client.ids.get(one.text, one.text) for name, one in own.items()}
    matching = {"example", *parameters} - set(own)
    if "patient" in names:
        query["patient"] = PERSON
        yield query | {"patient": f"Patient/{PERSON}"}, matching
        yield query | {"patient": f"{client.endpoint.url}/Patient/{PERSON}"}, matching
    yield query, matching
    yield query | {"_count": "2"}, matching
    for name, parameter in own.items():
        if parameter.system:
            yield query | {name: f"{parameter.system}|{parameter.text}"}, matching
            yield query | {name: f"urn:oid:2.999.9|{parameter.text}"}, set()
        if parameter.other_text:
            yield query | {name: f"{parameter.text},{parameter.other_text}"}, matching | {name}
        if parameter.is_date:
            for prefix, expected in {"gt": matching, "ge": matching, "lt": {name}, "le": {name}}.items():
                yield query | {name: f"{prefix}{BETWEEN}"}, expected
            for prefix, expected in {
                "gt": set(),
                "ge": matching,
                "lt": {name},
                "le": matching | {name},
            }.items():
                yield query | {name: f"{prefix}{parameter.text}"}, expected
            yield [*(query | {name: f"lt{BETWEEN}"}).items(), (name, "ge2011")], set()


@pytest.mark.extended
@for_each("kind", [kind for kind, one in REQUIREMENTS.items() if one.searches])
async def test_each_search_finds_exactly_its_matches_by_get_and_post(client, kind):
    for combination in REQUIREMENTS[kind].searches.split():
        names = combination.split("+")
        if "patient" in names:
            client.log_in("user/*.rs", patient=None)
        else:
            client.log_in("patient/*.rs")
        for (query, expected), method in product(cases(client, kind, names), ("GET", "POST")):
            found = await client.search(kind, query, method=method)
            assert addresses(found) == sorted(client.ids[f"{kind}/{one}"] for one in expected), (
                method,
                query,
            )


async def test_patient_searches_return_the_matching_patients(client):
    client.log_in("patient/Patient.rs")
    assert addresses(await client.search("Patient", {"_id": PERSON})) == [f"Patient/{PERSON}"]
    for combination, method in product(PATIENT_SEARCHES.split(), ("GET", "POST")):
        query = {name: PATIENT_VALUES[name][0] for name in combination.split("+")}
        assert addresses(await client.search("Patient", query, method=method)) == [f"Patient/{PERSON}"], query
        for name in query:
            assert (
                await client.search("Patient", query | {name: PATIENT_VALUES[name][1]}, method=method) == []
            )


async def test_medications_are_found_by_an_inline_code(client):
    order = {"resourceType": "MedicationRequest", "status": "active", "intent": "order"}
    orders = [
        order | {"id": code, "subject": to("Patient"), "medicationCodeableConcept": concept(RXNORM, code)}
        for code in ("197361", "7980")
    ]
    client.endpoint.charts.by_patient[PATIENT] = chart_of(bundle([EXAMPLE_PATIENT, *orders]))
    client.log_in("patient/*.rs")
    for code, method in product(("7980", f"{RXNORM}|7980"), ("GET", "POST")):
        (found,) = await client.search("MedicationRequest", {"code": code}, method=method)
        assert found["medicationCodeableConcept"] == concept(RXNORM, "7980")


async def test_a_subject_without_a_type_opens_the_patients_chart(client):
    client.log_in("user/*.rs", patient=None)
    unknown = "0" * 32
    await client.endpoint.get(f"Specimen?subject={unknown}", 403)
    for value in (PERSON, PERSON, f"{PERSON},{unknown}"):
        assert addresses(await client.search("Specimen", {"subject": value})) == [
            client.ids["Specimen/example"]
        ]
    device = client.ids["Device/example"].partition("/")[2]
    assert await client.search("Specimen", {"subject": device}) == []


async def test_the_format_parameter_applies_to_post_searches_and_later_pages(client):
    client.log_in("patient/*.rs")
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    response, raw = await client.endpoint.ask("POST", "Goal/_search", form, "_format=xml&_count=1")
    assert response.content_type == "application/fhir+xml"
    link = ElementTree.fromstring(raw).findall("{*}link/{*}url")[-1].get("value")
    response, _ = await client.endpoint.ask("GET", link.removeprefix(f"{client.endpoint.url}/"))
    assert (response.status, response.content_type) == (200, "application/fhir+xml")
    response, raw = await client.endpoint.ask("POST", "Goal/_search", form, "_format=ttl")
    assert (response.status, b"_format=ttl" in raw) == (406, True)


async def test_searches_support_includes_and_chained_parameters(client):
    client.log_in("patient/*.rs")
    for kind, requirement in REQUIREMENTS.items():
        for include in requirement.includes:
            query = {"_id": client.ids[f"{kind}/example"].partition("/")[2], "_include": f"{kind}:{include}"}
            target = include.rpartition(":")[2]
            expected = client.ids[f"{target[0].upper()}{target[1:]}/example"]
            assert addresses(await client.search(kind, query, "include")) == [expected], query
    by_name = await client.search("PractitionerRole", {"practitioner.name": "Lind"})
    assert addresses(by_name) == [client.ids["PractitionerRole/practitioner"]]
    for npi, count in (("1234567893", 3), ("1245319599", 0)):
        query = {"practitioner.identifier": f"http://hl7.org/fhir/sid/us-npi|{npi}"}
        assert len(await client.search("PractitionerRole", query)) == count


async def test_each_resource_is_read_whole_and_its_references_resolve(client):
    client.log_in("patient/*.rs")
    for written in resources():
        address = client.ids[f"{written['resourceType']}/{written['id']}"]
        served = await client.endpoint.get(address)
        assert set(served) == {*written, "meta"}
        assert "profile" not in served["meta"]
        expected = [client.ids[reference] for reference in references(written) if "/" in reference]
        assert sorted(reference for reference in references(served) if "/" in reference) == sorted(expected)
        if written["id"] == "example":
            assert await client.endpoint.get(f"{address}/_history/1") == served
            assert (await client.endpoint.get(f"{address}/_history"))["entry"][0]["resource"] == served


@pytest.mark.parametrize("prefer", ["handling=strict", "handling=lenient"])
async def test_a_strict_search_reports_an_unsupported_modifier_or_prefix(client, prefer, monkeypatch):
    askers = client.endpoint.askers
    monkeypatch.setattr(askers, "one", replace(askers.one, strict_search=prefer == "handling=lenient"))
    for query, named in (
        ("code:in=http://example.org/ValueSet/a", ":in"),
        ("code:below=2339", ":below"),
        ("date:exact=2020", ":exact"),
        ("subject:Medication=1", ":Medication"),
        ("encounter.status:above=finished", ":above"),
        ("_count:exact=1", ":exact"),
        ("_include:deep=Observation:subject", ":deep"),
        ("_include=Observation:subject:Medication", "Medication"),
        ("date=zz2020", "zz2020"),
    ):
        outcome = await client.endpoint.get(f"Observation?patient={PERSON}&{query}", 400, Prefer=prefer)
        assert named in outcome["issue"][0]["details"]["text"], query


async def test_an_unknown_search_parameter_is_reported(client):
    for query, named in (
        ("colour=red", "colour"),
        ("_filter=code eq 1", "_filter"),
        ("_revinclude=Provenance:subject", "subject"),
        ("_revinclude=Provenence:*", "Provenence"),
    ):
        (issue,) = (await client.endpoint.get(f"Observation?patient={PERSON}&{query}", 400))["issue"]
        assert (issue["code"], named in issue["details"]["text"]) == ("not-supported", True), query


async def test_the_capability_statement_declares_the_implementation_guides(client):
    statement = await client.endpoint.get("metadata")
    assert f"{US_CORE}/CapabilityStatement/us-core-server" in statement["instantiates"]
    assert f"{US_CORE}/ImplementationGuide/hl7.fhir.us.core|6.1.0" in statement["implementationGuide"]
    declared = {one["type"]: one for one in statement["rest"][0]["resource"]}
    assert f"{US_CORE}/StructureDefinition/us-core-patient" in declared["Patient"]["supportedProfile"]
    assert "supportedProfile" not in declared["Coverage"]
    for kind, requirement in REQUIREMENTS.items():
        assert set(requirement.parameters) <= {one["name"] for one in declared[kind]["searchParam"]}
        assert "Provenance:target" in declared[kind]["searchRevInclude"]
    role = next(one for one in declared["CareTeam"]["searchParam"] if one["name"] == "role")
    assert role["definition"] == f"{US_CORE}/SearchParameter/us-core-careteam-role"
