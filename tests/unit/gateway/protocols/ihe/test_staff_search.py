"""The staff's patient search, over HTTP."""

import json
from dataclasses import replace
from unittest import mock

import pytest

from consilium.client.operations.charts import linking
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.protocols.ihe import directory
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.shared.charts import records as chart_records
from consilium.ingest.matching import patient_index, search_terms
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import SCHEMA
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.protocols.writes.desk import PATCH, person

pytestmark = pytest.mark.integration

UUID = "b3e8d121-f742-438c-92e3-02135e4543d5"


async def search(desk, text, status=200):
    endpoint = replace(desk.endpoint, url=desk.endpoint.url.removesuffix("/fhir"))
    body = json.dumps({"text": text}).encode()
    response, raw = await endpoint.ask("POST", "staff/patients/_search", {}, body)
    assert response.status == status, raw
    return json.loads(raw)


async def numbers(desk, text):
    return [patient["numbers"] for patient in (await search(desk, text))["patients"]]


async def register(desk, *people):
    for resource in people:
        await desk.put(resource)
    accounts = [bytes.fromhex(await desk.chart_id("Patient", resource["id"])) for resource in people]
    await desk.record()
    return accounts


async def test_staff_find_each_person_once_unless_they_are_hidden(desk, monkeypatch):
    phone = {"telecom": [{"system": "phone", "value": "555-0100"}]}
    li, lister, duplicate = await register(
        desk,
        person("p1", UUID, "Li") | phone,
        person("p2", "70115", "Lister", "1990-07-01"),
        person("p3", "70116", "Lister", "1990-07-01"),
    )
    details = {"id": li.hex(), "name": "Nora Li", "born": "1961-04-12", "sex": "", "numbers": [UUID]}
    details |= {"phones": ["555-0100"], "other_names": [], "deceased": False, "linked": []}
    for text in (UUID, UUID.replace("-", ""), li.hex(), "12.4.1961", "li nor 1961"):
        assert await search(desk, text) == {"patients": [details], "is_complete": True}, text
    for text in ("f" * 32, desk.who, "Voss", "..."):
        assert await search(desk, text) == {"patients": [], "is_complete": True}, text
    assert len(await numbers(desk, "Li")) == 3
    assert len(await desk.search("Patient?family=List")) == 2

    with monkeypatch.context() as patch:
        patch.setattr(directory, "CANDIDATES_MAX", 1)
        assert await search(desk, "Li") == {"patients": [details], "is_complete": False}
        assert [patient["id"] for patient in await desk.search("Patient?family=Li")] == ["p1"]
        await search(desk, "Lis", 400)

    care, database = desk.care, desk.writes.store.database
    store = ManagedWallets(database)
    wallets = {account: store.open(store.of_account(account), str) for account in (li, lister, duplicate)}
    await linking.link(care.north, wallets[lister], wallets[duplicate])
    await care.tick()
    assert [sorted(found) for found in await numbers(desk, "Lister")] == [["70115", "70116"]]
    assert await numbers(desk, "70116") == [["70116"]]

    lee = wallet_of("lee")
    await records.enrol(care.north, "practitioner", lee)
    denial = Provision(0, "deny", [lee.identity], None, None, 0, care.north.clock_ms + 86_400_000, False)
    await consent.grant_provisions(care.session(wallets[li]), [denial])
    await care.tick()
    database.erase(duplicate, [SCHEMA])
    desk.endpoint.askers.one = replace(desk.endpoint.askers.one, session=care.session(lee))
    assert await numbers(desk, "Li") == [["70115"]]
    assert await numbers(desk, li.hex()) == await numbers(desk, "70116") == []


async def test_an_index_without_prefixes_gains_them(desk, monkeypatch):
    with monkeypatch.context() as patch:  # Release ac0df590 stored neither these terms nor their version.
        patch.setattr(search_terms, "NAME_WORDS_MAX", 0)
        patch.setattr(patient_index, "TERMS_VERSION", 1)
        await register(desk, person("p1", "81221"))
    assert await search(desk, "Uda") == {"patients": [], "is_complete": False}
    assert await numbers(desk, "81221") == [["81221"]]
    await IndexBackfill(IntakeJournal(desk.writes.store.database), desk.care.north).run()
    assert await numbers(desk, "Uda") == [["81221"]]
    assert (await search(desk, "Uda"))["is_complete"]


async def test_a_match_shows_the_current_name_and_follows_corrections(desk):
    names = [
        {"use": "maiden", "family": "Schmidt", "given": ["Nora"]},
        {"family": "Muler", "given": ["Nora"]},
    ]
    (account,) = await register(desk, person("p1", "81221") | {"name": names})
    (match,) = (await search(desk, "Schmidt"))["patients"]
    assert (match["name"], match["other_names"], match["deceased"]) == ("Nora Muler", ["Nora Schmidt"], False)

    desk.log_in("portal")
    changes = {"/name/1/family": "Müller", "/birthDate": "1961-12-04", "/deceasedDateTime": "2020-01-05"}
    patch = [{"op": "add", "path": path, "value": value} for path, value in changes.items()]
    await desk.send("PATCH", f"Patient/{account.hex()}", patch, 200, PATCH)
    await desk.record()
    with mock.patch.object(chart_records, "_read_own", wraps=chart_records._read_own) as reads:
        (match,) = (await search(desk, "Mueller 4.12.1961"))["patients"]
    assert [len(call.args[2]) for call in reads.call_args_list] == [1]  # The earlier version is not read.
    assert (match["name"], match["deceased"]) == ("Nora Müller", True)
    assert await numbers(desk, "Muler") == await numbers(desk, "12.4.1961") == []
