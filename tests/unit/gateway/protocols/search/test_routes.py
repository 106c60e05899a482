"""Searches over HTTP, as a client sends them."""

from __future__ import annotations

import json
from dataclasses import replace
from urllib.parse import quote

import pytest

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.shared.core.requester import FhirRequester
from tests.unit.gateway.endpoints import PATIENT, FakeSession

pytestmark = pytest.mark.integration

PERSON = PATIENT.hex()
OF_PATIENT = f"Observation?patient={PERSON}"


def matched(bundle):
    return [one["resource"] for one in bundle["entry"] if one["search"]["mode"] == "match"]


def code_of(outcome):
    return outcome["issue"][0]["details"]["coding"][0]["code"]


async def test_a_search_returns_its_matches_and_a_warning_that_records_may_be_missing(fhir_endpoint):
    bundle = await fhir_endpoint.get(f"{OF_PATIENT}&status=final")
    found = matched(bundle)
    assert bundle["total"] == len(found) > 0
    assert {one["status"] for one in found} == {"final"}
    assert bundle["entry"][-1]["resource"]["id"] == "silence"


@pytest.mark.parametrize(
    "path", [OF_PATIENT, f"{OF_PATIENT}&_summary=count", f"Patient/{PERSON}/$everything"]
)
async def test_an_incomplete_chart_adds_a_warning(fhir_endpoint, monkeypatch, path):
    async def warnings():
        resources = [one["resource"] for one in (await fhir_endpoint.get(path)).get("entry", ())]
        return [
            one["code"]
            for resource in resources
            for one in resource.get("issue", ())
            if one["severity"] == "warning"
        ]

    assert await warnings() == []
    monkeypatch.setattr(fhir_endpoint.chart, "is_incomplete", True)
    assert await warnings() == ["incomplete"]


async def test_a_search_by_post_returns_the_same_results_as_by_get(fhir_endpoint):
    by_address = await fhir_endpoint.get(f"{OF_PATIENT}&status=final")
    answer, raw = await fhir_endpoint.ask(
        "POST", "Observation/_search", data={"patient": PERSON, "status": "final"}
    )
    assert answer.status == 200
    assert matched(by_address) == matched(json.loads(raw))


async def test_paging_returns_every_match_exactly_once(fhir_endpoint):
    everything = matched(await fhir_endpoint.get(f"{OF_PATIENT}&_count=1000&_sort=-date"))
    address, found = f"{OF_PATIENT}&_count=4&_sort=-date", []
    while address:
        bundle = await fhir_endpoint.get(address)
        found += matched(bundle)
        following = [one["url"] for one in bundle["link"] if one["relation"] == "next"]
        address = following[0].partition("/fhir/")[2] if following else None
        assert PERSON not in (address or "")
    assert found == everything


async def test_another_user_cannot_use_a_search_cursor(fhir_endpoint):
    bundle = await fhir_endpoint.get(f"{OF_PATIENT}&_count=4")
    address = bundle["link"][1]["url"].partition("/fhir/")[2]

    class Another(FakeSession):
        identity = b"Q" * 16

    fhir_endpoint.askers.one = replace(fhir_endpoint.askers.one, session=Another())
    assert code_of(await fhir_endpoint.get(address, 400)) == "search.bad_cursor"


async def test_an_unknown_parameter_is_refused_unless_handling_is_lenient(fhir_endpoint):
    assert code_of(await fhir_endpoint.get(f"{OF_PATIENT}&colour=red", 400)) == "search.unknown_parameter"
    bundle = await fhir_endpoint.get(f"{OF_PATIENT}&colour=red", Prefer="handling=lenient")
    assert matched(bundle)
    assert "colour" in bundle["entry"][-2]["resource"]["issue"][0]["details"]["text"]
    assert "colour" not in bundle["link"][0]["url"]


async def test_a_search_without_a_patient_covers_the_open_charts(fhir_endpoint):
    assert code_of(await fhir_endpoint.get("Condition", 400)) == "search.no_patient"
    await fhir_endpoint.get(f"Patient?_id={PERSON}")
    assert matched(await fhir_endpoint.get("Condition"))


async def test_a_search_covers_the_chart_of_the_launch_patient(fhir_endpoint):
    fhir_endpoint.askers.one = FhirRequester(FakeSession(), patient=PATIENT)
    assert matched(await fhir_endpoint.get("Condition"))


async def test_a_patient_who_may_not_be_read_is_denied_like_one_who_does_not_exist(fhir_endpoint):
    for other in ("f" * 32, "nobody"):
        assert code_of(await fhir_endpoint.get(f"Observation?patient={other}", 403)) == "gateway.denied"


async def test_a_patient_compartment_url_searches_that_patients_chart(fhir_endpoint):
    by_name = matched(await fhir_endpoint.get(f"{OF_PATIENT}&_count=1000"))
    assert matched(await fhir_endpoint.get(f"Patient/{PERSON}/Observation?_count=1000")) == by_name


