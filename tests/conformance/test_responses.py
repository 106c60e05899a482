"""HAPI's validator finds no error in any kind of response that the endpoint produces, in JSON or XML."""

import asyncio
import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from yarl import URL

from consilium.client.operations.charts import access
from consilium.client.operations.consent import consent
from consilium.client.operations.network import credentials
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.memory.network import later, staff
from tests.conformance.gateway import TOKEN, flag
from tests.unit.gateway.protocols.consent.routes_fixtures import proposal
from tests.unit.gateway.protocols.subscriptions.desk import desk
from tests.unit.gateway.protocols.writes.desk import entry, person

pytestmark = pytest.mark.extended

XML = "application/fhir+xml"
EXPORT_TIMEOUT_S = 60


class Responses:
    """Sends requests, and collects the validator's errors so that one run shows all of them."""

    def __init__(self, gateway, validator):
        self.gateway, self.validator, self.errors = gateway, validator, []

    async def check(self, label, body):
        self.errors += [f"{label}: {error[:400]}" for error in await self.validator.errors(body)]

    def assert_valid(self):
        assert not self.errors, "\n".join(self.errors)

    async def send(self, method, path, body=None, status=200, **headers):
        raw = await self.gateway.send(method, path, body, status, **headers)
        await self.check(f"{method} {path}", raw)
        return raw

    async def get(self, path, status=200, **headers):
        """Validate a response in both formats, and return the JSON."""
        await self.send("GET", path, None, status, Accept=XML, **headers)
        return json.loads(await self.send("GET", path, None, status, **headers))


@pytest.fixture
async def responses(gateway, fhir_validator):
    return Responses(gateway, fhir_validator)


def bundle(kind, *entries):
    return {"resourceType": "Bundle", "type": kind, "entry": list(entries)}


def next_page(gateway, page):
    (url,) = (one["url"] for one in page["link"] if one["relation"] == "next")
    return url.removeprefix(f"{gateway.url}/")


async def test_the_capability_statement_is_valid_fhir(responses):
    await responses.get("metadata")
    responses.assert_valid()


async def test_write_read_and_search_responses_are_valid_fhir(gateway, responses):
    who = gateway.patient
    await responses.send("PUT", "Flag/a", flag(who, id="a"), 201)
    await responses.send(
        "PUT", "Flag/a", flag(who, id="a", status="inactive"), Prefer="return=OperationOutcome"
    )
    await responses.send("POST", "Flag", flag(who), 201, Accept=XML)
    for prefer in ("minimal", "representation", "OperationOutcome"):
        entries = [entry("POST", "Flag", flag(who)), entry("DELETE", "Flag/absent")]
        await responses.send("POST", "", bundle("transaction", *entries), Prefer=f"return={prefer}")
        invalid = entry("POST", "Flag", flag(who, status=1))
        await responses.send(
            "POST", "", bundle("batch", *entries, invalid), Prefer=f"return={prefer}", Accept=XML
        )
    for path in (
        "Flag/a",
        "Flag/a/_history/1",
        "Flag/a/$anchor",
        f"Patient/{who}",
        f"Patient/{who}/_history",
        f"Patient/{who}/$everything",
        f"Patient/{who}/Flag?_include=Flag:patient",
        f"Practitioner/{gateway.tokens[TOKEN].session.identity.hex()}",
        f"Condition?patient={who}",
        f"Flag?patient={who}&_summary=count",
        f"Flag?patient={who}&_summary=true",
        f"Flag?patient={who}&_elements=period",
        "Flag/a?_summary=true",
        f"Patient/{who}/$summary",
        f"DocumentReference/$docref?patient={who}",
        f"Flag?patient={who}&_revinclude=Provenance:target&_include:iterate=Provenance:agent",
        "Flag/a/_history?_count=1",
        "Flag/a/_history?_since=9000",
    ):
        await responses.get(path)
    await responses.get(f"Flag?patient={who}&colour=red", Prefer="handling=lenient")
    for path in (f"Flag?patient={who}&_count=2", f"Patient/{who}/$everything?_count=2"):
        await responses.get(next_page(gateway, await responses.get(path)))
    gateway.tokens["tags"] = replace(gateway.tokens[TOKEN], outcome_as_tag=True)
    await responses.get(f"Condition?patient={who}", Authorization="Bearer tags")
    await responses.send("DELETE", "Flag/a", Prefer="return=OperationOutcome")
    await responses.get("Flag/a/_history")
    await responses.get("Flag/a", 410)
    await responses.send("POST", "Flag/$validate", flag(who))
    await responses.send("POST", "Flag/$validate", flag(who, status=1), Accept=XML)
    match = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": person("a", "1")}]}
    await responses.send("POST", "Patient/$match", match)
    responses.assert_valid()


