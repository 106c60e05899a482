"""Converted records have what US Core clients search for, also if a release converted them first."""

from __future__ import annotations

import json
import pickle
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.formats.fhir.values import code
from consilium.formats.us_core.missing_data import unknown
from consilium.formats.us_core.profiles import completed
from consilium.ingest.intake import Intake
from consilium.ingest.matching.fingerprints import holds_original
from consilium.ingest.payloads import prepare
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES
from consilium.ingest.readers.hl7v2.reader import Hl7v2
from consilium.ingest.readers.input_files import read_chart
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from tests.support.copying import RELEASE_0_4, released
from tests.unit.gateway.endpoints import PATIENT, FakeCharts, chart_of, served
from tests.unit.ingest.correction_cases import MemoryChart, adt, note
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.sources import NORA, Sources, hl7
from tests.unit.ingest.us_core_cases import (
    DIASTOLIC,
    OLD_SMOKING_STATUS,
    ORDINARY_MESSAGES,
    SPARSE_FILES,
    SUMMARY,
    WARD_ROUND,
    obx,
    vitals,
)

REPLACED_NOTE = [note(5, "First"), note(6, "Second", "T10", "^^55013", "^^55012")]
CONVERT_AS_RELEASED = """
import pickle, sys
sys.path.insert(0, sys.argv[1])
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.registry import format_readers
converted = {}
for raw in pickle.load(sys.stdin.buffer):
    content = in_memory(raw)
    (document,) = next(reader for reader in format_readers() if reader.is_form_of(content)).read(content)
    converted[raw] = [
        (item.raw, item.place, item.full_url, item.version) for item in document.items if isinstance(item, Resource)
    ]
pickle.dump(converted, sys.stdout.buffer)
"""


@contextmanager
def converters_of_release(files):
    """Make the readers yield what release 0.4.0 converts these files to."""
    command = [sys.executable, "-P", "-c", CONVERT_AS_RELEASED, str(released(RELEASE_0_4))]
    output = subprocess.run(
        command, input=pickle.dumps(files), capture_output=True, check=True, timeout=120
    ).stdout
    converted = pickle.loads(output)

    def read(self, content):
        items = converted[content.whole()]
        yield Document([Resource(raw, place, url, version=version) for raw, place, url, version in items])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Hl7v2, "read", read)
        patch.setattr(ClinicalDocuments, "read", read)
        yield


def statuses_of_notes(documents):
    return sorted(document["status"] for document in documents if not holds_original(document))


@pytest.mark.integration
@pytest.mark.parametrize("file", ["".join(ORDINARY_MESSAGES), SUMMARY], ids=["HL7 v2", "C-CDA"])
async def test_a_us_core_client_finds_blood_pressures_laboratory_reports_and_notes(file):
    queries = (
        "Observation?code=85354-9",
        "DiagnosticReport?category=LAB",
        "DocumentReference?category=clinical-note",
    )
    entries = [
        {"fullUrl": entry.full_url, "resource": json.loads(entry.raw)}
        for entry in read_chart(file.encode()).entries
    ]
    entries = [{name: value for name, value in entry.items() if value} for entry in entries]
    bundle = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
    async with served(FakeCharts([chart_of(bundle)])) as endpoint:
        for query in queries:
            assert (await endpoint.get(f"{query}&patient={PATIENT.hex()}"))["total"] == 1, query


def test_completing_a_record_again_changes_nothing():
    for file in (*ORDINARY_MESSAGES, SUMMARY, *SPARSE_FILES):
        for resource in MemoryChart(file).resources():
            assert completed(resource) == resource


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        (("8302-2", "1.775", "m"), (177.5, "cm", ["8302-2"])),
        (("3141-9", "154", "lbs"), (154, "[lb_av]", ["3141-9", "29463-7"])),
        (("59408-5", "97", "%"), (97, "%", ["59408-5", "2708-6"])),
        (("39156-5", "22", ""), (22, "kg/m2", ["39156-5"])),
        (("3141-9", "70", ""), (70, None, ["3141-9"])),
        (("2708-6", "97", "%"), (97, None, ["2708-6"])),
    ],
)
def test_a_vital_sign_gets_its_profiles_code_and_unit_only_if_the_source_has_a_unit(written, expected):
    loinc, value, unit = written
    result = Converted(vitals(1, obx(f"{loinc}^^LN", value, unit=unit))).one("Observation")
    quantity, codes = result["valueQuantity"], [coding["code"] for coding in result["code"]["coding"]]
    assert (quantity["value"], quantity.get("code"), codes) == expected


