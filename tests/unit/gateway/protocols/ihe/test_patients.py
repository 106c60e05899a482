"""IHE PIXm (ITI-104 and ITI-83), PDQm (ITI-78 and ITI-119), and US Core's Patient searches."""

import json
from dataclasses import replace
from unittest import mock

import pytest

from consilium.client.operations.charts.access import Fetched, Withheld
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.access.consent import Provision
from consilium.gateway.protocols.bulk.match import lookup_limit
from consilium.gateway.protocols.ihe import directory
from consilium.gateway.shared.charts import records as chart_records
from consilium.gateway.shared.gate.gate import Gate
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.search_terms import MAIDEN_NAME
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.endpoints import chart_of
from tests.unit.gateway.protocols.writes.desk import FHIR, MRN, person, pulse

pytestmark = [pytest.mark.integration, pytest.mark.extended]

RED, BLUE = "urn:oid:2.999.20.1", "urn:oid:2.999.20.2"
NORA = {
    "resourceType": "Patient",
    "extension": [{"url": MAIDEN_NAME, "valueString": "Brandt"}],
    "identifier": [*person("", "81221")["identifier"], {"system": RED, "value": "R-94"}],
    "active": True,
    "name": [{"family": "García Udall", "given": ["Nora", "Jo"]}],
    "telecom": [{"system": "phone", "value": "555-0100"}],
    "gender": "female",
    "birthDate": "1961-04-12",
    "address": [{"line": ["1 Elm St"], "city": "Oak", "state": "IL", "postalCode": "60601", "country": "US"}],
}
BEN = {
    "resourceType": "Patient",
    "identifier": person("", "70115")["identifier"],
    "name": [{"family": "García", "given": ["Ben"]}],
    "gender": "male",
    "birthDate": "1990-07-01",
}
PIX = "Patient/$ihe-pix?sourceIdentifier="


async def feed(desk, patient, status=201):
    first = patient["identifier"][0]
    path = f"Patient?identifier={first['system']}|{first['value']}"
    return (await desk.send("PUT", path, patient, status))[1]["id"]


async def found(desk, query):
    return {one["id"] for one in await desk.search(f"Patient?{query}")}


async def pix(desk, query):
    parameters = (await desk.endpoint.get(PIX + query)).get("parameter", [])
    return {one["valueIdentifier"]["value"] for one in parameters if one["name"] == "targetIdentifier"}


def search_strictly(desk):
    desk.endpoint.askers.one = replace(desk.endpoint.askers.one, strict_search=True)


def issue(outcome):
    return tuple(outcome["issue"][0][name] for name in ("severity", "code", "diagnostics"))


@pytest.fixture
async def people(desk):
    """Feed two patients, record them, and log in as another application."""
    ids = await feed(desk, NORA), await feed(desk, BEN)
    await desk.send("POST", "Observation", pulse(f"Patient/{ids[0]}"), 201)
    await desk.record()
    desk.log_in("consumer", "user/*.rs")
    return ids


