"""Subscriptions whose `criteria` is a plain FHIR R4 search, and R4's own forms of notification."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from consilium.contracts.writing import corrections
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.subscriptions import requests
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.ledger.execution import Event
from tests.unit.gateway.endpoints import PATIENT, RECORDED_MS, chart_of
from tests.unit.gateway.protocols.subscriptions.changes_fixtures import result
from tests.unit.gateway.protocols.subscriptions.desk import END_S, desk

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)]

JSON, XML = "application/fhir+json", "application/fhir+xml"
POTASSIUM = "Observation?code=2823-3"
RESULTS = [result(b"N", "2951-2"), result(b"K"), result(b"L"), result(b"M")]
"""One sodium result and three potassium results."""
FIRST, SECOND, THIRD = (f"Observation/{one.record.hex()}" for one in RESULTS[1:])


@asynccontextmanager
async def subscriber(database, monkeypatch):
    """Yield an endpoint with RESULTS, and a receiver that answers with its `statuses` and then with 200."""
    received, statuses = asyncio.Queue(), []

    async def receive(request):
        body = await request.read()
        received.put_nowait(
            SimpleNamespace(line=f"{request.method} {request.path_qs}", headers=request.headers, body=body)
        )
        return web.Response(status=statuses.pop(0) if statuses else 200)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", receive)
    async with TestServer(app) as server, desk(database, monkeypatch) as one:
        one.endpoint.charts.by_patient[PATIENT] = chart_of(RESULTS)
        one.address, one.statuses = str(server.make_url("/base/?key=1")), statuses
        one.received = lambda: asyncio.wait_for(received.get(), END_S)
        yield one


async def subscribe(one, criteria=POTASSIUM, status=201, state="requested", **channel):
    resource = {
        "resourceType": "Subscription",
        "status": state,
        "reason": "Potassium results",
        "criteria": criteria,
        "channel": {"type": "rest-hook", "endpoint": one.address, **channel},
    }
    response, body = await one.endpoint.ask(
        "POST", "Subscription", {"Content-Type": JSON}, json.dumps(resource)
    )
    assert response.status == status, body
    return json.loads(body)


async def test_a_subscription_without_a_payload_gets_an_empty_post_for_each_match(database, monkeypatch):
    async with subscriber(database, monkeypatch) as one:
        made = await subscribe(one, header=["Authorization: Bearer secret"])
        assert (made["status"], made["criteria"], "meta" in made) == ("active", POTASSIUM, False)
        assert made["channel"] == {"type": "rest-hook", "endpoint": one.address}
        await one.happens(*one.chart.of_types(["Observation"]))
        for _ in RESULTS[1:]:
            request = await one.received()
            assert (request.line, request.body) == ("POST /base/?key=1", b"")
            assert request.headers["Authorization"] == "Bearer secret"
        status = (await one.endpoint.get(f"Subscription/{made['id']}/$status"))["entry"][0]["resource"]
        assert {"name": "events-since-subscription-start", "valueString": "3"} in status["parameter"]


@pytest.mark.parametrize(
    ("payload", "start"), [(JSON, b'{"resourceType":"Observation"'), (XML, b"<Observation ")]
)
async def test_a_subscription_with_a_payload_gets_an_update_for_each_readable_match(
    database, monkeypatch, payload, start
):
    async with subscriber(database, monkeypatch) as one:
        await subscribe(one, payload=payload)
        one.ledger.closed.add(RESULTS[2].record)
        one.statuses.append(503)
        await one.happens(*one.chart.of_types(["Observation"]))
        for focus in (FIRST, FIRST, THIRD):
            request = await one.received()
            assert (request.line, request.headers["Content-Type"]) == (f"PUT /base/{focus}?key=1", payload)
            assert request.body.startswith(start)
            assert b"2823-3" in request.body


async def test_a_receiver_that_rejects_a_delete_still_gets_later_results(database, monkeypatch):
    async with subscriber(database, monkeypatch) as one:
        await subscribe(one, payload=JSON)
        _, first, second, _ = one.chart.of_types(["Observation"])
        one.statuses += [200, 405]
        await one.happens(first)
        assert (await one.received()).line == f"PUT /base/{FIRST}?key=1"
        one.ledger.current = {first.record: None}
        await one.rpc.say(Event(corrections.CORRECTED.name, [PATIENT], bytes(32), 0, RECORDED_MS, b""))
        await one.happens(second)
        assert (await one.received()).line == f"DELETE /base/{FIRST}?key=1"
        assert (await one.received()).line == f"PUT /base/{SECOND}?key=1"


async def test_a_websocket_binds_by_id_only_with_the_owners_token(database, monkeypatch):
    async with subscriber(database, monkeypatch) as one:
        made = await subscribe(one, type="websocket")
        endpoint, url = one.endpoint, f"{one.endpoint.url}/notifications"
        for headers, identifier in (({}, made["id"]), (endpoint.headers, "0" * 32)):
            async with endpoint.http.ws_connect(url, headers=headers) as socket:
                await socket.send_str(f"bind {identifier}")
                assert (await socket.receive()).type is aiohttp.WSMsgType.CLOSE
        async with endpoint.http.ws_connect(url, headers=endpoint.headers) as socket:
            await socket.send_str(f"bind {made['id']}")
            assert await socket.receive_str() == f"bound {made['id']}"
            await one.happens(*one.chart.of_types(["Observation"])[:2])
            assert await socket.receive_str(timeout=END_S) == f"ping {made['id']}"


async def test_a_subscription_that_is_created_as_off_stays_off(database, monkeypatch):
    async with subscriber(database, monkeypatch) as one:
        made = await subscribe(one, state="off")
        assert (await one.endpoint.get(f"Subscription/{made['id']}"))["status"] == "off"


async def test_chained_criteria_match_only_while_the_subscriber_may_read_the_chained_type(
    database, monkeypatch
):
    checked, matching = asyncio.Queue(), EventEvaluator._matching

    async def recorded(*arguments):
        checked.put_nowait(found := await matching(*arguments))
        return found

    monkeypatch.setattr(EventEvaluator, "_matching", recorded)
    async with subscriber(database, monkeypatch) as one:
        subject = {"reference": f"Patient/{PATIENT.hex()}"}
        one.endpoint.charts.by_patient[PATIENT] = chart_of([result(b"K", subject=subject)])
        askers = one.endpoint.askers
        askers.one = replace(askers.one, scopes=scopes.read("user/Observation.r user/Patient.r"))
        await subscribe(one, "Observation?patient.deceased:not=true")
        for expected in ([FIRST], []):
            await one.happens(*one.chart.of_types(["Observation"]))
            assert list(await asyncio.wait_for(checked.get(), END_S)) == expected
            askers.one = replace(askers.one, scopes=scopes.read("user/Observation.r"))


async def test_unsupported_criteria_are_reported_and_create_no_subscription(database, monkeypatch):
    id_only = {
        "payload": JSON,
        "_payload": {"extension": [{"url": requests.CONTENT, "valueCode": "id-only"}]},
    }
    async with subscriber(database, monkeypatch) as one:
        for criteria, channel, named in (
            ("Observation?colour=red", {}, "colour"),
            ("Observation?code=", {}, "code has no value"),
            ("Observation?_elements=code", {}, "_elements"),
            ("Observation?_include=Observation:patient", {}, "_include"),
            ("Observations?code=1", {}, "Subscription.criteria"),
            ("Consent", {}, "urn:consilium:topic:consent"),
            ("AuditEvent", {}, "name the patient"),
            (POTASSIUM, {"type": "email"}, "channel.type"),
            (POTASSIUM, {"payload": "text/plain"}, "channel.payload"),
            (POTASSIUM, id_only, "backport-payload-content"),
        ):
            assert named in (await subscribe(one, criteria, 400, **channel))["issue"][0]["details"]["text"]
        askers = one.endpoint.askers
        askers.one = replace(askers.one, scopes=scopes.read("user/Observation.rs"))
        for criteria in ("Condition", "Observation?patient.name=Ek"):
            await subscribe(one, criteria, 403)
        found = await one.endpoint.get("Subscription")
        assert (found["total"], "entry" in found) == (0, False)


@pytest.mark.extended
async def test_subscriptions_and_their_statuses_are_valid_fhir(database, monkeypatch, fhir_validator):
    async with subscriber(database, monkeypatch) as one:
        made = await subscribe(one, payload=JSON)
        await one.subscribe(filters=(POTASSIUM,))
        for path in ("Subscription", "Subscription/$status", f"Subscription/{made['id']}/$events"):
            assert await fhir_validator.errors(await one.endpoint.get(path)) == []


async def test_an_operation_on_one_subscription_names_or_refuses_the_parameters_for_several(
    database, monkeypatch
):
    async with subscriber(database, monkeypatch) as client:
        path = f"Subscription/{(await subscribe(client))['id']}"
        assert len((await client.endpoint.get(f"{path}/$status"))["entry"]) == 1
        outcome = (await client.endpoint.get(f"{path}/$status?status=off"))["entry"][-1]["resource"]
        assert "status" in str(outcome["issue"])
        assert (await client.endpoint.get("Subscription/$status?status=off"))["total"] == 0
        await client.endpoint.get("Subscription/$status?colour=red", 400)
        await client.endpoint.get(f"{path}/$get-ws-binding-token?id={'0' * 32}", 400)
