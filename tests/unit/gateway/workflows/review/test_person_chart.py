"""A person's accounts form one chart, and a resource's id works without an earlier search."""

import json
from dataclasses import replace
from unittest import mock

import pytest
from fhirpy import AsyncFHIRClient

from consilium.client.operations.charts import linking, unlinking
from consilium.client.operations.network.history import records_of
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.protocols.bulk.wards.list_charts import open_readable_charts
from consilium.gateway.protocols.subscriptions import requests
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.protocols.subscriptions.sources import Results
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.locating import open_by_resource_ids
from consilium.gateway.shared.charts.merged import shown_under
from consilium.gateway.shared.charts.shared import SharedCharts
from consilium.gateway.workflows.staff.reasons import AccessReasons
from consilium.ledger.errors import Refused
from tests.unit.gateway.endpoints import TOKEN
from tests.unit.gateway.protocols.writes.desk import person, pulse
from tests.unit.gateway.workflows.review.merge_fixtures import HIV, clinic as clinic

pytestmark = [pytest.mark.integration, pytest.mark.extended]


async def record_pulse(clinic, account, beats=61):
    """Record a pulse, and return its id. The gateway then has no chart in memory."""
    identifier = {"system": "urn:oid:2.999.8", "value": str(beats)}
    resource = pulse(f"Patient/{account}", beats, identifier=[identifier])
    _, observation = await clinic.desk.send("POST", "Observation", resource, 201)
    await clinic.desk.record()
    return observation["id"]


async def join(clinic, relation):
    """Merge or link the accounts, and return the function that separates them."""
    if relation == "merged":
        await clinic.merge()
        return lambda: clinic.staff("merges/1/undo", {"reason": "They are cousins"})
    care, store = clinic.desk.care, ManagedWallets(clinic.database)
    wallets = [
        store.open(store.of_account(bytes.fromhex(account)), lambda: "")
        for account in (clinic.kept, clinic.retired)
    ]
    clinic.desk.writes.charts.on_link = clinic.gate.add_link
    await linking.link(care.north, *wallets, "She came with both cards.")
    await care.tick()

    async def unlink():
        lines = await records_of(care.rpc, wallets[1].identity)
        await unlinking.unlink(care.north, *wallets, {line.later: False for line in lines if line.later})
        await care.tick()

    return unlink


@pytest.mark.parametrize("blocking_account", ["kept", "retired"])
async def test_an_id_works_with_an_empty_cache_and_a_forbidden_id_looks_unknown(clinic, blocking_account):
    desk, record_id, unknown_id = clinic.desk, await record_pulse(clinic, clinic.kept), "ab" * 16
    paths = [
        "Observation/{}",
        "Observation/{}/_history",
        "Observation/{}/_history/1",
        "Binary/{}",
        "Provenance/ledger-{}",
        "Observation?_id={}",
    ]

    async def read(path, resource_id):
        desk.writes.charts.close_all()
        response, body = await desk.endpoint.ask("GET", path.format(resource_id))
        return response.status, body.decode().replace(resource_id, "ID")

    # The queue does not know a record that another institution wrote.
    with mock.patch.object(desk.writes.queue, "find", mock.AsyncMock(return_value=None)):
        for path in paths:
            status, body = await read(path, record_id)
            assert (status, "8867-4" in body or "Observation/ID" in body) == (200, True), path
        assert (await read("Observation/{}/$anchor", record_id))[0] == 200
        assert (await read("Provenance/ledger-{}/$anchor", record_id))[0] == 404
    await clinic.merge()
    await clinic.block(getattr(clinic, blocking_account), await clinic.log_in_as_lee())
    for path in paths:
        assert await read(path, record_id) == await read(path, unknown_id), path
    desk.log_in("reader")
    await desk.send("DELETE", f"Observation?_id={record_id}", None, 204)


