"""Senders write with their own ids and identifiers. Each result is checked before and after it reaches the ledger."""

from __future__ import annotations

import asyncio
import base64
import json
import tracemalloc

import pytest

from consilium.formats.fhir import xml
from consilium.gateway.protocols.rest.responses import decode
from consilium.ingest.validation.sender_addresses import DELETED
from consilium.ingest.validation.structure import check_resource
from tests.unit.gateway.protocols.writes.desk import MRN, PATCH, entry, person, pulse
from tests.unit.gateway.protocols.writes.own_ids_fixtures import before_and_after, desk as desk

pytestmark = [pytest.mark.integration, pytest.mark.extended]

LAB = "urn:oid:2.999.7.9"
XML = {"Content-Type": "application/fhir+xml"}
URN = "urn:uuid:00000000-0000-4000-8000-00000000000"


def statuses(response):
    return [int(one["response"]["status"][:3]) for one in response["entry"]]


def numbered(value):
    return {"identifier": [{"system": LAB, "value": value}]}


def visit(own_id, subject, **more):
    kind = {"status": "finished", "class": {"code": "AMB"}}
    return {"resourceType": "Encounter", "id": own_id, **kind, "subject": {"reference": subject}, **more}


async def test_a_sender_writes_reads_and_searches_without_a_ledger_id(desk):
    result = pulse("Patient/p1", 63, id="o1", encounter={"reference": "Encounter/e1"})
    entries = [
        entry("PUT", "Observation/o1", result),
        entry("PUT", "Patient/p1", person("p1", "81221")),
        entry("PUT", "Encounter/e1", visit("e1", "Patient/p1")),
    ]
    response = await desk.bundle("transaction", *entries)
    assert statuses(response) == [201] * 3
    assert not check_resource(response).faults
    locations = [one["response"]["location"] for one in response["entry"]]
    assert locations == [f"{one['request']['url']}/_history/1" for one in entries]
    async for _ in before_and_after(desk):
        for location in locations:
            assert (await desk.endpoint.get(location))["id"] == location.split("/")[1]
        read = await desk.endpoint.get("Observation/o1")
        assert {name: read[name] for name in result} == result
        for search in (
            "Observation?patient=p1",
            "Observation?subject=Patient/p1&code=8867-4",
            "Observation?encounter=e1",
            "Observation?_id=o1&_elements=code",
            f"Observation?patient.identifier={MRN}|81221",
            "Patient/p1/Observation",
        ):
            assert [one["id"] for one in await desk.search(search)] == ["o1"], search
        assert [one["id"] for one in await desk.search(f"Patient?identifier={MRN}|81221")] == ["p1"]
        assert await desk.search(f"Patient?identifier={MRN}|5") == []
        assert {one["id"] for one in await desk.search("Patient/p1/$everything")} == {"p1", "e1", "o1"}
        again = await desk.bundle("transaction", *entries)
        assert statuses(again) == [200] * 3
        assert [one["response"]["location"] for one in again["entry"]] == locations
    await desk.put({**person("p1", "81221"), "gender": "female"}, 200)
    await desk.put({**result, "valueInteger": 64}, 200)
    async for _ in before_and_after(desk):
        assert (await desk.endpoint.get("Patient/p1/_history/2"))["gender"] == "female"
        assert len(await desk.search("Patient?_id=p1")) == 1
        history = (await desk.endpoint.get("Observation/o1/_history"))["entry"]
        assert [one["resource"]["valueInteger"] for one in history] == [64, 63]


async def test_two_senders_with_the_same_ids_do_not_collide(desk):
    for client, number, family in (("lab", "70001", "Udall"), ("ward", "70002", "Gale")):
        desk.log_in(client)
        await desk.put(person("1", number, family))
        await desk.put(person("both", "70003", "Dunmore"))
        await desk.put(pulse("Patient/1", 70, id="own"))
        await desk.put(visit("1", "Patient/both", type=[{"text": client}]))
        await desk.put(pulse("Patient/both", 60, id="1", encounter={"reference": "Encounter/1"}))
        await desk.record()
    await desk.put(pulse("Patient/both", 99, id="1", encounter={"reference": "Encounter/1"}), 200)
    async for _ in before_and_after(desk):
        for client, family, beats in (("lab", "Udall", 60), ("ward", "Gale", 99)):
            desk.log_in(client)
            assert (await desk.endpoint.get("Patient/1"))["name"][0]["family"] == family
            assert (await desk.endpoint.get("Encounter/1"))["type"] == [{"text": client}]
            assert [one["valueInteger"] for one in await desk.search("Observation?encounter=1")] == [beats]
            assert len(await desk.search("Observation?patient=both")) == 2
            assert len(await desk.search("Observation?patient=1")) == 1
            assert len(await desk.search("Patient/both/$everything")) == 5
    desk.log_in("reader")
    await desk.endpoint.get("Observation/1", 404)


