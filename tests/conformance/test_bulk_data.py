"""Bulk Data 2.0 over HTTP, with the requirements that the multi-patient group of ONC's Inferno (g)(10) kit checks.

These are the project's own tests, written from the kit's public source. They do not run Inferno.
"""

import asyncio
import json
from contextlib import asynccontextmanager
from email.utils import parsedate_to_datetime

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.formats import dates
from consilium.gateway.app.server import routes_of
from consilium.gateway.protocols.bulk.wiring import BulkOperations, Hospital
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.smart.clients import Client
from consilium.testkit.memory.network import staff
from tests.unit.gateway.endpoints import CLINIC, RECORDED_MS, FakeCharts, chart_of, written_of
from tests.unit.gateway.protocols.smart.hospital import EC, RSA, hospital

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)]

BASE = "https://north.example/fhir"
EXPORT = f"{BASE}/Group/ward/$export"
ADA, BEN, STRANGER = (bytes([number]) * 16 for number in (1, 2, 3))
KICK_OFF = {"Accept": "application/fhir+json", "Prefer": "respond-async"}
POLL_S = 0.02
LENIENT = {"Prefer": "respond-async, handling=lenient"}


def chart(patient):
    results = [
        {
            "resourceType": "Observation",
            "status": status,
            "code": {"text": "Sodium"},
            "subject": {"reference": "Patient/1"},
            "valueString": "Normal",
        }
        for status in ("final", "amended", "preliminary")
    ]
    resources = [{"resourceType": "Patient", "id": "1", "gender": "female", "birthDate": "1970"}, *results]
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"resource": one} for one in resources],
    }
    return chart_of(
        written_of(json.dumps(bundle).encode(), CLINIC, RECORDED_MS + patient[0]), patient=patient
    )


class BulkClient:
    """A backend service. `is_running` can hold an export back."""

    def __init__(self, north, http, is_running):
        self.north, self.http, self.is_running, self.token = north, http, is_running, ""

    async def authorize(self, key=EC, algorithm="ES384", claims=None, **changed):
        form = {"grant_type": "client_credentials", "scope": "system/*.read"}
        return await self.north.token(
            **form | self.north.assertion("warehouse", key, algorithm, **claims or {}) | changed
        )

    async def send(self, method, url, status, headers=None, **options):
        assert url.startswith(BASE)
        headers = {"Authorization": f"Bearer {self.token}", **(headers or {})}
        headers = {name: value for name, value in headers.items() if value}
        response = await self.http.request(
            method, f"/fhir{url.removeprefix(BASE)}", headers=headers, **options
        )
        assert status in (None, response.status), await response.text()
        await response.read()
        return response

    async def start(self, query="", headers=KICK_OFF):
        return (await self.send("GET", EXPORT + query, 202, headers)).headers["Content-Location"]

    async def complete(self, location):
        headers = {"Accept": "application/json"}
        while (response := await self.send("GET", location, None, headers)).status == 202:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        assert response.status == 200
        return response

    async def resources(self, files):
        found = []
        for file in files:
            response = await self.send("GET", file["url"], 200, {"Accept": "application/fhir+ndjson"})
            lines = [json.loads(one) for one in (await response.text()).splitlines()]
            assert response.content_type == "application/fhir+ndjson"
            assert [one["resourceType"] for one in lines] == [file["type"]] * file["count"]
            found += lines
        return found

    async def export(self, query="", headers=KICK_OFF, part="output"):
        manifest = await (await self.complete(await self.start(query, headers))).json()
        return await self.resources(manifest[part])


@asynccontextmanager
async def warehouse(database):
    charts, is_running = FakeCharts([chart(ADA), chart(BEN)]), asyncio.Event()
    open_many = charts.open_many

    async def open_when_running(asker, patients):
        await is_running.wait()
        return await open_many(asker, patients)

    charts.open_many = open_when_running
    is_running.set()
    async with hospital(database) as north:
        owner = (await staff(north.care.north, "ada")).identity.hex()
        keys = {"keys": [one.as_dict(private=False) for one in (EC, RSA)]}
        north.clients.add(Client("warehouse", "Warehouse", answers=owner, jwks=keys, scope="system/*.rs"))
        bulk = BulkOperations(
            Hospital(database, {CLINIC: "North"}), charts, CLINIC, lambda: RECORDED_MS + 1_000
        )
        members = [{"entity": {"reference": f"Patient/{one.hex()}"}} for one in (ADA, BEN)]
        bulk.lists.save("Group", "ward", {"resourceType": "Group", "member": members})
        routes = routes_of(north.smart.askers, charts, None, bulk.routes(north.smart.askers, charts))
        async with TestClient(TestServer(application(routes, base=BASE))) as http:
            client = BulkClient(north, http, is_running)
            client.token = (await client.authorize())[1]["access_token"]
            yield client
        await bulk.exports.close()