@pytest.mark.parametrize(
    ("service", "section", "expected"),
    [
        ("1^Blood count", "HM", {"HM", "LAB"}),
        ("1^Blood count", "", {"LAB"}),
        ("1^CT head", "", {"LP29684-5"}),
        ("1^Biopsy", "SP", {"SP", "LAB", "LP7839-6"}),
        ("1^Gait", "PT", {"PT"}),
    ],
)
def test_a_report_has_the_category_of_its_kind(service, section, expected):
    message = hl7(
        "ORU^R01", 1, f"OBR|1||F1|{service}{'|' * 20}{section}|F", obx("2^Size", 4), application="EHR"
    )
    assert code(Converted(message).one("DiagnosticReport")["category"]) == expected


def test_a_placeholder_never_replaces_what_an_earlier_message_stated():
    origins = f"||2106-3^White{'|' * 12}N"
    first_message = adt(1, f"PV1|1|I||R{'|' * 15}V1").replace("19810412|F", f"19810412|F{origins}")
    update = adt(2, f"PV1|1|I{'|' * 17}V1").replace("19810412|F", "19810412|||2054-5^Black")
    chart = MemoryChart(first_message, update)
    (patient,), (encounter,) = chart.resources("Patient"), chart.resources("Encounter")
    assert (patient["gender"], "_gender" in patient, encounter["type"][0]["text"]) == ("female", False, "R")
    assert [origin["extension"][-1]["valueString"] for origin in patient["extension"]] == [
        "Black",
        "Not Hispanic or Latino",
    ]
    chart.add(adt(3).replace("19810412|F", '19810412|""'))
    assert chart.resources("Patient")[0]["_gender"] == unknown()


def test_the_type_of_an_original_does_not_make_it_general():
    bundle = read_chart(SUMMARY.replace("34133-9", "60591-5").encode())
    *_, original = prepare(bundle).payloads
    assert holds_original(json.loads(original.raw))
    assert GENERAL not in original.classes


@pytest.mark.parametrize("blank", [r"\.br\ ", r"\.br\~\.sp2\ ", r"\X0D0A\ ", r"\H\ \N\ "])
def test_a_section_of_blank_escapes_is_no_content(blank):
    sections = [
        obx("Comparison", blank.strip(), unit="", kind="FT"),
        obx("Findings", "Normal.", unit="", kind="FT"),
    ]
    converted = Converted(hl7("ORU^R01", 1, f"OBR|1||R1|7102^Ultrasound{'|' * 21}F", *sections))
    assert converted.for_review == {}
    assert not any("modifierExtension" in resource for resource in converted.converted)


def test_a_replaced_note_is_superseded_and_its_replacement_names_it():
    for files in (REPLACED_NOTE, REPLACED_NOTE[::-1], ["".join(REPLACED_NOTE)], REPLACED_NOTE * 2):
        documents = MemoryChart(*files).resources("DocumentReference")
        notes = {document["status"]: document for document in documents if not holds_original(document)}
        assert statuses_of_notes(documents) == ["current", "superseded"]
        assert notes["superseded"]["content"][0]["attachment"]["data"] == "Rmlyc3Q="
        (relation,) = notes["current"]["relatesTo"]
        assert relation == {
            "code": "replaces",
            "target": {"identifier": notes["superseded"]["masterIdentifier"]},
        }


def counts_of(resources):
    """Count the records of each type. A panel counts as its two halves."""
    return sum(
        (
            Counter({resource["resourceType"]: 2 if code(resource.get("code")) == {"85354-9"} else 1})
            for resource in resources
        ),
        Counter(),
    )