async def test_every_pdqm_and_us_core_parameter_finds_a_patient(desk, people, fhir_validator):
    nora, ben = people
    with mock.patch.object(chart_records, "_read_own", wraps=chart_records._read_own) as reads:
        for query in (
            *(f"identifier={RED}|R-94", "identifier=r-94", f"identifier={RED}|R-94&identifier={MRN}|81221"),
            *("active=true", "family=garcia udall", "family:exact=García Udall", "given=Jo", "name=nora"),
            *("telecom=555-0100", "gender=female", "mothersMaidenName=Brandt", "address=1 elm st"),
            *("address-city=Oak", "address-country=US", "address-postalcode=60601", "address-state=IL"),
            *("birthdate=1961-04-12", "birthdate=1961-04", "birthdate=ge1950&birthdate=lt1970-01-01"),
            *("birthdate=1961-04-12&name=Garcia", "gender=female&name=Garcia", "family=Garcia&gender=female"),
            "birthdate=1961-04-12&family=Garcia",
        ):
            assert await found(desk, query) == {nora}, query
    assert {len(call.args[2]) for call in reads.call_args_list} == {1}, "only the Patient resource is read"
    assert await found(desk, "given=Ben,Nora") == await found(desk, "family=Garcia") == {nora, ben}
    for query in ("family=Voss", "family:exact=garcía", "given=Ben&gender=female", f"identifier={RED}|81221"):
        assert (await desk.endpoint.get(f"Patient?{query}"))["total"] == 0, query
    first = await desk.endpoint.get("Patient?family=Garcia&_count=1")
    second = await desk.endpoint.get(first["link"][1]["url"].removeprefix(f"{desk.endpoint.url}/"))
    assert {page["entry"][0]["resource"]["id"] for page in (first, second)} == {nora, ben}
    form = {"Content-Type": "application/x-www-form-urlencoded", "Accept": "application/fhir+xml"}
    _, xml = await desk.endpoint.ask("POST", "Patient/_search", form, b"given=Ben")
    assert ben.encode() in xml
    await desk.endpoint.get("Patient?given=Ben&_format=turtle", 406)

    whole = await desk.search(f"Patient?identifier={RED}|")
    assert [patient["identifier"] for patient in whole] == [NORA["identifier"]]
    assert await found(desk, f"identifier={BLUE}|") == set()
    search_strictly(desk)
    restricted = await desk.endpoint.get(f"Patient?family=Garcia&identifier={RED}|")
    assert (restricted["total"], restricted["entry"][0]["resource"]["identifier"]) == (
        1,
        NORA["identifier"][1:],
    )
    unknown = await desk.endpoint.get(f"Patient?family=Garcia&identifier={BLUE}|", 404)
    assert issue(unknown) == ("warning", "not-found", "targetSystem not found")
    included = await desk.endpoint.get("Patient?given=Nora&_revinclude=Observation:patient")
    assert [one["resource"]["resourceType"] for one in included["entry"][:2]] == ["Patient", "Observation"]
    assert await found(desk, f"_id={nora}") == {nora}
    for resource in (first, xml, restricted, unknown):
        await fhir_validator.check(resource)


async def test_the_pixm_query_returns_other_identifiers_or_the_prescribed_error(desk, people, fhir_validator):
    nora, _ = people
    assert await pix(desk, f"{RED}|R-94") == {"81221", nora}
    assert await pix(desk, f"{MRN}|81221&targetSystem={RED}") == {"R-94"}
    assert await pix(desk, f"{MRN}|70115&targetSystem={RED}") == set()
    assert await pix(desk, f"{IDENTITY_SYSTEM}|{nora}") == {"81221", "R-94"}
    assert await pix(desk, f"{desk.endpoint.url}|Patient/{nora}") == {"81221", "R-94", nora}
    answer = await desk.endpoint.get(f"{PIX}{RED}|R-94")
    assert answer["parameter"][-1]["valueReference"]["reference"] == f"{desk.endpoint.url}/Patient/{nora}"
    await fhir_validator.check(answer)
    for query, status, code, diagnostics in (
        (f"{RED}|R-1", 404, "not-found", "sourceIdentifier Patient Identifier not found"),
        (f"{IDENTITY_SYSTEM}|{'0' * 32}", 404, "not-found", "sourceIdentifier Patient Identifier not found"),
        (f"{BLUE}|R-94", 400, "code-invalid", "sourceIdentifier Assigning Authority not found"),
        (f"{RED}|R-94&targetSystem={BLUE}", 403, "code-invalid", "targetSystem not found"),
    ):
        assert issue(await desk.endpoint.get(PIX + query, status)) == ("error", code, diagnostics)
    for query in ("R-94", f"{RED}|", f"{RED}|R-94&sourceIdentifier={MRN}|81221", f"{RED}|R-94&colour=red"):
        await desk.endpoint.get(PIX + query, 400)

    desk.log_in("app", "patient/*.rs", patient=people[1])
    await desk.endpoint.get(f"{PIX}{MRN}|81221", 404)
    assert await found(desk, "family=Garcia") == {people[1]}


async def test_another_institutions_identifier_comes_only_from_an_opened_chart(desk, people):
    nora, query = people[0], f"{MRN}|81221&targetSystem={BLUE}"
    await desk.endpoint.get(PIX + query, 403)
    theirs = {"resourceType": "Patient", "identifier": [{"system": BLUE, "value": "B-7"}]}
    bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": theirs}]}
    allowed = chart_of(json.dumps(bundle).encode(), patient=bytes.fromhex(nora))
    with mock.patch.object(desk.writes.charts, "open", mock.AsyncMock(return_value=allowed)):
        assert await pix(desk, query) == {"B-7"}


