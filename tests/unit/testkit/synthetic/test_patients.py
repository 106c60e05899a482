"""Invented patients: valid, varied, and the same bytes forever."""

from __future__ import annotations

import hashlib
import json
import re
from pathlib import Path

import pytest

from consilium.ingest.validation.bundle import parse_bundle
from consilium.testkit.synthetic.layout import LAYOUTS
from consilium.testkit.synthetic.patients import RESOURCES_MIN, generate_bundle, generate_population

GOLDEN = Path(__file__).resolve().parents[3] / "golden" / "gateway" / "synthetic.json"


def test_generated_bundles_match_the_golden_digests() -> None:
    """A change here changes every figure that was measured on generated patients: say so in the change log."""
    for case in json.loads(GOLDEN.read_text()):
        raw = generate_bundle(case["seed"], case["resources"])
        assert hashlib.sha256(raw).hexdigest() == case["sha256"], case


def test_a_bundle_has_the_requested_number_of_resources() -> None:
    for size in range(RESOURCES_MIN, 45):
        assert len(parse_bundle(generate_bundle(size, size)).entries) == size
    with pytest.raises(ValueError, match="at least"):
        generate_bundle(0, RESOURCES_MIN - 1)


def test_a_large_bundle_has_one_patient_and_every_resource_type() -> None:
    kinds = [entry.resource_type for entry in parse_bundle(generate_bundle(5, 1_200)).entries]
    assert len(kinds) == 1_200
    assert kinds.count("Patient") == 1
    assert set(kinds) == {
        "Patient",
        "Organization",
        "Practitioner",
        "AllergyIntolerance",
        "Encounter",
        "Condition",
        "Observation",
        "DiagnosticReport",
        "MedicationRequest",
        "Immunization",
        "Procedure",
        "DocumentReference",
    }


def test_generated_bundles_vary_their_json_formatting() -> None:
    texts = [generate_bundle(seed, 80).decode() for seed in range(len(LAYOUTS))]
    assert any("\r\n" in text for text in texts)
    assert any("\\/" in text for text in texts)
    assert any("\\u" in text and text.isascii() for text in texts)
    assert all(re.search(r"[0-9]\.[0-9]*0[,\s]", text) for text in texts)
    assert any(not text.isascii() for text in texts)
    for text in texts:
        assert json.dumps(json.loads(text), ensure_ascii=False) != text.strip()


def test_a_population_is_deterministic_and_has_distinct_patients() -> None:
    patients = generate_population(11, 9, 30)
    assert patients == generate_population(11, 9, 30)
    bundles = [parse_bundle(raw) for raw in patients]
    assert len({bundle.patient_key for bundle in bundles}) == 9
    assert len({len(bundle.entries) for bundle in bundles}) > 1
    assert all(15 <= len(bundle.entries) <= 45 for bundle in bundles)
    assert not set(patients) & set(generate_population(12, 9, 30))
