"""The portal's clinical layer: shared vectors, entries, lists, the banner and series."""

import base64
import json
import re
from decimal import Decimal

import pytest

from consilium.formats.file_types import has_markup
from tests.support.clinical_vectors import COURSES, DIRECTIVES, DOSAGES, FLAGS, LISTS, NOW_MS, RESULTS
from tests.web.clinical_charts import build, chart, texts

UNSUPPORTED = {"en": "This dosage cannot be summarised", "de": "Diese Dosierung lässt sich hier nicht"}


@pytest.fixture
def describe(run_node):
    return lambda *resources, **options: build(run_node, chart(*resources, **options))[0]


def loinc(code, display=None):
    return {"coding": [{"system": "http://loinc.org", "code": code, "display": display}]}


def coded(code):
    return {"coding": [{"code": code}]}


def result(code, value, unit, date="2026-01-01", **elements):
    quantity = {"value": value, "unit": unit}
    head = {"resourceType": "Observation", "status": "final", "code": loinc(code, f"Test {code}")}
    return head | {"effectiveDateTime": date, "valueQuantity": quantity} | elements


def request(name, **elements):
    head = {"resourceType": "MedicationRequest", "status": "active", "intent": "order"}
    return head | {"medicationCodeableConcept": {"text": name}} | elements


@pytest.mark.parametrize(("language", "locale"), [("en", "en-GB"), ("de", "de-DE")])
def test_dosages_are_displayed_as_the_test_vectors_expect(describe, language, locale):
    entries = describe(*(request("A", dosageInstruction=row["dosage"]) for row in DOSAGES), locale=locale)[
        "entries"
    ]
    for row, entry in zip(DOSAGES, entries, strict=True):
        assert entry["incomplete"] == row.get("incomplete", False), row
        if language in row:
            assert entry["value"] == row[language]
        else:
            assert entry["value"].startswith(UNSUPPORTED[language]), row


def test_results_are_displayed_as_the_test_vectors_expect(run_node):
    resources = [
        {"resourceType": "Observation", "code": {"text": "A"}} | row["observation"] for row in RESULTS
    ]
    english, german = build(run_node, chart(*resources), chart(*resources, locale="de-DE"))
    for row, entry, translated in zip(RESULTS, english["entries"], german["entries"], strict=True):
        assert (entry["value"], translated["value"]) == (row["en"], row["de"])
        assert entry["referenceRange"] == row.get("range", "")
        assert (entry["interpretation"] or {}).get("text") == row.get("flag"), row
        assert entry["incomplete"] == ("only the source" in row["en"])


def test_flags_are_read_as_the_test_vectors_expect(run_node):
    observation = {"resourceType": "Observation", "code": {"text": "A"}}
    (built,) = build(run_node, chart(*(observation | {"interpretation": [row["concept"]]} for row in FLAGS)))
    for row, entry in zip(FLAGS, built["entries"], strict=True):
        interpretation = entry["interpretation"] or {"code": "", "level": "other"}
        assert interpretation["code"] == (row["flag"] or ""), row
        for level in ("critical", "normal"):
            assert (interpretation["level"] == level) == (row["level"] == level), row
        assert row["level"] != "unclear" or interpretation["level"] == "abnormal", row


def test_the_gateways_flag_ranks_a_result_and_its_components(run_node):
    flagged = {"code": {"text": "A"}, "valueInteger": 7, "interpretation": [{"text": "XQ"}]}
    observation = {"resourceType": "Observation", **flagged, "component": [flagged, flagged]}
    (built,) = build(run_node, chart({"resource": observation, "resultFlags": ["above-limit", "", "N"]}))
    (entry,) = built["entries"]
    levels = [row["interpretation"]["level"] for row in (entry, *entry["results"])]
    assert levels == ["critical", "abnormal", "normal"]


