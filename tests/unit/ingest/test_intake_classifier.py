"""Classes at an import: the institution's table, what it recorded earlier, and what the ledger says of its authors."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from consilium.client.operations.network import credentials
from consilium.client.wallet import Wallet
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.config.loader import load_config
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.classification.part2 import IssuedCredentials
from consilium.ingest.classification.table import extended_table
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.fingerprints import Fingerprinter
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.matching.tables import SCHEMA
from consilium.ingest.validation.bundle import Bundle, parse_bundle
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, empty_network, later, network, staff
from tests.unit.ingest.journals import journal_at, plaintext_in

LOCAL = "https://hospital.example/codes"
PETRA, PAULA = b"petra's account.", b"paula's account."


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        yield made


def bundle(*resources: dict) -> Bundle:
    patient = {
        "resourceType": "Patient",
        "identifier": [
            {
                "type": {
                    "coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]
                },
                "system": "https://hospital.example/mrn",
                "value": "A-1",
            }
        ],
    }
    entries = [
        {
            "fullUrl": f"https://hospital.example/fhir/{one['resourceType']}/{one.get('id', number)}",
            "resource": one,
            "request": {"method": "POST", "url": one["resourceType"]},
        }
        for number, one in enumerate([patient, *resources])
    ]
    return parse_bundle(
        json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode()
    )


def observation(**more: object) -> dict:
    said = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"system": LOCAL, "code": "X1"}]},
    }
    return {**said, "subject": {"reference": "https://hospital.example/fhir/Patient/0"}, **more}


def order(code: str, identifier: str) -> dict:
    return {
        "resourceType": "ServiceRequest",
        "id": identifier,
        "status": "active",
        "intent": "order",
        "code": {"coding": [{"system": "http://loinc.org", "code": code}]},
        "subject": {"reference": "https://hospital.example/fhir/Patient/0"},
    }


async def names(classing: ImportClassifier, patient: bytes, given: Bundle) -> list[tuple[str, ...]]:
    return [found.names for found in (await classing.prepare(given, patient)).classified[1:]]


async def test_a_result_inherits_the_category_of_an_order_imported_earlier(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    journal = journal_at(tmp_path / "journal")
    first = bundle(order("75622-1", "hiv-7"), order("718-7", "blood-7"))
    prepared = await ImportClassifier(care.north, journal).prepare(first, PETRA)
    await ImportClassifier(care.north, journal).note(first, PETRA, prepared)
    second = bundle(
        observation(basedOn=[{"reference": "ServiceRequest/hiv-7"}]),
        observation(basedOn=[{"reference": "https://hospital.example/fhir/ServiceRequest/hiv-7/_history/2"}]),
        observation(basedOn=[{"reference": "ServiceRequest/blood-7"}]),
    )
    again = ImportClassifier(care.north, journal)
    assert await names(again, PETRA, second) == [("hiv",), ("hiv",), ("general",)]
    # Another patient's order may have the same name in another system's export.
    assert await names(again, PAULA, second) == [("general",)] * 3
    journal.database.erase(PETRA, [SCHEMA])
    assert await names(again, PETRA, second) == [("general",)] * 3


def test_stored_categories_are_unreadable_without_the_institutions_wallet(tmp_path: Path) -> None:
    journal = journal_at(tmp_path / "journal")
    mine, other = (Wallet.create(name, "institution") for name in ("mine", "other"))
    EarlierClasses(journal, mine).note(PETRA, {"Encounter/1": (0, 3, 6)})
    assert EarlierClasses(journal, mine).by_reference(PETRA, ["Encounter/1", "Encounter/2"]) == {
        "Encounter/1": (3, 6)
    }
    assert EarlierClasses(journal, other).by_reference(PETRA, ["Encounter/1"]) == {}
    assert plaintext_in(journal.database, [b"Encounter"]) == []


async def test_all_records_of_a_part_2_credential_holder_are_substance_use(
    tmp_path: Path,
) -> None:
    journal = journal_at(tmp_path / "journal")
    async with network() as care:
        lee = await staff(care.south, "lee")
        given = bundle(observation(performer=[{"reference": "Practitioner/lee"}]), _practitioner("lee", lee))
        general, sensitive = ("general",), ("substance-use",)
        classifier = partial(ImportClassifier, care.south, journal, issued=IssuedCredentials(care.south.rpc))
        assert await names(classifier(), PETRA, given) == [general, general]
        await credentials.issue(care.north, lee.identity, "part2", later(care))
        await care.catch_up()
        assert await names(classifier(), PETRA, given) == [sensitive, general]
        mine, _ = await credentials.issue(care.north, care.south.identity, "part2", later(care))
        await care.catch_up()
        assert await names(classifier(), PETRA, bundle(observation())) == [sensitive]
        await care.tick()
        await credentials.revoke(care.north, mine)
        await care.tick()
        assert await names(classifier(), PETRA, bundle(observation())) == [general]


@pytest.mark.parametrize(("is_whole_member", "expected"), [(False, "general"), (True, "substance-use")])
async def test_a_declared_programme_needs_no_credential(
    care: MemoryNetwork, tmp_path: Path, is_whole_member: bool, expected: str
) -> None:
    lee = await staff(care.south, "lee")
    care.south.rpc.service.part2_programmes = [care.south.identity if is_whole_member else lee.identity]
    by_lee = observation(performer=[{"reference": "Practitioner/lee"}])
    classifier = partial(ImportClassifier, care.south, journal_at(tmp_path / "journal"))
    assert (await names(classifier(), PETRA, bundle(by_lee, _practitioner("lee", lee))))[0] == (
        "substance-use",
    )
    assert await names(classifier(), PAULA, bundle(observation())) == [(expected,)]


def _practitioner(identifier: str, who: Wallet) -> dict:
    """Somebody in the file who says who they are on the ledger."""
    named = [{"system": IDENTITY_SYSTEM, "value": who.identity.hex()}]
    return {"resourceType": "Practitioner", "id": identifier, "identifier": named}


async def test_the_institutions_table_is_applied(care: MemoryNetwork, tmp_path: Path) -> None:
    own = extended_table(json.dumps({"version": 1, "codes": {LOCAL: {"genetics": ["X1"]}}}).encode())
    classing = ImportClassifier(care.north, journal_at(tmp_path / "journal"), own)
    assert await names(classing, PETRA, bundle(observation())) == [("genetics",)]


# --- the file that the configuration names --------------------------------------------------------------------------


def _config(folder: Path, table: str) -> Path:
    path = folder / "consilium.toml"
    path.write_text(f'[intake]\nclassification_file = "{table}"\n')
    return path


def test_the_classification_table_is_loaded_from_the_configured_file(tmp_path: Path) -> None:
    (tmp_path / "own.json").write_text(json.dumps({"version": 1, "codes": {LOCAL: {"genetics": ["X1"]}}}))
    table = table_of(load_config(_config(tmp_path, "own.json"), {}))
    assert table.classes_of_code(LOCAL, "X1")
    assert not table_of(None).classes_of_code(LOCAL, "X1")


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (None, "there is no such file"),
        ('{"version": 1,\n "codes": }', "line 2, column 11"),
        (
            '{"version": 1, "codes": {"https://a": {"heart": ["1"]}}}',
            "codes > https://a: unknown sensitivity category 'heart'",
        ),
        ('{"version": 1, "codes": {"https://a": {"hiv": [1]}}}', "codes > https://a > hiv"),
        ('{"version": 1, "codes": {}, "codes": {}}', "duplicate key 'codes'"),
    ],
)
def test_a_bad_table_is_refused_with_the_errors_location_and_a_remedy(
    tmp_path: Path, text: str | None, told: str
) -> None:
    if text is not None:
        (tmp_path / "own.json").write_text(text)
    with pytest.raises(Refused, match=r"classification\.bad_table") as refused:
        table_of(load_config(_config(tmp_path, "own.json"), {}))
    assert told in refused.value.detail
    assert str(tmp_path / "own.json") in refused.value.detail
    assert "intake.classification_file" in refused.value.detail


async def test_a_reference_by_fhir_endpoint_id_inherits_the_category(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    journal = journal_at(tmp_path / "journal")
    classifier = ImportClassifier(care.north, journal)
    deduplicator = RecordDeduplicator(Fingerprinter(care.north.wallet.root, PETRA), RecordIndex())
    prepared = await classifier.prepare(bundle(order("75622-1", "hiv-7"), order("718-7", "blood-7")), PETRA)
    recorded = deduplicator.sort(prepared.payloads)
    await classifier.note_served_ids(PETRA, recorded)
    results = [
        observation(basedOn=[{"reference": f"ServiceRequest/{one.record.hex()}"}])
        for one in recorded.payloads[1:]
    ]
    assert await names(classifier, PETRA, bundle(*results)) == [("hiv",), ("general",)]
