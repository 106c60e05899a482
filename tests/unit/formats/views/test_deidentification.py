"""What a research view can see of a resource."""

import json
import re

import pytest

from consilium.formats import views
from consilium.formats.views.deidentification import RESOURCE_TYPES
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.patients import generate_bundle

DEIDENTIFIER = views.Deidentifier(2026, lambda key: f"k{len(key)}")


def test_only_codes_numbers_years_and_the_region_remain():
    patient = {
        "resourceType": "Patient",
        "id": "mrn-17",
        "name": [{"family": "Okafor"}],
        "gender": "female",
        "birthDate": "1921-03-04",
        "_birthDate": {"extension": [{"url": "urn:time", "valueDateTime": "1921-03-04T10:00:00Z"}]},
        "address": [{"line": ["1 Elm Street"], "postalCode": "62704", "state": "IL"}],
        "contact": [{"gender": "male"}],
        "extension": [{"url": "urn:ssn", "valueInteger": 123456789}, {"url": "urn:sex", "valueCode": "F"}],
        "managingOrganization": {"reference": "Organization/abc", "display": "Riverside"},
        "undefined": "Okafor",
    }
    assert DEIDENTIFIER.resource(patient) == {
        "resourceType": "Patient",
        "id": "k6",
        "gender": "female",
        "birthDate": "1936",
        "address": [{"state": "IL"}],
        "extension": [{"url": "urn:ssn"}, {"url": "urn:sex", "valueCode": "F"}],
        "managingOrganization": {"reference": "Organization/k3"},
    }
    condition = {
        "resourceType": "Condition",
        "onsetAge": {"value": 97, "code": "a"},
        "code": {"text": "Ada's cough"},
    }
    assert DEIDENTIFIER.resource(condition) == {
        "resourceType": "Condition",
        "onsetAge": {"value": 90, "code": "a"},
    }


@pytest.mark.parametrize("seed", range(3))
def test_deidentification_removes_all_names_ids_and_full_dates_from_a_chart(seed):
    resources = [entry["resource"] for entry in json.loads(generate_bundle(seed, 60))["entry"]]
    copies = [DEIDENTIFIER.resource(one) for one in resources if one["resourceType"] in RESOURCE_TYPES]
    text, patient = json.dumps(copies, ensure_ascii=False), resources[0]
    secrets = [
        patient["name"][0]["family"],
        patient["identifier"][0]["value"],
        *(one["id"] for one in resources),
    ]
    assert "valueQuantity" in text
    assert [one for one in secrets if one in text] == []
    assert not re.search(r"\d{4}-\d\d-\d\d", text)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"where": [{"path": "name.exists(family = 'Okafor')"}]}, r"where\[0\]\.path: .* removes `name`"),
        ({"select": [{"forEach": "identifier", "column": [{"name": "a", "path": "value"}]}]}, "`identifier`"),
        ({"resource": "Practitioner"}, "resource: expected one of"),
    ],
)
def test_a_view_that_selects_identifying_elements_is_rejected(changes, message):
    view = {"resource": "Patient", "select": [{"column": [{"name": "sex", "path": "gender"}]}], **changes}
    with pytest.raises(Refused, match=message):
        views.require_deidentified(views.view_of(view))


def test_a_medication_reference_becomes_the_code_of_the_medication():
    coding = [{"code": "860975"}]
    medication = {"resourceType": "Medication", "id": "m", "code": {"coding": coding, "text": "Ada's pills"}}
    request = {"resourceType": "MedicationRequest", "medicationReference": {"reference": "Medication/m"}}
    containing = request | {"contained": [medication], "medicationReference": {"reference": "#m"}}
    expected = {"resourceType": "MedicationRequest", "medicationCodeableConcept": {"coding": coding}}
    assert DEIDENTIFIER.resource(containing) == DEIDENTIFIER.resource(request, [medication]) == expected
    ambiguous = DEIDENTIFIER.resource(request, [medication, medication | {"code": {"text": "Another"}}])
    assert ambiguous["medicationReference"] == {"reference": "Medication/k1"}


def test_ages_above_90_are_capped_in_ranges_and_in_any_unit():
    onset = {"low": {"value": 85, "code": "a"}, "high": {"value": 97, "code": "a"}}
    condition = {
        "resourceType": "Condition",
        "onsetRange": onset,
        "abatementAge": {"value": 1170, "code": "mo"},
    }
    copy = DEIDENTIFIER.resource(condition)
    assert [one["value"] for one in (*copy["onsetRange"].values(), copy["abatementAge"])] == [85, 90, 1080]