def test_clinical_lists_match_the_test_vectors_in_either_record_order(run_node):
    cases = [(row, row["resources"][::step]) for row in LISTS for step in (1, -1)]
    charts = [chart(*resources, unconfirmed=row.get("unconfirmed", ())) for row, resources in cases]
    for (row, _), built in zip(cases, build(run_node, *charts), strict=True):
        reconciled = built[row["list"]]
        names = [name for line in reconciled["current"] for name in re.split(r" / (?=\D)", line["title"])]
        assert list(dict.fromkeys(names)) == row["current"], row["name"]
        assert reconciled["contradictions"] == row["contradictions"], row["name"]
        assert len(reconciled["unconfirmed"]) == len(row.get("unconfirmed", ()))
        lines = reconciled["current"] + reconciled["negated"]
        assert set(row["contradictions"]) <= {text for line in lines for text in texts(line["warnings"])}


def test_ingredients_from_a_drug_table_match_a_brand_with_its_substance(run_node):
    order = {
        "resourceType": "MedicationRequest",
        "status": "active",
        "intent": "order",
        "authoredOn": "2025-01-01",
    }
    brand = {
        "resource": {**order, "medicationCodeableConcept": {"text": "Orfarin 5 mg"}},
        "ingredients": ["warfarin"],
    }
    elements_by_contradiction = {
        "may contain the same substance": {},
        "says not to give Warfarin": {"doNotPerform": True},
        "Stopped": {"status": "stopped", "authoredOn": "2025-02-01"},
    }
    charts = [
        chart(brand, {**order, "medicationCodeableConcept": {"text": "Warfarin"}, **elements})
        for elements in elements_by_contradiction.values()
    ]
    for contradiction, built in zip(elements_by_contradiction, build(run_node, *charts), strict=True):
        assert contradiction in " ".join(built["medications"]["contradictions"])


def test_a_medication_course_that_may_have_ended_gets_a_warning(run_node):
    for row, built in zip(COURSES, build(run_node, *(chart(row["order"]) for row in COURSES)), strict=True):
        [line] = built["medications"]["current"]
        assert any("may have ended" in text for text in texts(line["warnings"])) == row["over"], row


def test_directives_are_displayed_as_the_test_vectors_expect(run_node):
    charts = build(run_node, *(chart(row["resource"]) for row in DIRECTIVES))
    for row, built in zip(DIRECTIVES, charts, strict=True):
        assert [line["title"] for line in built["banner"]["flags"]] == (
            [row["banner"]] if row["banner"] else []
        )


def test_the_banner_shows_only_the_newest_code_status(describe):
    status = {"resourceType": "Observation", "code": {"text": "Code status"}}
    built = describe(
        status | {"valueString": "DNR", "effectiveDateTime": "2025"},
        status | {"valueString": "Full code", "effectiveDateTime": "2026"},
    )
    assert [line["title"] for line in built["banner"]["flags"]] == ["Code status: Full code"]


def test_chart_summary_entries_get_descriptive_titles_and_warnings(describe):
    product = {"coding": [{"system": "http://hl7.org/fhir/sid/ndc", "code": "1"}]}
    built = describe(
        request("", medicationCodeableConcept=product),
        request("", medicationCodeableConcept=product | {"text": "Citalopram"}, status="completed"),
        {"resourceType": "Condition", "code": {"text": "Cough"}, "category": [coded("encounter-diagnosis")]},
        result("1558-6", 90, "mg/dL", "2026-02-01"),
        result("2345-7", 180, "mg/dL"),
    )
    assert built["medications"]["current"][0]["title"] == "Citalopram / code 1"
    assert texts(built["problems"]["current"][0]["warnings"]) == [
        "Diagnosis of one visit, without a current status"
    ]
    assert [series["title"] for series in built["series"]] == ["Blood sugar"]


def test_an_allergy_shows_the_worst_reaction_of_any_source(describe):
    def allergy(source, symptom, severity, **elements):
        reaction = [{"manifestation": [{"text": symptom}], "severity": severity}]
        resource = {
            "resourceType": "AllergyIntolerance",
            "code": {"text": "Penicillin"},
            "reaction": reaction,
        }
        return {"source": source, "resource": resource | elements}

    [line] = describe(
        allergy("west", "Rash", "mild", recordedDate="2025", verificationStatus=coded("unconfirmed")),
        allergy("north", "Anaphylaxis", "severe", recordedDate="2009", criticality="high"),
        allergy("east", "Coma", "severe", verificationStatus=coded("entered-in-error")),
    )["allergies"]["current"]
    assert line["value"] == "Anaphylaxis (severe), Rash (mild)"
    assert (line["date"]["day"], line["source"], line["sources"]) == ("2009", "north", ["north", "west"])
    assert line["warnings"] == [{"code": "high-risk", "severity": "critical", "text": "High risk"}]


