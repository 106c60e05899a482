"""Files as hospitals have them, and the right answer to each: what goes in, what is odd, what is left out."""

from __future__ import annotations

import gzip
import json
import zipfile
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from hypothesis import given, strategies as st

from consilium.ingest.readers import charts, content
from consilium.ingest.readers.input_files import InputFiles, Outcome, Reader, read_chart
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.patients import generate_bundle, generate_population
from tests.support.unreadable_files import failing_listing

Build = Callable[..., dict[str, Any]]


class Answer(NamedTuple):
    """How many charts and records a file gives, whether something is odd or left out, and why it is refused."""

    charts: int = 1
    records: int = 0
    odd: bool = False
    left_out: int = 0
    code: str = ""
    words: str = ""


CASES = {
    "01-searchset.json": Answer(records=2),
    "02-document-ips.json": Answer(records=3),
    "03-collection.json": Answer(records=2),
    "05-single-resource.json": Answer(records=1),
    "06-bulk-export.ndjson": Answer(records=3),
    "08-utf16.json": Answer(records=2),
    "09-bom.json": Answer(records=2),
    "10-xml.xml": Answer(0, code="bundle.empty"),
    "11-gzip.json.gz": Answer(records=2),
    "13-ccda.xml": Answer(records=1),
    "14-hl7v2.hl7": Answer(records=3),
    "20-epic-long-id.json": Answer(records=3, odd=True),
    "22-medplum-meta.json": Answer(records=1, odd=True),
    "23-versionid-colon.json": Answer(records=1, odd=True),
    "24-wrong-status-system.json": Answer(records=2, odd=True),
    "26-empty-strings-nulls.json": Answer(0, left_out=2, words="entry[0]"),
    "27-decimal-as-string.json": Answer(records=1, left_out=1, words="entry[1]"),
    "28-datetime-without-zone.json": Answer(records=1, left_out=1, words="entry[1]"),
    "30-no-patient.json": Answer(records=1),
    "31-hospital-information.json": Answer(0),
    "33-several-patients-export.json": Answer(2, records=4),
    "34-old-patient-id.json": Answer(records=1, left_out=1, words="'Patient/2'"),
    "35-stu3.json": Answer(0, code="bundle.other_release", words="STU3"),
    "37-r5.json": Answer(0, code="bundle.other_release", words="R5"),
    "38-get-entry.json": Answer(0, code="bundle.malformed", words="entry[1]"),
    "39-given-extension-only.json": Answer(records=1),
    "40-conditional-reference.json": Answer(records=2),
    "41-conditional-create.json": Answer(records=2),
    "42-subject-by-identifier.json": Answer(records=2),
    "43-contained.json": Answer(records=2),
    "44-relative-fullurl.json": Answer(records=2),
    "45-pdf-attachment.json": Answer(records=2),
    "47-contained-bundle.json": Answer(records=2, odd=True),
    "48-unresolved-urn.json": Answer(records=1, left_out=1, words="entry[1]"),
    "50-primitive-extension-only.json": Answer(records=1),
    "51-leading-dot-decimal.json": Answer(0, code="bundle.not_json", words="line 1 column 765"),
    "52-exponent-trailing-zeros.json": Answer(records=2),
    "53-partial-dates.json": Answer(records=2),
    "54-no-fullurl.json": Answer(records=2),
    "55-r4b-resource.json": Answer(records=2, odd=True),
    "56-lowercase-uuid.json": Answer(records=2),
    "57-required-choice-absent.json": Answer(records=2),
    "60-decimal-trailing-dot.json": Answer(0, code="bundle.not_json", words="line 1 column 766"),
    "61-decimal-leading-zero.json": Answer(0, code="bundle.not_json", words="line 1 column 766"),
    "62-contained-bundle.json": Answer(records=2),
    "63-same-id-twice.json": Answer(0, code="bundle.malformed", words="entry[2]"),
    "64-canonical-urn.json": Answer(records=3),
    "66-entry-without-resource.json": Answer(0, code="bundle.malformed", words="entry[1]"),
    "merge-ssn-1.json": Answer(records=2),
    "merge-ssn-2.json": Answer(records=2),
    "sensitive-as-general.json": Answer(records=9),
}