async def test_the_identity_feed_adds_and_updates_patients_and_holds_a_merge_for_review(desk):
    alissa = {
        **BEN,
        "identifier": [{"system": RED, "value": "R-1"}],
        "name": [{"family": "Mohr", "given": ["Alissa"]}],
    }
    account, survivor = await feed(desk, alissa), await feed(desk, NORA)
    assert await pix(desk, f"{RED}|R-1") == {account}
    await desk.record()
    alice = {**alissa, "name": [{"family": "Mohr", "given": ["Alice"]}]}
    assert await feed(desk, alice, 200) == account
    await desk.record()
    assert (await found(desk, "given=Alice"), await found(desk, "given=Alissa")) == ({account}, set())
    link = {"type": "replaced-by", "other": {"identifier": {"system": RED, "value": "R-94"}}}
    for _ in range(2):
        await feed(desk, {**alice, "active": False, "link": [link]}, 200)
    await desk.endpoint.get(f"{PIX}{RED}|R-1", 404)
    queue = ReviewQueue(desk.writes.store.database)
    item = queue.get(1)
    assert (queue.totals().open, item.kind) == (1, "merge")
    assert item.description.context == {
        "assertion": "one",
        "surviving_account": survivor,
        "other_account": account,
    }
    await desk.send("DELETE", f"Patient?identifier={RED}|R-1", None, 405)


async def test_a_shared_identifier_is_not_cross_referenced(desk):
    await feed(desk, NORA)
    await desk.put({**BEN, "id": "ben", "identifier": [*BEN["identifier"], NORA["identifier"][1]]})
    assert issue(await desk.endpoint.get(f"{PIX}{RED}|R-94", 409))[1] == "multiple-matches"


async def test_match_returns_the_demographics_of_the_institutions_own_patient(desk, people, fhir_validator):
    asked = {name: NORA[name] for name in ("resourceType", "identifier", "birthDate")}
    _, bundle = await desk.send("POST", "Patient/$match?count=5", asked, 200)
    assert (bundle["entry"][0]["resource"]["name"], bundle["entry"][0]["search"]["score"]) == (
        NORA["name"],
        1,
    )
    await fhir_validator.check(bundle)
    assert (await desk.send("POST", "Patient/$match", {**asked, "birthDate": "1962-01-01"}, 200))[1][
        "total"
    ] == 0
    await desk.send("POST", "Patient/$match?count=0", asked, 400)
    await desk.send("POST", "Patient/$match", {**asked, "implicitRules": "urn:oid:2.999"}, 400)


async def test_search_responses_do_not_reveal_a_patient_who_denies_the_caller_access(desk, monkeypatch):
    monkeypatch.setattr(directory, "CANDIDATES_MAX", 1)
    care, lee = desk.care, wallet_of("lee")
    await records.enrol(care.north, "practitioner", lee)
    until_ms = care.node.clock.now_ms() + 86_400_000
    denial = Provision(0, "deny", [lee.identity], None, None, 0, until_ms, False)
    await consent.grant_provisions(care.patient, [denial])
    await feed(desk, BEN)
    await desk.record()
    colleague = desk.endpoint.askers.one

    async def responses():
        desk.endpoint.askers.one = replace(colleague, session=care.session(lee), client="consumer")
        search_strictly(desk)
        paths = [
            *(f"Patient?{one}" for one in ("family=Garcia&_count=1", "given=Nora&_summary=count")),
            *(f"Patient?identifier={one}" for one in (f"{RED}|", f"{MRN}|81221")),
            *(PIX + one for one in (f"{RED}|R-94", f"{MRN}|81221", f"{MRN}|70115&targetSystem={RED}")),
            f"DocumentReference?patient.identifier={MRN}|81221",
        ]
        answers = [await desk.endpoint.ask("GET", one) for one in paths]
        for asked in (NORA, {**BEN, "identifier": [*BEN["identifier"], *NORA["identifier"]]}):
            answers.append(
                await desk.endpoint.ask("POST", "Patient/$match", FHIR, json.dumps(asked).encode())
            )
        desk.endpoint.askers.one = colleague
        desk.writes.charts.close_all()
        return [(answer.status, body) for answer, body in answers]

    before = await responses()
    assert [status for status, _ in before] == [200, 200, 404, 200, 400, 404, 403, 200, 200, 200]
    await desk.put({**NORA, "id": desk.who}, 200)
    await desk.record()
    assert await responses() == before
    assert await found(desk, "given=Nora") == {desk.who}
    assert issue(await desk.endpoint.get("Patient?family=Garcia", 400))[1] == "too-costly"