def test_medication_lines_merge_equal_dosages_and_prescriptions(describe):
    def dosed(name, dosage, date, **record):
        return {"resource": request(name, dosageInstruction=[{"text": dosage}], authoredOn=date), **record}

    built = describe(
        dosed("Warfarin", "5 mg", "2026-01-01"),
        dosed("Warfarin", "5 mg", "2026-02-01", prescription={"state": "open"}, source="west"),
        dosed("Warfarin", "3 mg", "2026-03-01"),
        dosed("Amoxicillin", "1 g", "2026-12-01", prescription={"state": "dispensed"}),
        dosed("Codeine", "30 mg", "2026-12-01", prescription={"state": "cancelled"}),
        dosed("Zinc", "10 mg", "2025-01-01", prescription={"state": "dispensed"}),
        request("Ibuprofen", doNotPerform=True),
    )["medications"]
    assert [(line["title"], line["value"], line["source"]) for line in built["current"]] == [
        ("Amoxicillin", "1 g", "north"),
        ("Warfarin", "3 mg | 5 mg", "north"),
    ]
    assert built["current"][1]["sources"] == ["north", "west"]
    assert len({line["key"] for line in built["current"]}) == 2
    assert [line["title"] for line in built["past"]] == ["Codeine", "Zinc"]
    assert [texts(line["warnings"]) for line in built["negated"]] == [["Do not give or take"]]


def test_a_line_lists_a_prescription_and_its_copy_in_the_chart_once(describe):
    def order(number, **record):
        identifier = [{"system": "urn:orders", "value": number}]
        return {"resource": request("Warfarin", identifier=identifier, authoredOn="2026-01-01"), **record}

    prescription = order("1", prescription={"state": "open"})
    assert describe(order("1"), prescription)["medicationRows"] == [1]
    assert describe(prescription)["medicationRows"] == [1]
    assert describe(order("2"), prescription)["medicationRows"] == [2]
    assert describe(order("1"), order("1", prescription={"state": "cancelled"}))["medicationRows"] == [2]


def test_an_unconfirmed_dispense_joins_the_line_of_its_current_order(describe):
    def identifier(name):
        return {"system": "urn:orders", "value": name}

    def dispense(name, order_name):
        order = {"authorizingPrescription": [{"identifier": identifier(order_name)}]}
        return request(
            name, resourceType="MedicationDispense", status="completed", whenHandedOver="2026-12-02", **order
        )

    medications = describe(
        request("Warfarin 5 mg", identifier=[identifier("warfarin")]),
        request("Codeine", identifier=[identifier("codeine")], status="completed"),
        unconfirmed=[
            dispense("Warfarin sodium 5 mg", "warfarin"),
            dispense("Digoxin", "warfarin"),
            dispense("Codeine", "codeine"),
        ],
    )["medications"]
    assert [(line["title"], len(line["entries"])) for line in medications["current"]] == [
        ("Warfarin 5 mg", 2)
    ]
    assert sorted(line["title"] for line in medications["unconfirmed"]) == ["Codeine", "Digoxin"]


def test_doses_of_one_day_count_once(describe):
    dose = {"resourceType": "Immunization", "status": "completed", "vaccineCode": {"text": "Tetanus"}}
    dates = ("2020-01-01", "2020-01-01T09:00:00+01:00", "2021-01-01")
    [line] = describe(*(dose | {"occurrenceDateTime": date} for date in dates))["immunizations"]["current"]
    assert (line["value"], line["date"]["day"]) == ("2 doses", "1 January 2021")


