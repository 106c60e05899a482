"""Ordinary messages and documents, each with what a clinician at another hospital must find in the chart.

The cases come from a comparison of the converters with HL7's v2-to-FHIR and C-CDA on FHIR maps. Originals and
Compositions do not count, because they are restricted and no summary shows them.
"""

from __future__ import annotations

import json
import re

from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.readers.marking import FLAGS_MAX
from tests.support.tables import for_each
from tests.unit.ingest.correction_cases import PENICILLIN, MemoryChart, adt, potassium
from tests.unit.ingest.readers.cda.documents import LOINC, ROOT, RXNORM, SNOMED, allergy, problem, result
from tests.unit.ingest.readers.cda.meaning_fixtures import read
from tests.unit.ingest.readers.hl7v2.messages import segment
from tests.unit.ingest.readers.regimen_samples import (
    CODED_RANGE,
    DAILY,
    MONDAYS,
    WARFARIN,
    medication_entry,
    ranged_result,
    summary,
)
from tests.unit.ingest.sources import hl7

ALLERGY, ORDER, STATEMENT = "AllergyIntolerance", "MedicationRequest", "MedicationStatement"
PANEL = "OBR|1||F7|24326-1^Electrolytes^LN|||202603100600" + "|" * 18
SODIUM = "OBX|1|NM|2951-2^Sodium^LN||119|mmol/L||LL|||F"


def order(*segments):
    return hl7("RDE^O11", 1, "ORC|NW|P1", f"RXE||{WARFARIN}|5||mg", *segments)


def vaccination(hour, day, fields=None):
    rxa = {1: "0", 2: "1", 3: day, 5: "08^Hepatitis B^CVX", 6: "999", **(fields or {})}
    return hl7("VXU^V04", hour, "ORC|RE||7", segment("RXA", rxa))


def observation(template, content, attributes=""):
    return f"""<entry><observation classCode="OBS" moodCode="EVN" {attributes}>
<templateId root="{ROOT}.10.20.22.4.{template}"/><statusCode code="completed"/>{content}</observation></entry>"""


DO_NOT_RESUSCITATE = observation(
    48,
    f'<code code="304251008" {SNOMED} displayName="Resuscitation"/>'
    '<effectiveTime><low value="20210219"/></effectiveTime>'
    f'<value xsi:type="CD" code="304253006" {SNOMED} displayName="Not for resuscitation"/>',
)
NO_MRSA = observation(
    2,
    f'<code code="13317-3" {LOINC} displayName="MRSA culture"/><value xsi:type="CD" code="115329001" {SNOMED}/>',
    'negationInd="true"',
)
DEATH = observation(
    79,
    '<code code="ASSERTION"/><effectiveTime><low value="20220103"/></effectiveTime>'
    f'<value xsi:type="CD" code="419099009" {SNOMED} displayName="Dead"/>',
)
SECOND_AGENT = f"""</participant><participant typeCode="CSM"><participantRole><playingEntity>
<code code="2670" {RXNORM} displayName="Codeine"/></playingEntity></participantRole></participant>"""
PACEMAKER = f"""<entry><supply classCode="SPLY" moodCode="EVN"><templateId root="{ROOT}.10.20.22.4.50"/>
<statusCode code="completed"/><participant typeCode="PRD"><participantRole><playingDevice>
<code code="14106009" {SNOMED} displayName="Cardiac pacemaker"/></playingDevice></participantRole></participant>
</supply></entry>"""
BEFORE_BREAKFAST = (
    '<effectiveTime xsi:type="EIVL_TS" operator="A"><event code="ACM"/>'
    '<offset><low value="30" unit="min"/></offset></effectiveTime>'
)
NO_RASH = f"""</participant><entryRelationship typeCode="MFST"><observation classCode="OBS" moodCode="EVN"
negationInd="true"><value xsi:type="CD" code="271807003" {SNOMED} displayName="Rash"/>
</observation></entryRelationship>"""
NO_KNOWN_ALLERGY = (
    allergy(2)
    .replace('classCode="OBS"', 'classCode="OBS" negationInd="true"')
    .replace(f'<code code="7980" {RXNORM} displayName="Penicillin G"/>', '<code nullFlavor="NA"/>')
)