_readers: list[Reader] = []


@pytest.fixture(autouse=True)
def closed() -> Iterator[None]:
    yield
    while _readers:
        _readers.pop().close()


def read(*paths: Path, same: dict[str, str] | None = None) -> InputFiles:
    _readers.append(Reader(same))
    return _readers[-1].read(paths)


def outcome(path: Path) -> Outcome:
    return read(path).outcomes[-1]


def answer(path: Path) -> Answer:
    found = outcome(path)
    code = "" if found.refusal is None else found.refusal.code
    return Answer(found.charts, found.records, bool(found.remarks), found.left_out.count, code)


@pytest.mark.parametrize("name", CASES)
def test_each_sample_file_gives_its_expected_outcome(name: str, test_data: Path) -> None:
    path = test_data / "fhir-cases" / name
    expected = CASES[name]
    assert answer(path) == expected._replace(words="")
    found = outcome(path)
    said = f"{found.refusal} {' '.join(map(str, found.left_out.listed))}"
    assert expected.words in said


def test_real_exports_are_read_byte_for_byte(test_data: Path) -> None:
    """But for six records that are wrong in themselves: they name nobody's chart, or lack what R4 demands."""
    folder = test_data / "fhir-exports"
    delivery = read(folder)
    refused = [one.path.name for one in delivery.outcomes if one.refusal is not None]
    assert refused == ["README.md"]
    assert len(delivery.parts) == 27
    left_out = {place for one in delivery.outcomes for place in {p.place for p in one.left_out.listed}}
    assert left_out == {"entry[0]", "entry[2]", "entry[6]", "entry[24]"}
    for part in delivery.parts:
        original = part.path.read_bytes()
        position = 0
        for entry in part.bundle.entries:
            position = original.index(entry.raw, position) + len(entry.raw)
        part.release()


# --- the same kinds, made here ----------------------------------------------------------------------------------------


def _saved(folder: Path, name: str, value: Any) -> Path:
    path = folder / name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(value if isinstance(value, bytes) else json.dumps(value, indent=1).encode())
    return path


@pytest.mark.parametrize(
    "kind", ["batch", "collection", "document", "message", "searchset", "transaction", "transaction-response"]
)
def test_every_bundle_type_that_holds_records_is_read(
    kind: str, tmp_path: Path, bundle_of: Build, observation: dict[str, Any]
) -> None:
    bundle = bundle_of(observation) | {"type": kind}
    assert answer(_saved(tmp_path, "a.json", bundle)) == Answer(records=2)
    history = outcome(_saved(tmp_path, "b.json", bundle | {"type": "history"})).refusal
    assert history is not None
    assert history.code == "bundle.not_transaction"


@pytest.mark.parametrize("kind", ["batch-response", "collection"])
def test_nested_searchsets_are_unpacked(
    kind: str, tmp_path: Path, bundle_of: Build, observation: dict[str, Any]
) -> None:
    chart = bundle_of(observation)
    patient, *rest = chart["entry"]
    answers = [{"resourceType": "Bundle", "type": "searchset", "entry": one} for one in ([patient], rest)]
    answers.append({"resourceType": "Bundle", "type": "searchset", "total": 0})
    whole = {"resourceType": "Bundle", "type": kind, "entry": [{"resource": one} for one in answers]}
    (tmp_path / "a.json").write_text(json.dumps(whole))
    delivery = read(tmp_path / "a.json")
    assert [len(part.places) for part in delivery.parts] == [len(chart["entry"])]
    answers[1]["entry"][0]["resource"]["status"] = "done"
    (tmp_path / "a.json").write_text(json.dumps(whole))
    (fault, *_) = read(tmp_path / "a.json").outcomes[0].left_out.listed
    assert fault.place == "entry[1] entry[0]"


