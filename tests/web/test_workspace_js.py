"""The staff's summary ranks each list before it cuts it, and the flowsheet joins only values of the same test."""

import json
import subprocess
from datetime import datetime
from pathlib import Path

import pytest

HL7 = "http://terminology.hl7.org/CodeSystem/"


def ms(day):
    return int(datetime.fromisoformat(f"{day}T12:00:00+00:00").timestamp() * 1000)


def record(
    resource_type, source="riverside", confirmed=True, recorded="2026-12-29", highlight=None, **elements
):
    resource = {"resourceType": resource_type, **elements}
    ledger_fields = {"source": source, "confirmed": confirmed, "recordedMs": ms(recorded)}
    return {"resource": resource, "highlight": highlight, **ledger_fields}


def result(name, value, time, flag="", unit="mg/dL", loinc=None, **more):
    flags = [{"coding": [{"system": f"{HL7}v3-ObservationInterpretation", "code": flag}]}] if flag else []
    code = {
        "text": name,
        "coding": [{"system": "http://loinc.org", "code": name if loinc is None else loinc}],
    }
    quantity = {"value": value, "unit": unit}
    elements = {"code": code, "effectiveDateTime": time, "valueQuantity": quantity, "interpretation": flags}
    return record("Observation", status="final", **elements, **more)


def order(name, day, dosage="daily", status="active", **more):
    elements = {"medicationCodeableConcept": {"text": name}, "dosageInstruction": [{"text": dosage}]}
    return record("MedicationRequest", status=status, intent="order", authoredOn=day, **elements, **more)


def stay(start, end):
    elements = {"class": {"code": "IMP"}, "period": {"start": start, "end": end}}
    return record("Encounter", "north", status="finished", reasonCode=[{"text": "Heart failure"}], **elements)


@pytest.fixture
def shown(node_program):
    def describe(*records, last_visit=None):
        numbered = [fields | {"recordId": f"r{index}"} for index, fields in enumerate(records)]
        chart = {"records": numbered, "nowMs": ms("2027-01-04")}
        chart |= {"lastVisitMs": ms(last_visit)} if last_visit else {}
        command = [node_program, Path(__file__).with_name("workspace.mjs")]
        process = subprocess.run(
            command, input=json.dumps(chart), capture_output=True, text=True, timeout=60, check=False
        )
        assert process.returncode == 0, process.stderr
        return json.loads(process.stdout)

    return describe


def test_results_are_ranked_before_the_cut_which_spares_every_recent_abnormal_value(shown):
    summary = shown(
        *(result(f"Normal {number}", 1, "2027-01-03", "N") for number in range(5)),
        *(result(f"High {number}", 9, f"2026-12-0{number}", "H") for number in range(1, 5)),
        result("Old critical", 7, "2012-01-01", "HH"),
        result("Old high", 7, "2012-01-01", "H"),
    )
    assert summary["results"] == ["Old critical 7", "High 4 9", "High 3 9", "High 2 9", "High 1 9"]
    assert summary["omittedCount"] == 6


def test_a_value_without_a_flag_or_a_range_does_not_count_as_normal(shown):
    in_range = result("In range", 2, "2027-01-03", referenceRange=[{"text": "1-3"}])
    assert shown(in_range, result("Unflagged", 2, "2027-01-01"))["results"] == ["Unflagged 2", "In range 2"]


def test_an_unconfirmed_value_does_not_hide_a_critical_one(shown):
    later = result("K", 4.1, "2027-01-03", "N", source="oak", confirmed=False)
    summary = shown(result("K", 6.9, "2027-01-02", "HH"), later)
    assert (summary["results"], summary["rows"]) == (["K 6.9"], [["mg/dL", "4.1", "6.9"]])


@pytest.mark.parametrize(
    ("newer", "older", "rows"),
    [
        ((11, "g/dL", "718-7"), (104, "g/L", "718-7"), [["g/dL", "11", "10.4"]]),
        ((90, "mg/dL", "2345-7"), (5, "mmol/L", "2345-7"), [["mg/dL", "90", ""], ["mmol/L", "", "5"]]),
        ((90, "mg/dL", "2345-7"), (80, "mg/dL", "1558-6"), [["mg/dL", "90", ""], ["mg/dL", "", "80"]]),
        ((90, "mg/dL", ""), (80, "mg/dL", ""), [["mg/dL", "90", ""], ["mg/dL", "", "80"]]),
        ((40, "mm[Hg]", "2019-8"), (5, "kPa", "2019-8"), [["mmHg", "40", ""], ["kPa", "", "5"]]),
    ],
    ids=["exact", "molar mass", "another test", "only the same name", "rounded factor"],
)
def test_two_hospitals_share_a_row_only_for_the_same_test_in_exactly_convertible_units(
    shown, newer, older, rows
):
    results = [
        result("Test", value, day, unit=unit, loinc=loinc, source=source)
        for (value, unit, loinc), day, source in ((newer, "2027-01-02", "oak"), (older, "2027-01-01", "elm"))
    ]
    assert shown(*results)["rows"] == rows


