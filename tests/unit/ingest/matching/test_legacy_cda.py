"""C-CDA documents continue the records of earlier imports, including those that release ef180154 converted."""

from __future__ import annotations

import hashlib
import json
import re
import uuid
from pathlib import Path

import pytest

from consilium.client.operations.network.history import records_of
from consilium.client.wallet import Wallet
from consilium.ingest.importer import import_bundle
from consilium.ingest.intake import BundleFile
from consilium.ingest.matching import legacy_cda
from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage, stage_of
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES
from consilium.ingest.readers.input_files import read_chart
from consilium.ingest.readers.original import original_document
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.testkit.memory.network import code_of, empty_network
from tests.unit.ingest.intake_fixtures import _intake
from tests.unit.ingest.journals import journal_at
from tests.unit.ingest.readers.cda.documents import (
    HOSPITAL,
    ROOT,
    document,
    medicine,
    problem,
    result,
    section,
    vaccine,
)

UUID = "AB12CD34-0000-4000-8000-00000000ABCD"
RECORD_NUMBER = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]}


def without_ids(entry):
    return re.sub(r"<id [^>]*/>", "", entry)


HYPERTENSION = problem(1, "38341003", "Hypertension").replace(
    f'root="{HOSPITAL}.9" extension="1001"', f'root="{UUID}"'
)
ASTHMA = without_ids(problem(2, "195967001", "Asthma"))
LISINOPRIL = medicine(3).replace('<doseQuantity value="1"/>', '<doseQuantity nullFlavor="UNK"/>')
TRANSLATED = without_ids(vaccine(4)).replace(
    'preservative free"/>', f'preservative free"><translation code="90656" codeSystem="{ROOT}.6.12"/></code>'
)


def export(year=2022, problems=(HYPERTENSION, ASTHMA)):
    text = document(
        [
            section("2.5.1", "11450-4", "Problems", *problems),
            section("2.1.1", "10160-0", "Medications", LISINOPRIL),
            section("2.2.1", "11369-6", "Immunizations", TRANSLATED),
            section("2.3.1", "30954-2", "Results", without_ids(result(5))),
        ]
    )
    return text.replace("D-1", f"D-{year}").replace("20220105120000", f"{year}0105120000").encode()


def concept(*codes):
    return {"coding": [{"code": one} for one in codes]}


def as_released(raw):
    """Return a bundle with the forms and the faults that the release gave an `export`."""
    urls = [uuid.uuid5(uuid.UUID(bytes=hashlib.sha256(raw).digest()[:16]), str(at)).urn for at in range(10)]
    patient, lost = {"reference": urls[0]}, {"text": "code=None code_system=None"}
    about = {"subject": patient}
    timed = {"status": "final", "effectiveDateTime": "2022-01-05", **about}
    number = {"type": RECORD_NUMBER, "system": f"urn:oid:{HOSPITAL}", "value": "K-4711"}
    resources = [
        ("Patient", {"identifier": [number], "birthDate": "1958-03-03", "gender": "female"}),
        ("Condition", {"identifier": [dict.fromkeys(("system", "value"), f"urn:uuid:{UUID}")], "code": lost}),
        ("Condition", {"code": lost}),
        (
            "MedicationStatement",
            {
                "identifier": [{"system": f"urn:oid:{HOSPITAL}.9", "value": "3"}],
                "status": "active",
                "medicationCodeableConcept": concept("314076"),
                "dosage": [{"doseAndRate": [{"doseQuantity": {"value": 1}}]}],
            },
        ),
        (
            "Immunization",
            {"status": "completed", "vaccineCode": concept("90656"), "occurrenceDateTime": "2021-10-15"},
        ),
        ("Observation", {"code": concept("718-7"), "valueQuantity": {"value": 13.2}, **timed}),
        ("DiagnosticReport", {"code": concept("57021-8"), "result": [{"reference": urls[5]}], **timed}),
        ("Observation", {"code": concept("85353-1"), "hasMember": [{"reference": urls[5]}], **timed}),
        ("Procedure", {"status": "completed", "code": {"text": "Procedure code not specified"}}),
        ("Condition", {"code": {"text": "value='45' unit='a' null_flavor=None"}}),
    ]
    subjects = {"Patient": {}, "Immunization": {"patient": patient}}
    entries = [
        {
            "fullUrl": url,
            "resource": {"resourceType": kind, "id": url[9:], **members, **subjects.get(kind, about)},
        }
        for url, (kind, members) in zip(urls, resources, strict=True)
    ]
    original = original_document(raw, legacy_cda.MEDIA_TYPE, "", urls[0], urls[1:])
    entries.append({"resource": json.loads(original.raw)})
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