async def test_a_conditional_write_treats_a_patient_who_denies_the_caller_as_new(desk):
    care, lee, colleague = desk.care, wallet_of("lee"), desk.endpoint.askers.one
    await records.enrol(care.north, "practitioner", lee)
    await desk.put({**NORA, "id": desk.who}, 200)
    await desk.record()
    until_ms = care.node.clock.now_ms() + 86_400_000
    await consent.grant_provisions(
        care.patient, [Provision(0, "deny", [lee.identity], None, None, 0, until_ms, False)]
    )
    await care.tick()
    desk.endpoint.askers.one = replace(colleague, session=care.session(lee))

    async def responses(patient):
        condition = f"identifier={MRN}|{patient['identifier'][0]['value']}"
        patch = [{"op": "add", "path": "/active", "value": False}]
        patch_type = {"Content-Type": "application/json-patch+json"}
        await desk.send("PATCH", f"Patient?{condition}", patch, 404, patch_type)
        await desk.send("PUT", f"Patient?{condition}", patient, 412, {"If-Match": 'W/"7"'})
        headers, created = await desk.send("POST", "Patient", patient, 201, {"If-None-Exist": condition})
        _, updated = await desk.send("PUT", f"Patient?{condition}", {**patient, "active": False}, 200)
        _, observation = await desk.send("POST", "Observation", pulse(f"Patient/{created['id']}"), 201)
        assert desk.who not in json.dumps([dict(headers), created, updated, observation])
        assert updated["id"] == created["id"]
        await desk.send("PUT", f"Patient?{condition}", {**patient, "id": created["id"], "active": False}, 200)
        return headers["ETag"], sorted(headers), sorted(created), sorted(created["meta"])

    for client, subject in (
        ("monitor", f"Patient?identifier={MRN}|81221"),
        ("scales", {"identifier": {"system": MRN, "value": "81221"}}),
    ):
        denied_user = desk.endpoint.askers.one
        desk.endpoint.askers.one = replace(denied_user, client=client)
        _, measurement = await desk.send("POST", "Observation", pulse(subject, len(client)), 201)
        assert desk.who not in json.dumps(measurement)
        desk.endpoint.askers.one = denied_user

    assert await responses({**BEN, **{name: NORA[name] for name in BEN}}) == await responses(BEN)
    await desk.record()
    desk.endpoint.askers.one = colleague
    observations = await desk.search(f"Observation?patient={desk.who}")
    assert [observation["subject"]["reference"] for observation in observations] == [
        f"Patient/{desk.who}"
    ] * 3
    assert (await desk.endpoint.get(f"Patient/{desk.who}"))["active"] is False
    with mock.patch.object(Gate, "hidden_patients", side_effect=Refused("gateway.unreachable")):
        await desk.send("POST", "Observation", pulse(f"Patient?identifier={MRN}|81221", 90), 201)


async def test_a_cached_chart_does_not_reveal_a_patient_who_is_now_hidden(desk, people):
    await desk.endpoint.get(f"Patient/{people[0]}")

    async def hidden_patients(gate, requester, patients):
        return {bytes.fromhex(people[0])}.intersection(patients)

    with mock.patch.object(Gate, "hidden_patients", hidden_patients):
        for query in ("Patient?", "Patient?given=Nora&", f"Observation?patient.identifier={RED}|R-94&"):
            assert (await desk.endpoint.get(f"{query}_summary=count"))["total"] == 0, query
        search_strictly(desk)
        await desk.endpoint.get(f"Patient?identifier={RED}|", 404)
        await desk.endpoint.get(f"{PIX}{RED}|R-94", 400)