def test_a_json_list_of_resources_is_rejected(tmp_path: Path, observation: dict[str, Any]) -> None:
    refusal = outcome(_saved(tmp_path, "a.json", [observation])).refusal
    assert refusal is not None
    assert (refusal.code, ".ndjson" in refusal.words) == ("bundle.other_format", True)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_every_unicode_encoding_is_read(encoding: str, tmp_path: Path) -> None:
    text = generate_bundle(3, 12).decode()
    plain = read(_saved(tmp_path, "a.json", text.encode())).parts[0].bundle
    coded = read(_saved(tmp_path, "b.json", text.encode(encoding))).parts[0].bundle
    assert [one.raw for one in coded.entries] == [one.raw for one in plain.entries]


def test_compressed_files_and_folders_are_read(tmp_path: Path) -> None:
    raw = generate_bundle(3, 12)
    packed = _saved(tmp_path, "in/a.json.gz", gzip.compress(raw))
    with zipfile.ZipFile(tmp_path / "in" / "b.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("one.json", raw)
        archive.writestr("two.json", generate_bundle(4, 12))
        archive.writestr("index.html", "<html>")
        archive.writestr("__MACOSX/._two.json", "x")
    _saved(tmp_path, "in/readme.txt", b"What is in this folder")
    _saved(tmp_path, "in/.hidden", b"{")
    delivery = read(tmp_path / "in")
    assert [(one.path.name, one.records, one.refusal and one.refusal.code) for one in delivery.outcomes] == [
        ("a.json.gz", 12, None),
        ("one.json", 12, None),
        ("two.json", 12, None),
        ("index.html", 0, "bundle.not_fhir"),
        ("readme.txt", 0, "bundle.not_fhir"),
    ]
    for damaged in (packed.read_bytes()[:-9], b"\x1f\x8bno", b"PK\x03\x04no"):
        assert answer(_saved(tmp_path, "c", damaged)).code == "bundle.unreadable"


def test_an_archive_that_unpacks_beyond_the_limit_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(content, "FILE_BYTES_MAX", 1_000_000)
    bomb = gzip.compress(bytes(2_000_000))
    assert answer(_saved(tmp_path, "a.gz", bomb)).code == "bundle.oversized"
    with zipfile.ZipFile(tmp_path / "b.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.json", bytes(2_000_000))
    assert answer(tmp_path / "b.zip").code == "bundle.oversized"
    assert answer(_saved(tmp_path, "c.json", b"{" + b" " * 2_000_000)).code == "bundle.oversized"


def test_a_mother_and_her_newborn_get_separate_charts_with_shared_resources(
    tmp_path: Path, bundle_of: Build, observation: dict[str, Any]
) -> None:
    """Each has their own chart, and both have the midwife; who is nobody's midwife is left out by name."""
    baby = {"resourceType": "Patient", "id": "baby", "birthDate": "2024-05-01"}
    weight = observation | {"id": "o2", "subject": {"reference": "Patient/baby"}}
    midwife = {"resourceType": "Practitioner", "id": "m"}
    for one in (weight, observation):
        one["performer"] = [{"reference": "Practitioner/m"}]
    told = {
        "resourceType": "Provenance",
        "target": [{"reference": "Observation/o2"}],
        "recorded": "2024-05-01T10:00:00Z",
        "agent": [{"who": {"display": "x"}}],
    }
    stranger = {"resourceType": "Practitioner", "id": "s"}
    bundle = bundle_of(observation, baby, weight, midwife, told, stranger)
    delivery = read(_saved(tmp_path, "a.json", bundle))
    kinds = [[one.resource_type for one in part.bundle.entries] for part in delivery.parts]
    assert kinds == [
        ["Patient", "Observation", "Practitioner"],
        ["Patient", "Observation", "Practitioner", "Provenance"],
    ]
    assert delivery.outcomes[0].nobodys == {"Practitioner": 1}


@pytest.mark.parametrize(
    ("number", "base", "is_found"),
    [
        ("12", "", False),
        ("12", "https://ehr.example/r4/", True),
        ("patient-000000000012", "", False),
        ("7c1f6a0e-4b5d-4f0e-9a53-2f1d3c9b8e77", "", True),
    ],
)
def test_a_patient_in_another_file_matches_only_by_a_globally_unique_id(
    number: str, base: str, is_found: bool, tmp_path: Path
) -> None:
    """Their patient is in another file of the folder; a number that two systems may both have is not enough."""
    patient = {"resourceType": "Patient", "id": number}
    result = {
        "resourceType": "Observation",
        "id": "o",
        "status": "final",
        "code": {"text": "x"},
        "subject": {"reference": f"Patient/{number}"},
    }
    for one in (patient, result):
        entry = {"resource": one} | ({"fullUrl": f"{base}{one['resourceType']}/{one['id']}"} if base else {})
        bundle = {"resourceType": "Bundle", "type": "searchset", "entry": [entry]}
        _saved(tmp_path, f"in/{one['resourceType']}.json", bundle)
    parts = read(tmp_path / "in").parts
    assert [part.chart.says_who for part in parts] == [is_found, True]
    assert parts[0].bundle.patient.resource_id == (number if is_found else None)


def test_a_resource_about_several_patients_goes_into_no_chart(
    tmp_path: Path, bundle_of: Build, observation: dict[str, Any]
) -> None:
    other = {"resourceType": "Patient", "id": "p2"}
    members = [{"entity": {"reference": f"Patient/{name}"}} for name in ("p1", "p2")]
    group = {"resourceType": "Group", "id": "g", "type": "person", "actual": True, "member": members}
    plan = {
        "resourceType": "CarePlan",
        "status": "active",
        "intent": "plan",
        "subject": {"reference": "Patient/p2"},
        "supportingInfo": [{"reference": "Group/g"}],
    }
    unsaid = {name: value for name, value in observation.items() if name != "subject"} | {"id": "o2"}
    delivery = read(_saved(tmp_path, "a.json", bundle_of(other, group, plan, unsaid)))
    kinds = [[one.resource_type for one in part.bundle.entries] for part in delivery.parts]
    assert kinds == [["Patient"], ["Patient", "CarePlan"]]
    assert delivery.outcomes[0].nobodys == {"Group": 1}
    assert [one.code for one in delivery.outcomes[0].left_out.listed] == ["bundle.no_patient"]
    (part,) = read(_saved(tmp_path, "b.json", unsaid)).parts
    assert not part.chart.says_who


def test_the_files_of_a_bulk_export_are_grouped_together(tmp_path: Path) -> None:
    """A bulk export has a file for each type: the patients are in one, their results in another."""
    lines: dict[str, list[bytes]] = {}
    for number, raw in enumerate(generate_population(5, 3, 20)):
        for entry in json.loads(raw)["entry"]:
            resource = entry["resource"]
            text = json.dumps(resource)
            for other in json.loads(raw)["entry"]:
                named = f"{other['resource']['resourceType']}/{other['fullUrl'][9:]}"
                text = text.replace(other["fullUrl"], named)
            made = json.loads(text) | {"id": entry["fullUrl"][9:]}
            lines.setdefault(resource["resourceType"], []).append(json.dumps(made).encode())
        assert number < 3
    for kind, found in lines.items():
        _saved(tmp_path, f"export/{kind}.ndjson", b"\n".join(found) + b"\n")
    delivery = read(tmp_path / "export")
    assert [one for one in delivery.outcomes if one.left_out or one.refusal] == []
    assert len(delivery.parts) == 3
    assert all(part.bundle.patient.resource_type == "Patient" for part in delivery.parts)
    given = sorted(line for found in lines.values() for line in found)
    taken = sorted({one.raw for part in delivery.parts for one in part.bundle.entries})
    assert taken == given


def test_an_old_patient_id_is_resolved_by_a_link_or_the_operators_mapping(
    tmp_path: Path, bundle_of: Build, patient: dict[str, Any], observation: dict[str, Any]
) -> None:
    older = observation | {"subject": {"reference": "Patient/2"}}
    bundle = bundle_of(older)
    path = _saved(tmp_path, "a.json", bundle)
    assert answer(path) == Answer(records=1, left_out=1)
    assert read(path, same={"Patient/2": "Patient/p1"}).outcomes[0].records == 2
    bundle["entry"][0]["resource"] = patient | {
        "link": [{"type": "replaces", "other": {"reference": "Patient/2"}}]
    }
    assert answer(_saved(tmp_path, "b.json", bundle)) == Answer(records=2)


def test_an_invalid_patient_with_valid_identifiers_still_identifies_the_chart(
    tmp_path: Path, bundle_of: Build, patient: dict[str, Any], observation: dict[str, Any]
) -> None:
    bundle = bundle_of(observation)
    bundle["entry"][0]["resource"] = patient | {"telecom": [{"value": ""}]}
    (part,) = read(_saved(tmp_path, "a.json", bundle)).parts
    assert part.chart.says_who
    assert [one.resource_type for one in part.bundle.entries] == ["Observation"]
    assert json.loads(part.bundle.patient.raw)["identifier"] == patient["identifier"]
    bundle["entry"][0]["resource"] = patient | {"identifier": [{"value": ""}]}
    (part,) = read(_saved(tmp_path, "b.json", bundle)).parts
    assert not part.chart.says_who


def test_ndjson_lines_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    line = b'{"resourceType":"Patient","id":"p"}\n'
    monkeypatch.setattr("consilium.ingest.readers.ndjson.RESOURCES_MAX", 10)
    assert answer(_saved(tmp_path, "a.ndjson", line * 11)).code == "bundle.oversized"
    monkeypatch.setattr("consilium.ingest.readers.ndjson.RESOURCE_BYTES_MAX", 100)
    endless = line * 2 + b'{"resourceType":"Patient","id":"' + b"x" * 200
    found = outcome(_saved(tmp_path, "b.ndjson", endless))
    assert found.refusal is not None
    assert (found.refusal.code, "line 3" in found.refusal.detail) == ("bundle.oversized", True)


def test_an_invalid_ndjson_line_affects_only_that_line(tmp_path: Path) -> None:
    lines = [b'{"resourceType":"Patient","id":"p"}', b'{"resourceType":"Observation",', b"", b"[]", b"{}"]
    found = outcome(_saved(tmp_path, "a.ndjson", b"\r\n".join(lines[:1] * 2 + lines)))
    assert found.records == 3
    assert [one.place for one in found.left_out.listed] == ["line 4", "line 6", "line 7"]


def test_ndjson_with_an_invalid_first_line_is_recognised_by_its_file_name(tmp_path: Path) -> None:
    lines = b'{"resourceType":\n{"resourceType":"Patient","id":"p"}\n'
    assert answer(_saved(tmp_path, "a.ndjson", lines)) == Answer(records=1, left_out=1)
    assert answer(_saved(tmp_path, "a.json", lines)).code == "bundle.not_json"


def test_a_repeated_patient_is_one_person(tmp_path: Path) -> None:
    numbers = [{"system": "urn:mrn", "value": value} for value in ("1", "2", "3")]
    first = {"resourceType": "Patient", "id": "p", "identifier": numbers[:1]}
    result = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"text": "x"},
        "subject": {"reference": "Patient/p"},
    }

    def of(*patients: dict[str, Any]) -> Answer:
        lines = [json.dumps(one).encode() for one in (*patients, result)]
        return answer(_saved(tmp_path, "a.ndjson", b"\n".join(lines)))

    assert of(first, first | {"identifier": numbers[:2]}) == Answer(records=3)
    assert of(first, first | {"identifier": numbers[2:]}) == Answer(2, records=2, left_out=1)


