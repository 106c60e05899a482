"""A last version says that a record does not count, and nothing else."""

from __future__ import annotations

import json

import pytest

from consilium.ingest.withdrawn_versions import withdrawn


@pytest.mark.parametrize(
    "kind", ["AllergyIntolerance", "Condition", "DocumentReference", "MedicationRequest", "Observation"]
)
def test_a_clinical_resource_is_withdrawn_as_entered_in_error(kind: str) -> None:
    raw = withdrawn(kind, bytes(16), ["PSY"])
    assert raw is not None
    said = json.loads(raw)
    assert "entered-in-error" in json.dumps(said.get("status", said.get("verificationStatus")))
    assert said["meta"]["security"][0]["code"] == "PSY"


def test_a_patient_resource_cannot_be_withdrawn() -> None:
    assert withdrawn("Patient", bytes(16), []) is None