@pytest.mark.integration
@pytest.mark.extended
def test_resending_a_public_file_that_a_release_converted_adds_no_record_and_no_review(test_data):
    paths = sorted((*test_data.glob("ccda/*.xml"), *test_data.glob("hl7v2/*.hl7")))
    charts = {}
    with converters_of_release([path.read_bytes() for path in paths]):
        for path in paths:
            try:
                charts[path] = MemoryChart(path.read_bytes())
            except Refused:
                continue  # The file has no patient, or several.
    assert len(charts) > 100
    for path, chart in charts.items():
        counts, notices = counts_of(chart.resources()), set(chart.notices)
        chart.add(path.read_bytes())
        # The release did not convert every type, such as a referral.
        new_counts = {kind: count for kind, count in counts_of(chart.resources()).items() if kind in counts}
        assert (new_counts, set(chart.notices)) == (counts, notices), path.name


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def import_as_released(sources, files):
    with converters_of_release([file.encode() for file in files]):
        for file in files:
            await sources.file(file)


async def current(sources, *resource_types):
    return [
        resource for resource_type in resource_types for _, resource in await sources.chart(resource_type)
    ]


async def repair(sources):
    session, database, account = sources.session, sources.database, sources.account()
    accounts = Accounts(wallet_folder.folder_of(database.config), ManagedWallets(database), sources.journal)
    intake = Intake(
        session.rpc, session.genesis, session.wallet, accounts.wallet_source(account), sources.journal
    )
    plan = await intake.repair(account, NO_PROFILES, apply=True)
    await sources.drain()
    return plan


TYPES = (
    "Patient",
    "Encounter",
    "Condition",
    "AllergyIntolerance",
    "Observation",
    "DiagnosticReport",
    "DocumentReference",
)


@pytest.mark.integration
@pytest.mark.extended
@pytest.mark.parametrize("route", ["file", "mllp", "mllp with new control IDs"])
async def test_resending_the_messages_that_a_release_converted_adds_no_record_and_no_review(sources, route):
    messages = [*ORDINARY_MESSAGES, *REPLACED_NOTE]
    await import_as_released(sources, messages)
    counts = counts_of(await current(sources, *TYPES[:-1]))
    for message in messages:
        await getattr(sources, route.split()[0])(
            message.replace("|P|2.5.1", "b|P|2.5.1") if " " in route else message
        )
    assert counts_of(await current(sources, *TYPES[:-1])) == counts
    assert len(await current(sources, "Observation")) == 2
    assert statuses_of_notes(await current(sources, "DocumentReference")) == ["current", "current"]
    assert ReviewQueue(sources.database).page() == []


@pytest.mark.integration
@pytest.mark.extended
@pytest.mark.parametrize("format_name", ["HL7 v2", "C-CDA"])
async def test_a_repair_brings_the_records_of_a_release_up_to_date(sources, format_name):
    summary = SUMMARY.replace(
        'root="1.2.276.0.99999.1" extension="K-4711"', 'root="1.2.3.4" extension="A-100-77"'
    )
    files = [*ORDINARY_MESSAGES, *REPLACED_NOTE] if format_name == "HL7 v2" else [summary]
    await import_as_released(sources, files)
    stored = await current(sources, *TYPES)
    assert any(completed(resource) != resource for resource in stored)
    await repair(sources)
    repaired, expected = await current(sources, *TYPES), MemoryChart(*files)
    assert counts_of(repaired) == counts_of(
        resource for kind in TYPES for resource in expected.resources(kind)
    )
    assert all(completed(resource) == resource for resource in repaired)
    assert statuses_of_notes(await current(sources, "DocumentReference")) == statuses_of_notes(
        expected.resources("DocumentReference")
    )
    for line, document in await sources.chart("DocumentReference"):
        assert not (holds_original(document) and await sources.is_general(line))
    assert (await repair(sources)).differences == []
    assert ReviewQueue(sources.database).page() == []


@pytest.mark.integration
@pytest.mark.extended
@pytest.mark.parametrize("half", ["8480-6", "8462-4"])
async def test_a_repair_does_not_revive_an_erased_half_or_lose_the_other(sources, half):
    await import_as_released(sources, [ORDINARY_MESSAGES[2]])
    (erased_line,) = [
        line for line, result in await sources.chart("Observation") if half in code(result["code"])
    ]
    wallets, session = ManagedWallets(sources.database), sources.session
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    patient = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
    await erasure.request(patient, "objected", record_ids=[erased_line.record])
    before = await sources.values()
    await repair(sources)
    assert await sources.values() == before == [82 if half == "8480-6" else 128]


