"""A summary says what authors wrote, and never more."""

from __future__ import annotations

import json
import xml.etree.ElementTree as ET
from typing import Any

import msgspec
import pytest

from consilium.formats.terminology import Tables, table_files
from consilium.gateway.protocols.bulk.summary.document import summarize
from consilium.gateway.protocols.bulk.summary.sections import SHOWN_MAX
from consilium.gateway.shared.core import partial_results
from consilium.ingest.validation.structure import check_resource
from tests.unit.gateway.protocols.bulk.some_charts import ADA, NORTH, WEST, a_chart, an_entry

BASE = "https://north.example/fhir"
ALLERGIES, MEDICINES, PROBLEMS, RESULTS = "48765-2", "10160-0", "11450-4", "30954-2"
ABOUT_ADA = {"reference": f"Patient/{ADA.hex()}"}
NO_KNOWN_ALLERGY = {"system": "http://snomed.info/sct", "code": "716186003", "display": "No known allergy"}


def an_allergy(text: str = "Penicillin", **more: Any) -> dict[str, Any]:
    return {"resourceType": "AllergyIntolerance", "patient": ABOUT_ADA, "code": {"text": text}, **more}


def a_summary(*entries: Any, **options: Any) -> Any:
    made = summarize(a_chart(*entries), base=BASE, generated_ms=1_750_000_000_000, **options)
    return json.loads(msgspec.json.encode(made))


def section(summary: dict[str, Any], code: str) -> Any:
    sections = summary["entry"][0]["resource"]["section"]
    return next((one for one in sections if one["code"]["coding"][0]["code"] == code), None)


def words(one: dict[str, Any]) -> str:
    return " ".join(ET.fromstring(one["text"]["div"]).itertext())


def test_an_empty_section_is_marked_as_no_information():
    summary = a_summary()
    for code in (ALLERGIES, MEDICINES, PROBLEMS):
        found = section(summary, code)
        assert found["emptyReason"]["coding"][0]["code"] == "unavailable"
        assert "entry" not in found
    assert "known" not in json.dumps(summary["entry"][0]).lower()
    assert partial_results.TEXT in words(section(summary, "silence"))


def test_a_no_known_allergy_statement_is_shown_with_its_author_and_date():
    told = an_allergy(
        code={"coding": [NO_KNOWN_ALLERGY]}, recordedDate="2024-03-01", recorder={"display": "Dr. Lind"}
    )
    summary = a_summary(told, names={NORTH: "St. Anna"})
    found = section(summary, ALLERGIES)
    assert "emptyReason" not in found
    for said in ("No known allergy", "2024-03-01", "Dr. Lind, St. Anna"):
        assert said in words(found)


def test_a_recorded_allergy_overrides_a_no_known_allergy_statement():
    summary = a_summary(an_allergy(code={"coding": [NO_KNOWN_ALLERGY]}), an_allergy("Latex"))
    found = section(summary, ALLERGIES)
    assert "Latex" in words(found)
    assert len(found["entry"]) == 1
    assert 'says "No known allergy", but the chart lists: Latex.' in words(found)


def test_a_no_information_record_leaves_the_section_empty():
    nothing = {"system": "http://snomed.info/sct", "code": "1287211007"}
    assert "emptyReason" in section(a_summary(an_allergy(code={"coding": [nothing]})), ALLERGIES)


def test_unconfirmed_records_have_their_own_section():
    drug = {
        "resourceType": "MedicationRequest",
        "status": "active",
        "intent": "order",
        "subject": ABOUT_ADA,
        "medicationCodeableConcept": {"text": "Warfarin"},
    }
    entries = [an_entry(one, author=WEST, confirmed=False) for one in (an_allergy(), drug)]
    summary = a_summary(*entries)
    assert "emptyReason" in section(summary, ALLERGIES)
    assert "emptyReason" in section(summary, MEDICINES)
    apart = section(summary, "unconfirmed")
    assert "Penicillin" in words(apart)
    assert "Warfarin" in words(apart)


@pytest.mark.parametrize("state", ["entered-in-error", "refuted"])
def test_refuted_and_erroneous_records_are_omitted(state: str):
    summary = a_summary(an_allergy(verificationStatus={"coding": [{"code": state}]}))
    assert "emptyReason" in section(summary, ALLERGIES)


def test_a_do_not_give_order_is_an_alert_and_not_a_medication():
    told = {
        "resourceType": "MedicationRequest",
        "status": "active",
        "intent": "order",
        "doNotPerform": True,
        "subject": ABOUT_ADA,
        "medicationCodeableConcept": {"text": "Ibuprofen"},
    }
    summary = a_summary(told)
    assert "emptyReason" in section(summary, MEDICINES)
    assert "Ibuprofen" in words(section(summary, "104605-1"))


def test_an_implant_is_listed_in_the_devices_section():
    told = {"resourceType": "Device", "status": "active", "patient": ABOUT_ADA, "type": {"text": "Pacemaker"}}
    assert "Pacemaker" in words(section(a_summary(told), "46264-8"))


