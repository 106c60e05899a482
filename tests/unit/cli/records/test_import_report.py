"""What `records import` does with good and bad files in one run, before anything is imported."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.cli.output import Report
from consilium.cli.records import import_report
from consilium.ingest.readers.input_files import Part
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.patients import generate_bundle

Accept = Callable[..., list[Part]]


@pytest.fixture
def accept(tmp_path: Path) -> Iterator[Accept]:
    opened = []

    def run(*paths: Path, partial: bool = False, is_named: bool = False) -> list[Part]:
        report = Report(as_json=False)
        context = import_report.read(report, paths, {}, None)
        delivery = context.__enter__()
        opened.append(context)
        return import_report.accepted_parts(
            report, delivery, paths, partial=partial, is_patient_specified=is_named, is_check=False
        )

    yield run
    for context in opened:
        context.__exit__(None, None, None)


def _saved(path: Path, value: Any) -> Path:
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(value if isinstance(value, bytes) else json.dumps(value).encode())
    return path


def _spoiled(*entries: int) -> dict[str, Any]:
    bundle: dict[str, Any] = json.loads(generate_bundle(2, 8))
    for index in entries:
        bundle["entry"][index]["resource"]["language"] = ""
    return bundle


def test_a_rejected_import_lists_every_faulty_file_and_entry(
    tmp_path: Path, accept: Accept, capsys: pytest.CaptureFixture[str]
) -> None:
    good = _saved(tmp_path / "good.json", generate_bundle(1, 8))
    bad = _saved(tmp_path / "bad.json", _spoiled(3, 5))
    worse = _saved(tmp_path / "worse.json", b"{")
    with pytest.raises(Refused) as refused:
        accept(good, bad, worse)
    said = refused.value.detail
    assert all(one in said for one in ("bad.json", "entry[3]", "entry[5]", "worse.json", "--partial"))
    assert "good.json" not in said
    assert [len(part.places) for part in accept(good, bad, worse, partial=True)] == [8, 6]
    told = capsys.readouterr().err
    assert all(one in told for one in ("entry[3]", "entry[5]", "worse.json"))
    with pytest.raises(Refused) as refused:
        accept(worse, partial=True)
    assert refused.value.code == "bundle.not_json"


def test_files_without_patient_data_in_a_folder_are_skipped(
    tmp_path: Path, accept: Accept, capsys: pytest.CaptureFixture[str]
) -> None:
    _saved(tmp_path / "in" / "ada.json", generate_bundle(1, 8))
    readme = _saved(tmp_path / "in" / "README.md", b"# Exports\n")
    _saved(tmp_path / "in" / "letter.pdf", b"%PDF-1.7\n")
    _saved(tmp_path / "in" / "logo.png", b"\x89PNG\r\n\x1a\n")
    _saved(tmp_path / "in" / "settings.json", {"colour": "blue"})
    wards = {"resourceType": "Bundle", "type": "collection", "entry": []}
    wards["entry"] = [{"resource": {"resourceType": "Location", "name": "Ward 3"}}]
    _saved(tmp_path / "in" / "wards.json", wards)
    assert len(accept(tmp_path / "in")) == 1
    told = capsys.readouterr().err
    assert all(
        one in told
        for one in ("README.md", "letter.pdf", "logo.png", "settings.json", "wards.json", "1 Location")
    )
    with pytest.raises(Refused) as refused:
        accept(readme, tmp_path / "in")
    assert refused.value.code == "bundle.not_fhir"


def test_importing_observations_without_a_patient_resource_requires_the_patient_option(
    tmp_path: Path, accept: Accept
) -> None:
    result = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"text": "weight"},
        "subject": {"reference": "Patient/7"},
    }
    path = _saved(tmp_path / "result.json", result)
    with pytest.raises(Refused) as refused:
        accept(path)
    assert refused.value.code == "bundle.no_patient"
    assert "--patient" in refused.value.detail
    (part,) = accept(path, is_named=True)
    assert [entry.resource_type for entry in part.bundle.entries] == ["Observation"]


def test_a_file_with_two_patients_is_rejected_if_one_patient_is_specified(
    tmp_path: Path, accept: Accept
) -> None:
    two = [{"resource": {"resourceType": "Patient", "id": name}} for name in ("a", "b")]
    path = _saved(tmp_path / "two.json", {"resourceType": "Bundle", "type": "collection", "entry": two})
    assert len(accept(path)) == 2
    with pytest.raises(Refused) as refused:
        accept(path, is_named=True)
    assert refused.value.code == "bundle.several_patients"


def test_a_link_to_a_folder_elsewhere_is_reported_and_not_imported(accept: Accept, tmp_path: Path) -> None:
    own_file = _saved(tmp_path / "export/a.json", generate_bundle(1))
    _saved(tmp_path / "elsewhere/b.json", generate_bundle(2))
    (tmp_path / "export/ward").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(Refused, match="ward"):
        accept(tmp_path / "export")
    assert [part.path for part in accept(tmp_path / "export", partial=True)] == [own_file]