@pytest.mark.parametrize("query", ["Patient?", f"Observation?patient.identifier={MRN}|81221,{MRN}|70115&"])
async def test_paging_across_patients_neither_repeats_nor_skips_results(desk, people, query):
    desk.log_in("source")
    await desk.send("POST", "Observation", pulse(f"Patient/{people[1]}"), 201)
    await desk.record()
    await desk.search(f"Patient?_id={','.join(people)}")
    first = await desk.endpoint.get(f"{query}_count=1")
    second = await desk.search(first["link"][1]["url"].removeprefix(f"{desk.endpoint.url}/"))
    assert len({first["entry"][0]["resource"]["id"], *(one["id"] for one in second)}) == 2


@pytest.mark.parametrize("status", [400, 429])
async def test_a_search_that_reaches_a_limit_returns_the_open_charts_with_a_warning(
    desk, people, monkeypatch, status
):
    if status == 400:
        monkeypatch.setattr(directory, "CANDIDATES_MAX", 0)
    else:
        monkeypatch.setattr(
            lookup_limit.LookupLimit, "take", mock.Mock(side_effect=Refused("gateway.too_often"))
        )
    await desk.endpoint.get(f"Patient/{people[0]}")
    bundle = await desk.endpoint.get("Patient?family=Garcia")
    assert [one["resource"]["id"] for one in bundle["entry"][:2]] == [people[0], "incomplete-index"]
    assert len(await desk.search(f"Observation?patient.identifier={MRN}|81221,{MRN}|70115")) == 1
    for query in ("given=Ben", "given=Ben&_summary=count"):
        empty = await desk.endpoint.get(f"Patient?{query}")
        (warning,) = empty["entry"][0]["resource"]["issue"]
        assert (empty["total"], warning["severity"], warning["code"]) == (0, "warning", "incomplete")
        assert "index was not searched" in warning["details"]["text"]
    search_strictly(desk)
    assert await found(desk, "family=Garcia") == {people[0]}
    await desk.endpoint.get("Patient?given=Ben", status)


async def test_the_ledger_id_from_a_cross_reference_finds_the_records(desk, people):
    assert len(await desk.search(f"Observation?patient.identifier={IDENTITY_SYSTEM}|{people[0]}")) == 1
    assert await desk.search(f"Observation?subject:Patient.identifier={IDENTITY_SYSTEM}|{people[1]}") == []


async def test_a_patient_stays_findable_after_a_correction_missing_from_the_import_journal(desk, people):
    known = IntakeJournal(desk.writes.store.database).recorded(bytes.fromhex(people[0]))
    desk.log_in("source")
    await feed(desk, {**NORA, "active": False}, 200)
    await desk.record()
    desk.log_in("consumer", "user/*.rs")
    with mock.patch.object(IntakeJournal, "recorded", return_value=known):
        assert [one["active"] for one in await desk.search("Patient?given=Nora")] == [False]


async def test_a_person_cannot_enumerate_patients(desk):
    for number in range(lookup_limit.LOOKUPS_MAX):
        assert await found(desk, f"identifier={number}") == set()
    await desk.endpoint.get("Patient?identifier=another", 429)
    await desk.endpoint.get("Patient?identifier=0")
    desk.endpoint.askers.one = replace(desk.endpoint.askers.one, automated=True)
    await desk.endpoint.get("Patient?identifier=another")


async def test_a_patient_resource_that_does_not_open_is_not_reported_as_absent(desk, people):
    with mock.patch.object(chart_records, "_read_own", mock.AsyncMock(return_value=[])):
        bundle = await desk.endpoint.get("Patient?given=Nora")
        assert bundle["entry"][0]["resource"]["issue"][0]["code"] == "incomplete"
        await desk.endpoint.get(f"{PIX}{RED}|R-94", 503)


async def test_a_lost_patient_resource_is_not_reported_as_an_outage(desk, people):
    async def withhold_all(requester, patient, record_ids):
        return Fetched(
            (), tuple(Withheld(0, record_id, Refused("vault.unknown")) for record_id in record_ids)
        )

    with mock.patch.object(chart_records, "_read_own", withhold_all):
        outcome = await desk.endpoint.get(f"{PIX}{RED}|R-94", 409)
    assert outcome["issue"][0]["code"] == "incomplete"
