"""A study and a dataset over HTTP, with their permissions, errors and idempotency keys."""

import json

import pytest
import pytest_asyncio

from consilium.appkit import demo_actors
from consilium.applications.datasets import client as datasets
from consilium.applications.datasets.client import researcher_checks
from consilium.client import RESEARCH, consent, encode_json
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import gateway_of
from tests.cluster.load_balancer import two_gateways as two_gateways

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

VIEW = {
    "resourceType": "ViewDefinition",
    "name": "statuses",
    "resource": "Observation",
    "select": [{"column": [{"name": "status", "path": "status"}]}],
}
NAMES = {"resource": "Patient", "select": [{"column": [{"name": "family", "path": "name.family"}]}]}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def cluster():
    async with LocalCluster(1) as started:
        yield started


@pytest.fixture(scope="module")
def hospital(cluster):
    return cluster.session(0)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def callers(cluster, hospital):
    """A data steward and a researcher of one institution, which has three consenting patients."""
    observation = json.dumps({"resourceType": "Observation", "id": "o", "status": "amended"}).encode()
    for _ in range(3):
        patient = await demo_actors.patient(hospital)
        await consent.grant(patient, hospital.identity, [RESEARCH], not_after_ms=consent.FOREVER)
        header = HeaderFields("Observation", "o", "application/fhir+json")
        await records.import_records(hospital, patient.identity, [Payload(observation, header)])
    await cluster.wait_level()
    async with gateway_of(cluster, 0, settings={"datasets": {"vouch_for_researchers": True}}) as gateway:
        steward = await gateway.service("questions.answer", "datasets.provide")
        yield steward, await gateway.service("questions.ask", "datasets.request")


async def test_a_view_definition_is_published_as_a_study_and_queried_over_http(callers):
    steward, researcher = callers
    rejected = await researcher.post("/apps/questions/studies", NAMES)
    assert (rejected.status, "select[0].column[0].path" in rejected.text) == (422, True)
    study = (await researcher.post("/apps/questions/studies", VIEW)).json["study"]
    assert study in [one["study"] for one in (await steward.get("/apps/questions/studies")).json]

    wanted = {"study": study["id"], "budget": 100_000_000}
    assert (await researcher.post("/apps/questions/tables", wanted)).status == 403
    opened = await steward.post("/apps/questions/tables", wanted)
    assert opened.status == 201, opened.text
    table = opened.json["id"]

    question = {"tables": [table], "questions": [{"count": {"status": "amended"}}], "cost": 9_000_000}
    first, again = [await researcher.post("/apps/questions/inquiries", question, key="q1") for _ in range(2)]
    assert first.json["id"] == again.json["id"]
    path = f"/apps/questions/inquiries/{first.json['id']}"
    assert (await researcher.get(path)).json["sites"][0]["table"]["budget_left"] == 91_000_000

    approval = {"table": table, "decision": "approve"}
    assert (await researcher.post(f"{path}/decisions", approval)).status == 403
    answers = [await steward.post(f"{path}/decisions", approval) for _ in range(2)]
    assert answers[0].status == 200, answers[0].text
    assert answers[0].json == answers[1].json
    assert answers[0].json["results"][0]["count"] in (2, 3, 4)  # The noise has a standard deviation of 0.24.
    assert (await steward.post(f"{path}/decisions", approval | {"decision": "refuse"})).status == 409
    assert (await researcher.get("/apps/questions/inquiries/zz")).status == 404
    assert [(await steward.delete(f"/apps/questions/tables/{table}")).status for _ in range(2)] == [204, 204]


async def test_a_refusal_to_answer_is_not_revealed_until_every_table_has_committed(callers):
    steward, researcher = callers
    study = (await researcher.post("/apps/questions/studies", VIEW)).json["study"]["id"]
    wanted = {"study": study, "budget": 10}
    tables = [(await steward.post("/apps/questions/tables", wanted)).json["id"] for _ in range(2)]
    question = {"tables": tables, "questions": [{"count": {}}], "cost": 1}
    inquiry = (await researcher.post("/apps/questions/inquiries", question)).json["id"]

    async def decide(table, decision):
        body = {"table": table, "decision": decision}
        reply = await steward.post(f"/apps/questions/inquiries/{inquiry}/decisions", body)
        return [site["status"] for site in reply.json["sites"]] if reply.status == 200 else reply.code

    assert await decide(tables[0], "refuse") == ["committed", "waiting"]
    assert await decide(tables[0], "release") == "questions.not_now"
    assert await decide(tables[1], "refuse") == ["committed", "refused"]
    assert await decide(tables[0], "release") == ["refused", "refused"]


async def test_a_view_definition_is_offered_as_a_dataset_then_ordered_delivered_and_accepted(
    callers, hospital
):
    steward, researcher = callers
    offer = {"title": "Statuses", "codes": ["HMB"], "smallest": 3, "view": VIEW}
    assert (await steward.post("/apps/datasets/offers", {"offer": offer | {"view": NAMES}})).status == 422
    assert (await researcher.post("/apps/datasets/offers", {"offer": offer})).status == 403
    visas = {"visas": [{"type": "ResearcherStatus"}]}
    offers = [await steward.post("/apps/datasets/offers", {"offer": one}) for one in (offer, offer | visas)]
    assert [one.json.get("needs_attestation") for one in offers] == [False, True], offers[1].text

    order = {"offer": offers[0].json["id"], "price_units": 0, "request": {"purpose": "health"}}
    for changes, code in (
        ({"offer": offers[1].json["id"]}, "datasets.not_met"),
        ({"request": {"purpose": "ancestry"}}, "datasets.forbidden"),
        ({"price_units": 5}, "datasets.not_paid"),
    ):
        assert (await researcher.post("/apps/datasets/orders", order | changes)).code == code
    guarded = bytes.fromhex(offers[1].json["id"])
    signed = await datasets.vouch(
        hospital, guarded, hospital.identity, [], await hospital.tip_ms() + 3_600_000
    )
    attestation = json.loads(encode_json(researcher_checks.to_file_format(guarded, signed)))
    attested = order | {"offer": guarded.hex(), "attestation": attestation}
    assert (await researcher.post("/apps/datasets/orders", attested)).json["state"] == "open"
    placed = await researcher.post("/apps/datasets/orders", order)
    assert placed.status == 201, placed.text

    path = f"/apps/datasets/orders/{placed.json['id']}"
    first, again = [await steward.post(f"{path}/delivery", key="d1") for _ in range(2)]
    assert (first.status, first.body) == (200, again.body)
    for _ in range(2):
        accepted = await researcher.post(
            f"{path}/acceptance", first.body, content_type="application/octet-stream"
        )
        assert [row[1] for row in accepted.json["rows"]].count("amended") == 3
