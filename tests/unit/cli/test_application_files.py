"""`consilium convert` gives each file to the application that it is meant for."""

import json

import pytest

from consilium.cli.records.application_files import read_as
from consilium.formats import strict

WHO = {"reference": "Patient/p"}
PATIENT = {"resourceType": "Patient", "id": "p", "name": [{"text": "Ada Example"}], "birthDate": "1985-03-02"}
COVERAGE = {
    "resourceType": "Coverage",
    "status": "active",
    "beneficiary": WHO,
    "payor": [{"display": "North"}],
}
ORDER = {
    "resourceType": "MedicationRequest",
    "id": "rx-1",
    "status": "active",
    "intent": "order",
    "subject": WHO,
    "authoredOn": "2023-11-14",
    "medicationCodeableConcept": {"text": "Lisinopril 10 mg tablet"},
    "dispenseRequest": {"quantity": {"value": 30, "unit": "tablets"}},
}
DOSE = {
    "resourceType": "Immunization",
    "status": "completed",
    "patient": WHO,
    "occurrenceDateTime": "2023-11-14",
    "vaccineCode": {"coding": [{"system": "http://hl7.org/fhir/sid/cvx", "code": "03"}]},
}


def application_of(tmp_path, *resources, encoding="utf-8"):
    entries = [{"resource": one} for one in (PATIENT, *resources)]
    path = tmp_path / "bundle.json"
    path.write_text(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}), encoding)
    return (read_as(path, None) or {"application": "chart"})["application"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    ("resources", "application"),
    [
        ((COVERAGE,), "claims"),
        ((COVERAGE, ORDER), "prescription"),
        ((COVERAGE, DOSE), "vaccination"),
        ((DOSE, {"resourceType": "Condition", "subject": WHO}), "chart"),
        ((DOSE, {"resourceType": "MedicationStatement", "subject": WHO}), "chart"),
        ((), "chart"),
    ],
)
def test_the_main_resource_of_a_file_determines_which_application_handles_it(
    tmp_path, resources, application, encoding
):
    assert application_of(tmp_path, *resources, encoding=encoding) == application


def test_a_file_that_several_applications_read_is_treated_as_a_chart_with_a_note(tmp_path):
    with strict.collect() as notes:
        assert application_of(tmp_path, ORDER, DOSE) == "chart"
    assert "prescription and vaccination read it too" in notes.lines[0]