@pytest.mark.parametrize("relation", ["merged", "linked"])
async def test_a_launch_reads_and_updates_the_other_accounts_record_in_place(clinic, relation):
    desk, subject = clinic.desk, {"reference": f"Patient/{clinic.kept}"}
    await record_pulse(clinic, clinic.kept, 50)
    record_id = await record_pulse(clinic, clinic.retired)
    separate = await join(clinic, relation)
    desk.log_in("launched", "patient/*.cruds", clinic.kept)
    page = await desk.endpoint.get("Observation?_count=1&_include=Observation:patient")
    assert page["total"] == 2
    # The linked account has no consent, so it shows only this hospital's records.
    assert ("does not include in full" in json.dumps(page)) == (relation == "linked")
    assert [match["subject"] for match in await desk.search("Observation")] == [subject] * 2
    desk.writes.charts.close_all()
    observation = await desk.endpoint.get(f"Observation/{record_id}")
    assert observation["subject"] == subject
    assert (await desk.put(observation, 200))["meta"]["versionId"] == "1"
    correction = pulse(subject, 62, identifier=observation["identifier"])
    await desk.send(
        "PUT", f"Observation?patient={clinic.kept}&identifier=urn:oid:2.999.8|61", correction, 200
    )
    await desk.record()
    desk.log_in("reader")
    assert len(await desk.search(f"Observation?patient={clinic.kept},{clinic.retired}")) == 2
    page = await desk.endpoint.get(f"Observation?patient={clinic.kept}&_count=1")
    await separate()
    assert await desk.search(page["link"][1]["url"].partition("/fhir/")[2]) == []
    await desk.put(observation | {"valueInteger": 63}, 200)
    await desk.record()
    (stored,) = await desk.search(f"Observation?patient={clinic.retired}")
    assert (stored["id"], stored["valueInteger"], stored["meta"]["versionId"]) == (record_id, 63, "3")
    assert len(await desk.search(f"Observation?patient={clinic.kept}")) == 1


@pytest.mark.parametrize("relation", ["merged", "linked"])
async def test_fhirpy_pages_through_both_accounts_and_reads_each_id_after_a_restart(clinic, relation):
    record_ids = [
        await record_pulse(clinic, account, 50 + beats)
        for beats, account in enumerate([clinic.kept, clinic.retired] * 2)
    ]
    await join(clinic, relation)
    client = AsyncFHIRClient(clinic.desk.endpoint.url, authorization=f"Bearer {TOKEN}")
    observations = await client.resources("Observation").search(patient=clinic.kept).limit(1).fetch_all()
    assert sorted(observation.id for observation in observations) == sorted(record_ids)
    assert {(await observation.subject.to_resource()).id for observation in observations} == {clinic.kept}
    for observation in observations:
        clinic.desk.writes.charts.close_all()
        assert (await observation.to_reference().to_resource()).valueInteger == observation.valueInteger


async def test_one_stated_reason_serves_the_whole_person(clinic):
    await record_pulse(clinic, clinic.retired)
    await clinic.merge()
    await clinic.log_in_as_lee()
    desk, path = clinic.desk, f"Observation?patient={clinic.kept}"
    reasons = AccessReasons(desk.care.north, clinic.database, clinic.gate.linked_accounts)
    desk.writes.charts._require_reason = reasons.require
    assert b"reason_required" in (await desk.endpoint.ask("GET", path))[1]
    requester = replace(desk.endpoint.askers.one, stated_reason="She phoned about her pulse")
    await reasons.require(requester, bytes.fromhex(clinic.kept))
    assert len(await desk.search(path)) == 1


@pytest.mark.parametrize("is_strict", [False, True])
async def test_a_forbidden_id_in_a_readable_chart_looks_unknown(clinic, is_strict):
    desk, pulse_id = clinic.desk, await record_pulse(clinic, clinic.kept)
    await clinic.write(clinic.kept, "Condition", HIV)
    (condition,) = await desk.search(f"Condition?patient={clinic.kept}")
    await join(clinic, "linked")
    desk.writes.charts.close_all()
    await clinic.chart_text(clinic.kept)  # The gateway finds the link.
    await clinic.block(clinic.retired, await clinic.log_in_as_lee(), is_sensitive_only=True)
    if is_strict:
        desk.writes.charts._require_reason = AccessReasons(desk.care.north, clinic.database).require

    async def read(path, resource_id):
        """Return the responses to a request and to a later search, which covers the open charts."""
        responses = [await desk.endpoint.ask("GET", url) for url in (path.format(resource_id), "Observation")]
        return [(response.status, body.decode().replace(resource_id, "ID")) for response, body in responses]

    desk.writes.charts.close_all()
    for path in (
        "Condition?_id={}",
        "Condition/{}",
        "Condition/{}/_history",
        "Binary/{}",
        "Provenance/ledger-{}",
    ):
        assert await read(path, "ab" * 16) == await read(path, condition["id"]), path
    (_, body), (_, later_body) = await read("Observation/{}", pulse_id)
    assert ("reason_required" if is_strict else "8867-4") in body
    assert ("8867-4" in later_body) == (not is_strict)