def test_each_bundle_in_an_ndjson_file_is_a_separate_document(tmp_path: Path) -> None:
    """The same ids in two bundles are two persons'."""
    bundles = [json.dumps(json.loads(raw)).encode() for raw in generate_population(2, 4, 6)]
    found = outcome(_saved(tmp_path, "a.ndjson", b"\n".join(bundles)))
    entries = sum(len(json.loads(bundle)["entry"]) for bundle in bundles)
    assert (found.charts, found.records, found.left_out.count) == (4, entries, 0)


def test_the_number_of_patients_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(charts, "PATIENTS_MAX", 2)
    lines = [json.dumps({"resourceType": "Patient", "id": f"p{number}"}).encode() for number in range(3)]
    assert answer(_saved(tmp_path, "a.ndjson", b"\n".join(lines))).code == "bundle.oversized"


@given(
    st.binary(max_size=60),
    st.sampled_from([b"", b"{", b"<Patient xmlns='http://hl7.org/fhir'>", b"\x1f\x8b", b"PK"]),
)
def test_arbitrary_bytes_never_crash_the_reader(
    tmp_path_factory: pytest.TempPathFactory, raw: bytes, begins: bytes
) -> None:
    path = tmp_path_factory.getbasetemp() / "any"
    path.write_bytes(begins + raw)
    found = outcome(path)
    _readers.pop().close()
    assert found.refusal is not None or found.left_out or found.records or found.nobodys