async def test_derived_resource_patch_and_conflict_responses_are_valid_fhir(gateway, responses):
    who = gateway.patient
    await gateway.send("PUT", "Flag/a", flag(who, id="a"), 201)
    await gateway.record()
    await gateway.get(f"Patient/{who}")
    found = await responses.get("Provenance?target:Flag._id:missing=false")
    provenance = found["entry"][0]["resource"]
    for path in (
        f"Provenance/{provenance['id']}",
        f"Provenance/{provenance['id']}/_history",
        f"Binary/{provenance['id'].removeprefix('ledger-')}?_format=json",
        f"DocumentReference/summary-{who}",
        f"Flag?patient={who}&_summary=text",
        f"Flag?patient={who}&_summary=data&_total=none",
    ):
        await responses.get(path)
    change = [{"op": "replace", "path": "/status", "value": "inactive"}]
    await responses.send("PATCH", "Flag/a", change, Content_Type="application/json-patch+json")
    await responses.send("PUT", "Flag/a", flag(who, id="a"), 412, If_Match='W/"1"')
    responses.assert_valid()


async def test_error_responses_are_valid_fhir(gateway, responses):
    who = gateway.patient
    gateway.tokens["narrow"] = replace(gateway.tokens[TOKEN], scopes=scopes.read("user/Flag.rs"))
    await responses.get("Flag", 401, Authorization="")
    await responses.get("Condition", 403, Authorization="Bearer narrow")
    await responses.get(f"Patient/{'0' * 32}", 403)
    await responses.get("Flag/absent", 404)
    await responses.get("nothing", 404)
    await responses.get(f"Flag?patient={who}&colour=red", 400)
    await responses.send("GET", "metadata?_format=ttl", None, 406)
    await responses.send("PUT", "metadata", None, 405)
    await responses.send("POST", "Flag", b"a", 415, Content_Type="text/plain")
    await responses.send("POST", "Flag", b"{", 400)
    await responses.send("POST", "Flag", flag(who, status=1, colour="red"), 422)
    responses.assert_valid()


async def test_list_and_export_responses_are_valid_fhir(gateway, responses):
    who = gateway.patient
    await gateway.send("POST", "Flag", flag(who), 201)
    await gateway.record()
    member = {"entity": {"reference": f"Patient/{who}"}}
    group = {"resourceType": "Group", "id": "ward", "type": "person", "actual": True, "member": [member]}
    await responses.send("PUT", "Group/ward", group, 201)
    for path in ("Group/ward", "$lists", "Group/ward/$members", "Group/ward/$everything"):
        await responses.get(path)
    headers = {"Authorization": f"Bearer {TOKEN}", "Prefer": "respond-async"}
    async with gateway.http.get("/fhir/Group/ward/$export", headers=headers) as accepted:
        assert accepted.status == 202
        status = URL(accepted.headers["Content-Location"]).path
    async with asyncio.timeout(EXPORT_TIMEOUT_S):
        while (done := await gateway.http.get(status, headers=headers)).status == 202:
            done.release()
            await asyncio.sleep(0.01)
    manifest = await done.json()
    assert {"Flag", "Patient"} <= {file["type"] for file in manifest["output"]}
    for file in (*manifest["output"], *manifest["error"], *manifest.get("deleted", ())):
        path = file["url"].removeprefix(f"{gateway.url}/")
        for line in (await gateway.send("GET", path)).splitlines():
            await responses.check(file["type"], line)
    responses.assert_valid()


async def test_consents_and_audit_events_are_valid_fhir(gateway, responses):
    who, care = gateway.patient, gateway.care
    gateway.tokens["petra"] = FhirRequester(care.patient)
    notes = await care.import_notes(1)
    await access.request(care.south, "TREAT", record_ids=notes.records)
    await consent.grant(
        care.patient,
        care.north.identity,
        ["TREAT"],
        not_after_ms=later(care),
        compartments=consent.EVERYTHING,
    )
    await care.tick()
    await access.request(care.north, "TREAT", record_ids=notes.records)
    proposed = json.loads(await responses.send("POST", "Consent", proposal(SimpleNamespace(care=care)), 201))
    await responses.get(f"Consent/{proposed['id']}")
    consents = await responses.get(f"Consent?patient={who}", Authorization="Bearer petra")
    events = await responses.get(f"AuditEvent?patient={who}", Authorization="Bearer petra")
    assert consents["total"] >= 1
    assert events["total"] >= 2
    sam = await staff(care.north, "sam")
    await credentials.issue(care.west, sam.identity, "licence", later(care), holder=sam)
    await care.tick()
    second = {"reference": f"Practitioner/{sam.identity.hex()}"}
    given = [{"name": "reason", "valueCode": "danger-to-life"}, {"name": "second", "valueReference": second}]
    await responses.send(
        "POST", f"Patient/{who}/$break-the-glass", {"resourceType": "Parameters", "parameter": given}
    )
    responses.assert_valid()


async def test_subscriptions_and_notifications_are_valid_fhir(database, monkeypatch, fhir_validator):
    responses = Responses(None, fhir_validator)
    async with desk(database, monkeypatch) as one:
        for number, content in enumerate(("empty", "id-only", "full-resource")):
            created = await one.subscribe(content=content)
            await responses.check("handshake", (await one.hook.next("handshake"))["bundle"])
            await responses.check("Subscription", await one.until(created, "active"))
            await one.happens(one.record(number))
            await responses.check(content, (await one.hook.next())["bundle"])
            path = f"Subscription/{created['id']}"
            for query in (
                "Subscription",
                f"{path}/$status",
                f"{path}/$events",
                f"{path}/$get-ws-binding-token",
            ):
                await responses.check(query, await one.endpoint.get(query))
            await one.endpoint.ask("DELETE", path)
    responses.assert_valid()
