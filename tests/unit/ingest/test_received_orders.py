"""The answers to another member's sensitive order inherit its categories."""

import pytest

from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource, order_names

ORDER = {"reference": "ServiceRequest/" + "a" * 32}
CLASSES_BY_NAME = dict.fromkeys(order_names([ORDER["reference"]], [("", "P1"), ("urn:orders", "P1")]), (HIV,))


def categories(*resources):
    sourced_resources = [SourcedResource(None, resource) for resource in resources]
    return [result.classes for result in classify(sourced_resources, classes_by_reference=CLASSES_BY_NAME)]


@pytest.mark.parametrize(
    "answer",
    [
        {"resourceType": "Task", "focus": ORDER},
        {
            "resourceType": "Appointment",
            "basedOn": [{"reference": "https://a.example/" + ORDER["reference"]}],
        },
        {"resourceType": "DocumentReference", "context": {"related": [ORDER]}},
        {"resourceType": "Observation", "basedOn": [{"identifier": {"value": "P1"}}]},
    ],
)
def test_an_answer_inherits_the_categories(answer):
    assert categories(answer) == [(HIV,)]


@pytest.mark.parametrize(("number", "category"), [("P1", HIV), ("P2", GENERAL)])
def test_a_report_with_the_order_number_passes_them_to_its_results(number, category):
    panel, member = ({"reference": f"Observation/{name}"} for name in ("panel", "member"))
    assert categories(
        {"resourceType": "DiagnosticReport", "identifier": [{"value": number}], "result": [panel]},
        {"resourceType": "Observation", "id": "panel", "hasMember": [member]},
        {"resourceType": "Observation", "id": "member", "hasMember": [panel]},
        {"resourceType": "Observation", "id": "unrelated"},
    ) == [(category,)] * 3 + [(GENERAL,)]