async def test_a_chained_search_needs_the_scope_of_the_chained_type(fhir_endpoint):
    fhir_endpoint.askers.one = replace(fhir_endpoint.askers.one, scopes=scopes.read("user/Observation.rs"))
    assert matched(await fhir_endpoint.get(f"{OF_PATIENT}&_include=Observation:subject"))
    chained = f"{OF_PATIENT}&{quote('subject:Patient.gender')}=female"
    assert code_of(await fhir_endpoint.get(chained, 403)) == "gateway.out_of_scope"


async def test_a_search_body_that_is_not_a_form_is_refused(fhir_endpoint):
    answer, _ = await fhir_endpoint.ask(
        "POST", "Observation/_search", headers={"Content-Type": "application/json"}, data=b"{}"
    )
    assert answer.status == 415


@pytest.mark.parametrize("charset", ["utf-16", "klingon"])
async def test_a_form_in_an_unsupported_charset_is_refused(fhir_endpoint, charset):
    await fhir_endpoint.get(f"Patient?_id={PERSON}")
    headers = {"Content-Type": f"application/x-www-form-urlencoded; charset={charset}"}
    answer, raw = await fhir_endpoint.ask("POST", "Observation/_search", headers, b"status=final")
    assert (answer.status, code_of(json.loads(raw))) == (415, "gateway.unsupported_media")


@pytest.mark.parametrize("charset", ["UTF-8", "ISO-8859-1"])
async def test_form_escapes_are_decoded_with_the_declared_charset(fhir_endpoint, charset):
    headers = {"Content-Type": f"application/x-www-form-urlencoded; charset={charset}"}
    body = b"name=" + quote("Zo\xeb", encoding=charset).encode()
    answer, raw = await fhir_endpoint.ask("POST", f"Patient/_search?_id={PERSON}", headers, body)
    assert answer.status == 200
    assert "name=Zo%C3%AB" in json.loads(raw)["link"][0]["url"]


async def test_a_form_with_undecodable_bytes_causes_no_server_error(fhir_endpoint):
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    for body in (b"code=\xff", b"code=%FF", b"\xff\xfe=", b"&&&"):
        answer, raw = await fhir_endpoint.ask(
            "POST", f"{OF_PATIENT.replace('?', '/_search?')}", headers, body
        )
        assert answer.status in (200, 400), (body, raw)


async def test_a_form_with_too_many_parameters_names_the_limit(fhir_endpoint):
    answer, raw = await fhir_endpoint.ask(
        "POST", "Observation/_search", data=[("code", str(one)) for one in range(2_000)]
    )
    assert (answer.status, code_of(json.loads(raw))) == (400, "search.over_limit")


async def test_a_search_by_post_may_have_all_its_parameters_in_the_url(fhir_endpoint):
    answer, raw = await fhir_endpoint.ask("POST", f"Observation/_search?patient={PERSON}")
    assert answer.status == 200
    assert matched(json.loads(raw))


async def test_a_type_that_fhir_does_not_know_is_not_found(fhir_endpoint):
    assert code_of(await fhir_endpoint.get("Hat?colour=red", 404)) == "gateway.not_found"


async def test_malformed_search_urls_are_refused_without_a_server_error(fhir_endpoint):
    for query in (
        "%FF=%FF",
        "code=%ED%A0%80",
        "=",
        "&&&",
        "code=%00",
        "_cursor=",
        "_cursor=%F0%9F%98%80",
        "code=" + "," * 199,
    ):
        answer, raw = await fhir_endpoint.ask("GET", f"{OF_PATIENT}&{query}")
        assert answer.status in (200, 400), (query, raw)


async def test_search_parameters_in_the_capability_statement_are_supported(fhir_endpoint):
    statement = await fhir_endpoint.get("metadata")
    by_type = {one["type"]: one for one in statement["rest"][0]["resource"]}
    await fhir_endpoint.get(f"Patient?_id={PERSON}")
    for kind in ("Observation", "Condition", "Patient", "Practitioner"):
        for parameter in by_type[kind]["searchParam"]:
            await fhir_endpoint.get(f"{kind}?{parameter['name']}:missing=true")
        for included in by_type[kind].get("searchInclude", ()):
            await fhir_endpoint.get(f"{kind}?_include={included}")
    assert {"_id", "patient", "status"} < {one["name"] for one in by_type["Consent"]["searchParam"]}


async def test_an_approximate_date_is_measured_from_the_session_clock(fhir_endpoint, monkeypatch):
    """The tolerance is a tenth of the distance between the date and now."""
    query = f"{OF_PATIENT}&date=ap1500-01-01"
    assert (await fhir_endpoint.get(query))["total"] == 0
    monkeypatch.setattr(FakeSession, "clock_ms", 7_000 * 365 * 86_400_000)
    assert (await fhir_endpoint.get(query))["total"] > 0