def test_a_panel_shows_the_flags_of_its_members_and_components(describe):
    def panel(*names):
        return [{"reference": name} for name in names]

    critical = {"interpretation": [coded("HH")]}
    component = {"code": {"text": "Part"}, "valueInteger": 1, "interpretation": [coded("L")]}
    report = {"resourceType": "DiagnosticReport", "status": "final", "code": {"text": "Panel"}}
    report["result"] = panel("Observation/group", "urn:uuid:1", "#inner", "Observation/other")
    report["contained"] = [result("3", 3, "g", id="inner", status="preliminary", component=[component])]
    group = {"resourceType": "Observation", "id": "group", "code": {"text": "Group"}}
    built = describe(
        report,
        group | {"hasMember": panel("Observation/k/_history/2", "Observation/group")},
        result("1", 6.9, "mmol/L", id="k", **critical),
        {
            "fullUrl": "urn:uuid:1",
            "resource": result("2", 612, "mg/dL", status="entered-in-error", **critical),
        },
        {"source": "west", "resource": result("4", 4, "g", id="other")},
    )
    entry = built["entries"][0]
    assert [
        (row["title"], row["value"], row["voided"], texts(row["warnings"])) for row in entry["results"]
    ] == [
        ("Test 1", "6.9 mmol/L", False, []),
        ("Test 2", "612 mg/dL", True, ["Entered in error"]),
        ("Test 3", "3 g", False, ["Preliminary"]),
        ("Part", "1", False, []),
        ("Result", "not available in this chart", False, []),
    ]
    assert texts(entry["warnings"]) == [
        "Test 1 6.9 mmol/L: critically high",
        "Some results are not available in this chart.",
        "Part 1: low",
    ]
    assert [item["nested"] for item in built["entries"]] == [False, True, True, True, False]
    assert {series["title"] for series in built["series"]} == {"Test 1", "Test 3", "Part", "Test 4"}


def test_blood_pressure_is_one_value_and_two_series(run_node):
    def pressure(systolic):
        parts = [("8462-4", {"value": 79.6}), ("8480-6", systolic)]
        components = [
            {"code": loinc(code), "valueQuantity": value | {"unit": "mm[Hg]"}} for code, value in parts
        ]
        return {"resourceType": "Observation", "code": loinc("85354-9"), "component": components}

    resources = pressure({"value": 121.2}), pressure({"value": 250, "comparator": ">"})
    clinician, patient = build(
        run_node, chart(*resources), chart(*resources, audience="patient", locale="de")
    )
    assert [entry["value"] for entry in clinician["entries"]] == [
        "121.2/79.6 mmHg",
        "more than 250 over 79.6 mmHg",
    ]
    assert (patient["entries"][0]["title"], patient["entries"][0]["value"]) == (
        "Blutdruck",
        "121,2 zu 79,6 mmHg",
    )
    assert [(series["key"], series["group"]) for series in clinician["series"]] == [
        ("8480-6 mm[Hg]", "bloodPressure mmHg"),
        ("8462-4 mm[Hg]", "bloodPressure mmHg"),
    ]
    assert clinician["results"] == []
    (test,) = clinician["tests"]
    assert (test["title"], len(test["points"])) == ("Blood pressure", 2)


def test_separate_pressures_of_one_time_are_one_value(describe):
    limits = {"referenceRange": [{"high": {"value": 90}}]}
    (test,) = describe(
        result("8462-4", 95.123456, "mm[Hg]", **limits),
        result("8480-6", 139.876543, "mm[Hg]"),
        result("8480-6", 120, "mm[Hg]", "2025-01-01"),
    )["tests"]
    older, newer = test["points"]
    assert (older["readable"], newer["readable"]) == ("Test 8480-6 120 mmHg", "140/95 mmHg")
    assert (newer["recordId"], newer["pairedRecordId"], newer["interpretation"]["direction"]) == (
        "1",
        "0",
        "high",
    )


def test_lists_round_long_values_and_the_details_keep_them(describe):
    expected = {
        "2.5903553371032935": "2.59",
        "171.38587": "171.4",
        "1.0251234": "1.025",
        "123456.789": "123457",
        "0.000456789123": "0.000457",
        "5.6000412": "5.60004",
        "7.3510": "7.3510",
    }
    limits = {"referenceRange": [{"high": {"value": 5.6}}]}
    entries = describe(*(result("1", Decimal(value), "%", **limits) for value in expected))["entries"]
    assert [entry["readable"] for entry in entries] == [f"{value} %" for value in expected.values()]
    assert entries[0]["facts"][0] == {"key": "value", "label": "Exact value", "text": "2.5903553371032935 %"}


