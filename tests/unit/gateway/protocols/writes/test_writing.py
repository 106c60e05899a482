"""Writing over HTTP: the responses, and what bad input gets. The queue is the real one, and nothing records."""

from __future__ import annotations

import json
from contextvars import ContextVar
from dataclasses import replace
from typing import Any

import pytest

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.writes import incoming
from consilium.gateway.shared.charts.assembly import ORIGIN, ChartRecord
from consilium.gateway.shared.core import request_facts
from consilium.ledger.errors import Refused
from tests.support.tables import for_each
from tests.unit.gateway.endpoints import FakeCharts, chart_of
from tests.unit.gateway.protocols.writes.desk import FHIR, PATCH, Desk, open_desk

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.fixture
async def desk(tmp_path):
    async with open_desk(tmp_path, lambda patient: FakeCharts([chart_of(patient=patient)])) as one:
        yield one


async def test_a_created_resource_is_readable_immediately(desk: Desk) -> None:
    headers, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    place = headers["Location"].removesuffix("/_history/1")
    assert headers["ETag"] == 'W/"1"'
    assert place == f"{desk.endpoint.url}/Observation/{made['id']}"
    assert await desk.endpoint.get(f"Observation/{made['id']}") == made
    told = await desk.endpoint.get(f"Observation/{made['id']}/$anchor")
    assert told["parameter"][0] == {"name": "standing", "valueCode": "pending"}
    assert {"name": "durable", "valueBoolean": False} in told["parameter"]


async def test_the_audit_feed_learns_the_patient_of_each_write_and_read(desk, monkeypatch):
    facts = request_facts.RequestFacts()
    monkeypatch.setattr(request_facts, "_current_facts", ContextVar("facts", default=facts))
    _, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    assert facts.patients == {desk.patient}
    record = ChartRecord(b"R" * 16, b"H" * 16, 1, json.dumps(desk.pulse(70)).encode(), "Observation")
    chart = desk.endpoint.charts.by_patient[desk.patient] = chart_of([record], patient=desk.patient)
    stored = next(one for one in chart if one.type == "Observation")
    await desk.endpoint.get(f"Patient/{desk.who}")
    for path in (
        f"Observation/{made['id']}",
        f"{stored.type}/{stored.id}",
        f"{stored.type}/{stored.id}/_history",
    ):
        facts.patients.clear()
        await desk.endpoint.get(path)
        assert facts.patients == {desk.patient}


async def test_repeating_a_create_request_creates_no_duplicate(desk: Desk) -> None:
    first, _ = await desk.send("POST", "Observation", desk.pulse(), 201)
    again, _ = await desk.send("POST", "Observation", desk.pulse(), 201)
    assert again["Location"] == first["Location"]


async def test_an_update_needs_the_newest_version(desk: Desk) -> None:
    _, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    place, changed = f"Observation/{made['id']}", desk.pulse(62, id=made["id"])
    headers, found = await desk.send("PUT", place, changed, 200, {"If-Match": 'W/"1"'})
    assert (headers["ETag"], found["valueInteger"]) == ('W/"2"', 62)
    _, told = await desk.send("PUT", place, desk.pulse(63, id=made["id"]), 412, {"If-Match": 'W/"1"'})
    assert told["issue"][0]["code"] == "conflict"
    headers, _ = await desk.send("PUT", place, changed, 200)
    assert headers["ETag"] == 'W/"2"', "the same content is no new version"
    await desk.send("PUT", "Observation/unheard-of", desk.pulse(id="unheard-of"), 412, {"If-Match": 'W/"1"'})
    await desk.send("PUT", place, desk.pulse(id="another"), 400)


async def test_writing_a_resource_back_does_not_duplicate_its_origin_extension(desk: Desk) -> None:
    _, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    for value in (62, 63):
        _, made = await desk.send("PUT", f"Observation/{made['id']}", made | {"valueInteger": value}, 200)
    assert [one["url"] for one in made["meta"]["extension"]] == [ORIGIN]


