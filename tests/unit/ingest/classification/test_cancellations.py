"""A cancelled report's comment is screened like a result's text, and the report keeps its order's categories."""

import pytest

from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import COMMENT_CHARS_MAX, SourcedResource, order_names
from consilium.ingest.classification.table import CODE_OF, network_table

REPORT = {
    "resourceType": "DiagnosticReport",
    "status": "cancelled",
    "identifier": [{"value": "P-1"}],
    "code": {"text": "Serum test"},
    "conclusion": "Haemolysed. Please collect again.",
}
HIV_ORDER = {"resourceType": "ServiceRequest", "id": "order", "code": {"text": "HIV antibody"}}
REFLEX_ORDER = {
    "resourceType": "ServiceRequest",
    "id": "order",
    "basedOn": [{"identifier": {"value": "P-0"}}],
}


@pytest.fixture(params=[False, True], ids=["restricted letters", "screened letters"])
def table(request):
    return network_table().with_screening(request.param)


def categories_of(report, table, *other_resources, **options):
    resources = [SourcedResource(None, resource) for resource in (report, *other_resources)]
    return classify(resources, table, **options)[0].names


def test_only_a_sensitive_comment_hides_a_cancellation(table):
    assert categories_of(REPORT, table) == ("general",)
    assert categories_of(REPORT | {"conclusion": "Collect again. She has HIV."}, table) == ("hiv",)


def test_a_cancelled_reflex_test_is_general(table):
    assert categories_of(REPORT | {"contained": [REFLEX_ORDER]}, table) == ("general",)


def test_the_cancellation_of_a_sensitive_order_has_its_category(table):
    linked_report = REPORT | {"basedOn": [{"reference": "ServiceRequest/order"}]}
    assert categories_of(linked_report, table, HIV_ORDER) == ("hiv",)
    received_order = dict.fromkeys(order_names([], [("", "P-1")]), (CODE_OF["hiv"],))
    assert categories_of(REPORT, table, classes_by_reference=received_order) == ("hiv",)


@pytest.mark.parametrize(
    "changes",
    [
        {"status": "final"},
        {"conclusion": "No change. " * COMMENT_CHARS_MAX},
        {"conclusion": "<html><body><p>No change.</p></body></html>"},
        {"contained": [REFLEX_ORDER | {"note": [{"text": "No change."}]}]},
        {"contained": [REFLEX_ORDER | {"code": {"text": "No change."}}]},
    ],
    ids=["final", "long", "markup", "an order's note", "an order's text"],
)
def test_a_narrative_stays_restricted(changes):
    assert categories_of(REPORT | changes, network_table()) == ("restricted",)
