"""The flags and statuses of public interface guides leave no critical result silent, and end no order too early.

The values are model-labelled facts from these sources. Only the last one is a laboratory's own guide (ADR 228).

- Labcorp's interface, as described in `MedLabResult.cs` and `MedLab.cs`: github.com/OpenDental/opendental
- Elation Health's guide for laboratories: help.elationhealth.com/articles/hl7/oru-lab-obx and oru-lab-obr
- DrChrono's laboratory API: app.drchrono.com/api-docs/popup/v4/labs_details
- NextGen Enterprise EHR's help page "Observation Codes for Lab Results": docs.nextgen.com
- The values in Stanford's HealthRex data: github.com/HealthRex/CDSS/issues/68
- The query codes of the Ontario Laboratories Information System (OLIS), on the page "Business Data" of its guide for
  consumer queries
- Table 0078 in "HL7 V2 ADT Message Specifications" (hl7soup.com) and in the CDC's PHIN VADS
- Ohio's table of OBX-11 for public health reporting: ohiopublichealthreporting.info
- NHS North West Genomics, whose examples leave out OBR-25 and OBX-11: github.com/nw-gmsa/nw-gmsa.github.com, `hl7v2.md`
"""

import pytest

from consilium.formats.fhir.answers import Answer, outcome_of, status_of, title_of
from consilium.formats.results.ranking import rank
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.workflows.inbox.notices import notices_of
from tests.unit.ingest.readers.hl7v2.converting import Converted

FLAGS = {
    "Labcorp": {"critical": "HH,LL,AA", "unclear": ">,<", "abnormal": "H,L,A,POS,R,I", "normal": "NEG,S"},
    "Elation": {
        "critical": "HH,LL,AA",
        "unclear": ">,<",
        "abnormal": "H,L,A,U,D,B,W,VS,MS,I,R",
        "normal": "N,S",
    },
    "DrChrono": {"critical": "HH,LL,AA", "unclear": ">,<", "abnormal": "H,L,A,POS,I,R", "normal": "N,NEG,S"},
    "NextGen": {"critical": "HH,LL,AA", "abnormal": "H,L,A", "normal": "N"},
    "HealthRex": {
        "critical": "High Panic,Low Panic",
        "unclear": "Low Off-Scale,*",
        "abnormal": "High,Low,Positive,Resistant,Abnormal",
        "normal": "Negative,Susceptible",
    },
    "OLIS": {"unclear": "CR,AB"},
    "Table 0078": {"unclear": "C,CC,UU,DD,AC,TOX,HM", "abnormal": "DET,IND,IE", "unflagged": "null"},
}
"""The expected level of each source's flags. A critical or unclear result reaches a person."""


def message(report_status, *segments, orc="ORC|RE|P1|F1"):
    header = [
        "MSH|^~\\&|LAB|North|CONSILIUM|North|20260101120000+0000||ORU^R01|1|P|2.5.1",
        "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F",
        orc,
        f"OBR|1|P1|F1|24326-1^Panel^LN|||20260101090000+0000{'|' * 18}{report_status}",
    ]
    return Converted("\r".join([*header, *segments, ""]))


def potassium(flag, status):
    return f"OBX|1|NM|2823-3^Potassium^LN||7.3|mmol/L||{flag}|||{status}"


def outcome_of_resources(*resources):
    return outcome_of(
        [
            Answer(b"", resource["resourceType"], title_of(resource), status_of(resource))
            for resource in resources
        ]
    )


@pytest.mark.parametrize("source", FLAGS)
def test_each_flag_has_its_level(source):
    expected = {flag: level for level, flags in FLAGS[source].items() for flag in flags.split(",")}
    levels = {flag: rank(message("F", potassium(flag, "F")).one("Observation")).level for flag in expected}
    assert levels == expected


@pytest.mark.parametrize(
    ("report_status", "result_status"),
    [*(("F", status) for status in (*"FCPIRSOUABV", "")), *((status, "F") for status in (*"PICAX", ""))],
)
def test_no_status_silences_a_critical_value(report_status, result_status):
    result = message(report_status, potassium("HH", result_status)).one("Observation")
    entry = Entry("Observation", "1", "1", result, b"", b"record", b"author", 0)
    assert notices_of(entry, is_sensitive=False)["result"].is_critical


@pytest.mark.parametrize(
    ("report_status", "result_status", "outcome"),
    [
        *((status, status, "replied") for status in ("F", "C", "")),
        *((status, status, "started") for status in "PI"),
        ("X", "X", "declined"),
        ("A", "F", "started"),  # Elation means an amended report, but HL7 means a partial one.
        ("", "F", "replied"),
        *(("", status, "started") for status in "PIRS"),
        ("", "X", "declined"),
    ],
)
def test_only_a_final_or_cancelled_report_ends_its_order(report_status, result_status, outcome):
    for obx in (potassium("N", result_status), f"OBX|1|TX|600-7&GDT||No growth||||||{result_status}"):
        assert outcome_of_resources(message(report_status, obx).one("DiagnosticReport")) == outcome


@pytest.mark.parametrize(
    ("orc", "outcome"),
    [("ORC|RE|P1|F1", "started"), ("ORC|OC|P1|F1", "declined"), ("ORC|RE|P1|F1||CA", "declined")],
)
def test_a_report_without_a_status_or_content_is_no_answer(orc, outcome):
    assert outcome_of_resources(message("", orc=orc).one("DiagnosticReport")) == outcome


@pytest.mark.parametrize(
    ("value", "status", "outcome"),
    [
        ("", "I", "started"),
        ("Pending", "I", "started"),
        ("No growth", "F", "replied"),
        ("Throat", "O", "replied"),
    ],
)
def test_a_final_report_does_not_end_an_order_while_a_result_is_pending(value, status, outcome):
    converted = message("F", f"OBX|1|ST|600-7^Culture^LN||{value}||||||{status}")
    assert outcome_of_resources(converted.one("DiagnosticReport"), converted.one("Observation")) == outcome


def test_a_fhir_report_without_a_status_does_not_finish_a_preliminary_result():
    report = {
        "resourceType": "DiagnosticReport",
        "status": "unknown",
        "result": [{"reference": "Observation/1"}],
    }
    assert outcome_of_resources(report, {"resourceType": "Observation", "status": "preliminary"}) == "started"


@pytest.mark.parametrize(
    ("line", "needs_person"),
    [("Critical result: tension pneumothorax", True), ("No critical findings.", False)],
)
def test_a_line_of_a_reports_text_can_call_it_critical(line, needs_person):
    report = message("F", f"OBX|1|TX|36643-5&GDT^Chest^LN||{line}||||||F").one("DiagnosticReport")
    assert rank(report).needs_person == needs_person