async def test_conditional_writes_find_one_resource(desk):
    where = f"Observation?identifier={LAB}|o-1"
    await desk.send("PUT", f"Patient?identifier={MRN}|81221", person("p1", "81221"), 201)
    by_search, logical = f"Patient?identifier={MRN}|81221", {"identifier": {"system": MRN, "value": "81221"}}
    first = await desk.bundle("transaction", entry("PUT", where, pulse(by_search, 66, **numbered("o-1"))))
    place = first["entry"][0]["response"]["location"].removesuffix("/_history/1")
    version = 1
    async for _ in before_and_after(desk):
        second = await desk.bundle("batch", entry("PUT", where, pulse(logical, version, **numbered("o-1"))))
        assert statuses(second) == [200]
        assert second["entry"][0]["response"]["location"] == f"{place}/_history/{version + 1}"
        await desk.send("PATCH", where, {"status": "amended"}, 412, {"If-Match": f'W/"{version}"'})
        headers, patched = await desk.send("PATCH", where, {"status": "amended"}, 200)
        version += 2
        assert (headers["ETag"], patched["subject"]["reference"]) == (f'W/"{version}"', "Patient/p1")
        unless = {"If-None-Exist": where.partition("?")[2]}
        _, found = await desk.send("POST", "Observation", pulse("Patient/p1", 1), 200, unless)
        assert found["status"] == "amended"
        assert [f"Observation/{one['id']}" for one in await desk.search(where)] == [place]
        _, same = await desk.send("POST", "Patient", person("x", "81221"), 200, {"If-None-Exist": by_search})
        assert same["id"] == "p1"
    await desk.send("PUT", where, pulse(logical, id="another", **numbered("o-1")), 400)
    await desk.send("POST", "Observation", pulse(logical, 5, **numbered("o-2")), 201)
    for method in ("PUT", "PATCH", "DELETE"):
        body = {"PUT": pulse(logical), "PATCH": {"status": "final"}}.get(method)
        _, outcome = await desk.send(method, "Observation?patient=p1&code=8867-4", body, 412)
        assert outcome["issue"][0]["code"] == "multiple-matches"
        for query in ("", "?_count=1", "?identifier=", "?colour=red"):
            await desk.send(method, f"Observation{query}", body, 400)
    await desk.send("PATCH", f"Observation?identifier={LAB}|none", {"status": "final"}, 404)
    _, outcome = await desk.send("DELETE", f"Observation?identifier={LAB}|none", None, 200)
    assert outcome["issue"][0]["severity"] == "warning"
    await desk.send("DELETE", where, None, 204)
    async for _ in before_and_after(desk):
        await desk.endpoint.get(place, 410)
        assert [one["valueInteger"] for one in await desk.search("Observation?patient=p1")] == [5]
    for unknown in (
        "Patient/p2",
        f"Patient?identifier={MRN}|5",
        {"identifier": {"system": MRN, "value": "5"}},
    ):
        await desk.send("POST", "Observation", pulse(unknown), 422)


async def test_a_deduplicated_resource_stays_readable_under_the_id_returned_to_its_sender(desk):
    await desk.put(person("p1", "81221"))
    result = entry("POST", "Observation", pulse("Patient/p1", id="1"), f"{URN}1")
    await desk.bundle("transaction", result)
    await desk.record()
    desk.log_in("ward")
    await desk.put(person("p1", "81221"))
    place = (await desk.bundle("transaction", result))["entry"][0]["response"]["location"]
    await desk.record()
    found = await desk.endpoint.get(place)
    assert place == f"Observation/{found['id']}/_history/1"
    assert [one["id"] for one in await desk.search("Observation?patient=p1")] == [found["id"]]
    await desk.put({name: part for name, part in found.items() if name != "subject"}, 422)