@pytest.fixture
async def client(database):
    async with warehouse(database) as found:
        yield found


def of_type(resources, kind):
    return [one for one in resources if one["resourceType"] == kind]


async def test_backend_services_authorization_accepts_only_valid_assertions(client):
    for key, algorithm in ((EC, "ES384"), (RSA, "RS384")):
        status, token = await client.authorize(key, algorithm)
        assert (status, token["token_type"].lower(), token["expires_in"]) == (200, "bearer", 300)
        assert token["access_token"]
        assert token["scope"]
    for wrong in (
        {"grant_type": "unknown"},
        {"client_assertion_type": "unknown"},
        {"claims": {"iss": "unknown"}},
    ):
        status, error = await client.authorize(**wrong)
        assert (status in (400, 401), "error" in error, "access_token" in error) == (True, True, False)


async def test_the_capability_statement_declares_the_export(client):
    statement = await (await client.send("GET", f"{BASE}/metadata", 200)).json()
    assert "http://hl7.org/fhir/uv/bulkdata/CapabilityStatement/bulk-data" in statement["instantiates"]
    (group,) = [one for one in statement["rest"][0]["resource"] if one["type"] == "Group"]
    definition = "http://hl7.org/fhir/uv/bulkdata/OperationDefinition/group-export"
    assert {"name": "export", "definition": definition} in group["operation"]


@pytest.mark.extended
async def test_export_status_manifest_and_files_follow_the_specification(client, fhir_validator):
    client.is_running.clear()
    location = await client.start()
    waiting = await client.send("GET", location, 202)
    assert int(waiting.headers["Retry-After"]) > 0
    assert 0 < len(waiting.headers["X-Progress"]) < 100
    client.is_running.set()
    response = await client.complete(location)
    manifest = await response.json(content_type="application/json")
    assert parsedate_to_datetime(response.headers["Expires"]).timestamp() * 1_000 > RECORDED_MS
    assert dates.parse(manifest["transactionTime"]).span_us()[0] == (RECORDED_MS + 1_000) * 1_000
    assert (manifest["request"], manifest["requiresAccessToken"], manifest["deleted"]) == (EXPORT, True, [])
    for url in (EXPORT, location, manifest["output"][0]["url"]):
        await client.send("GET", url, 401, {**KICK_OFF, "Authorization": ""})

    resources = await client.resources(manifest["output"])
    assert [one["id"] for one in of_type(resources, "Patient")] == [ADA.hex(), BEN.hex()]
    references = {f"{one['resourceType']}/{one['id']}" for one in resources}
    targets = {one["target"][0]["reference"] for one in of_type(resources, "Provenance")}
    assert targets == {one for one in references if one.startswith(("Patient/", "Observation/"))}
    assert {one["agent"][0]["who"]["reference"] for one in of_type(resources, "Provenance")} <= references
    assert {one["subject"]["reference"] for one in of_type(resources, "Observation")} <= references
    samples = {one["resourceType"]: one for one in (*resources, *await client.resources(manifest["error"]))}
    assert sorted(samples) == ["Observation", "OperationOutcome", "Organization", "Patient", "Provenance"]
    for sample in samples.values():
        assert await fhir_validator.errors(sample) == []


async def test_every_ndjson_output_format_value_starts_an_export_that_can_be_cancelled(client):
    client.is_running.clear()
    for name in ("application/fhir+ndjson", "application/fhir%2Bndjson", "application/ndjson", "ndjson"):
        location = await client.start(f"?_outputFormat={name}&_since=2023-11-01T00:00:00-05:00")
        await client.send("DELETE", location, 202)
        assert (await (await client.send("GET", location, 404)).json())["resourceType"] == "OperationOutcome"