async def test_a_patch_is_a_new_version(desk: Desk) -> None:
    _, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    place, steps = f"Observation/{made['id']}", [{"op": "replace", "path": "/valueInteger", "value": 70}]
    _, found = await desk.send("PATCH", place, steps, 200, PATCH)
    assert found["valueInteger"] == 70
    for wrong, status in (
        ([{"op": "test", "path": "/valueInteger", "value": 1}], 422),
        ([{"op": "remove", "path": "/nowhere"}], 422),
        ([{"op": "replace", "path": "/status", "value": "odd"}], 422),
        ([{"op": "copy", "from": "/code", "path": f"/n{one}"} for one in range(9)], 400),
        ({"op": "remove"}, 400),
        ([{"op": "replace", "path": "", "value": 7}], 422),
        ([{"op": "replace", "path": "/resourceType", "value": "Basic"}], 422),
    ):
        await desk.send("PATCH", place, wrong, status, PATCH)
    await desk.send("PATCH", place, steps, 415, {"Content-Type": "text/plain"})
    _, found = await desk.send("PATCH", place, {"valueInteger": None, "valueString": "fast"}, 200)
    assert "valueInteger" not in found
    assert (found["valueString"], found["code"]) == ("fast", made["code"])
    await desk.send("PATCH", place, {"resourceType": "Parameters", "parameter": []}, 400)


async def test_adding_a_security_label_to_an_imported_resource_creates_a_new_version(desk: Desk) -> None:
    _, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    origin = next(one for one in made["meta"]["extension"] if one["url"] == ORIGIN)
    institution = bytes.fromhex(origin["extension"][0]["valueIdentifier"]["value"])
    imported = json.dumps(
        desk.pulse(subject={"reference": "urn:uuid:00000000-0000-4000-8000-000000000001"})
    ).encode()
    records = [ChartRecord(b"R" * 16, institution, 1, imported, "Observation")]
    desk.endpoint.charts.by_patient[desk.patient] = chart_of(records, patient=desk.patient)
    await desk.endpoint.get(f"Patient/{desk.who}")
    security = [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}]
    for identifier in (made["id"], (b"R" * 16).hex()):
        for _ in range(2):  # A repeated patch changes nothing.
            _, found = await desk.send(
                "PATCH", f"Observation/{identifier}", {"meta": {"security": security}}, 200
            )
            assert (found["meta"]["versionId"], found["meta"]["security"]) == ("2", security)


@pytest.mark.parametrize(
    ("wish", "kind"),
    [("minimal", None), ("representation", "Observation"), ("OperationOutcome", "OperationOutcome")],
)
async def test_the_response_follows_the_prefer_header(desk: Desk, wish: str, kind: str | None) -> None:
    _, told = await desk.send("POST", "Observation", desk.pulse(), 201, {"Prefer": f"return={wish}"})
    assert (told and told["resourceType"]) == kind


async def test_a_transaction_bundle_is_atomic(desk: Desk) -> None:
    report = {
        "resourceType": "DiagnosticReport",
        "status": "final",
        "code": {"text": "Pulse"},
        "subject": {"reference": f"Patient/{desk.who}"},
        "result": [{"reference": "urn:uuid:0d4b8d2c-1111-4222-8333-444455556666"}],
    }
    pulse = {"fullUrl": "urn:uuid:0d4b8d2c-1111-4222-8333-444455556666", "resource": desk.pulse()}
    entries = [
        {**pulse, "request": {"method": "POST", "url": "Observation"}},
        {"resource": report, "request": {"method": "POST", "url": "DiagnosticReport"}},
    ]
    bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
    _, told = await desk.send("POST", "", bundle, 200)
    assert [one["response"]["status"] for one in told["entry"]] == ["201 Created"] * 2
    for one in told["entry"]:
        await desk.endpoint.get(one["response"]["location"].partition("/_history")[0])
    pulse["resource"] = desk.pulse(status="odd")
    entries[0] = {**pulse, "request": {"method": "POST", "url": "Observation"}}
    _, told = await desk.send("POST", "", bundle, 422)
    assert told["issue"][0]["expression"] == ["Bundle.entry[0].resource.status"]