async def test_an_out_of_order_update_does_not_replace_a_newer_version(desk):
    await desk.put(person("p1", "81221"))
    await desk.put(pulse("Patient/p1", 68, id="o1", issued="2026-03-10T09:00:00Z"))
    for late in ({"status": "preliminary"}, {"issued": "2026-03-10T08:00:00Z"}):
        await desk.put(pulse("Patient/p1", 40, id="o1", **late), 409)
    await desk.send(
        "PUT", "Observation/o1", pulse("Patient/p1", 40, id="o1", **late), 200, {"If-Match": 'W/"1"'}
    )


async def test_concurrent_conditional_writes_make_one_resource(desk):
    async def send(path, resource):
        answer, _ = await desk.endpoint.ask(
            "PUT", path, {"Content-Type": "application/json"}, json.dumps(resource)
        )
        return answer.status, answer.headers["ETag"]

    people = await asyncio.gather(*(send("Patient/p1", person("p1", "81221")) for _ in range(4)))
    assert sorted(people) == [(200, 'W/"1"')] * 3 + [(201, 'W/"1"')]
    where = f"Observation?identifier={LAB}|o-1"
    results = await asyncio.gather(
        *(send(where, pulse("Patient/p1", one, **numbered("o-1"))) for one in range(5))
    )
    assert sorted(results) == [*((200, f'W/"{one}"') for one in range(2, 6)), (201, 'W/"1"')]
    async for _ in before_and_after(desk):
        assert [one["meta"]["versionId"] for one in await desk.search(where)] == ["5"]


async def test_a_deleted_resource_is_gone_and_can_be_created_again(desk):
    await desk.put(person("p1", "81221"))
    await desk.put(pulse("Patient/p1", id="o1"))
    _, created = await desk.send("POST", "Observation", pulse("Patient/p1", 80), 201)
    await desk.send("DELETE", "Observation/o1", None, 412, {"If-Match": 'W/"2"'})
    for place in ("Observation/o1", f"Observation/{created['id']}"):
        headers, _ = await desk.send("DELETE", place, None, 204)
        assert headers["ETag"] == 'W/"2"'
    async for _ in before_and_after(desk):
        assert (await desk.endpoint.get("Observation/o1", 410))["issue"][0]["code"] == "deleted"
        await desk.endpoint.get("Observation/o1/_history/2", 410)
        assert (await desk.endpoint.get("Observation/o1/_history/1"))["valueInteger"] == 61
        history = await desk.endpoint.get("Observation/o1/_history")
        assert [(one["request"]["method"], "resource" in one) for one in history["entry"]] == [
            ("DELETE", False),
            ("POST", True),
        ]
        assert await desk.search("Observation?patient=p1") == []
        await desk.send("PATCH", "Observation/o1", {"status": "final"}, 410)
        for place in ("Observation/o1", "Observation/never"):
            await desk.send("DELETE", place, None, 204)
    await desk.send("DELETE", "Patient/p1", None, 405)
    assert (await desk.put(pulse("Patient/p1", id="o1")))["meta"]["versionId"] == "3"
    _, again = await desk.send("POST", "Observation", pulse("Patient/p1", 80), 201)
    await desk.send("DELETE", "Observation/o1", None, 204)
    await desk.put(pulse("Patient/p1", id="o1"))
    async for _ in before_and_after(desk):
        found = {one["id"]: one["meta"]["versionId"] for one in await desk.search("Observation?patient=p1")}
        assert found == {"o1": "5", again["id"]: "1"}
    await desk.put(pulse("Patient/p1", id="o1", meta={"tag": [DELETED]}), 422)