async def test_a_write_to_a_forbidden_id_changes_nothing_and_leaves_no_chart_open(clinic):
    desk = clinic.desk
    await record_pulse(clinic, clinic.kept)
    await clinic.write(clinic.kept, "Condition", HIV)
    (condition,) = await desk.search(f"Condition?patient={clinic.kept}")
    author = desk.endpoint.askers.one
    await clinic.merge()
    await clinic.block(clinic.retired, await clinic.log_in_as_lee(), is_sensitive_only=True)
    desk.writes.charts.close_all()
    await desk.send("DELETE", f"Condition/{condition['id']}", None, 404)
    assert desk.writes.charts.opened(desk.endpoint.askers.one) == []
    await desk.record()
    desk.endpoint.askers.one = author
    assert await desk.search(f"Condition?patient={clinic.kept}") == [condition]


@pytest.mark.parametrize("blocking_account", ["kept", "retired"])
async def test_a_blocked_clinician_can_neither_change_nor_probe_a_record(clinic, blocking_account):
    desk, subject, author = clinic.desk, f"Patient/{clinic.kept}", clinic.desk.endpoint.askers.one
    record_id, condition = (
        await record_pulse(clinic, clinic.kept),
        "Observation?identifier=urn:oid:2.999.8|61",
    )
    await desk.put(pulse(subject, 65, id="lab-65"))
    await desk.record()
    await clinic.merge()
    await clinic.block(getattr(clinic, blocking_account), await clinic.log_in_as_lee())
    desk.writes.charts.close_all()

    async def test_value(path, pointer, value):
        body = json.dumps([{"op": "test", "path": pointer, "value": value}]).encode()
        response, _ = await desk.endpoint.ask(
            "PATCH", path, {"Content-Type": "application/json-patch+json"}, body
        )
        return response.status

    for path in (f"Observation/{record_id}", "Observation/lab-65", condition):
        await desk.send("DELETE", path, None, 403)
    await desk.send("PUT", condition, pulse(subject, 163), 403)
    assert await test_value(condition, "/valueInteger", 61) == 403
    assert await test_value(subject, "/birthDate", person("any", "1")["birthDate"]) == 422
    await desk.record()
    desk.endpoint.askers.one = author
    assert sorted(one["valueInteger"] for one in await desk.search(f"Observation?patient={clinic.kept}")) == [
        61,
        65,
    ]


async def test_a_result_answers_an_order_in_the_other_account_and_names_the_subscribed_one(clinic):
    desk, requester, accounts = clinic.desk, clinic.desk.endpoint.askers.one, (clinic.kept, clinic.retired)
    number = {"system": "urn:oid:2.999.9", "value": "4711"}
    order = {"resourceType": "ServiceRequest", "status": "active", "intent": "order", "identifier": [number]}
    await desk.send(
        "POST", "ServiceRequest", order | {"subject": {"reference": f"Patient/{clinic.kept}"}}, 201
    )
    result = pulse(f"Patient/{clinic.retired}", basedOn=[{"identifier": number}])
    record_id = bytes.fromhex((await desk.send("POST", "Observation", result, 201))[1]["id"])
    await desk.record()
    source = Results(
        desk.writes.charts, mock.AsyncMock(**{"readable.return_value": {record_id}}), clinic.gate
    )
    kept, retired = map(bytes.fromhex, accounts)
    assert await source.news(requester, retired, b"bundle") == []
    await clinic.merge()
    assert [record for _, record in await source.news(requester, retired, b"bundle")] == [record_id]
    evaluator = EventEvaluator(None, {"result": source}, "", int, clinic.gate)
    event = mock.Mock(patient=retired, focus=f"Observation/{record_id.hex()}")
    with mock.patch.object(requests, "patients", return_value={kept}):
        entry = await evaluator._read_focus(mock.Mock(**{"asked.topic": "result"}), requester, event)
    assert entry.resource["subject"] == {"reference": f"Patient/{clinic.kept}"}