def test_read_chart_reads_one_chart_from_bytes(bundle_of: Build, observation: dict[str, Any]) -> None:
    bundle = bundle_of(observation) | {"type": "searchset"}
    assert len(read_chart(json.dumps(bundle).encode()).entries) == 2
    for spoilt, code in (
        ({"type": "history"}, "bundle.not_transaction"),
        ({"entry": bundle["entry"][1:]}, "bundle.dangling_reference"),
        (
            {"entry": [{"resource": observation | {"subject": {"reference": "Patient/1"}}}]},
            "bundle.no_patient",
        ),
        (
            {"entry": [{"resource": {"resourceType": "Patient", "id": one}} for one in "ab"]},
            "bundle.several_patients",
        ),
    ):
        with pytest.raises(Refused) as refused:
            read_chart(json.dumps(bundle | spoilt).encode())
        assert refused.value.code == code


def test_each_patient_of_an_export_names_the_file_that_has_only_that_patient(tmp_path: Path) -> None:
    def patient(number: str) -> str:
        return json.dumps(
            {"resourceType": "Patient", "identifier": [{"system": "urn:ward", "value": number}]}
        )

    (tmp_path / "first.json").write_text(patient("1"))
    (tmp_path / "second.json").write_text(patient("2"))
    (tmp_path / "third.ndjson").write_text(f"{patient('3')}\n{patient('4')}\n")
    reader = Reader()
    files = [part.patient_file for part in reader.read([tmp_path]).parts]
    reader.close()
    assert files == [tmp_path / "first.json", tmp_path / "second.json", None, None]