async def test_a_new_subject_moves_the_record_and_a_new_label_creates_a_version(desk):
    await desk.put(person("p1", "81221"))
    await desk.put(person("p2", "90210", "Gale", "1950-01-01"))
    _, created = await desk.send("POST", "Observation", pulse("Patient/p1", 88), 201)
    await desk.put(pulse("Patient/p1", 70, id="o1"))
    await desk.record()
    moved = await desk.put(pulse("Patient/p2", 88, id=created["id"]), 200)
    assert (moved["id"], moved["meta"]["versionId"]) == (created["id"], "2")
    steps = [
        {"op": "test", "path": "/subject/reference", "value": "Patient/p1"},
        {"op": "replace", "path": "/subject/reference", "value": "Patient/p2"},
    ]
    await desk.send("PATCH", "Observation/o1", steps, 200, PATCH)
    label = [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "V"}]
    await desk.put(pulse("Patient/p2", 70, id="o1", meta={"security": label}), 200)
    async for _ in before_and_after(desk):
        assert await desk.search("Observation?patient=p1") == []
        found = {one["id"]: one["meta"] for one in await desk.search("Observation?patient=p2")}
        assert {name: one["versionId"] for name, one in found.items()} == {created["id"]: "2", "o1": "3"}
        assert found["o1"]["security"] == label
        assert (await desk.endpoint.get(f"Observation/{created['id']}"))["subject"][
            "reference"
        ] == "Patient/p2"
    first = await desk.chart_id("Patient", "p1")
    desk.log_in("reader")
    await desk.endpoint.get(f"Patient/{first}")
    await desk.endpoint.get(f"Observation/{created['id']}", 410)


async def test_a_transaction_resolves_every_kind_of_reference_and_is_atomic(desk):
    await desk.put(person("p1", "81221"))
    await desk.put(visit("e1", "Patient/p1", **numbered("v-1")))
    await desk.put(pulse("Patient/p1", 1, id="old"))
    await desk.put(pulse("Patient/p1", 2, id="patched"))
    doctor = {"resourceType": "Practitioner", "id": "d1", "name": [{"text": "Lee"}]}
    links = {
        "encounter": {"reference": f"Encounter?identifier={LAB}|v-1"},
        "performer": [{"reference": "Practitioner/d1"}],
    }
    report = {
        "resourceType": "DiagnosticReport",
        "status": "final",
        "code": {"text": "Pulse"},
        "subject": {"reference": f"{URN}1"},
        "encounter": {"reference": "Encounter/e1"},
        "result": [{"reference": f"{URN}2"}, {"reference": "Observation/patched"}],
    }
    steps = json.dumps([{"op": "replace", "path": "/valueInteger", "value": 3}]).encode()
    patch = {
        "resourceType": "Binary",
        "contentType": PATCH["Content-Type"],
        "data": base64.b64encode(steps).decode(),
    }
    entries = [
        entry("POST", "DiagnosticReport", report, f"{URN}3"),
        entry("POST", "Patient", person("any", "81221"), f"{URN}1", ifNoneExist=f"identifier={MRN}|81221"),
        entry("PUT", "Observation/new", pulse(f"{URN}1", 4, id="new", **links), f"{URN}2"),
        entry("PUT", "Practitioner/d1", doctor),
        entry("PATCH", "Observation/patched", patch),
        entry("DELETE", "Observation/old"),
    ]
    for wrong, status in (
        (entry("PUT", "Encounter/e1", visit("e1", "Patient/p1"), ifMatch='W/"7"'), 412),
        (entry("PUT", "Observation/old", pulse("Patient/p1", id="old")), 400),
        (
            entry(
                "POST",
                "Observation",
                pulse("Patient/p1", encounter={"reference": "Encounter?identifier=x|y"}),
            ),
            422,
        ),
        (entry("POST", "Observation", pulse("Patient/p1", encounter={"reference": f"{URN}9"})), 422),
        (entry("POST", "Observation", pulse("Patient/nobody")), 422),
        (entry("GET", "Observation/old"), 400),
    ):
        outcome = await desk.bundle("transaction", *entries, wrong, status=status)
        assert outcome["issue"][0]["expression"][0].startswith("Bundle.entry["), outcome
        assert sorted(one["valueInteger"] for one in await desk.search("Observation?patient=p1")) == [1, 2]
    response = await desk.bundle("transaction", *entries, Prefer="return=representation")
    assert statuses(response) == [201, 200, 201, 201, 200, 204]
    assert response["entry"][4]["resource"]["valueInteger"] == 3
    async for _ in before_and_after(desk):
        (found,) = await desk.search("DiagnosticReport?patient=p1&encounter=e1")
        assert [one["reference"] for one in found["result"]] == ["Observation/new", "Observation/patched"]
        (new,) = await desk.search("Observation?patient=p1&performer=Practitioner/d1&encounter=e1")
        assert new["id"] == "new"
        assert sorted(one["valueInteger"] for one in await desk.search("Observation?patient=p1")) == [3, 4]
        again = await desk.bundle("transaction", *entries)
        assert again["entry"][0]["response"]["location"] == response["entry"][0]["response"]["location"]
    # A shared resource is copied to each chart that needs it, and can be updated alone.
    other = [entry("PUT", "Patient/p2", person("p2", "90210", "Gale")), entries[3]]
    assert statuses(await desk.bundle("transaction", *other)) == [201, 201]
    await desk.put({**doctor, "active": True}, 200)
    async for _ in before_and_after(desk):
        for patient in ("p1", "p2"):
            assert len(await desk.search(f"Patient/{patient}/$everything?_type=Practitioner")) == 1
        assert (await desk.endpoint.get("Practitioner/d1"))["active"] is True