CASES = {
    "a reaction to an unnamed drug": ([adt(1, "AL1|1|DA||SV|Anaphylaxis")], None, ["Anaphylaxis"]),
    "a local severity": ([adt(1, "AL1|1|DA|^Codeine|Life threatening")], ALLERGY, ["Life threatening"]),
    "a comment on an allergy": ([adt(1, PENICILLIN, "NTE|1||Tolerates cefazolin")], ALLERGY, ["cefazolin"]),
    "the side of a procedure": (
        [adt(1, segment("PR1", {1: "1", 3: "27447^Knee replacement^C4", 5: "20260301", 16: "LT^Left"}))],
        "Procedure",
        ["Left"],
    ),
    "a problem to rule out": (
        [hl7("PPR^PC1", 1, segment("PRB", {1: "AD", 3: "I26.9^Embolism^I10", 4: "1", 13: "RO^Rule out"}))],
        "Condition",
        ["Rule out"],
    ),
    "a vaccination without a date": ([vaccination(1, "")], None, ["Hepatitis B"]),
    "a refused vaccination": (
        [vaccination(1, "20260301", {18: "00^Parental decision^NIP002", 20: "RE"})],
        "Immunization",
        ["not-done", "Parental decision"],
    ),
    "two doses under one order number": (
        [vaccination(1, "20260105"), vaccination(2, "20260301")],
        "Immunization",
        ["2026-01-05", "2026-03-01"],
    ),
    "a value without a test code": (
        [hl7("ORU^R01", 1, PANEL + "F", SODIUM, "OBX|2|NM|||6.8|mmol/L||HH|||F")],
        None,
        ["6.8"],
    ),
    "a preliminary result after the final one": (
        [potassium(1, 6.9, "F", "|F1"), potassium(2, 4.1, "P", "|F1")],
        "Observation",
        ['"value": 6.9'],
    ),
    "a control specimen": (
        [hl7("ORU^R01", 1, PANEL + "F", SODIUM, segment("SPM", {1: "1", 4: "SER", 11: "Q^Control"}))],
        "Observation",
        ["Control"],
    ),
    "no known allergies from another desk": (
        [adt(1, PENICILLIN), hl7("ADT^A04", 2, "AL1|1||^NKDA", application="CLINIC")],
        ALLERGY,
        ["Penicillin G", "Anaphylaxis"],
    ),
    "a choice of routes": ([order("TQ1|1||QD", "RXR|PO^Oral", "RXR|NG^Nasogastric")], ORDER, ["Nasogastric"]),
    "explicit times": ([order("TQ1|1||BID|0800~2000")], ORDER, ["08:00:00", "20:00:00"]),
    "a condition for holding": ([order("TQ1|1||QD|||||||Hold if INR above 3")], ORDER, ["Hold if INR"]),
    "a diet order": ([hl7("ORM^O01", 1, "ORC|NW|D1", "ODS|D||NPO^Nothing by mouth")], None, ["Nothing by"]),
    "a cause of death": ([adt(1, "PDA|I21.9^Myocardial infarction^I10")], None, ["Myocardial"]),
    "an advance directive": ([summary("42348-3", DO_NOT_RESUSCITATE)], None, ["Not for resuscitation"]),
    "a negated result": ([summary("30954-2", NO_MRSA)], None, ["MRSA culture", "negationInd"]),
    "a negated result in a panel": (
        [summary("30954-2", result(5).replace('classCode="OBS"', 'classCode="OBS" negationInd="true"'))],
        None,
        ["Hemoglobin", "negationInd"],
    ),
    "two allergens in one entry": (
        [summary("48765-2", allergy(2).replace("</participant>", SECOND_AGENT))],
        ALLERGY,
        ['"code": "7980"', '"code": "2670"'],
    ),
    "allergies only as text": (
        [summary("48765-2").replace("Negative", "Penicillin: anaphylaxis")],
        None,
        ["Penicillin: anaphylaxis"],
    ),
    "a denied reaction": (
        [summary("48765-2", allergy(2).replace("</participant>", NO_RASH))],
        ALLERGY,
        ["7980", "negationInd"],
    ),
    "no known allergies under the same id": (
        [summary("48765-2", allergy(2)), summary("48765-2", NO_KNOWN_ALLERGY).replace('"D-1"', '"D-2"')],
        ALLERGY,
        ["Penicillin G"],
    ),
    "a death in the problem list": ([summary("11450-4", DEATH)], "Patient", ['DateTime": "2022-01-03']),
    "a risk in the problem list": (
        [
            summary(
                "11450-4",
                problem(1, "1912002", "Fall").replace('"OBS" moodCode="EVN"', '"OBS" moodCode="RSK"'),
            )
        ],
        None,
        ["Fall", "RSK"],
    ),
    "an implanted device": ([summary("46264-8", PACEMAKER)], None, ["Cardiac pacemaker"]),
    "every day except Mondays": (
        [summary("10160-0", medication_entry((DAILY, DAILY + MONDAYS.replace('"A"', '"E"'))))],
        STATEMENT,
        ["Incomplete dosage", "Except at these times"],
    ),
    "half an hour before breakfast": (
        [summary("10160-0", medication_entry((DAILY, BEFORE_BREAKFAST)))],
        STATEMENT,
        ["before breakfast", "30"],
    ),
}


@for_each("name", list(CASES))
def test_another_hospital_finds_the_content_in_the_chart(name):
    files, resource_type, expected_texts = CASES[name]
    chart_text = json.dumps(
        [
            resource
            for resource in MemoryChart(*files).resources(resource_type)
            if resource["resourceType"] not in ("Composition", "DocumentReference")
        ]
    )
    assert [text for text in expected_texts if text not in chart_text] == []


def test_a_flag_is_classified_by_its_entry_and_is_not_repeated():
    negated_hiv = NO_MRSA.replace("MRSA culture", "HIV 1 antibody")
    documents = summary("42348-3", DO_NOT_RESUSCITATE), summary("30954-2", negated_hiv)
    chart = MemoryChart(*documents, documents[0].replace('"D-1"', '"D-2"'))
    is_general = {
        flag["code"]["text"]: classify([SourcedResource(None, flag)])[0].names == ("general",)
        for flag in chart.resources("Flag")
    }
    assert is_general == {"Advance directive not converted": True, "Result not converted": False}
    assert len(chart.resources("Flag")) == 2


def test_a_message_has_a_limited_number_of_flags():
    diets = [f"ODS|D||{number}^Diet" for number in range(FLAGS_MAX + 5)]
    assert len(MemoryChart(hl7("ORM^O01", 1, "ORC|NW|D1", *diets)).resources("Flag")) == FLAGS_MAX


def test_newly_converted_content_does_not_change_the_id_of_an_entry_without_identifiers():
    def ids(*entries):
        resources, _ = read(summary("30954-2", *(re.sub(r"<id [^>]*>", "", entry) for entry in entries)))
        return [
            resource["id"] for resource in resources if resource["resourceType"] in ("Observation", STATEMENT)
        ]

    x_ray = ranged_result(CODED_RANGE).replace("CBC W Auto Differential panel", "Chest X-ray")
    assert ids(x_ray, medication_entry((DAILY, DAILY + MONDAYS))) == ids(result(5), medication_entry())