def test_the_results_section_has_the_newest_result_of_each_kind():
    def a_result(name: str, day: int) -> dict[str, Any]:
        return {
            "resourceType": "Observation",
            "status": "final",
            "category": [{"coding": [{"code": "laboratory"}]}],
            "code": {"text": name},
            "subject": ABOUT_ADA,
            "effectiveDateTime": f"2024-01-{day:02}",
            "valueQuantity": {"value": day, "unit": "mmol/L"},
        }

    many = [a_result(f"kind {number}", 1) for number in range(SHOWN_MAX + 5)]
    found = section(a_summary(a_result("Sodium", 2), a_result("Sodium", 9), *many), RESULTS)
    assert "9 mmol/L" in words(found)
    assert "2 mmol/L" not in words(found)
    assert len(found["entry"]) == SHOWN_MAX
    assert "6 more" in words(found)


def test_referenced_resources_are_included_and_the_document_is_valid():
    drug = {"resourceType": "Medication", "id": "m1", "code": {"text": "Aspirin"}}
    order = {
        "resourceType": "MedicationStatement",
        "id": "s1",
        "status": "active",
        "subject": ABOUT_ADA,
        "medicationReference": {"reference": "Medication/m1"},
    }
    summary = a_summary(drug, order, an_allergy())
    addresses = {one["fullUrl"] for one in summary["entry"]}
    assert f"{BASE}/Medication/m1" in addresses
    assert "Aspirin" in words(section(summary, MEDICINES))
    for one in summary["entry"][0]["resource"]["section"]:
        assert {entry["reference"] for entry in one.get("entry", [])} <= addresses
    assert check_resource(summary).faults == []


def test_narrative_text_is_escaped_and_not_truncated():
    said = "</td><script>alert(1)</script>\x0b" + "x" * 1_000
    found = section(a_summary(an_allergy(said)), ALLERGIES)
    assert "<script" not in found["text"]["div"]
    assert "<script>alert(1)</script>" in words(found)
    assert "x" * 1_000 in words(found)


@pytest.mark.parametrize("odd", [None, 7, "x", [], [3], {}, {"coding": 5}, [{"coding": ["x"]}]])
def test_malformed_elements_do_not_break_the_summary(odd: Any):
    names = ("code", "status", "clinicalStatus", "recorder", "onsetDateTime", "name", "category", "patient")
    for kind in ("AllergyIntolerance", "Condition", "Observation", "MedicationRequest", "Practitioner"):
        summary = a_summary({"resourceType": kind, "id": "1", **dict.fromkeys(names, odd)}, an_allergy())
        assert "Penicillin" in words(section(summary, ALLERGIES))


def test_types_outside_the_token_scopes_are_omitted():
    summary = a_summary(an_allergy(), may_read=lambda kind: kind != "AllergyIntolerance")
    assert "emptyReason" in section(summary, ALLERGIES)
    assert "Penicillin" not in json.dumps(summary)


def test_the_same_chart_gives_the_same_bytes():
    assert a_summary(an_allergy()) == a_summary(an_allergy())


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"valueBoolean": True}, "yes"),
        ({"valueBoolean": False}, "no"),
        ({"valueInteger": 0}, "0"),
        ({"valueQuantity": {"value": 0.044, "comparator": "<", "unit": "ng/mL"}}, "less than 0.044 ng/mL"),
        ({"valueRange": {"low": {"value": 2}, "high": {"value": 5}}}, "2 to 5"),
        ({"valueRange": {"high": {"value": 5}}}, "at most 5"),
        ({"valueRatio": {"numerator": {"value": 1}, "denominator": {"value": 64}}}, "1 / 64"),
    ],
)
def test_a_result_shows_its_value(value: dict[str, Any], expected: str):
    result = {
        "resourceType": "Observation",
        "status": "final",
        "category": [{"coding": [{"code": "laboratory"}]}],
        "code": {"text": "Test"},
        "subject": ABOUT_ADA,
    }
    assert f"Test: {expected}" in words(section(a_summary(result | value), RESULTS))


@pytest.mark.parametrize(
    ("name", "elements", "contradiction"),
    [
        ("Warfarin 2 mg", {}, "may contain the same substance"),
        ("Warfarin", {"doNotPerform": True}, "says not to give Warfarin"),
        ("Warfarin", {"status": "stopped", "authoredOn": "2025-02-01"}, 'says "Stopped"'),
    ],
)
def test_a_drug_table_matches_a_brand_with_its_substance(name, elements, contradiction):
    drugs = b"rxcui,name,ingredients\n1,warfarin sodium 5 MG Oral Tablet [Orfarin],warfarin;rxnorm|11289\n"
    order = {
        "resourceType": "MedicationRequest",
        "status": "active",
        "intent": "order",
        "authoredOn": "2025-01-01",
    }
    orders = [
        {**order, "medicationCodeableConcept": {"text": "Orfarin 5 mg"}},
        {**order, "medicationCodeableConcept": {"text": name}, **elements},
    ]
    assert contradiction not in words(section(a_summary(*orders), MEDICINES))
    tables = Tables(table_files.read_tables(drugs, "drugs.csv"))
    assert contradiction in words(section(a_summary(*orders, tables=tables), MEDICINES))
