"""The preview has the resources that an import into an empty chart would leave current."""

from __future__ import annotations

import json
from contextlib import closing

import pytest

from consilium.ingest.preview import bundle_json
from consilium.ingest.readers.input_files import Reader
from tests.unit.ingest.sources import allergies, hl7, report

POTASSIUM, SODIUM = "2823-3", "2951-2"


@pytest.fixture(params=["one file", "a folder"])
def preview(request, tmp_path):
    def run(*messages):
        for number, text in enumerate(["".join(messages)] if request.param == "one file" else messages):
            (tmp_path / f"{number}.hl7").write_bytes(text.encode())
        with closing(Reader(is_preview=True)) as reader:
            *entries, outcome = json.loads(b"".join(bundle_json(reader.read([tmp_path]))))["entry"]
        by_kind = {}
        for one in entries:
            by_kind.setdefault(one["resource"]["resourceType"], {})[one["fullUrl"]] = one["resource"]
        return by_kind, outcome["resource"]["issue"]

    return run


def test_an_import_preview_shows_only_current_versions(preview):
    found, issues = preview(
        report(9, "F", {POTASSIUM: 2, SODIUM: 3}),
        report(10, "C", {POTASSIUM: 4}),
        report(8, "P", {POTASSIUM: 1}),
        allergies(8, "PHARMACY", "7980", "1191"),
        allergies(9, "PHARMACY", "7980"),
    )
    ((url, result),), (current,) = found["Observation"].items(), found["DiagnosticReport"].values()
    assert (result["valueQuantity"]["value"], current["result"]) == (4, [{"reference": url}])
    assert [len(found[kind]) for kind in ("Patient", "AllergyIntolerance", "DocumentReference")] == [1, 2, 5]
    assert sum("this Observation is repeated, replaced" in one["details"]["text"] for one in issues) == 3


def test_status_changes_are_applied_or_reported(preview):
    found, issues = preview(
        hl7("RDE^O11", 8, "ORC|NW|P1", "RXE||855332^Warfarin^RXNORM|5||mg"),
        hl7("RDE^O11", 9, "ORC|DC|P1", "ORC|CA|P2"),
    )
    assert [one["status"] for one in found["MedicationRequest"].values()] == ["stopped"]
    assert [one["location"] for one in issues if one["severity"] == "warning"] == [["Order P2"]]
