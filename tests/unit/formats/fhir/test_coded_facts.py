"""What resources say of somebody."""

from __future__ import annotations

from datetime import date

import pytest

from consilium.formats.fhir.coded_facts import codes, is_denied, resources, years

CONDITION = {"resourceType": "Condition", "code": {"coding": [{"code": "J45", "display": "Asthma"}]}}


def test_resources_are_read_from_single_files_and_bundles_only() -> None:
    alone = b'{"resourceType": "Patient"}'
    bundle = b'{"resourceType": "Bundle", "entry": [{"resource": ' + alone + b'}, {"resource": null}, 1]}'
    assert list(resources(alone)) == list(resources(bundle)) == [{"resourceType": "Patient"}]
    assert [list(resources(one)) for one in (b"%PDF-1.7", b"[1]", b"[" * 100_000)] == [[], [], []]


def test_codes_include_displays_and_text() -> None:
    assert codes(CONDITION) == ["J45", "Asthma"]
    assert codes({"medicationCodeableConcept": {"text": "Salbutamol"}}) == ["Salbutamol"]
    assert codes({"resourceType": "Patient"}) == []


def test_negation_is_read_from_status_or_verification_status() -> None:
    refuted = {"verificationStatus": {"coding": [{"code": "refuted"}]}}
    assert [is_denied({**CONDITION, **more}) for more in ({}, refuted, {"status": "not-done"})] == [
        False,
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("born", "age"),
    [("2000-03-02", 25), ("2000-03-01", 26), ("2000", 26), ("2000-04", 25), ("", None), ("?", None)],
)
def test_age_counts_completed_years(born: str, age: int | None) -> None:
    assert years(born, date(2026, 3, 1)) == age
