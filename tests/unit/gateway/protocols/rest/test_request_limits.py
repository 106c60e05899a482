"""Every reader of a request applies the same limits, and a refused request changes nothing."""

import base64
import json
from datetime import date, timedelta

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer, make_mocked_request

from consilium.client.operations.records import records
from consilium.formats.input_limits import DEPTH_MAX
from consilium.gateway.protocols.rest.app import application
from consilium.runtime.net.http_headers import with_text_headers
from tests.conformance.gateway import flag, open_gateway

pytestmark = pytest.mark.integration

GROUP = {"resourceType": "Group", "id": "deep", "type": "person", "actual": True}
READERS = [
    ("PUT", "Group/deep"),
    ("POST", "Observation"),
    ("POST", "Observation/$validate"),
    ("POST", "Subscription"),
    ("POST", "Consent"),
    ("POST", "Patient/$match"),
    ("POST", ""),
]


@pytest.fixture
async def gateway(tmp_path):
    async with open_gateway(tmp_path) as opened:
        yield opened


def deep_group(depth):
    extensions = '[{"url":"urn:x","extension":' * depth + '[{"url":"urn:x","valueCode":"x"}]' + "}]" * depth
    return f'{json.dumps(GROUP)[:-1]},"extension":{extensions}}}'.encode()


async def test_every_reader_refuses_deep_bodies_nul_characters_and_huge_numbers(gateway):
    for method, path in READERS:
        assert b"bundle.too_deep" in await gateway.send(method, path, deep_group(400), 400)
        assert b"NUL" in await gateway.send(method, path, GROUP | {"name": "a\0"}, 400)
        assert b"out of range" in await gateway.send(method, path, b'{"a": 1e999999999999999999999}', 400)
    for path in ("Group/a%00", "Observation?code=%00", "Observation?%00=a"):
        assert b"NUL" in await gateway.send("GET", path, None, 400)
    form = {"Content_Type": "application/x-www-form-urlencoded"}
    assert b"NUL" in await gateway.send("POST", "Observation/_search", b"code=%00", 400, **form)
    for body, media_type in ((b"token=%00", form["Content_Type"]), (b"\xff", "multipart/form-data")):
        response = await gateway.http.post("/smart/revoke", data=body, headers={"Content-Type": media_type})
        assert (response.status, (await response.json())["error"]) == (400, "invalid_request")
    await gateway.send("GET", "Group/deep", None, 404)


@pytest.mark.extended
async def test_writes_accept_binary_content_and_refuse_a_patch_that_nests_too_deeply(gateway):
    attachment = {"contentType": "application/pdf", "data": base64.b64encode(b"\0\0").decode()}
    resource = flag(gateway.patient, extension=[{"url": "urn:x", "valueAttachment": attachment}])
    created = json.loads(await gateway.send("POST", "Flag", resource, 201, Prefer="return=representation"))
    await gateway.record()

    branch = json.loads('{"a":' * (DEPTH_MAX - 4) + "{}" + "}" * (DEPTH_MAX - 4))
    patch = [
        {"op": "add", "path": "/a" * (step * (DEPTH_MAX - 4) + 1), "value": branch} for step in range(40)
    ]
    patch_type = {"Content_Type": "application/json-patch+json"}
    assert b"bundle.too_deep" in await gateway.send(
        "PATCH", f"Flag/{created['id']}", patch, 400, **patch_type
    )
    assert (await gateway.get(f"Flag/{created['id']}"))["meta"]["versionId"] == "1"


@pytest.mark.extended
async def test_a_record_that_is_a_file_cannot_be_replaced_with_a_resource(gateway):
    care = gateway.care
    file = records.Payload(b"%PDF\0", records.HeaderFields("Binary", "scan", "application/pdf"))
    await records.import_records(care.north, care.petra.identity, [file])
    await care.tick()
    chart = await gateway.get(f"Patient/{gateway.patient}/$everything")
    (binary,) = (
        entry["resource"] for entry in chart["entry"] if entry["resource"]["resourceType"] == "Binary"
    )
    assert b"not a FHIR resource" in await gateway.send("PUT", f"Binary/{binary['id']}", binary, 400)


async def test_a_date_that_overflows_in_a_handler_is_a_bad_request():
    async def next_day(request):
        day = date.fromisoformat(request.query["day"]) + timedelta(days=1)
        return web.Response(text=str(day.replace(year=day.year + 1)))

    async with TestClient(TestServer(application([web.get("/health", next_day)]))) as client:
        for day, status in (("2026-01-01", 200), ("9999-01-01", 400), ("9999-12-31", 400)):
            assert (await client.get(f"/health?day={day}")).status == status


def test_a_header_that_is_not_utf8_is_read_as_latin_1():
    headers = {"Cookie": "name=Zo\udceb", "X-Name": "Zoë"}
    raw_headers = [(name.encode(), text.encode(errors="surrogateescape")) for name, text in headers.items()]
    request = make_mocked_request("GET", "/")
    request._cache.update(headers=headers, raw_headers=raw_headers)
    assert dict(with_text_headers(request).headers) == {"Cookie": "name=Zoë", "X-Name": "Zoë"}