def test_a_sample_is_one_column_and_a_repeated_test_gets_another(shown):
    times = [f"2027-01-03T08:{minute}:00Z" for minute in ("20", "15", "10")]
    rows = shown(result("A", 1, times[0]), result("B", 2, times[1]), result("A", 3, times[2]))["rows"]
    assert rows == [["mg/dL", "1", "3"], ["mg/dL", "2", ""]]


def test_major_problems_come_first(shown):
    problems = [
        record("Condition", code={"text": name}, onsetDateTime=year, highlight={"is_major": is_major})
        for name, year, is_major in (
            ("Cough", "2026", False),
            ("Stroke", "2001", True),
            ("Cancer", "2010", True),
        )
    ]
    assert shown(*problems)["problems"] == ["Cancer", "Stroke", "Cough"]


def test_discrepancies_and_stale_orders_precede_new_and_changed_medicines(shown):
    kept = [{"item": {"display": name}} for name in ("Apixaban", "Furosemide", "Oxycodone", "Spironolactone")]
    records = [
        stay("2026-12-21", "2026-12-28"),
        *(order(name, "2026-11-01", recorded="2026-11-01") for name in ("Apixaban", "Metformin")),
        order("Oxycodone", "1976-03-01"),
        order("Furosemide", "2026-11-01", "20 mg", "stopped"),
        order("Furosemide", "2026-12-27", "40 mg"),
        order("Spironolactone", "2026-12-24"),
        record("List", status="current", title="Discharge medicines", date="2026-12-28", entry=kept),
    ]
    assert dict(medicines := shown(*records)["medicines"]) == {
        "Metformin": "omitted",
        "Oxycodone": "stale",
        "Spironolactone": "added",
        "Furosemide": "changed",
        "Apixaban": "unchanged",
    }
    assert [state for _, state in medicines] == ["omitted", "stale", "added", "changed", "unchanged"]


def test_news_begin_with_critical_values_even_if_a_normal_one_has_followed(shown):
    records = [
        record("DiagnosticReport", status="final", code={"text": "Echo"}, effectiveDateTime="2027-01-03"),
        result("Hb", 9, "2027-01-02", "L"),
        stay("2026-12-21", "2026-12-28"),
        result("K", 6.9, "2026-12-20", "HH"),
        result("K", 4, "2026-12-22", "N"),
        result("Seen", 9, "2026-01-01", "HH", recorded="2026-01-01"),
        record(
            "Communication",
            topic={"text": "Your consent now includes ordinary letters / Ihre"},
            sent="2027-01-03",
        ),
    ]
    expected = [
        ["critical", "6.9 mg/dL"],
        ["stay", "Heart failure"],
        ["abnormal", "9 mg/dL"],
        ["report", "Echo"],
        ["results", "K"],
    ]
    assert shown(*records, last_visit="2026-11-17")["events"] == expected
    assert shown(*records)["events"] == expected
    assert shown(*records, last_visit="2027-01-04")["events"] == []


def test_unconfirmed_records_join_their_line_but_never_end_it_or_hide_another_dose(shown):
    outside = {"source": "oak", "confirmed": False}
    reaction = [{"manifestation": [{"text": "Hives"}]}]
    resolved = {"coding": [{"code": "resolved"}]}
    summary = shown(
        *(record("AllergyIntolerance", code={"text": name}) for name in ("Penicillin", "Latex")),
        record("AllergyIntolerance", code={"text": "Penicillin"}, reaction=reaction, **outside),
        record("AllergyIntolerance", code={"text": "Latex"}, clinicalStatus=resolved, **outside),
        order("Warfarin", "2026-11-01", "5 mg"),
        order("Warfarin", "2026-12-01", "5 mg", **outside),
        order("Digoxin", "2026-11-01", "one"),
        order("Digoxin", "2026-12-01", "two", **outside),
        *(order("Albuterol", day, status="completed", **outside) for day in ("2012-01-01", "2012-02-01")),
    )
    assert summary["allergyLines"][0] == [
        ["Penicillin", "Hives", ["oak", "riverside"]],
        ["Latex", "", ["riverside"]],
    ]
    assert summary["medicineLines"] == [
        [
            ["Digoxin", "one", ["riverside"]],
            ["Digoxin", "two", ["oak"]],
            ["Warfarin", "5 mg", ["oak", "riverside"]],
        ],
        [["Albuterol", "daily", ["oak"]]],
    ]