def test_files_and_bundles_have_a_title_and_a_date(describe):
    summary = {"resourceType": "Composition", "title": "Readings at home", "date": "2026-01-02"}
    readings = [{"resource": resource} for resource in (summary, result("1", 70, "kg"))]
    named, unnamed, day = describe(
        {"resourceType": "Binary", "id": "TPMT.vcf.gz", "contentType": "application/gzip"},
        {"resourceType": "Binary", "id": "9f3e", "contentType": "application/pdf"},
        {"resourceType": "Bundle", "type": "collection", "entry": readings},
    )["entries"]
    assert [entry["title"] for entry in (named, unnamed, day)] == [
        "TPMT.vcf.gz",
        "PDF document",
        "Readings at home",
    ]
    assert named["date"] == named["recorded"]
    assert (day["date"]["iso"], day["value"], day["omitted"]) == ("2026-01-01", "1 result", [])
    assert [(row["title"], row["value"]) for row in day["results"]] == [("Test 1", "70 kg")]


def test_a_genetic_report_is_one_result(run_node):
    gene = {"code": loinc("48018-6", "Gene studied"), "valueCodeableConcept": {"text": "TPMT"}}
    finding = {"code": coded("therapeutic-implication"), "valueCodeableConcept": {"text": "Poor metabolizer"}}
    genotype = {
        "resourceType": "Observation",
        "id": "g",
        "code": {"text": "Genotype"},
        "valueString": "*2/*2",
    }
    phenotype = {"resourceType": "Observation", "id": "p", "code": finding["code"] | {"text": "Phenotype"}}
    observations = (
        genotype | {"component": [gene]},
        phenotype | {"component": [gene, finding], "derivedFrom": [{"reference": "Observation/g"}]},
    )
    report = {"resourceType": "DiagnosticReport", "code": loinc("51969-4", "Genetic report")}
    report["result"] = [{"reference": "Observation/p"}]
    alone, reported = build(run_node, chart(*observations), chart(report, *observations))
    assert [(test["title"], *texts(test["points"])) for test in alone["tests"]] == [
        ("Phenotype", "Poor metabolizer")
    ]
    assert [test["title"] for test in reported["tests"]] == ["Genetic report"]
    assert [row["value"] for row in reported["entries"][0]["results"]] == ["Poor metabolizer", "*2/*2"]


def test_a_series_is_plotted_in_its_newest_unit_and_listed_as_recorded(describe):
    bounded = result("29463-7", 300, "kg", "2024-06-01")
    bounded["valueQuantity"]["comparator"] = ">"
    pounds, stones = describe(
        result("29463-7", Decimal("100.0"), "kg", "2024-01-01", referenceRange=[{"high": {"value": 90}}]),
        result("3141-9", 220, "[lb_av]", "2025-01-01"),
        result("29463-7", 9, "stone", "2023-01-01"),
        result("29463-7", 1, "kg", "2022-01-01", status="entered-in-error"),
        bounded,
    )["series"]
    assert (pounds["unit"], pounds["plottable"], stones["unit"], stones["plottable"]) == (
        "lb",
        True,
        "stone",
        False,
    )
    assert texts(pounds["points"]) == ["100.0 kg", "more than 300 kg", "220 lb"]
    assert [point["value"] for point in pounds["points"]] == [pytest.approx(220.46, abs=0.01), None, 220]
    assert pounds["points"][0]["high"] == pytest.approx(198.42, abs=0.01)


def test_times_are_in_the_readers_zone_and_dates_never_shift(describe):
    expected = {
        "2026-10-12T14:05:00+02:00": "12 October 2026 at 14:05",
        "2026-10-12T06:05:00Z": "12 October 2026 at 08:05",
        "2026-10-11T23:30:00-08:00": "12 October 2026 at 09:30",
        "2016-12-31T23:59:60Z": "1 January 2017 at 00:59",
        "2026-10-12T10:00:00": "12 October 2026 at 10:00",
        "2024-05": "May 2024",
        "0001": "0001",
    }
    built = describe(*(result("1", 1, "g", date) for date in expected), timeZone="Europe/Berlin")
    assert [entry["date"]["text"] for entry in built["entries"]] == list(expected.values())
    assert built["order"] == ["0", "4", "2", "1", "5", "3", "6"]
    (entry,) = describe(result("1", 1, "g", "2026-10-12"), timeZone="Pacific/Honolulu")["entries"]
    assert entry["date"]["text"] == "12 October 2026"


