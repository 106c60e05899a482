"""A record has its source's whole dose, timing, negation and status, or else it says what it lacks."""

from __future__ import annotations

import json

import pytest

from consilium.formats.fhir.dosage import dosage_text
from consilium.formats.fhir.partly_converted import unconverted_text, warning_text
from consilium.gateway.protocols.search.projection import subset_of
from consilium.gateway.protocols.search.query import parse
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.readers.marking import INCOMPLETE_DOSAGE
from consilium.ingest.validation.structure import check_resource
from tests.unit.ingest.readers.cda.documents import SNOMED, allergy, problem, result
from tests.unit.ingest.readers.cda.meaning_fixtures import read
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import message, segment
from tests.unit.ingest.readers.regimen_samples import (
    DAILY,
    MONDAYS,
    START,
    WARFARIN,
    medication_entry,
    potassium,
    prescription,
    qualified_problem,
    ranged_result,
    step,
    summary,
)

SECTIONS = {"Condition": "11450-4", "AllergyIntolerance": "48765-2", "Observation": "30954-2"}
FIVE_DAYS = '<effectiveTime><width value="5" unit="d"/></effectiveTime>'
NO_DOSE = ('<doseQuantity value="5" unit="mg"/>', "")
HIV = f'<value xsi:type="CD" code="86406008" {SNOMED}/>'


def from_entry(resource_type, entry):
    resources, _ = read(summary(SECTIONS.get(resource_type, "10160-0"), entry))
    (record,) = (resource for resource in resources if resource["resourceType"] == resource_type)
    # The reader's decimals are strings, which a dosage does not accept.
    return json.loads(json.dumps(record).replace('"2.5"', "2.5"))


def event(code):
    return f'<effectiveTime xsi:type="EIVL_TS" operator="A"><event code="{code}"/></effectiveTime>'


@pytest.mark.parametrize(
    ("timings", "expected"),
    [
        (["TQ1|1||QJ135"], "5 mg, QJ135, on Mondays, Wednesdays and Fridays"),
        (["TQ1|1||Q2J1"], "5 mg every 2 weeks (Q2J1), on Mondays"),
        (["TQ1|1||BID QJ1"], "5 mg, 2 times a day (BID QJ1), on Mondays"),
        (["TQ1|1||QOD~QHS"], "5 mg every 2 days (QOD, QHS), at bedtime"),
        (["TQ1|1||||6^h||||R~PRN"], "5 mg every 6 hours, only if needed"),
        (
            ["TQ1|1|5^mg|QD|||3^d||||||S", "TQ1|2|2^mg|QD|||4^d"],
            "5 mg, once a day, for 3 days; then 2 mg, once a day, for 4 days",
        ),
    ],
)
def test_the_common_forms_of_an_hl7_timing_are_converted(timings, expected):
    converted = Converted(prescription(WARFARIN, "5", *timings))
    assert dosage_text(converted.one("MedicationRequest")["dosageInstruction"]) == expected
    assert converted.for_review == {}


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (medication_entry((DAILY, MONDAYS)), "5 mg, once a week, on Mondays, ORAL"),
        (
            medication_entry((DAILY, MONDAYS + MONDAYS.replace("0103", "0106").replace('"A"', '"I"'))),
            "5 mg, 2 times a week, on Mondays and Thursdays, ORAL",
        ),
        (
            medication_entry((START, START + '<width value="10" unit="d"/>')),
            "5 mg every 24 hours, for 10 days, ORAL",
        ),
        (
            medication_entry(NO_DOSE, (START, ""), inner=step(2, "2", FIVE_DAYS) + step(1, "4", FIVE_DAYS)),
            "4 mg every 24 hours, for 5 days, ORAL; then 2 mg every 24 hours, for 5 days, ORAL",
        ),
        (
            medication_entry(
                NO_DOSE, (START, ""), inner=step(1, "4", event("ACM")) + step(2, "2", event("HS"))
            ),
            "4 mg, before breakfast, ORAL; and 2 mg, at bedtime, ORAL",
        ),
    ],
    ids=["one weekday", "two weekdays", "duration", "taper", "split dose"],
)
def test_the_common_forms_of_a_cda_timing_are_converted(entry, expected):
    record = from_entry("MedicationStatement", entry)
    assert (dosage_text(record["dosage"]), unconverted_text(record)) == (expected, "")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ('<value xsi:type="PQ" value="0.50" unit="g/dL"/>', "0.50 g/dL"),
        ('<value xsi:type="BL" value="false"/>', "no"),
        ('<value xsi:type="CD" code="NEG"/>', "code NEG"),
        ('<value xsi:type="IVL_CO"><high code="T" displayName="Trace"/></value>', "up to Trace"),
    ],
)
def test_a_reference_range_of_any_type_is_converted(value, expected):
    record = from_entry("Observation", ranged_result(value))
    assert (record["referenceRange"], unconverted_text(record)) == ([{"text": expected}], "")