@pytest.mark.integration
async def test_a_repair_gives_the_portals_notes_their_category_and_leaves_other_documents_alone(sources):
    await sources.connector(NORA)
    await sources.drain()
    portal_note = {
        "resourceType": "DocumentReference",
        "id": "a" * 32,
        "identifier": [
            {"system": "urn:ietf:rfc:3986", "value": "urn:uuid:7c1e0d52-3b1a-4f6e-9a55-0d2f6b8c1a01"}
        ],
        "status": "current",
        "docStatus": "final",
        "type": {"coding": [{"system": "http://loinc.org", "code": "11506-3"}]},
        "subject": {"reference": f"Patient/{sources.account().hex()}"},
        "author": [{"reference": f"Practitioner/{'b' * 32}"}],
        "content": [{"attachment": {"contentType": "text/plain", "data": "Rmlyc3Q="}}],
    }
    await sources.rest(portal_note, portal_note | {"id": "c" * 32, "description": "From an application"})
    await sources.drain()
    await repair(sources)
    documents = await current(sources, "DocumentReference")
    assert {document["id"][0]: code(document.get("category", [])) for document in documents} == {
        "a": {"clinical-note"},
        "c": set(),
    }
    assert (await repair(sources)).differences == []


@pytest.mark.integration
async def test_later_messages_over_mllp_supersede_a_note_and_change_half_of_a_panel(sources):
    for message in (*REPLACED_NOTE, ORDINARY_MESSAGES[2], vitals(7, obx(DIASTOLIC, 92, "C"))):
        await sources.mllp(message)
        await sources.drain()
    assert statuses_of_notes(await current(sources, "DocumentReference")) == ["current", "superseded"]
    (panel,), (report,) = await current(sources, "Observation"), await current(sources, "DiagnosticReport")
    assert [part["valueQuantity"]["value"] for part in panel["component"]] == [128, 92]
    assert report["result"] == [{"reference": f"Observation/{panel['id']}"}]
    assert (await repair(sources)).differences == []
    await sources.mllp(vitals(8, obx(DIASTOLIC, 92, "W")))
    assert await current(sources, "Observation") == []
    assert len(ReviewQueue(sources.database).page()) == 1


def test_a_ward_round_pairs_pressures_by_posture_and_has_no_laboratory_result():
    resources = MemoryChart(WARD_ROUND).resources()
    panels = [resource["component"] for resource in resources if "component" in resource]
    assert sorted([half["valueQuantity"]["value"] for half in panel] for panel in panels) == [
        [100, 60],
        [130, 85],
    ]
    assert not any(code(resource.get("category")) & {"LAB", "laboratory"} for resource in resources)
    assert {"text": "Welder"} in [resource.get("valueCodeableConcept") for resource in resources]
    assert "/min" in [resource.get("valueQuantity", {}).get("code") for resource in resources]


def test_a_smoking_status_of_ccda_1_1_has_the_code_that_clients_search_for():
    (status,) = MemoryChart(OLD_SMOKING_STATUS).resources("Observation")
    assert code(status["code"]) == {"ASSERTION", "72166-2"}


@pytest.mark.integration
@pytest.mark.extended
@pytest.mark.parametrize("is_repaired", [False, True])
@pytest.mark.parametrize("file", [WARD_ROUND, OLD_SMOKING_STATUS], ids=["HL7 v2", "C-CDA"])
async def test_a_value_in_a_new_form_continues_the_record_of_a_release(sources, file, is_repaired):
    file = file.replace('root="1.2.276.0.99999.1" extension="K-4711"', 'root="1.2.3.4" extension="A-100-77"')
    await import_as_released(sources, [file])
    counts = counts_of(await current(sources, "Observation"))
    if is_repaired:
        await repair(sources)
        repaired, expected = await current(sources, "Observation"), MemoryChart(file).resources("Observation")
        for name in ("code", "category", "valueCodeableConcept"):
            assert all(result.get(name) in [other.get(name) for other in expected] for result in repaired)
    await sources.file(file.replace("|P|2.5.1", "b|P|2.5.1").replace("20220105120000", "20230105120000"))
    assert counts_of(await current(sources, "Observation")) == counts
    assert ReviewQueue(sources.database).page() == []
