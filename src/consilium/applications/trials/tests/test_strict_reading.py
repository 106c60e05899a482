"""The readers of research subjects and randomisation files use, report or refuse every field."""

import json

import pytest

from consilium.applications.trials.formats import fhir, randomisation_file
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields

SUBJECT = {
    "resourceType": "ResearchSubject",
    "identifier": [{"value": "P01"}],
    "status": "on-study",
    "study": {"reference": "ResearchStudy/1"},
    "assignedArm": "A",
    "actualArm": "B",
}
LISTS = {"commitments": ["00"], "revealed_seeds": ["00"], "lists": {"0": "AB"}, "blocks": [2]}


def step(state, day):
    return {"subjectState": {"coding": [{"code": state}]}, "startDate": day}


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"modifierExtension": [{"url": "urn:example:void"}]}, "modifier extension"),
        ({"implicitRules": "urn:example:rules"}, "implicitRules"),
        ({"status": None}, "missing"),
        ({"status": "retired", "progress": [step("on-study", "2023-01-05")]}, "retired"),
        ({"status": "active"}, "no entry has a subjectState"),
        ({"status": "active", "progress": [step("local", "2023-01-05")]}, "not a FHIR subject state"),
    ],
)
def test_a_subject_whose_state_is_unclear_is_refused(change, reason):
    with pytest.raises(Refused, match=reason):
        fhir.subject(SUBJECT | change)


def test_a_subjects_latest_state_is_used_whatever_the_order_of_entries():
    steps = [step("withdrawn", "2023-03-01"), step("on-study", "2023-01-05")]
    for progress in (steps, steps[::-1]):
        assert fhir.subject(SUBJECT | {"status": "active", "progress": progress}).has_left


def test_no_field_of_a_subject_is_ignored():
    assert ignored_fields(SUBJECT | {"period": {"end": "2023-03-01"}}, fhir.subject) == set()


def test_a_randomisation_file_reports_what_is_not_verified():
    with strict.collect() as notes, pytest.raises(Refused, match="2 seeds are required"):
        randomisation_file.check(json.dumps(LISTS | {"how": "text", "share": [2, 1]}).encode())
    assert notes.lines == ["Not read: share"]


def test_a_randomisation_file_cannot_give_a_stratum_twice():
    with pytest.raises(Refused, match="duplicate key"):
        randomisation_file.check(json.dumps(LISTS).replace('"0": "AB"', '"0": "BB", "0": "AB"').encode())
