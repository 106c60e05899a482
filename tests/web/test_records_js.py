"""What resources say in plain words, and what of them is drawn: our own examples exactly, real exports without gaps."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.synthetic.patients import generate_bundle

FOLDERS = ("synthea", "fhir-exports")
PLAIN = (
    "AllergyIntolerance",
    "Condition",
    "DiagnosticReport",
    "DocumentReference",
    "Encounter",
    "Immunization",
    "MedicationRequest",
    "MedicationStatement",
    "Observation",
    "Procedure",
)
SLIPS = re.compile(r"undefined|null|NaN|\[object|Invalid Date|records\.[a-z]|\{\w+\}")
"""What a text has in it where something was forgotten."""
SCRIPT = "<script>alert(1)</script>"
LOINC = "http://loinc.org"

Words = Callable[[list[dict[str, Any]]], Any]


@pytest.fixture(scope="session")
def words(run_node: Callable[..., str]) -> Words:
    def say(entries: list[dict[str, Any]]) -> Any:
        return json.loads(run_node("records.mjs", given=json.dumps(entries)))

    return say


def coded(code: str, **more: Any) -> dict[str, Any]:
    return {"coding": [{"system": LOINC, "code": code, **more}]}


def weight(day: str, value: Any, unit: str) -> dict[str, Any]:
    quantity = {"value": value, "unit": unit, "code": unit}
    return {
        "resourceType": "Observation",
        "code": coded("29463-7"),
        "effectiveDateTime": day,
        "valueQuantity": quantity,
    }


def english(words: Words, *resources: Any) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = words([{"resource": one} for one in resources])["said"]["en"]
    return found


def test_records_are_described_in_plain_language(words: Words) -> None:
    pressure = {
        "resourceType": "Observation",
        "status": "preliminary",
        "code": coded("85354-9"),
        "effectiveDateTime": "2024-05",
        "component": [
            {"code": coded("8462-4"), "valueQuantity": {"value": 79.6, "unit": "mm[Hg]"}},
            {"code": coded("8480-6"), "valueQuantity": {"value": 121.2, "unit": "mm[Hg]"}},
        ],
    }
    medicine = {"resourceType": "Medication", "id": "m", "code": {"text": SCRIPT}}
    prescription = {
        "resourceType": "MedicationRequest",
        "medicationReference": {"reference": "Medication/m"},
        "authoredOn": "2024-05-12T23:30:00-08:00",
        "dosageInstruction": [
            {
                "asNeededBoolean": True,
                "timing": {"repeat": {"frequency": 2, "period": 1, "periodUnit": "d"}},
                "doseAndRate": [{"doseQuantity": {"value": 0.5, "unit": "tablet"}}],
            }
        ],
    }
    allergy = {
        "resourceType": "AllergyIntolerance",
        "code": {"text": "Peanut (substance)"},
        "criticality": "high",
    }
    said = english(words, pressure, medicine, prescription, allergy)
    assert said[0] == {
        "date": "May 2024",
        "kind": "Test result or measurement",
        "title": "Blood pressure",
        "value": "121.2 over 79.6 mmHg",
        "warnings": ["Preliminary"],
        "lines": [["Date", "May 2024"]],
    }
    assert [said[2][key] for key in ("date", "kind", "title", "value")] == [
        "May 13, 2024",  # The reader is in UTC, where the next day had begun.
        "Prescription",
        SCRIPT,
        "0.5 tablet, 2 times a day, only if needed",
    ]
    assert (said[3]["title"], said[3]["warnings"]) == ("Peanut", ["High risk"])


def test_a_series_with_mixed_units_is_plotted_in_the_unit_of_its_newest_value(words: Words) -> None:
    given = [
        weight("2024-01-01", 100, "kg"),
        weight("2025-01-01", 220, "[lb_av]"),
        weight("2023-01-01", 9, "stone"),
    ]
    given.append({**weight("2022-01-01", 1, "kg"), "status": "entered-in-error"})
    drawn = words([{"resource": one} for one in given])["series"]
    assert drawn == [{"title": "Weight", "unit": "lb", "values": [220.46, 220]}]


@pytest.mark.parametrize(
    "odd",
    [
        None,
        [],
        "text",
        {},
        {"resourceType": 7},
        {"resourceType": "constructor"},
        {
            "resourceType": "Observation",
            "code": [],
            "valueQuantity": {"value": "much"},
            "component": {"code": 1},
        },
        {
            "resourceType": "Encounter",
            "type": "visit",
            "period": {"start": "yesterday"},
            "participant": [None],
        },
        {"resourceType": "Condition", "onsetDateTime": "2024-99-99", "clinicalStatus": "active", "note": [3]},
        {
            "resourceType": "MedicationRequest",
            "medicationReference": {"reference": "#m"},
            "contained": [None],
        },
        {"resourceType": "DiagnosticReport", "id": "r", "result": [{"reference": "DiagnosticReport/r"}]},
    ],
)
def test_a_malformed_resource_is_still_displayed(words: Words, odd: Any) -> None:
    [said] = english(words, odd)
    assert said["kind"]
    assert not SLIPS.search(json.dumps(said, ensure_ascii=False).replace('"date": null', ""))


def test_generated_charts_are_displayed_without_missing_titles_or_undefined_values(words: Words) -> None:
    check(words, json.loads(generate_bundle(seed=3))["entry"])


@pytest.mark.extended
def test_real_charts_are_displayed_without_missing_titles_or_undefined_values(
    words: Words, test_data: Path
) -> None:
    files = [path for folder in FOLDERS for path in sorted((test_data / folder).glob("*.json"))]
    if not files:
        pytest.skip(f"no charts in {test_data}: set CONSILIUM_TEST_DATA to a folder that has them")
    check(words, [one for path in files for one in json.loads(path.read_text("utf-8"))["entry"]])


def check(words: Words, entries: list[dict[str, Any]]) -> None:
    given = [{"fullUrl": one.get("fullUrl", ""), "resource": one["resource"]} for one in entries]
    for language, said in words(given)["said"].items():
        for one, told in zip(given, said, strict=True):
            where = f"{language}: {json.dumps(one['resource'])[:300]}"
            texts = [
                told["kind"],
                told["title"],
                told["value"],
                *(text for line in told["lines"] for text in line),
            ]
            assert not SLIPS.search(" | ".join(texts)), (texts, where)
            if one["resource"]["resourceType"] in PLAIN:
                assert told["title"], where


def mg(value: float, **more: Any) -> dict[str, Any]:
    return {"value": value, "unit": "mg", **more}


def step(dose: float = 15, **repeat: Any) -> dict[str, Any]:
    return {"doseAndRate": [{"doseQuantity": mg(dose)}], "timing": {"repeat": repeat}}


DAILY = {"frequency": 1, "period": 1, "periodUnit": "d"}
FIVE_DAYS = {**DAILY, "boundsDuration": {"value": 5, "code": "d"}}
AS_NEEDED = {
    "doseAndRate": [{"doseRange": {"low": mg(250), "high": mg(500)}}],
    "timing": {"repeat": {"frequency": 1, "period": 4, "periodMax": 6, "periodUnit": "h"}},
    "route": {"text": "oral"},
    "asNeededCodeableConcept": {"text": "pain"},
    "maxDosePerPeriod": {"numerator": mg(2000), "denominator": {"value": 24, "unit": "h"}},
}
DOSAGES = [
    ([step(frequency=1, period=7, periodUnit="d")], "15 mg every 7 days", "15 mg alle 7 Tage"),
    ([step(frequency=1, period=2, periodUnit="wk")], "15 mg every 2 weeks", "15 mg alle 2 Wochen"),
    ([step(period=6, periodUnit="mo")], "15 mg every 6 months", "15 mg alle 6 Monate"),
    ([step(period=1, periodUnit="a")], "15 mg every year", "15 mg, jedes Jahr"),
    ([step(0.0625, **DAILY)], "0.0625 mg, once a day", "0,0625 mg, einmal am Tag"),
    ([step(**DAILY, frequencyMax=3)], "15 mg, 1 to 3 times a day", "15 mg, 1- bis 3-mal am Tag"),
    ([step(**DAILY, periodMax=2)], "15 mg every 1 to 2 days", "15 mg alle 1 bis 2 Tage"),
    ([step(**DAILY, dayOfWeek=["mon"])], "15 mg, on Mondays", "15 mg, montags"),
    ([step(**DAILY, count=1)], "15 mg, once a day, once in total", "15 mg, einmal am Tag, insgesamt einmal"),
    (
        [step(when=["MORN", "HS"])],
        "15 mg, in the morning and at bedtime",
        "15 mg, morgens und vor dem Schlafengehen",
    ),
    (
        [step(when=["ACM"], offset=30)],
        "15 mg, 30 minutes before breakfast",
        "15 mg, 30 Minuten vor dem Frühstück",
    ),
    ([step(timeOfDay=["20:00:00"])], "15 mg, at 8:00 PM", "15 mg, um 20:00 Uhr"),
    (
        [step(frequency=2, period=3, periodUnit="d")],
        "15 mg, 2 times every 3 days",
        "15 mg, 2-mal alle 3 Tage",
    ),
    (
        [step(10, **FIVE_DAYS) | {"sequence": 2}, step(20, **FIVE_DAYS) | {"sequence": 1}],
        "20 mg, once a day, for 5 days; then 10 mg, once a day, for 5 days",
        "20 mg, einmal am Tag, für 5 Tage; danach 10 mg, einmal am Tag, für 5 Tage",
    ),
    (
        [AS_NEEDED],
        "250 to 500 mg every 4 to 6 hours, oral, only if needed for pain, at most 2000 mg in 24 hours",
        "250 bis 500 mg alle 4 bis 6 Stunden, oral, nur bei Bedarf (pain), höchstens 2000 mg je 24 Stunden",
    ),
    ([step(**DAILY) | {"text": "1-0-0"}], "1-0-0 (15 mg, once a day)", "1-0-0 (15 mg, einmal am Tag)"),
    (
        [step(**DAILY, when=["PHS"])],
        "15 mg, once a day, after sleep",
        "15 mg, einmal am Tag, nach dem Schlafen",
    ),
    (
        [step() | {"timing": {"event": ["2026-01-05"]}}],
        "15 mg, on January 5, 2026",
        "15 mg, am 5. Januar 2026",
    ),
    (
        [step() | {"timing": {"code": {"coding": [{"code": "QOD"}]}}}],
        "15 mg every 2 days",
        "15 mg alle 2 Tage",
    ),
]
UNSUPPORTED_DOSAGES = [
    step(frequency=2),
    step(frequency=1, period=7),
    step(frequency=1, period=0, periodUnit="d"),
    step(frequency=1, period=1, periodUnit="fortnight"),
    step(frequency=1, period=1, periodUnit="wk", dayOfWeek=["mon", "thu"]),
    step(**DAILY, dayOfWeek=["someday"]),
    step(**DAILY, when=["MORN", "EVE"]),
    step(**DAILY, when=["MORN"], offset=30),
    step(**DAILY, boundsRange={"low": {"value": 3}}),
    step(**DAILY) | {"modifierExtension": [{"url": "https://example.org/skip"}], "text": "daily"},
    step() | {"timing": "weekly"},
]


def dosage_texts(words: Words, dosages: list[Any]) -> list[tuple[str, ...]]:
    """Return each dosage in English and in German."""
    requests = [{"resourceType": "MedicationRequest", "dosageInstruction": steps} for steps in dosages]
    output = words([{"resource": request} for request in requests])["said"]
    pairs = zip(output["en"], output["de"], strict=True)
    return [tuple(" ".join(record["value"].split()) for record in pair) for pair in pairs]


def test_a_dosage_is_shown_as_it_was_ordered(words: Words) -> None:
    assert dosage_texts(words, [row[0] for row in DOSAGES]) == [row[1:] for row in DOSAGES]


def test_a_dosage_that_cannot_be_shown_completely_is_not_summarised(words: Words) -> None:
    [(in_english, in_german)] = set(dosage_texts(words, [[dosage] for dosage in UNSUPPORTED_DOSAGES]))
    assert in_english.startswith("This dosage cannot be summarised")
    assert in_german.startswith("Diese Dosierung lässt sich hier nicht zusammenfassen")


def test_results_keep_their_digits_comparators_and_meaning(words: Words) -> None:
    pressure = [
        {"code": coded("8480-6"), "valueQuantity": {"value": 250, "comparator": ">", "unit": "mm[Hg]"}},
        {"code": coded("8462-4"), "valueQuantity": {"value": 90, "unit": "mm[Hg]"}},
    ]
    titre = {"numerator": {"value": 1, "comparator": "<"}, "denominator": {"value": 64}}
    cases = [
        ({"valueBoolean": True}, "yes", "ja"),
        ({"valueBoolean": False}, "no", "nein"),
        ({"valueQuantity": mg(0.044)}, "0.044 mg", "0,044 mg"),
        ({"valueQuantity": mg(123.456)}, "123.456 mg", "123,456 mg"),
        (
            {"valueQuantity": mg(1e-9, comparator="<")},
            "less than 0.000000001 mg",
            "weniger als 0,000000001 mg",
        ),
        ({"valueRange": {"high": mg(1.125)}}, "at most 1.125 mg", "höchstens 1,125 mg"),
        ({"valueRatio": titre}, "less than 1 / 64", "weniger als 1 / 64"),
        ({"component": pressure}, "more than 250 over 90 mmHg", "mehr als 250 zu 90 mmHg"),
    ]
    output = words([{"resource": {"resourceType": "Observation", **row[0]}} for row in cases])["said"]
    shown = [(en["value"], de["value"]) for en, de in zip(output["en"], output["de"], strict=True)]
    assert shown == [row[1:] for row in cases]


def test_an_order_not_to_take_a_medication_keeps_its_warning(words: Words) -> None:
    [record] = english(words, {"resourceType": "MedicationRequest", "doNotPerform": True})
    assert "Do not give or take" in record["warnings"]


def test_the_table_of_a_series_shows_the_recorded_values(words: Words) -> None:
    results = [weight("2024-01-01", 0.044, "kg"), weight("2025-01-01", 45.5, "g")]
    assert words([{"resource": result} for result in results])["table"] == ["0,044 kg", "45,5 g"]


def test_a_result_with_a_comparator_is_in_the_table_but_is_not_drawn(words: Words) -> None:
    results = [weight(f"202{year}-01-01", 100 + year, "kg") for year in range(3)]
    results[2]["valueQuantity"]["comparator"] = ">"
    found = words([{"resource": result} for result in results])
    assert found["series"][0]["values"] == [100, 101, None]
    assert found["table"] == ["100 kg", "101 kg", "mehr als 102 kg"]
