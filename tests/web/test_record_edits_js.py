"""The portal's corrections change what the clinician has typed, keep the rest, and leave a valid resource."""

import json

from consilium.gateway.protocols.writes.patch import patched
from consilium.ingest.validation.structure import check_resource

SUBJECT = {"reference": "Patient/1"}
RESULT = {
    "resourceType": "Observation",
    "status": "final",
    "subject": SUBJECT,
    "code": {"text": "CRP"},
    "effectiveDateTime": "2026-03-01T08:15:00+01:00",
    "valueQuantity": {"value": 50, "comparator": "<", "unit": "mg/L"},
    "interpretation": [{"text": "High"}],
}
PATIENT = {
    "resourceType": "Patient",
    "name": [{"text": "Anna Lena Muller", "family": "Muller", "given": ["Anna", "Lena"]}, {"text": "Anni"}],
}
ALLERGY = {
    "resourceType": "AllergyIntolerance",
    "patient": SUBJECT,
    "clinicalStatus": {"coding": [{"code": "active"}]},
    "code": {"coding": [{"system": "http://snomed.info/sct", "code": "764146007", "display": "Penicillin"}]},
}
ORDER = {
    "resourceType": "MedicationRequest",
    "status": "active",
    "intent": "order",
    "subject": SUBJECT,
    "medicationCodeableConcept": {"text": "Warfarin"},
}


def apply(resource, patch):
    new_resource = json.loads(patched(resource, patch))
    assert not check_resource(new_resource).faults
    return new_resource


def test_a_correction_changes_only_what_was_typed_and_what_depends_on_it(run_node):
    cases = [
        (RESULT, {"/valueQuantity/value": "5", "/effectiveDateTime": "2026-03-02"}),
        (PATIENT, {"/name/0/given/0": "Hanna", "/name/0/family": "Müller", "/name/1/text": "Hanni"}),
        (ALLERGY, {"/code": "Latex"}),
        (ORDER, {}),
    ]
    result, patient, allergy, order = json.loads(run_node("record_edits.mjs", given=json.dumps(cases)))

    assert "<, mg/L" in [field["detail"] for field in result["fields"]]
    assert apply(RESULT, result["correction"]) == {
        **{name: value for name, value in RESULT.items() if name != "interpretation"},
        "status": "corrected",
        "effectiveDateTime": "2026-03-02T08:15:00+01:00",
        "valueQuantity": {"value": 5, "comparator": "<", "unit": "mg/L"},
    }
    names = [{"family": "Müller", "given": ["Hanna", "Lena"]}, {"text": "Hanni"}]
    assert apply(PATIENT, patient["correction"])["name"] == names
    assert apply(ALLERGY, allergy["correction"])["code"] == {"text": "Latex"}
    withdrawn_allergy = apply(ALLERGY, allergy["withdrawal"])
    assert withdrawn_allergy["verificationStatus"]["coding"][0]["code"] == "entered-in-error"
    assert "clinicalStatus" not in withdrawn_allergy
    assert (order["fields"], apply(ORDER, order["withdrawal"])["status"]) == ([], "entered-in-error")