@pytest.mark.parametrize("outage", ["unreachable", "incomplete", "gate"])
async def test_an_ordered_result_is_announced_while_an_outage_may_hide_its_order(clinic, outage):
    await record_pulse(clinic, clinic.retired)
    number = {"system": "urn:oid:2.999.9", "value": "7"}
    unordered, ordered = (pulse(f"Patient/{clinic.retired}", 70), pulse(f"Patient/{clinic.retired}", 71))
    ordered["basedOn"] = [{"identifier": number}]
    record_ids = [
        bytes.fromhex((await clinic.desk.send("POST", "Observation", result, 201))[1]["id"])
        for result in (unordered, ordered)
    ]
    await clinic.desk.record()
    await clinic.merge()
    charts, requester = clinic.desk.writes.charts, clinic.desk.endpoint.askers.one
    retired, open_chart = bytes.fromhex(clinic.retired), charts.open

    async def open_badly(reader, account):
        if account != retired and outage == "unreachable":
            raise Refused("gateway.unreachable")
        return replace(await open_chart(reader, account), is_incomplete=account != retired)

    source = Results(charts, mock.AsyncMock(**{"readable.return_value": set(record_ids)}), clinic.gate)
    assert await source.news(requester, retired, b"bundle") == []
    gate_failure = mock.patch.object(
        clinic.gate, "hidden_patients", side_effect=Refused("gateway.unreachable")
    )
    with gate_failure if outage == "gate" else mock.patch.object(charts, "open", open_badly):
        assert [record for _, record in await source.news(requester, retired, b"bundle")] == record_ids[1:]


@pytest.mark.parametrize("blocking_account", ["kept", "retired"])
async def test_a_senders_name_does_not_let_a_blocked_clinician_replace_a_sensitive_record(
    clinic, blocking_account
):
    desk, identifier = clinic.desk, [{"system": "urn:oid:2.999.9", "value": "dx"}]
    condition = {"resourceType": "Condition", "id": "dx-1", "code": HIV, "identifier": identifier}
    condition["subject"] = {"reference": f"Patient/{clinic.kept}"}
    await desk.put(condition)
    await desk.record()
    author = desk.endpoint.askers.one
    await clinic.merge()
    await clinic.block(
        getattr(clinic, blocking_account),
        await clinic.log_in_as_lee(),
        category_count=None,
        is_sensitive_only=True,
    )
    for path in ("Condition/dx-1", "Condition?identifier=urn:oid:2.999.9|dx"):
        for method, body in (("DELETE", None), ("PUT", condition | {"code": {"text": "Cold"}})):
            desk.writes.charts.close_all()
            await desk.send(method, path, body, 403)
    await desk.record()
    desk.endpoint.askers.one = author
    assert [stored["code"] for stored in await desk.search(f"Condition?patient={clinic.kept}")] == [HIV]


async def test_a_deleted_id_looks_unknown_to_a_clinician_who_is_blocked_in_the_other_account(clinic):
    desk, record_id = clinic.desk, await record_pulse(clinic, clinic.kept)
    await desk.send("DELETE", f"Observation/{record_id}", None, 204)
    await desk.record()
    await clinic.merge()
    await desk.endpoint.get(f"Observation/{record_id}", 410)
    await clinic.block(clinic.retired, await clinic.log_in_as_lee())
    for path in ("Observation/{}", "Observation/{}/_history/2"):
        outcomes = [
            json.dumps(await desk.endpoint.get(path.format(resource_id), 404)).replace(resource_id, "ID")
            for resource_id in (record_id, "ab" * 16)
        ]
        assert outcomes[0] == outcomes[1]


@pytest.mark.parametrize("relation", ["merged", "linked"])
async def test_a_patients_application_gets_only_the_account_that_she_authorised(clinic, relation):
    desk, record_id = clinic.desk, await record_pulse(clinic, clinic.retired)
    await record_pulse(clinic, clinic.kept, 50)
    await join(clinic, relation)
    desk.log_in("launched", "patient/*.rs", clinic.kept)
    assert len(await desk.search("Observation")) == 2
    desk.endpoint.askers.one = replace(desk.endpoint.askers.one, is_patient_app=True)
    for path in ("Observation", f"Observation?_id={record_id}", f"Patient/{clinic.kept}/$everything"):
        assert record_id not in [resource["id"] for resource in await desk.search(path)], path
    await desk.endpoint.get(f"Observation/{record_id}", 404)
    await desk.endpoint.get(f"Observation?patient={clinic.retired}", 403)


@pytest.mark.parametrize("relation", ["merged", "linked"])
async def test_an_export_has_each_record_once_and_only_in_its_own_account(clinic, relation):
    record_id = await record_pulse(clinic, clinic.retired)
    await join(clinic, relation)
    await clinic.chart_text(clinic.kept)
    accounts = [bytes.fromhex(account) for account in (clinic.kept, clinic.retired)]
    batches = open_readable_charts(
        clinic.desk.writes.charts, clinic.gate, clinic.desk.endpoint.askers.one, accounts
    )
    ids_by_account = {
        chart.patient.hex(): [entry.id for entry in chart.of_types(["Observation"])]
        async for batch in batches
        for chart in batch
    }
    assert ids_by_account == {clinic.kept: [], clinic.retired: [record_id]}