async def test_a_response_reveals_no_more_than_the_token_may_read(desk):
    await desk.put(person("ada", "81221"))
    await desk.put(person("ben", "90210", "Gale", "1950-01-01"))
    await desk.put(pulse("Patient/ben", 77, id="o1", **numbered("o-1")))
    await desk.record()
    ada, ben = [await desk.chart_id("Patient", one) for one in ("ada", "ben")]
    result, where = await desk.chart_id("Observation", "o1"), f"identifier={LAB}|o-1"

    desk.log_in("app", "user/*.cu")
    for method, path, body, headers in (
        ("PATCH", f"Patient/{ben}", {}, {}),
        ("PATCH", f"Observation?{where}", {}, {}),
        ("POST", "Observation", pulse(f"Patient/{ben}"), {"If-None-Exist": where}),
    ):
        assert (await desk.send(method, path, body, 200, headers))[1]["resourceType"] == "OperationOutcome"
    unless = entry("POST", "Observation", pulse(f"Patient/{ben}"), ifNoneExist=where)
    assert (
        "resource"
        not in (await desk.bundle("transaction", unless, Prefer="return=representation"))["entry"][0]
    )
    await desk.send(
        "PATCH", f"Patient/{ben}", [{"op": "test", "path": "/birthDate", "value": "1950"}], 403, PATCH
    )
    await desk.send("POST", "Observation", pulse(f"Patient/{ben}"), 403, {"If-None-Exist": "code=8867-4"})
    await desk.send("DELETE", f"Observation/{result}", None, 403)
    # A record number alone does not yield the account's id.
    by_number = f"identifier={MRN}|90210"
    for method, path, body, status in (
        ("POST", "Patient", {"resourceType": "Patient"}, 422),
        ("PATCH", f"Patient?{by_number}", {}, 404),
        ("PUT", f"Patient?{by_number}", person("x", "90210", "Other", "1999-09-09"), 422),
    ):
        headers, outcome = await desk.send(method, path, body, status, {"If-None-Exist": by_number})
        assert ben not in f"{headers}{outcome}"

    desk.log_in("lab", "patient/*.cruds", ada)
    for method, path, body in (
        ("POST", "Observation", pulse("Patient/ben")),
        ("POST", "Observation", pulse(f"Patient?{by_number}")),
        ("POST", "Observation", pulse({"identifier": {"system": MRN, "value": "90210"}})),
        ("POST", "Patient", person("x", "55501")),
        ("PUT", "Patient/ben", person("ben", "90210", "Gale", "1950-01-01")),
        ("PUT", "Patient/ada", person("ada", "90210")),
        ("PUT", "Observation/o1", pulse("Patient/ada", id="o1")),
        ("PUT", f"Observation/{result}", pulse("Patient/ada", id=result)),
        ("PATCH", "Observation/o1", {}),
        ("DELETE", f"Observation/{result}", None),
    ):
        await desk.send(method, path, body, 403)
    await desk.send("DELETE", f"Observation?{where}", None, 200)
    await desk.endpoint.get("Observation/o1", 404)
    await desk.put(pulse("Patient/ada", id="o2"))
    await desk.send("PATCH", "Observation/o2", {"subject": {"reference": "Patient/ben"}}, 403)
    desk.log_in("lab")
    assert (await desk.endpoint.get("Observation/o1"))["meta"]["versionId"] == "1"