class Hospital:
    def __init__(self, care, folder):
        self.care, self.folder, self.ada = care, folder, Wallet.create("Ada", "patient")
        self.journal = journal_at(folder / "journal-0")
        self.intake = _intake(care, folder, self.ada)
        (folder / "earlier").mkdir()

    async def import_as_released(self, raw):
        """Record the release's conversion, and journal it as the migration of that release's journal does."""
        earlier = journal_at(self.folder / "earlier" / "journal-0")
        file = BundleFile(Path("summary.xml"), read_chart(as_released(raw)), hashlib.sha256(raw).digest())
        done = await _intake(self.care, self.folder / "earlier", self.ada).take(file, again=True)
        patient, bundle = self.ada.identity, done.imported.bundle
        noted = [RecordFingerprint(*one[:6]) for one in earlier.recorded(patient)]
        self.journal.note_known(earlier.find_person(patient))
        self.journal.begin(file.sha256, patient, bundle)
        self.journal.finish(bundle)
        self.journal.note_recorded(
            patient, bundle, [one for one in noted if one.record in done.imported.records], {}
        )
        await self.care.tick()

    async def file(self, raw):
        """Import a file as `records import` does, and return the number of new records."""
        file = BundleFile(Path("summary.xml"), read_chart(raw), hashlib.sha256(raw).digest())
        await self.intake.require_importable(file)
        return len((await self.intake.take(file)).imported.records)

    async def sdk(self, raw):
        done = await import_bundle(self.care.north, self.ada, raw)
        return len(done.records) - done.skipped

    async def chart(self):
        """Return the current resources by type."""
        await self.care.tick()
        found = {}
        for line in await records_of(self.care.north.rpc, self.ada.identity):
            if line.later is None:
                resource = (await read_own_record(self.care.north, line.record)).resource
                if stage_of(resource) is not Stage.RETRACTED:
                    found.setdefault(resource["resourceType"], []).append(resource)
        return found


@pytest.fixture
async def hospital(tmp_path):
    async with empty_network() as care:
        yield Hospital(care, tmp_path)


def problems(chart):
    return sorted(one["code"]["text"] for one in chart["Condition"])


def assert_corrected(chart):
    counts = {
        kind: len(ones) for kind, ones in chart.items() if kind not in ("Composition", "DocumentReference")
    }
    kinds = ("Patient", "MedicationStatement", "Immunization", "Observation", "DiagnosticReport")
    assert counts == {"Condition": 2, **dict.fromkeys(kinds, 1)}
    assert problems(chart) == ["Asthma", "Hypertension"]
    assert "doseAndRate" not in chart["MedicationStatement"][0]["dosage"][0]


@pytest.mark.parametrize("route", ["file", "sdk"])
async def test_a_later_export_replaces_records_from_the_legacy_converter(hospital, route):
    await hospital.import_as_released(export())
    await getattr(hospital, route)(export(2023))
    assert_corrected(await hospital.chart())


async def test_reimporting_the_same_file_corrects_legacy_records_only_once(hospital):
    await hospital.import_as_released(export())
    assert await hospital.file(export())
    chart = await hospital.chart()
    assert_corrected(chart)
    assert len(chart["DocumentReference"]) == 1
    assert await code_of(hospital.file(export())) == "records.imported_before"
    assert await hospital.sdk(export()) == 0
    assert await hospital.chart() == chart


async def test_a_repair_corrects_legacy_records_from_the_stored_original(hospital):
    await hospital.import_as_released(export())
    await hospital.intake.repair(hospital.ada.identity, NO_PROFILES, apply=True)
    chart = await hospital.chart()
    assert_corrected(chart)
    assert (await hospital.intake.repair(hospital.ada.identity, NO_PROFILES, apply=True)).differences == []
    await hospital.file(export(2023))
    assert_corrected(await hospital.chart())


async def test_a_later_export_merges_duplicates_from_the_legacy_converter(hospital):
    for year in (2022, 2023):
        await hospital.import_as_released(export(year))
    await hospital.file(export(2024))
    assert problems(await hospital.chart()) == ["Asthma", "Hypertension"]


async def test_a_problem_that_a_later_export_omits_is_not_replaced_by_another(hospital):
    await hospital.import_as_released(export())
    await hospital.file(export(2023, [HYPERTENSION, without_ids(problem(7, "44054006", "Diabetes"))]))
    assert problems(await hospital.chart()) == ["Diabetes", "Hypertension", "code=None code_system=None"]
    await hospital.file(export())
    assert problems(await hospital.chart()) == ["Asthma", "Diabetes", "Hypertension"]


async def test_an_entry_without_an_id_changes_its_status_in_place(hospital):
    await hospital.file(export(2022, [ASTHMA]))
    ended = ASTHMA.replace('"active"', '"completed"').replace(
        "/></effectiveTime>", '/><high value="2022"/></effectiveTime>'
    )
    await hospital.file(export(2023, [ended]))
    (asthma,) = (await hospital.chart())["Condition"]
    assert (asthma["clinicalStatus"]["coding"][0]["code"], asthma["abatementDateTime"]) == (
        "resolved",
        "2022",
    )


@pytest.mark.parametrize(
    ("element", "system", "value"),
    [
        (f'root="{UUID}" extension="K-4711"', f"urn:uuid:{UUID}", "K-4711"),
        (f'root="{UUID}"', f"urn:uuid:{UUID}", f"urn:uuid:{UUID}"),
        ('root="1.2.3.44.5"', "urn:oid:1.2.3.44.5", "1.2.3.44.5"),
        ('root="CLINIC" extension="K-4711"', "urn:oid:CLINIC", "K-4711"),
    ],
)
def test_a_patient_keeps_their_patient_key_from_the_legacy_converter(element, system, value):
    raw = document().replace(f'root="{HOSPITAL}" extension="K-4711"', element).encode()
    released = says_who({"identifier": [{"type": RECORD_NUMBER, "system": system, "value": value}]})
    assert released.keys[0] in says_who(json.loads(read_chart(raw).patient.raw)).keys