def test_an_import_does_not_skip_a_subfolder_that_it_cannot_list(tmp_path):
    (tmp_path / "ward").mkdir()
    with closing(Reader()) as reader, failing_listing(tmp_path / "ward"), pytest.raises(PermissionError):
        reader.read([tmp_path])


def test_an_import_reports_a_link_to_another_folder(tmp_path):
    for name in ("export", "elsewhere"):
        (tmp_path / name).mkdir()
    (tmp_path / "export/ward").symlink_to(tmp_path / "elsewhere")
    with closing(Reader()) as reader:
        (outcome,) = reader.read([tmp_path / "export"]).outcomes
    assert (outcome.path.name, outcome.refusal.code) == ("ward", "bundle.unreadable")


@pytest.mark.parametrize("method", ["DEFLATED", "BZIP2", "LZMA", "ZSTANDARD"])
def test_a_damaged_member_is_refused_whatever_its_compression(tmp_path, method):
    path = tmp_path / "export.zip"
    try:
        with zipfile.ZipFile(path, "w", getattr(zipfile, f"ZIP_{method}")) as archive:
            archive.writestr("a.json", json.dumps(list(range(5_000))))
    except RuntimeError:
        pytest.skip(f"this Python lacks {method}")
    raw = path.read_bytes()
    path.write_bytes(raw[:41] + b"\xff" * 100 + raw[141:])
    with pytest.raises(Refused, match=r"bundle\.unreadable"):
        list(content.contents_of(path))
