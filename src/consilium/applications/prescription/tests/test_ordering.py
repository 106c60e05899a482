"""The drug search, and the choice and copy of the order that a refill renews."""

from datetime import UTC, date, datetime
from typing import Any

import pytest

from consilium.appkit import fhir_problems
from consilium.applications.prescription.formats import display, renewals
from consilium.applications.prescription.model.drug_search import DrugIndex, Product
from consilium.applications.prescription.tests.messages import order
from consilium.formats import encode_document
from consilium.formats.terminology import Drug, DrugTable, Tables

PATIENT = bytes(range(16))
NOW = datetime(2026, 12, 30, tzinfo=UTC)
DRUGS = (
    Drug("rxnorm", "1", "Codeine and ibuprofen", ("codeine", "ibuprofen"), form="tablet"),
    Drug("rxnorm", "2", "Ibuprofen", ("ibuprofen",), "600 mg", "tablet"),
    Drug("pzn", "3", "Brufén 400mg", ("ibuprofen",), "400 mg"),
    Drug("ndc", "4", "", ("ibuprofen",)),
)


def chart_order(order_id: str, **elements: Any) -> dict[str, Any]:
    return order(PATIENT, 0, id=order_id, **{"authoredOn": "2026-11-01", **elements})


@pytest.mark.parametrize(
    ("text", "codes"),
    [("ibu", ["2", "3", "1"]), ("600mg IBUPROFEN", ["2"]), ("brufen", ["3"]), ("profen", []), (" ", [])],
)
def test_the_search_matches_the_beginnings_of_words_in_any_order(text: str, codes: list[str]) -> None:
    index = DrugIndex(Tables([DrugTable("drugs", DRUGS)]))
    assert [product.code for product in index.search(text, 20)] == codes


def test_a_product_has_its_strength_and_the_url_of_its_code_system() -> None:
    assert DrugIndex(Tables([DrugTable("drugs", DRUGS)])).search("ibu", 1) == [
        Product("Ibuprofen 600 mg", "http://www.nlm.nih.gov/research/umls/rxnorm", "2", "tablet")
    ]


@pytest.mark.parametrize(
    "elements",
    [
        {"status": "cancelled"},
        {"status": "stopped"},
        {"status": "entered-in-error"},
        {"status": "completed"},
        {"intent": "proposal"},
        {"doNotPerform": True},
        {"meta": {"tag": [{"system": "urn:consilium:written", "code": "unconfirmed"}]}},
        {"medicationCodeableConcept": {"text": "Amoxicillin 250 mg"}},
    ],
)
def test_a_request_is_matched_to_the_newest_order_that_is_in_effect(elements: dict[str, Any]) -> None:
    chart = [
        chart_order("old", authoredOn="2026-01-01"),
        chart_order("current"),
        chart_order("newest", authoredOn="2026-12-01", **elements),
    ]
    assert renewals.find_by_name(chart, "amoxicillin 500mg") == chart[1]


def test_a_refill_keeps_the_medication_and_its_sensitivity_but_not_the_validity() -> None:
    label = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
    quantity = {"quantity": {"value": 28, "unit": "tablet"}}
    earlier = chart_order(
        "a",
        meta={"security": [label]},
        medicationReference={"reference": "Medication/m"},
        dispenseRequest=quantity | {"validityPeriod": {"end": "2026-12-01"}},
    )
    del earlier["medicationCodeableConcept"]
    chart = [earlier, {"resourceType": "Medication", "id": "m", "code": {"text": "Ramipril 5 mg"}}]
    assert renewals.find_by_name(chart, "Ramipril 5 mg") == earlier
    refill = renewals.copy_order(earlier, chart, PATIENT, NOW)
    medication = display.medication_in(encode_document(refill), "MedicationRequest")
    assert medication is not None
    assert medication.name == "Ramipril 5 mg"
    assert (refill["meta"], refill["dispenseRequest"]) == ({"security": [label]}, quantity)
    assert "identifier" not in refill
    assert not fhir_problems(refill)


def test_a_refill_keeps_the_category_that_its_order_has_because_of_its_reason() -> None:
    earlier = chart_order("a", reasonCode=[{"text": "HIV infection"}])
    refill = renewals.copy_order(earlier, [], PATIENT, NOW)
    assert [label["code"] for label in refill["meta"]["security"]] == ["HIV"]


def test_a_refill_is_early_until_three_quarters_of_the_supply_have_passed() -> None:
    supply = {"expectedSupplyDuration": {"value": 20, "code": "d"}, "numberOfRepeatsAllowed": 1}
    earlier = chart_order("a", dispenseRequest=supply)
    assert [renewals.is_early(earlier, day) for day in (date(2026, 11, 30), date(2026, 12, 1))] == [
        True,
        False,
    ]


DAILY = {"frequency": 1, "period": 1, "periodUnit": "d"}


@pytest.mark.parametrize(
    ("timing", "expected_dosage"),
    [
        ({"repeat": DAILY | {"boundsPeriod": {"start": "2026-11-01"}}}, [{"timing": {"repeat": DAILY}}]),
        ({"repeat": DAILY | {"boundsPeriod": {"start": "2026-11-01", "end": "2026-11-07"}}}, None),
        ({"event": ["2026-11-01"]}, None),
    ],
)
def test_a_refill_does_not_copy_the_dates_of_a_dosage(
    timing: dict[str, Any], expected_dosage: object
) -> None:
    earlier = chart_order("a", dosageInstruction=[{"timing": timing}])
    assert renewals.copy_order(earlier, [], PATIENT, NOW).get("dosageInstruction") == expected_dosage