@pytest.mark.parametrize("relation", ["merged", "linked"])
async def test_a_clinician_who_is_blocked_in_the_other_account_cannot_probe_the_chart(clinic, relation):
    desk, patient = clinic.desk, clinic.kept
    await record_pulse(clinic, patient)
    await clinic.write(patient, "Condition", HIV)
    await join(clinic, relation)
    desk.writes.charts.close_all()
    await clinic.chart_text(patient)  # The gateway finds the link.
    await clinic.block(clinic.retired, await clinic.log_in_as_lee())
    paths = [
        f"Observation?patient={patient}&code=8867-4&_summary=count",
        f"Observation?patient={patient}&code=0000-0",
        f"Patient?_id={patient}&birthdate=gt1900&_summary=count",
        f"Patient?_id={patient}&birthdate=1900",
        f"Patient/{patient}/$everything?_type=Procedure",
        f"DocumentReference/$docref?patient={patient}&type=http://loinc.org|18842-5",
    ]
    statuses = [(await desk.endpoint.ask("GET", path))[0].status for path in paths]
    portal_chart = await clinic.staff(f"charts/{patient}", {"automated": False})
    assert (statuses, portal_chart["sensitive"], portal_chart["mark"]) == ([403] * len(paths), [], "")
    assert (await clinic.staff(f"charts/{patient}"))["mark"] == ""
    await desk.put(person("other", "300"))
    await desk.record()
    other_patient = await desk.chart_id("Patient", "other")
    page = await desk.endpoint.get(f"Observation?patient={patient},{other_patient}&_summary=count")
    assert page["total"] == 0
    assert (await desk.endpoint.get(f"Patient?_id={patient},{other_patient}&_summary=count"))["total"] == 1
    headers = {"Content-Type": "application/fhir+json", "If-None-Exist": f"patient={patient}&code=8867-4"}
    body = json.dumps(pulse(f"Patient/{patient}", 70)).encode()
    response, _ = await desk.endpoint.ask("POST", "Observation", headers, body)
    assert response.status == 201
    headers["If-None-Exist"], body = (
        f"_id={patient}&birthdate=gt1900",
        json.dumps(person("new", "400")).encode(),
    )
    assert (await desk.endpoint.ask("POST", "Patient", headers, body))[0].status == 201


async def test_only_a_permitted_id_opens_its_chart_for_the_other_gateways(clinic):
    desk, pulse_id = clinic.desk, await record_pulse(clinic, clinic.kept)
    await clinic.write(clinic.kept, "Condition", HIV)
    (condition,) = await desk.search(f"Condition?patient={clinic.kept}")
    await join(clinic, "linked")
    desk.writes.charts.close_all()
    await clinic.chart_text(clinic.kept)  # The gateway finds the link.
    await clinic.block(clinic.retired, await clinic.log_in_as_lee(), is_sensitive_only=True)
    requester, other_cache = desk.endpoint.askers.one, mock.AsyncMock()
    here, there = (
        SharedCharts(clinic.database, "charts", cache, desk.writes.clock_ms)
        for cache in (desk.writes.charts, other_cache)
    )
    for resource_id, chart_count in ((condition["id"], 0), (pulse_id, 1)):
        await open_by_resource_ids(here, clinic.gate, requester, [resource_id])
        await there.recall(requester, lambda chart: False)
        assert (len(here.opened(requester)), other_cache.open.call_count) == (chart_count, chart_count)


@pytest.mark.parametrize(
    ("resource_type", "list_name", "reference_name"),
    [("Linkage", "item", "resource"), ("Person", "link", "target")],
)
def test_a_resource_that_links_two_accounts_still_names_both(resource_type, list_name, reference_name):
    accounts = (b"a" * 16, b"b" * 16)
    links = [{reference_name: {"reference": f"Patient/{account.hex()}"}} for account in accounts]
    resource = {"resourceType": resource_type, list_name: links}
    entry = replace(placeholder_patient(accounts[1]), type=resource_type, resource=resource, body=b"")
    assert shown_under(entry, accounts[0]).resource[list_name] == links