@pytest.mark.parametrize(
    ("segments", "quoted", "remaining"),
    [
        (["TQ1|1||BID~QOD"], "Repeat pattern (TQ1-3): BID~QOD", "5 mg"),
        (
            ["TQ1|1|2^puff|QD"],
            "Quantity each time (TQ1-2): 2^puff. Left out because it may mislead: 5 mg",
            "once a day",
        ),
        (["TQ1|1||QD", "TQ2|1|S|P0"], "TQ2|1|S|P0", "5 mg"),
    ],
)
def test_a_misleading_dose_or_timing_moves_into_the_warning(segments, quoted, remaining):
    record = Converted(prescription(WARFARIN, "5", *segments)).one("MedicationRequest")
    assert quoted in unconverted_text(record)
    assert record["note"][0]["text"] == warning_text(unconverted_text(record))
    assert dosage_text(record["dosageInstruction"]) == f"{INCOMPLETE_DOSAGE} ({remaining})"
    assert record["medicationCodeableConcept"]["coding"][0]["code"] == "855332"
    assert not check_resource(record).faults
    for subset in (("_summary", "true"), ("_elements", "status")):
        assert unconverted_text(subset_of(record, parse("MedicationRequest", [subset])))


def test_a_field_that_no_table_lists_marks_its_record_and_the_results_of_its_specimen():
    converted = Converted(potassium({60: "Drawn above the drip"}))
    for resource_type in ("Specimen", "Observation", "DiagnosticReport"):
        assert unconverted_text(converted.one(resource_type)) == "SPM-60: Drawn above the drip"
    assert converted.one("Observation")["valueQuantity"]["value"] == 7.1


def test_an_unknown_cda_element_marks_only_its_own_record():
    panel = result(5).replace("</observation>", '<caveat value="diluted"/></observation>')
    resources, _ = read(summary("30954-2", panel, result(6)))
    marks = [(resource["resourceType"], unconverted_text(resource)) for resource in resources]
    assert [mark for mark in marks if mark[1]] == [("Observation", 'caveat(value="diluted")')]


def test_an_unconverted_step_or_status_is_not_shown_as_a_plain_fact():
    negated_step = step(2, "2", FIVE_DAYS, 'negationInd="true"')
    record = from_entry("MedicationStatement", medication_entry(inner=negated_step))
    assert dosage_text(record["dosage"]) == f"{INCOMPLETE_DOSAGE} (ORAL)"
    record = from_entry("Condition", qualified_problem("408731000", "410513005"))
    assert ("410513005" in unconverted_text(record), "clinicalStatus" in record) == (True, False)
    resources, missing = read(summary("11450-4", qualified_problem("408732007", "72705000")))
    assert "Condition" not in [resource["resourceType"] for resource in resources]
    assert "other than the patient" in missing[0].reason


def test_quoted_content_is_classified_and_an_allergy_quotes_nothing_sensitive():
    cause = f'<entryRelationship typeCode="CAUS"><observation>{HIV}</observation></entryRelationship></observation>'
    records = [
        from_entry("Condition", problem(1, "38341003", "Hypertension").replace("</observation>", cause)),
        Converted(potassium({60: "Patient takes methadone for opioid dependence"})).one("Observation"),
        from_entry("AllergyIntolerance", allergy(2).replace("</observation>", cause)),
        Converted(message("ADT^A60", segment("IAM", {3: "^Latex", 8: "Found in the HIV clinic"}))).one(
            "AllergyIntolerance"
        ),
    ]
    assert all(map(unconverted_text, records))
    categories = [classify([SourcedResource(None, record)])[0].names for record in records]
    assert [names == ("general",) for names in categories] == [False, False, True, True]
    assert not any(secret in json.dumps(records[2:]) for secret in ("86406008", "HIV"))