async def test_parameters_select_types_resources_and_elements(client):
    for query in ("?_type=Patient,Observation", "?_type=Patient&_type=Observation"):
        assert {one["resourceType"] for one in await client.export(query)} == {"Patient", "Observation"}
    assert len(await client.export("?_type=Provenance")) == 8
    for filters in (
        "Observation%3Fstatus%3Dfinal,amended",
        "Observation%3Fstatus%3Dfinal,Observation%3Fstatus%3Damended",
        "Observation%3Fstatus%3Dfinal&_typeFilter=Observation%3Fstatus%3Damended",
    ):
        found = await client.export(f"?_typeFilter={filters}")
        assert [one["status"] for one in of_type(found, "Observation")] == ["final", "amended"] * 2
        assert (len(of_type(found, "Patient")), len(of_type(found, "Provenance"))) == (2, 6)
    found = await client.export("?_type=Patient,Observation&_elements=Patient.gender,subject")
    assert {frozenset(one.keys() - {"resourceType", "id", "meta"}) for one in found} == {
        frozenset({"gender"}),
        frozenset({"status", "code", "subject"}),
    }
    assert {one["meta"]["tag"][0]["code"] for one in found} == {"SUBSETTED"}


async def test_a_post_export_selects_patients_and_supports_incremental_since(client):
    body = {
        "resourceType": "Parameters",
        "parameter": [{"name": "patient", "valueReference": {"reference": f"Patient/{BEN.hex()}"}}],
    }
    response = await client.send("POST", EXPORT, 202, KICK_OFF, json=body)
    manifest = await (await client.complete(response.headers["Content-Location"])).json()
    assert [one["id"] for one in of_type(await client.resources(manifest["output"]), "Patient")] == [
        BEN.hex()
    ]
    body["parameter"].append({"name": "_since", "valueInstant": manifest["transactionTime"]})
    response = await client.send("POST", EXPORT, 202, KICK_OFF, json=body)
    assert (await (await client.complete(response.headers["Content-Location"])).json())["output"] == []


async def test_a_non_member_or_an_out_of_scope_type_produces_a_warning(client):
    query = f"?patient={STRANGER.hex()},{BEN.hex()}"
    assert [one["id"] for one in of_type(await client.export(query), "Patient")] == [BEN.hex()]
    assert STRANGER.hex() in json.dumps(await client.export(query, part="error"))
    assert await client.export(f"?patient={STRANGER.hex()}") == []
    strict = await client.send("GET", EXPORT + query, 400, {"Prefer": "respond-async, handling=strict"})
    assert STRANGER.hex() in await strict.text()

    client.token = (await client.authorize(scope="system/Group.rs system/Patient.rs"))[1]["access_token"]
    notes = json.dumps(await client.export("?_type=Patient,Observation", part="error"))
    assert ("_type: Observation is outside" in notes, "_type: Patient" in notes) == (True, False)


async def test_unsupported_export_parameters_are_named_in_the_error(client):
    for query, named, may_be_ignored in (
        ("_until=2024-01-01", "_until", True),
        ("_type=Patient,Patients", "Patients", True),
        ("_elements=Patient.name.family", "Patient.name.family", True),
        ("includeAssociatedData=LatestProvenanceResources", "includeAssociatedData", True),
        ("_type=", "_type", False),
        ("_since=lately", "_since", False),
        ("_outputFormat=text/csv", "_outputFormat", False),
        ("_typeFilter=Observation%3Fcolour%3Dred", "colour", False),
        ("_typeFilter=Observation%3F_sort%3Ddate", "_sort", False),
        ("_typeFilter=status%3Dfinal", "_typeFilter", False),
    ):
        for headers in (KICK_OFF,) if may_be_ignored else (KICK_OFF, LENIENT):
            response = await client.send(
                "GET", f"{EXPORT}?{query}", 406 if "Format" in query else 400, headers
            )
            assert named in (await response.json())["issue"][0]["details"]["text"]
        if may_be_ignored:
            assert named in json.dumps(await client.export(f"?{query}", LENIENT, "error"))
    assert "respond-async" in await (await client.send("GET", EXPORT, 400)).text()
    for url in (f"{BASE}/$export", f"{BASE}/Patient/$export", f"{BASE}/Group/unknown/$export"):
        assert (await (await client.send("GET", url, 404, KICK_OFF)).json())[
            "resourceType"
        ] == "OperationOutcome"
