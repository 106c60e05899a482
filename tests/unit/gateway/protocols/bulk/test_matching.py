"""`Patient/$match`: only who it is for certain, among the institution's own and among those who are new to it."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from consilium.client.operations.identity import patients
from consilium.client.wallet import cards
from consilium.formats.national_identifiers import official_number
from consilium.formats.person_matching.traits import read_traits
from consilium.gateway.protocols.bulk.match import lookup_limit
from consilium.gateway.protocols.bulk.match.identifier_input import with_systems
from consilium.gateway.protocols.bulk.match.network_match import (
    CARD_SYSTEM,
    KEY_SYSTEM,
    ReachableInstitutions,
    no_institutions,
)
from consilium.gateway.protocols.bulk.routes import matching
from consilium.gateway.shared.gate.gate import Gate
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.testkit.memory.network import network
from tests.unit.gateway.protocols.bulk.some_charts import ADA, BEN, FakeAskers, FakeCharts, Known, KnownPerson
from tests.unit.node.services.patient_index.founders import founders

pytestmark = pytest.mark.integration

MATCH = "/fhir/Patient/$match"
MRN = "urn:mrn"
ADA_EK = {
    "resourceType": "Patient",
    "identifier": [{"system": MRN, "value": "A-12"}],
    "name": [{"family": "Ek", "given": ["Ada"]}],
    "birthDate": "1970-03-01",
    "gender": "female",
}
NHS = {"system": "https://fhir.nhs.uk/Id/nhs-number", "value": "943 476 5919"}


def key_of(patient: dict) -> str:
    return says_who(patient, systems=[MRN]).keys[0]


def known_as(*people: tuple[bytes, dict | None]) -> Known:
    told = [KnownPerson(who, None if one is None else read_traits(one, b"s" * 16)) for who, one in people]
    return Known({key_of(ADA_EK): told})


async def asked(client, patient: dict) -> list[dict]:
    parameters = [
        {"name": "resource", "resource": patient},
        {"name": "onlyCertainMatches", "valueBoolean": True},
    ]
    async with client.post(MATCH, json={"resourceType": "Parameters", "parameter": parameters}) as answer:
        assert answer.status == 200, await answer.text()
        return (await answer.json())["entry"]


def found_in(entries: list[dict]) -> list[str]:
    return [one["resource"]["id"] for one in entries if one["search"]["mode"] == "match"]


@pytest.fixture
def desk(serve):
    async def start(known: Known | None = None, members=no_institutions, **more):
        routes = partial(matching.routes, members=members)
        return await serve(FakeCharts(), routes, known_patients=known or known_as(), systems=[MRN], **more)

    return start


async def test_a_record_number_and_a_name_find_a_patient(desk):
    client = await desk(known_as((ADA, ADA_EK)))
    entries = await asked(client, ADA_EK)
    assert entries[0]["resource"].keys() <= {"resourceType", "id", "meta", "identifier"}
    assert entries[0]["search"]["extension"][0]["valueCode"] == "certain"
    assert found_in(entries) == [ADA.hex()]


async def test_match_accepts_a_bare_patient_as_the_request_body(desk):
    client = await desk(known_as((ADA, ADA_EK)))
    async with client.post(f"{MATCH}?onlyCertainMatches=true&count=3", json=ADA_EK) as answer:
        assert found_in((await answer.json())["entry"]) == [ADA.hex()]


@pytest.mark.parametrize(
    ("told", "known"),
    [
        ({"birthDate": "1971-03-01"}, [(ADA, ADA_EK)]),
        ({"name": [{"family": "Olsen", "given": ["Bo"]}]}, [(ADA, ADA_EK)]),
        ({"identifier": [{"system": MRN, "value": "A-13"}]}, [(ADA, ADA_EK)]),
        ({"identifier": []}, [(ADA, ADA_EK)]),
        ({"name": None, "birthDate": None}, [(ADA, ADA_EK)]),
        ({}, [(ADA, None)]),
        ({}, [(ADA, ADA_EK), (BEN, ADA_EK)]),
        ({}, []),
    ],
)
async def test_an_uncertain_match_is_not_returned(desk, told, known):
    client = await desk(known_as(*known))
    patient = {key: value for key, value in {**ADA_EK, **told}.items() if value}
    entries = await asked(client, patient)
    assert found_in(entries) == []
    assert entries[0]["resource"]["resourceType"] == "OperationOutcome"


async def test_lookups_beyond_the_rate_limit_get_status_429(desk, monkeypatch):
    monkeypatch.setattr(lookup_limit, "LOOKUPS_MAX", 2)
    client = await desk()
    for _ in range(2):
        await asked(client, ADA_EK)
    body = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": ADA_EK}]}
    async with client.post(MATCH, json=body) as answer:
        assert answer.status == 429
        assert answer.headers["Retry-After"]


@pytest.mark.parametrize(
    "patient", [None, {"resourceType": "Group"}, {"resourceType": "Patient", "birthDate": "x"}]
)
async def test_match_rejects_a_missing_or_invalid_patient(desk, patient):
    client = await desk()
    parameters = [] if patient is None else [{"name": "resource", "resource": patient}]
    async with client.post(MATCH, json={"resourceType": "Parameters", "parameter": parameters}) as answer:
        assert answer.status == 400


async def test_another_institutions_patient_is_found_by_national_id_card_or_key(desk, tmp_path: Path):
    async with network() as ward, founders(ward, tmp_path) as three:
        await three.found_key()
        patient = ward.petra.identity
        await patients.register(
            three.sessions[0], patient, official_number("gb-nhs", NHS["value"]), three.members
        )
        askers = FakeAskers()
        askers.one = type(askers.one)(three.sessions[1])

        async def members():
            return ReachableInstitutions(three.members)

        client = await desk(members=members, askers=askers)
        entries = await asked(client, {"resourceType": "Patient", "identifier": [NHS]})
        assert found_in(entries) == [patient.hex()]
        assert "compare name and birth date" in str(entries[-2])
        other = {**NHS, "value": "401 023 2137"}
        absent = await asked(client, {"resourceType": "Patient", "identifier": [other]})
        assert found_in(absent) == []
        with mock.patch.object(Gate, "hidden_patients", mock.AsyncMock(return_value={patient})):
            assert await asked(client, {"resourceType": "Patient", "identifier": [NHS]}) == absent

        petra = three.by(ward.petra)
        card = patients.card(petra)
        key = await patients.leave_card(petra, card)
        for system, value in ((CARD_SYSTEM, card), (KEY_SYSTEM, key)):
            shown = {"resourceType": "Patient", "identifier": [{"system": system, "value": value}]}
            assert found_in(await asked(client, shown)) == [patient.hex()]


async def test_a_loosely_typed_record_number_matches_only_with_the_right_birth_date(desk):
    client = await desk(known_as((ADA, ADA_EK)))
    typed = {"resourceType": "Patient", "identifier": [{"value": " a-12 "}]}
    assert found_in(await asked(client, typed)) == []
    assert found_in(await asked(client, {**typed, "birthDate": "1970-03-01"})) == [ADA.hex()]
    assert found_in(await asked(client, {**typed, "birthDate": "1970-03-02"})) == []


@pytest.mark.parametrize(
    ("typed", "system"),
    [
        ("gb-nhs: 943 476 5919", "http://fhir.nhs.uk/Id/nhs-number"),
        ("NL-BSN:111222333", "http://fhir.nl/fhir/NamingSystem/bsn"),
        ("ward: 12", MRN),
        ("A-12", MRN),
    ],
)
def test_an_identifier_system_is_inferred_from_the_format_of_its_value(typed, system):
    found = with_systems({"identifier": [{"value": typed}]}, [MRN])["identifier"]
    assert [one["system"] for one in found] == [system]


def test_input_shaped_like_a_one_time_key_is_also_tried_as_a_record_number():
    found = with_systems({"identifier": [{"value": cards.new_one_time_key()}, {"system": "urn:x"}]}, [MRN])
    assert [one["system"] for one in found["identifier"]] == [MRN, KEY_SYSTEM, "urn:x"]
