"""A report and its results inherit the categories of the institution's orders whose numbers the report states."""

import pytest

from consilium.contracts.kernel.classes import GENERAL, HIV, RESTRICTED
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.inheritance import StoredRecord, inherit
from consilium.ingest.classification.links import SourcedResource, named_classes
from consilium.ingest.classification.table import network_table

BARE_NUMBER = {"value": "P1"}
PLACER_NUMBER = {"type": {"coding": [{"code": "PLAC"}]}, "system": "urn:laboratory", "value": "P1"}

RESTRICTING_LABEL = {
    "meta": {
        "security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}]
    }
}


def order(test_name):
    return {"resourceType": "ServiceRequest", "identifier": [BARE_NUMBER], "code": {"text": test_name}}


HIV_REPORT = order("HIV antibody") | {"resourceType": "DiagnosticReport", "result": [{"display": "Index"}]}


def report_with_results(number):
    return [
        {
            "resourceType": "DiagnosticReport",
            "identifier": [number],
            "result": [{"reference": "Observation/panel"}],
        },
        {"resourceType": "Observation", "id": "panel", "hasMember": [{"reference": "Observation/member"}]},
        {"resourceType": "Observation", "id": "member"},
    ]


def sourced(resources):
    return [SourcedResource(None, resource) for resource in resources]


def classes_of(resources, **options):
    return [classification.classes for classification in classify(sourced(resources), **options)]


def in_one_file(orders, answers):
    return classes_of([*answers, *orders])[: len(answers)]


def after_the_orders(orders, answers):
    noted_classes = named_classes(sourced(orders), classes_of(orders), network_table())
    return classes_of(answers, classes_by_reference=noted_classes)


def before_the_orders(orders, answers):
    records = []
    for bundle_id, resources in ((b"answers", answers), (b"orders", orders)):
        for resource, classes in zip(resources, classes_of(resources), strict=True):
            records.append(
                StoredRecord(frozenset(classes) - {GENERAL}, {bundle_id: classes != (GENERAL,)}, [])
            )
            records[-1].describe(SourcedResource(None, resource), network_table())
    inherit(records, {})
    return [tuple(sorted(record.gained)) or (GENERAL,) for record in records[: len(answers)]]


pytestmark = pytest.mark.parametrize("arrive", [in_one_file, after_the_orders, before_the_orders])


@pytest.mark.parametrize(
    ("number", "category"),
    [
        (BARE_NUMBER, HIV),
        (PLACER_NUMBER, HIV),
        ({"value": "P2"}, GENERAL),
        ({"system": "urn:reports", "value": "P1"}, GENERAL),
    ],
    ids=["bare", "placer", "another number", "no order number"],
)
def test_only_an_equal_order_number_protects_a_report_and_its_results(arrive, number, category):
    assert arrive([order("HIV antibody")], report_with_results(number)) == [(category,)] * 3


def test_a_result_inherits_from_every_order_with_its_number(arrive):
    orders = [order("Electrolytes"), order("HIV antibody"), order("Syphilis antibody")]
    categories = tuple(sorted({code for classes in classes_of(orders[1:]) for code in classes}))
    assert len(categories) > 1
    assert arrive(orders, report_with_results(BARE_NUMBER)) == [categories] * 3


def test_other_resources_state_an_order_number_only_in_a_link(arrive):
    answers = [
        {"resourceType": "Observation", "basedOn": [{"identifier": BARE_NUMBER}]},
        {"resourceType": "Observation", "identifier": [BARE_NUMBER]},
        {"resourceType": "Appointment", "identifier": [PLACER_NUMBER]},
    ]
    assert arrive([order("HIV antibody")], answers) == [(HIV,), (GENERAL,), (GENERAL,)]


@pytest.mark.parametrize(
    "parent",
    [order("HIV antibody"), HIV_REPORT],
    ids=["order", "report"],
)
def test_a_reflex_test_inherits_from_its_parent(arrive, parent):
    answers = report_with_results({"value": "P2"})
    answers[0]["contained"] = [{"resourceType": "ServiceRequest", "basedOn": [{"identifier": BARE_NUMBER}]}]
    assert arrive([parent], answers) == [(HIV,)] * 3


def numbers(placer, filler):
    return [
        {"type": {"coding": [{"code": number_type}]}, "value": number}
        for number_type, number in (("PLAC", placer), ("FILL", filler))
        if number
    ]


def reflex_test(parent_numbers, own_number="F9"):
    answers = report_with_results({"value": own_number})
    links = [{"identifier": number} for number in parent_numbers]
    answers[0]["contained"] = [{"resourceType": "ServiceRequest", "basedOn": links}]
    return answers


@pytest.mark.parametrize(
    ("hiv_placer", "named_placer", "category"),
    [("P1", "P1", HIV), ("P1", "P2", GENERAL), ("", "P1", HIV), ("P1", "", HIV)],
)
def test_the_placer_number_tells_the_parents_of_one_sample_apart(arrive, hiv_placer, named_placer, category):
    thyroid_report = HIV_REPORT | {"code": {"text": "TSH"}, "identifier": numbers("P2", "F1")}
    parents = [thyroid_report, HIV_REPORT | {"identifier": numbers(hiv_placer, "F1")}]
    assert arrive(parents, reflex_test(numbers(named_placer, "F1"))) == [(category,)] * 3


def test_a_reflex_test_may_have_its_parents_number(arrive):
    assert arrive([HIV_REPORT], reflex_test([BARE_NUMBER], own_number="P1")) == [(HIV,)] * 3


@pytest.mark.parametrize(("label", "category"), [({}, GENERAL), (RESTRICTING_LABEL, RESTRICTED)])
def test_an_unread_parent_restricts_a_reflex_test_only_by_a_label(arrive, label, category):
    scan = {"presentedForm": [{"contentType": "application/pdf", "data": "JVBERi0xLjQK"}]}
    culture = order("Urine culture") | {"resourceType": "DiagnosticReport"} | scan | label
    assert classes_of([culture]) == [(RESTRICTED,)]
    assert arrive([culture], reflex_test([BARE_NUMBER])) == [(category,)] * 3


def test_a_child_order_inherits_from_its_parent(arrive):
    parent_link = {"type": "ServiceRequest", "identifier": PLACER_NUMBER}
    child = {
        "resourceType": "ServiceRequest",
        "code": {"text": "Immunoblot"},
        "supportingInfo": [parent_link],
    }
    assert arrive([order("HIV antibody")], [child]) == [(HIV,)]


def test_a_report_does_not_inherit_from_another_report_with_its_number(arrive):
    assert arrive([HIV_REPORT], report_with_results(BARE_NUMBER)) == [(GENERAL,)] * 3


@pytest.mark.parametrize(("own_orders", "category"), [([], HIV), (["ServiceRequest/other"], GENERAL)])
def test_a_result_without_an_order_inherits_from_its_reports_order(arrive, own_orders, category):
    answers = report_with_results({"value": "P2"})
    answers[0]["basedOn"] = [{"reference": "ServiceRequest/hiv"}]
    answers[2]["basedOn"] = [{"reference": reference} for reference in own_orders]
    assert arrive([order("HIV antibody") | {"id": "hiv"}], answers) == [(HIV,), (HIV,), (category,)]