async def test_xml_has_the_same_result_as_json(desk):
    weight = pulse("Patient/p1", id="o1", note=[{"text": "a < b & c"}])
    del weight["valueInteger"]
    weight["text"] = {
        "status": "generated",
        "div": '<div xmlns="http://www.w3.org/1999/xhtml">A <b>note</b></div>',
    }
    entries = [entry("PUT", "Patient/p1", person("p1", "81221")), entry("PUT", "Observation/o1", weight)]
    raw = json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries})
    raw = raw.replace('"status": "final"', '"status": "final", "valueQuantity": {"value": 70.50}').encode()
    document = xml.xml_of(decode(raw)).encode()
    answer, body = await desk.endpoint.ask("POST", "", {**XML, "Accept": XML["Content-Type"]}, document)
    assert answer.content_type == XML["Content-Type"]
    assert statuses(json.loads(xml.json_of(body, 100, 10))) == [201, 201]
    _, again = await desk.send("POST", "", raw, 200)
    assert [one["response"]["etag"] for one in again["entry"]] == ['W/"1"'] * 2
    _, as_xml = await desk.endpoint.ask("GET", "Observation/o1?_format=xml")
    _, as_json = await desk.endpoint.ask("GET", "Observation/o1")
    assert decode(xml.json_of(as_xml, 100, 10)) == decode(as_json)
    assert b"70.50" in as_json

    def observation(inside, before=""):
        return f'{before}<Observation xmlns="http://hl7.org/fhir">{inside}</Observation>'.encode()

    for body, status, named in (
        (
            observation('<status value="&a;"/>', '<!DOCTYPE Observation [<!ENTITY a "final">]>'),
            400,
            "DOCTYPE",
        ),
        (observation("<status>final</status>"), 400, "Observation.status"),
        (observation('<status value="odd"/><code><text value="a"/></code>'), 422, "Observation.status"),
        (observation("<status"), 400, "line 1"),
        (observation("<a>" * 200), 400, "levels deep"),
    ):
        assert named in json.dumps((await desk.send("POST", "Observation", body, status, XML))[1])
    await desk.send("POST", "Observation", pulse("Patient/p1", 5), 406, {"Accept": "text/csv"})
    assert len(await desk.search("Observation?patient=p1")) == 1


@pytest.mark.parametrize(
    ("body", "headers"),
    [
        (b'<Observation xmlns="http://hl7.org/fhir">' + b"<a/>" * 250_000 + b"</Observation>", XML),
        (b'{"resourceType":"Observation","note":[' + b"{}," * 333_000 + b"{}]}", {}),
    ],
    ids=["xml", "json"],
)
async def test_a_body_of_tiny_elements_is_refused_in_bounded_memory(desk, body, headers):
    tracemalloc.start()
    try:
        await desk.send("POST", "Observation", body, 413, headers)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 20 * len(body)


async def test_a_conditional_create_does_not_answer_with_the_twin(desk):
    await desk.put(person("p1", "81221"))
    condition = {"If-None-Exist": f"identifier={MRN}|81221"}
    twin = person("x", "81221") | {"name": [{"family": "Udall", "given": ["Cora"]}]}
    async for _ in before_and_after(desk):
        _, outcome = await desk.send("POST", "Patient", twin, 422, condition)
        assert outcome["issue"][0]["details"]["coding"][0]["code"] == "bundle.person_differs"
        await desk.send("POST", "Patient", person("x", "81221", family="Berg"), 422, condition)
        await desk.send("POST", "Patient", person("x", "81221"), 200, condition)


async def test_only_a_plain_write_of_the_patient_renames_the_chart(desk):
    async def family_names():
        await desk.record()
        return {
            name["family"]
            for found in await desk.search(f"Patient?identifier={MRN}|81221")
            for name in found["name"]
        }

    desk.log_in("ward")
    await desk.put(person("w1", "81221", "Udall"))
    desk.log_in("lab")
    for beats, family in enumerate(("Udall-Berg", "Udall", "UDALL-BERG"), 60):
        result = pulse("Patient/p1", beats, id=f"o{beats}")
        entries = (
            entry("PUT", "Patient/p1", person("p1", "81221", family)),
            entry("PUT", f"Observation/o{beats}", result),
        )
        await desk.bundle("transaction", *entries)
        assert await family_names() == {"Udall"}
        assert (await desk.endpoint.get("Patient/p1"))["id"] == "p1"
    assert len(await desk.search("Observation?patient=p1")) == 3
    desk.log_in("ward")
    await desk.put(person("w1", "81221", "Gale"), 200)
    assert "Gale" in await family_names()