def test_an_appointment_stays_in_the_clinics_zone(describe):
    expected = {
        "2026-10-11T23:30:00-08:00": "11 October 2026 at 23:30 (UTC-8)",
        "2026-10-12T14:05:00+02:00": "12 October 2026 at 14:05",
        "2026-10-12T06:05:00Z": "12 October 2026 at 08:05",
    }
    appointments = [{"resourceType": "Appointment", "status": "booked", "start": start} for start in expected]
    built = describe(*appointments, timeZone="Europe/Berlin")
    assert [entry["date"]["text"] for entry in built["entries"]] == list(expected.values())


def test_the_patient_banner_merges_names_flags_and_devices_from_all_sources(describe):
    def patient(**elements):
        return {"resourceType": "Patient", "gender": "female", "birthDate": "1961-12-31"} | elements

    def flag(name, **elements):
        return {"resourceType": "Flag", "status": "active", "code": {"text": name}} | elements

    def device(name, **elements):
        return {
            "resourceType": "Device",
            "id": name,
            "type": {"text": name},
            "patient": {"display": "L"},
        } | elements

    names = [{"use": "maiden", "family": "Old", "given": ["Layla"]}, {"family": "New", "given": ["Layla"]}]
    banner = describe(
        patient(name=names, identifier=[{"type": {"text": "MRN"}, "value": "7"}]),
        patient(deceasedDateTime="2026-11-30", birthDate="1961-12-13"),
        flag("Do not resuscitate"),
        flag("Isolation", period={"end": "2020"}),
        flag("Falls", status="inactive"),
        {"resourceType": "ServiceRequest", "status": "active", "doNotPerform": True, "code": {"text": "MRI"}},
        {"resourceType": "ServiceRequest", "status": "active", "code": {"text": "CT"}},
        device("Pacemaker"),
        device("Analyser", patient=None),
        device("Stent"),
        {
            "resourceType": "DeviceUseStatement",
            "status": "completed",
            "device": {"reference": "Device/Stent"},
        },
        unconfirmed=[patient(name=[{"use": "official", "text": "Someone Else"}]), flag("Violent")],
    )["banner"]
    assert (banner["name"], banner["otherNames"]) == ("Layla New", ["Layla Old (maiden name)"])
    assert (banner["deceased"], banner["age"], banner["sex"]) == ("died 30 November 2026", "", "female")
    assert banner["identifiers"] == [{"label": "MRN", "value": "7", "source": "north", "issuer": ""}]
    assert texts(banner["warnings"]) == [
        "The records disagree about the date of birth: 31 December 1961, 13 December 1961."
    ]
    assert [(line["title"], texts(line["warnings"])) for line in banner["flags"]] == [
        ("Do not resuscitate", []),
        ("Violent", ["Not confirmed"]),
        ("Do not perform: MRI", ["Do not perform"]),
    ]
    assert [line["title"] for line in banner["devices"]] == ["Pacemaker"]


def test_the_age_is_as_precise_as_the_date_of_birth(run_node):
    ages = {
        "1961-12-20": "65 years",
        "1961-12-21": "64 years",
        "1961": "64 to 65 years",
        "1961-03": "65 years",
    }
    ages |= {"2025-06-01": "18 months", "2026-12-19": "1 day", "2027": ""}
    built = build(run_node, *(chart({"resourceType": "Patient", "birthDate": date}) for date in ages))
    assert [item["banner"]["age"] for item in built] == list(ages.values())


