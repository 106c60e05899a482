"""A result whose order has no service section is a laboratory result only if nothing says otherwise."""

import pytest

from tests.unit.ingest.readers.hl7v2.test_results import obr, obx, results


@pytest.mark.parametrize(
    ("service", "category"),
    [
        ("71260^Thorax with contrast^C4", "imaging"),
        ("18748-4^Study^LN", "imaging"),
        ("R12^CT Abdomen^L", "imaging"),
        ("R13^Knee^L^24802-1^MR Knee^LN", "imaging"),
        ("E1^Transthoracic echocardiogram^L", "imaging"),
        ("E2^12 lead ECG^L", "procedure"),
        ("88305^Level IV^C4", None),
        ("P1^Surgical Pathology^L", None),
        ("M1^CT/NG by PCR^L", "laboratory"),
        ("71260^Potassium^L", "laboratory"),
        ("MG^Magnesium^L", "laboratory"),
        ("B1^Blood smear, pathologist review^L", "laboratory"),
    ],
)
def test_the_order_decides_the_category(service, category):
    observation = results(obr({4: service}), obx("NM", "7")).one("Observation")
    assert [concept["coding"][0]["code"] for concept in observation.get("category", ())] == (
        [category] if category else []
    )