async def test_each_entry_of_a_batch_gets_its_own_response(desk: Desk) -> None:
    request = {"method": "POST", "url": "Observation"}
    good, bad = ({"resource": desk.pulse(status=one), "request": request} for one in ("final", "odd"))
    read = {"request": {"method": "GET", "url": "Observation"}}
    bundle = {"resourceType": "Bundle", "type": "batch", "entry": [good, bad, read]}
    _, told = await desk.send("POST", "", bundle, 200)
    assert [one["response"]["status"][:3] for one in told["entry"]] == ["201", "422", "400"]


@pytest.mark.parametrize("kind", ["batch", "transaction"])
async def test_a_malformed_bundle_entry_is_refused(desk: Desk, kind: str) -> None:
    asked = {"method": "POST", "url": "Observation"}
    odd: list[Any] = [
        None,
        7,
        [],
        {"resource": desk.pulse()},
        {"request": asked},
        {"request": asked, "resource": {}},
        {"request": {"method": "POST", "url": None}, "resource": desk.pulse()},
        *(
            {"request": {"method": "DELETE", "url": "Observation/1"}, "resource": value}
            for value in ([], "", 7)
        ),
    ]
    for method in (None, "DELETE", ["POST"], {"POST": 1}):
        odd.append({"request": {"method": method, "url": "Observation/1"}, "resource": desk.pulse()})
    for one in odd:
        bundle = {"resourceType": "Bundle", "type": kind, "entry": [one]}
        answer, raw = await desk.endpoint.ask("POST", "", FHIR, json.dumps(bundle).encode())
        told = json.loads(raw)
        status = answer.status if answer.status != 200 else int(told["entry"][0]["response"]["status"][:3])
        assert 400 <= status < 500, (one, raw)


async def test_if_match_in_a_bundle_entry_is_checked_like_the_header(desk: Desk) -> None:
    _, made = await desk.send("POST", "Observation", desk.pulse(), 201)
    place, changed = f"Observation/{made['id']}", desk.pulse(62, id=made["id"])
    entries = [
        {"resource": changed, "request": {"method": "PUT", "url": place, "ifMatch": version}}
        for version in ('W/"2"', "", 1, '"' + 65 * "1" + '"', ' W/"1" ')
    ]
    for entry, status in zip(entries, ("412", "400", "400", "400", "200"), strict=True):
        bundle = {"resourceType": "Bundle", "type": "batch", "entry": [entry]}
        _, told = await desk.send("POST", "", bundle, 200)
        assert told["entry"][0]["response"]["status"][:3] == status


@for_each(
    ("body", "status", "told"),
    [
        (b"{", 400, "bundle.not_json"),
        (b'{"resourceType": "Observation", "status": "a", "status": "b"}', 400, "bundle.duplicate_key"),
        (b'{"resourceType": "Observation", "valueQuantity": {"value": NaN}}', 400, "bundle.not_json"),
        (b'{"a":' * 70 + b"1" + b"}" * 70, 400, "bundle.too_deep"),
        (b"\xff{}", 400, "bundle.not_utf8"),
        (b"[]", 400, "gateway.bad_request"),
        (b'{"resourceType": "Condition"}', 400, "gateway.bad_request"),
        (
            b'{"resourceType": "Observation", "status": "final", "code": {"text": "a"}}',
            422,
            "bundle.no_patient",
        ),
    ],
)
async def test_invalid_input_is_refused_with_its_error_code(
    desk: Desk, body: bytes, status: int, told: str
) -> None:
    _, outcome = await desk.send("POST", "Observation", body, status)
    assert outcome["issue"][0]["details"]["coding"][0]["code"] == told


async def test_a_validation_error_gives_the_element_path_but_not_the_value(desk: Desk) -> None:
    secret = "Mrs Smith"
    for wrong in ({"status": secret}, {"effectiveDateTime": secret}, {secret: 1}, {"valueInteger": secret}):
        _, told = await desk.send("POST", "Observation", desk.pulse(**{"valueInteger": 1} | wrong), 422)
        assert told["issue"][0]["expression"][0].startswith("Observation")
        assert secret not in told["issue"][0]["details"]["text"]


