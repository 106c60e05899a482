"""What a client may say of the form of an answer, and what bad requests get."""

from __future__ import annotations

import codecs
import gzip
import json

import aiohttp
import pytest
from aiohttp.test_utils import make_mocked_request

from consilium.gateway.protocols.rest.outcomes import outcome
from consilium.gateway.protocols.rest.responses import encode, read_resource
from consilium.ledger.errors import Refused
from tests.support.tables import for_each
from tests.unit.gateway.endpoints import PATIENT, FhirEndpoint

pytestmark = pytest.mark.integration

WHO = f"Patient/{PATIENT.hex()}"


@for_each(
    ("accepted", "media_type"),
    [
        ("", "application/fhir+json"),
        ("*/*", "application/fhir+json"),
        ("text/html,application/xhtml+xml;q=0.9,*/*;q=0.8", "application/fhir+json"),
        ("application/json", "application/fhir+json"),
        ("application/fhir+json; fhirVersion=4.0", "application/fhir+json"),
        ("application/fhir+json;q=0.1, application/fhir+xml", "application/fhir+xml"),
        ("application/fhir+json; fhirVersion=5.0, application/xml;q=0.5", "application/fhir+xml"),
        ("application/fhir+json; fhirVersion=5.0", None),
        ("text/csv", None),
        ("application/fhir+json;q=0", None),
    ],
)
async def test_the_accept_header_selects_the_response_format(
    fhir_endpoint: FhirEndpoint, accepted: str, media_type: str | None
) -> None:
    answer, raw = await fhir_endpoint.ask("GET", WHO, headers={"Accept": accepted})
    if media_type is None:
        assert answer.status == 406
        assert json.loads(raw)["resourceType"] == "OperationOutcome"
    else:
        assert (answer.status, answer.content_type) == (200, media_type)
        assert raw.startswith(b"<Patient" if media_type.endswith("xml") else b"{")


@pytest.mark.parametrize(
    ("asked", "status"), [("json", 200), ("xml", 200), ("application/fhir+xml", 200), ("ttl", 406)]
)
async def test_the_format_parameter_overrides_the_accept_header(
    fhir_endpoint: FhirEndpoint, asked: str, status: int
) -> None:
    answer, _ = await fhir_endpoint.ask("GET", f"{WHO}?_format={asked}", headers={"Accept": "text/csv"})
    assert answer.status == status


async def test_a_matching_etag_returns_not_modified(fhir_endpoint: FhirEndpoint) -> None:
    answer, _ = await fhir_endpoint.ask("GET", WHO)
    known = answer.headers["ETag"]
    assert known == 'W/"1"'
    answer, raw = await fhir_endpoint.ask("GET", WHO, headers={"If-None-Match": known})
    assert (answer.status, raw) == (304, b"")
    answer, _ = await fhir_endpoint.ask("GET", WHO, headers={"If-None-Match": 'W/"2"'})
    assert answer.status == 200


async def test_large_responses_are_compressed(fhir_endpoint: FhirEndpoint) -> None:
    async with aiohttp.ClientSession(auto_decompress=False) as http:
        headers = {**fhir_endpoint.headers, "Accept-Encoding": "gzip"}
        async with http.get(f"{fhir_endpoint.url}/{WHO}/$everything", headers=headers) as answer:
            assert answer.headers["Content-Encoding"] == "gzip"
            assert json.loads(gzip.decompress(await answer.read()))["type"] == "searchset"


@for_each(
    ("method", "path", "headers", "status", "code"),
    [
        ("GET", WHO, {"Authorization": ""}, 401, "gateway.unauthorised"),
        ("GET", WHO, {"Authorization": "Bearer another"}, 401, "gateway.unauthorised"),
        ("GET", WHO, {"Authorization": "Basic abc"}, 401, "gateway.unauthorised"),
        ("GET", f"Observation/{'ab' * 16}", {}, 404, "gateway.not_found"),
        ("GET", f"{WHO}/_history/9", {}, 404, "gateway.not_found"),
        ("GET", "a/b/c/d/e", {}, 404, "gateway.not_found"),
        ("GET", f"Patient/{'x' * 65}", {}, 404, "gateway.not_found"),
        ("DELETE", WHO, {}, 405, None),
        ("PUT", f"Observation/{'ab' * 16}", {}, 405, None),
    ],
)
async def test_errors_are_returned_as_operation_outcomes(
    fhir_endpoint: FhirEndpoint, method: str, path: str, headers: dict, status: int, code: str | None
) -> None:
    answer, raw = await fhir_endpoint.ask(method, path, headers=headers)
    assert answer.status == status
    (issue,) = json.loads(raw)["issue"]
    assert [one["code"] for one in issue["details"].get("coding", [])] == ([code] if code else [])
    assert ("WWW-Authenticate" in answer.headers) == (status == 401)


@pytest.mark.parametrize("path", ["metadata", WHO, f"Observation?patient={PATIENT.hex()}"])
async def test_a_trailing_slash_is_ignored(fhir_endpoint: FhirEndpoint, path: str) -> None:
    place, mark, query = path.partition("?")
    assert await fhir_endpoint.get(f"{place}/{mark}{query}") == await fhir_endpoint.get(path)


async def test_pretty_printing_does_not_change_the_content(fhir_endpoint: FhirEndpoint) -> None:
    _, plain = await fhir_endpoint.ask("GET", WHO)
    _, pretty = await fhir_endpoint.ask("GET", f"{WHO}?_pretty=true")
    assert pretty.startswith(b'{\n  "resourceType": "Patient",\n')
    assert json.loads(pretty) == json.loads(plain)


async def test_a_byte_order_mark_in_the_body_is_ignored() -> None:
    headers = {"Content-Type": "application/fhir+json"}
    for raw in (b"{}", codecs.BOM_UTF8 + b"{}"):
        request = make_mocked_request("POST", "/", headers)
        request._read_bytes = raw
        assert await read_resource(request) == {}


def test_an_error_replaces_invalid_utf8_in_a_quoted_header() -> None:
    told = outcome(Refused("gateway.no_format", "Accept: t\udcf6xt"))
    assert "Accept: t?xt" in json.loads(encode(told))["issue"][0]["details"]["text"]


async def test_cors_allows_only_the_listed_origins(fhir_endpoint: FhirEndpoint) -> None:
    asked = {"Authorization": "", "Access-Control-Request-Method": "GET"}
    for origin, allowed in (("https://app.example", "https://app.example"), ("https://other.example", None)):
        answer, _ = await fhir_endpoint.ask("OPTIONS", WHO, headers={**asked, "Origin": origin})
        assert answer.headers.get("Access-Control-Allow-Origin") == allowed
        answer, _ = await fhir_endpoint.ask("GET", WHO, headers={"Origin": origin})
        assert answer.headers.get("Access-Control-Allow-Origin") == allowed


async def test_the_capability_statement_lists_the_served_interactions(fhir_endpoint: FhirEndpoint) -> None:
    statement = await fhir_endpoint.get("metadata", Authorization="")
    assert (statement["fhirVersion"], statement["implementation"]["url"]) == ("4.0.1", fhir_endpoint.url)
    (rest,) = statement["rest"]
    (patient,) = [one for one in rest["resource"] if one["type"] == "Patient"]
    assert {"code": "read"} in patient["interaction"]
    assert "everything" in [one["name"] for one in patient["operation"]]