def test_family_history_appointments_and_claims_are_displayed_with_their_details(describe):
    condition = {
        "code": {"text": "Stroke"},
        "onsetAge": {"value": 56, "unit": "yr"},
        "contributedToDeath": True,
    }
    appointment = {"resourceType": "Appointment", "status": "booked", "description": "Heart clinic"}
    money = {"value": Decimal("120.50"), "currency": "EUR"}
    claim = {"created": "2026-01-02", "provider": {"display": "North"}, "insurer": {"display": "Mutual"}}
    built = describe(
        {"resourceType": "FamilyMemberHistory", "relationship": {"text": "Mother"}, "condition": [condition]},
        {"resourceType": "Claim", "total": money, "use": "predetermination"} | claim,
        {"resourceType": "ExplanationOfBenefit", "payment": {"amount": money}} | claim,
        appointment | {"start": "2027-03-01T09:30:00+01:00"},
        appointment | {"start": "2027-02-03T09:30:00+01:00"},
        appointment | {"start": "2027-01-03T09:30:00+01:00", "status": "cancelled"},
        appointment | {"start": "2026-01-03T09:30:00+01:00"},
        queries=["MUTUAL 120.50", "stróke", "heart nothing"],
    )
    family, bill, benefit, *_ = built["entries"]
    assert (family["title"], family["value"]) == ("Mother", "Stroke (Onset: 56 yr, Contributed to death)")
    assert (bill["value"], texts(bill["warnings"])) == ("120.50 EUR", ["Cost estimate"])
    assert (benefit["value"], benefit["date"]["day"]) == ("paid 120.50 EUR", "2 January 2026")
    assert {("Provider", "North"), ("Payer", "Mutual")} <= {
        (fact["label"], fact["text"]) for fact in bill["facts"]
    }
    assert [entry["recordId"] for entry in built["upcoming"]] == ["4", "3"]
    assert built["found"] == [["1", "2"], ["0"], []]
    assert '"value": 120.50' in bill["record"]
    assert "#digits" not in bill["record"]


def test_long_text_is_complete_and_what_is_not_shown_is_named(describe):
    conclusion = 'Clear, {"value": 1.0}. ' * 500 + "One nodule."
    report = {"resourceType": "DiagnosticReport", "code": {"text": "CT"}, "conclusion": conclusion}
    [entry] = describe(report | {"media": [{"comment": "x"}], "extension": [{"url": "x"}]})["entries"]
    assert texts(entry["facts"]) == [conclusion]
    assert entry["omittedText"] == "The source also contains: media, extension."


def test_references_resolve_within_their_source_and_import(describe):
    def medication(name, **record):
        return {"resource": {"resourceType": "Medication", "id": "m", "code": {"text": name}}, **record}

    order = {"resourceType": "MedicationRequest", "medicationReference": {"reference": "Medication/m"}}
    entries = describe(
        order,
        {"resource": order, "recordedMs": 5},
        {"resource": order, "source": "east"},
        medication("Aspirin", recordedMs=NOW_MS - 1),
        medication("Codeine", recordedMs=4),
        medication("Warfarin", source="west"),
    )["entries"]
    assert [(entry["title"], entry["incomplete"]) for entry in entries[:3]] == [
        ("Aspirin", False),
        ("Codeine", False),
        ("Prescription (name not available)", True),
    ]


def test_a_reused_urn_resolves_within_its_own_bundle(describe):
    urn = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c04"
    order = {"resourceType": "MedicationRequest", "medicationReference": {"reference": urn}}
    drugs = [
        {"resource": {"resourceType": "Medication", "code": {"text": name}}, "fullUrl": urn, "bundleId": name}
        for name in ("Warfarin", "Amoxicillin")
    ]
    orders = [{"resource": order, "bundleId": name} for name in ("Warfarin", "Amoxicillin", "another")]
    titles = [entry["title"] for entry in describe(*orders, *drugs)["entries"][:3]]
    assert titles == ["Warfarin", "Amoxicillin", "Prescription (name not available)"]


@pytest.mark.parametrize(
    ("identity", "title"),
    [({}, "Warfarin"), ({"identifier": [{"value": "1"}]}, "Prescription (name not available)")],
)
def test_a_repeated_order_keeps_its_drug_when_the_urn_is_reused_later(describe, identity, title):
    urn = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c04"
    order = {"resourceType": "MedicationRequest", "medicationReference": {"reference": urn}}
    warfarin = {"resourceType": "Medication", "code": {"text": "Warfarin"}}
    amoxicillin = {"resourceType": "Medication", "code": {"text": "Amoxicillin"}} | identity
    entries = describe(
        {"resource": order, "bundleId": "2", "recordedMs": 2},
        {"resource": warfarin, "fullUrl": urn, "bundleId": "1", "recordedMs": 1},
        {"resource": amoxicillin, "fullUrl": urn, "bundleId": "3", "recordedMs": 3},
    )["entries"]
    assert entries[0]["title"] == title


