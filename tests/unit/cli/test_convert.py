"""`consilium convert` prints what an import would record, and needs no node."""

from __future__ import annotations

import subprocess
import sys

import pytest

from consilium.formats.fhir.strict_json import read_json
from consilium.ingest.validation.structure import check_resource
from tests.unit.ingest.readers.cda.documents import SECTIONS, document, section

pytestmark = pytest.mark.integration

PATIENT = '{"resourceType":"Patient","id":"p"}'
PULSE = (
    '{"resourceType":"Observation","status":"final","code":{"text":"Pulse"},'
    '"subject":{"reference":"Patient/p"},"valueQuantity":{"value":66.0}}'
)


def convert(path):
    done = subprocess.run(
        [sys.executable, "-m", "consilium", "convert", path], capture_output=True, check=False
    )
    bundle = read_json(done.stdout, 100, 100_000)
    assert not check_resource(bundle).faults
    *resources, outcome = (one["resource"] for one in bundle["entry"])
    return done, [one["resourceType"] for one in resources], outcome["issue"]


def test_unconverted_content_is_listed_with_its_value(tmp_path):
    odd = '<entry><act classCode="ACT" moodCode="EVN"><text>Wears a helmet</text></act></entry>'
    path = tmp_path / "summary.xml"
    path.write_text(
        document([SECTIONS[0], section("2.17", "29762-2", "Social history", odd)]), encoding="utf-8"
    )
    done, kinds, issues = convert(path)
    assert (done.returncode, kinds) == (0, ["Patient", "Condition", "Composition", "DocumentReference"])
    (issue,) = (one for one in issues if one.get("diagnostics") == "Wears a helmet")
    assert issue["severity"] == "warning"
    assert issue["location"] == ["/ClinicalDocument/component/structuredBody/component[2]/section/entry/act"]


def test_errors_are_listed_and_valid_resources_keep_their_bytes(tmp_path):
    path = tmp_path / "export.ndjson"
    path.write_text("\n".join([PATIENT, PULSE, PULSE.replace('"final"', '"finished"')]))
    done, kinds, issues = convert(path)
    assert (done.returncode, kinds) == (2, ["Patient", "Observation"])
    assert PULSE.encode() in done.stdout
    assert [(one["severity"], one["location"]) for one in issues] == [
        ("error", ["line 3 Observation.status"])
    ]
    assert b"line 3" in done.stderr
