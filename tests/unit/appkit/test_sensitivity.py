"""An application's data gets the categories that its content would have in a chart."""

import json

import pytest

from consilium.appkit import sensitivity
from consilium.contracts.kernel.classes import HIV, SUBSTANCE_USE

ICD_10 = "http://hl7.org/fhir/sid/icd-10-cm"


def claim(concept, **elements):
    return {"resourceType": "Claim", "diagnosis": [{"diagnosisCodeableConcept": concept}], **elements}


def coded(code):
    return {"coding": [{"system": ICD_10, "code": code}]}


@pytest.mark.parametrize(
    ("resource", "expected"),
    [
        (claim(coded("J45.909")), set()),
        (claim(coded("B20")), {HIV}),
        (claim({"text": "HIV disease"}), {HIV}),
        ({"resourceType": "Bundle", "entry": [{"resource": claim(coded("F11.20"))}]}, {SUBSTANCE_USE}),
        (
            {"resourceType": "MedicationRequest", "medicationCodeableConcept": {"text": "Dolutegravir"}},
            {HIV},
        ),
        (
            claim(
                coded("J45.909"),
                supportingInfo=[{"valueAttachment": {"contentType": "image/png", "data": "AA=="}}],
            ),
            sensitivity.UNCLASSIFIED,
        ),
    ],
)
def test_codes_texts_and_attachments_decide_the_categories(resource, expected):
    assert sensitivity.categories_of(json.dumps(resource).encode()) == expected


@pytest.mark.parametrize("document", [b"<Claim/>", b"[]", b"\xff"])
def test_a_document_that_cannot_be_parsed_is_unclassified(document):
    assert sensitivity.categories_of(document) == sensitivity.UNCLASSIFIED