def test_a_cancelled_or_undated_result_does_not_displace_a_critical_one(shown):
    critical = result("Potassium", 6.8, "2027-01-03T08:00:00Z", "HH")
    undated, cancelled = (
        result("Potassium", 4.1, None, recorded="2027-01-04"),
        result("Potassium", 0, "2027-01-03T09:00:00Z"),
    )
    cancelled["resource"]["status"] = "cancelled"
    for other in (undated, cancelled):
        assert shown(critical, other)["results"] == ["Potassium 6.8"]


@pytest.mark.parametrize(("material", "row_count"), [("Urine", 2), ("Serum", 1)])
def test_another_specimen_has_a_row_of_its_own_unless_it_is_blood(shown, material, row_count):
    specimen = {"resourceType": "Specimen", "id": "sample", "type": {"text": material}}
    other = result(
        "Glucose", 60, "2027-01-03T08:10:00Z", contained=[specimen], specimen={"reference": "#sample"}
    )
    assert len(shown(result("Glucose", 90, "2027-01-03T08:00:00Z"), other)["rows"]) == row_count


def test_a_statement_of_absence_is_neither_a_past_problem_nor_news(shown):
    def problem(name, **statuses):
        elements = {element: {"coding": [{"code": code}]} for element, code in statuses.items()}
        return record("Condition", code={"text": name}, onsetDateTime="2027-01-02", **elements)

    summary = shown(
        problem("No problems indicated", clinicalStatus="resolved"),
        problem("No cognitive impairment"),
        problem("Diabetes", verificationStatus="refuted"),
        problem("Cough", clinicalStatus="resolved"),
    )
    assert (summary["problems"], summary["pastProblems"]) == ([], ["Cough"])
    assert summary["events"] == [["problems", "Diabetes (Ruled out)", "Cough (Resolved)"]]


def test_a_medicine_can_be_stopped_on_its_unconfirmed_line_only_if_it_has_no_other(shown):
    outside = {"source": "oak", "confirmed": False}
    summary = shown(
        order("Digoxin", "2026-11-01", "one"),
        order("Digoxin", "2026-12-01", "two", **outside),
        order("Warfarin", "2026-12-01", **outside),
        order("Albuterol", "2026-12-01", status="completed", **outside),
    )
    assert summary["stoppable"] == ["Warfarin"]


@pytest.mark.parametrize(("limit", "level"), [("<5", "unflagged"), ("<=5", "normal"), (">5", "unflagged")])
def test_a_value_on_a_strict_limit_is_not_normal(shown, limit, level):
    assert shown(result("CRP", 5, "2027-01-03", referenceRange=[{"text": limit}]))["levels"] == [level]


@pytest.mark.parametrize(("recorded", "shown_range"), [("120-155", "12–15.5"), ("<155", "<15.5")])
def test_a_converted_range_has_the_unit_of_its_row(shown, recorded, shown_range):
    older = result("Hb", 124, "2027-01-01", unit="g/L", loinc="718-7", referenceRange=[{"text": recorded}])
    assert shown(older, result("Hb", 13, "2027-01-02", unit="g/dL", loinc="718-7"))["ranges"] == [shown_range]


def test_an_order_is_not_news_because_a_prescriber_has_stopped_it(shown):
    extension = [{"url": "urn:consilium:medication-decision", "valueCode": "stop"}]
    elements = {"medicationCodeableConcept": {"text": "Warfarin"}, "dateAsserted": "2026-12-29T12:00:00Z"}
    stop = record("MedicationStatement", status="stopped", extension=extension, **elements)
    summary = shown(
        order("Warfarin", "2012-01-01", source="oak", confirmed=False), stop, last_visit="2026-12-01"
    )
    assert (summary["events"], summary["medicines"]) == ([["medications", "Warfarin (Stopped)"]], [])