def test_attachments_include_referenced_files_and_narrative(describe):
    attachment = {"title": "Letter", "url": "Binary/b"}
    section = {"title": "A <b>", "text": {"div": "<div>50 µg</div>"}}
    letter, binary, summary = describe(
        {"resourceType": "DocumentReference", "content": [{"attachment": attachment}]},
        {"resourceType": "Binary", "id": "b", "contentType": "text/plain", "data": "SGk="},
        {"resourceType": "Composition", "title": "Summary", "section": [{"section": [section]}]},
    )["entries"]
    assert letter["attachments"] == [
        attachment | {"contentType": "text/plain", "data": "SGk=", "recordId": "1"}
    ]
    assert binary["nested"]
    assert (
        base64.b64decode(summary["attachments"][0]["data"]).decode().endswith("A &lt;b></h2><div>50 µg</div>")
    )


@pytest.mark.parametrize(
    ("markup", "content_type"),
    [
        (r"{\rtf1 No {\strike fracture} Größe}", "application/rtf"),
        (r"Final: {\rtf1 fracture}", "application/rtf"),
        ("<p>No <s>fracture</s></p>", "text/html; charset=utf-8"),
        ("<b>No</b> fracture", "text/html; charset=utf-8"),
        ("<TABLE border=1><tr><td>fracture</TABLE>", "text/html; charset=utf-8"),
        ('Final: <span class="x">fracture</span>', "text/html; charset=utf-8"),
        ("No fracture<br/>No mass", "text/html; charset=utf-8"),
    ],
)
def test_markup_in_a_text_field_is_shown_as_a_file(describe, markup, content_type):
    assert has_markup(markup)
    result = {"resourceType": "Observation", "status": "final", "code": {"text": "Report"}}
    entries = describe(
        result | {"valueString": markup},
        result | {"component": [{"code": {"text": "Part"}, "valueString": markup}]},
        result | {"valueString": "<5", "note": [{"text": markup}]},
        result | {"resourceType": "DiagnosticReport", "conclusion": markup},
    )["entries"]
    for entry in entries:
        (file,) = entry["attachments"]
        shown = json.dumps([entry[name] for name in ("value", "readable", "facts", "results")])
        assert (file["contentType"], "fracture" in shown, "formatted text" in shown) == (
            content_type,
            False,
            True,
        )
        assert "fracture" in base64.b64decode(file["data"]).decode("ascii")


def test_angle_brackets_in_a_result_stay_text(describe):
    texts = ["<5", "a<b", "<normal>", "<normal>x</normal>", "a<b and c>d", "</b> <b>", "<b>x</i>"]
    result = {"resourceType": "Observation", "status": "final", "code": {"text": "Report"}}
    *entries, fragment = describe(
        *(result | {"valueString": text} for text in (*texts, "<b>K</b> <normal>\na<b"))
    )["entries"]
    assert [(entry["value"], entry["attachments"]) for entry in entries] == [(text, []) for text in texts]
    assert not any(map(has_markup, texts))
    assert base64.b64decode(fragment["attachments"][0]["data"]).decode() == (
        '<div style="white-space: pre-line"><b>K</b> &lt;normal>\na&lt;b</div>'
    )


def test_a_report_belongs_to_a_study_by_its_accession_number_and_not_by_the_study_id(describe):
    accession_number = {"type": coded("ACSN"), "value": "A77"}
    study = {
        "resourceType": "ImagingStudy",
        "identifier": [accession_number, {"type": {"text": "Study ID"}, "value": "1"}],
    }
    report = {"resourceType": "DiagnosticReport", "status": "final"}
    own_report, other_report = (
        report | {"imagingStudy": [{"identifier": accession_number}]},
        report | {"identifier": [{"value": "1"}]},
    )
    assert describe(study, own_report, other_report)["studyReports"] == [["1"]]