async def test_an_oversized_body_is_refused(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(incoming, "BODY_BYTES_MAX", 1_000)
    note = desk.pulse(note=[{"text": "x" * 2_000}])
    _, told = await desk.send("POST", "Observation", note, 413)
    assert told["issue"][0]["code"] == "too-long"


async def test_a_full_disk_returns_status_507(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    async def take(_: Any) -> None:
        raise Refused("receiving.full", "no room")

    monkeypatch.setattr(desk.road, "take", take)
    _, told = await desk.send("POST", "Observation", desk.pulse(), 507)
    assert told["issue"][0]["details"]["coding"][0]["code"] == "receiving.full"


async def test_writes_are_limited_to_the_tokens_scopes_and_patient(desk: Desk) -> None:
    asker = desk.endpoint.askers.one
    desk.endpoint.askers.one = replace(asker, scopes=scopes.read("user/Observation.rs"))
    await desk.send("POST", "Observation", desk.pulse(), 403)
    desk.endpoint.askers.one = replace(asker, patient=b"another patient.")
    await desk.send("POST", "Observation", desk.pulse(), 403)
    desk.endpoint.askers.one = replace(asker, patient=bytes.fromhex(desk.who))
    await desk.send("POST", "Observation", desk.pulse(), 201)


async def test_only_the_authoring_institution_can_correct_a_resource(desk: Desk) -> None:
    theirs = desk.pulse(identifier=[{"system": "urn:lab", "value": "7"}])
    chart = chart_of(
        [ChartRecord(b"R" * 16, b"H" * 16, 1, json.dumps(theirs).encode(), "Observation")],
        patient=desk.patient,
    )
    desk.endpoint.charts.by_patient[desk.patient] = chart
    await desk.endpoint.get(f"Patient/{desk.who}")
    place = f"Observation/{(b'R' * 16).hex()}"
    _, told = await desk.send("PUT", place, desk.pulse(62, id=place.partition("/")[2]), 403)
    assert told["issue"][0]["details"]["coding"][0]["code"] == "corrections.not_yours"
    wish = {"If-None-Exist": "identifier=urn:lab|7"}
    _, found = await desk.send("POST", "Observation", theirs, 200, wish)
    assert found["id"] == place.partition("/")[2]
    await desk.send("POST", "Observation", theirs, 400, {"If-None-Exist": "colour=red"})
    entry = {
        "resource": theirs,
        "request": {"method": "POST", "url": "Observation", "ifNoneExist": "identifier=urn:lab|7"},
    }
    _, told = await desk.send(
        "POST", "", {"resourceType": "Bundle", "type": "transaction", "entry": [entry]}, 200
    )
    assert told["entry"][0]["response"]["status"] == "200 OK"
    assert told["entry"][0]["response"]["location"].startswith(place)


async def test_an_app_cannot_edit_a_hidden_resource_into_its_scope(desk: Desk) -> None:
    _, hidden = await desk.send(
        "POST", "Observation", desk.pulse(category=[{"coding": [{"code": "survey"}]}]), 201
    )
    desk.log_in("app", "user/Observation.u user/Observation.rs?category=laboratory")
    path, laboratory = f"Observation/{hidden['id']}", [{"coding": [{"code": "laboratory"}]}]
    patch_type = {"Content-Type": "application/json-patch+json"}
    await desk.send(
        "PATCH", path, [{"op": "replace", "path": "/category", "value": laboratory}], 403, patch_type
    )
    await desk.send("PUT", path, {**hidden, "category": laboratory}, 403)
    # Nor can it edit with one token, and read with another.
    requester = desk.endpoint.askers.one
    desk.endpoint.askers.one = replace(
        requester, scopes=scopes.read("user/Observation.u"), registered_scopes=requester.scopes
    )
    await desk.send("PUT", path, {**hidden, "category": laboratory}, 403)
    await desk.send(
        "PATCH", path, [{"op": "replace", "path": "/status", "value": "amended"}], 200, patch_type
    )
