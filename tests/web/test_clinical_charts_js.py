"""In whole charts, every dose, value, unit and status that the clinical layer shows equals its source.

The expected values come straight from the JSON, without any of the product's formatting code.
"""

import json
import re
from collections import Counter
from decimal import Decimal

import pytest

from consilium.testkit.synthetic.patients import generate_bundle
from tests.web.clinical_charts import build, chart, texts

SPELLINGS = {
    "mm[Hg]": "mmHg",
    "Cel": "°C",
    "kg/m2": "kg/m²",
    "10*3/uL": "\N{MULTIPLICATION SIGN} 10³/µL",
    "10*6/uL": "\N{MULTIPLICATION SIGN} 10⁶/µL",
    "10*6/L": "\N{MULTIPLICATION SIGN} 10⁶/L",
    "10*9/L": "\N{MULTIPLICATION SIGN} 10⁹/L",
    "mL/min/{1.73_m2}": "mL/min/1.73 m²",
    "[IU]/L": "IU/L",
    "umol/L": "µmol/L",
}
COMPARATORS = {"<": "less than ", "<=": "at most ", ">": "more than ", ">=": "at least ", None: ""}
PERIODS = {"h": "hour", "d": "day", "wk": "week", "mo": "month"}
NAMED = re.compile(
    "AllergyIntolerance|Condition|DiagnosticReport|Immunization|Medication.+|Observation|Procedure"
)


def amount(quantity):
    unit = quantity.get("unit") or quantity.get("code") or ""
    digits = format(Decimal(quantity["value"]), "f")
    return (
        f"{COMPARATORS[quantity.get('comparator')]}{digits} {SPELLINGS.get(unit, unit.strip('{}'))}".strip()
    )


def has(text, phrase):
    """Return whether a phrase occurs, and not merely as part of a longer number or word."""
    return re.search(rf"(?<![\w.]){re.escape(phrase)}(?!\w|\.\d)", text)


def check_value(source, shown, counts):
    if "value" in source.get("valueQuantity", {}):
        assert shown["value"] == amount(source["valueQuantity"])
    elif "valueString" in source:
        assert shown["value"] == source["valueString"].strip()
    elif concept := source.get("valueCodeableConcept"):
        names = [
            concept.get("text"),
            *(item.get("display") or f"code {item['code']}" for item in concept.get("coding", [])),
        ]
        assert shown["value"]
        assert any(name and name.strip().startswith(shown["value"]) for name in names)
    elif any(name.startswith("value") for name in source):
        assert shown["value"]
    counts["values"] += any(name.startswith("value") for name in source)
    for limits in source.get("referenceRange", []):
        for limit in (limits[name] for name in ("low", "high") if "value" in limits.get(name, {})):
            assert has(shown["referenceRange"], str(limit["value"]))
    assert not source.get("interpretation") or shown["interpretation"]


def check_dosage(step, entry, counts):
    shown, repeat = entry["value"], step.get("timing", {}).get("repeat", {})
    assert step.get("text", "").strip() in shown
    if entry["incomplete"] and "dosage" in shown:
        counts["dosages with a notice"] += 1
        assert step.get("text"), "only a dosage that has the prescriber's text may be left incomplete"
        return
    counts["dosages"] += 1
    for dose in step.get("doseAndRate", []):
        assert "doseQuantity" not in dose or has(shown, amount(dose["doseQuantity"]))
    if "period" in repeat:
        unit, frequency = PERIODS[repeat["periodUnit"]], repeat.get("frequency", 1)
        times = "once" if frequency == 1 else f"{frequency} times"
        assert has(
            shown, f"{times} a {unit}" if repeat["period"] == 1 else f"every {repeat['period']} {unit}s"
        )
    assert ("only if needed" in shown) == bool(
        step.get("asNeededBoolean") or step.get("asNeededCodeableConcept")
    )


def check(run_node, documents):
    bundles = [json.loads(document, parse_float=Decimal)["entry"] for document in documents]
    counts = Counter()
    for bundle, built in zip(bundles, build(run_node, *(chart(*bundle) for bundle in bundles)), strict=True):
        for item, entry in zip(bundle, built["entries"], strict=True):
            source = item["resource"]
            assert repr(json.loads(entry["record"], parse_float=Decimal)) == repr(source)
            shown = [entry["title"], entry["value"], *texts(entry["facts"] + entry["warnings"])]
            assert not re.search(r"undefined|NaN|\[object|Invalid Date", " ".join(shown))
            assert not NAMED.fullmatch(entry["type"]) or "name not available" not in entry["title"]
            status = source.get("status") or source.get("clinicalStatus", {}).get("coding", [{}])[0].get(
                "code"
            )
            if status:
                counts["statuses"] += 1
                assert entry["status"]["code"] == status
            if entry["type"] == "Observation":
                components = source.get("component", [])
                for holder, row in zip(
                    [source, *components], [entry, *entry["results"]][: len(components) + 1], strict=True
                ):
                    check_value(holder, row, counts)
            for step in source.get("dosageInstruction") or source.get("dosage") or []:
                check_dosage(step, entry, counts)
        check_copies(built)
        for test in built["tests"]:
            assert not re.search(r"\.\d{8}", " ".join(point["readable"] for point in test["points"]))
    return counts


def check_copies(built):
    """Check that panels, series and lists repeat the values of the entries, and that the lists lose no record."""
    entries = {entry["recordId"]: entry for entry in built["entries"]}
    rows = [(row["recordId"], row["value"]) for entry in entries.values() for row in entry["results"]]
    points = [(point["recordId"], point["text"]) for series in built["series"] for point in series["points"]]
    for record_id, value in rows + points:
        assert value in [
            entries[record_id]["value"],
            *(row["value"] for row in entries[record_id]["results"]),
        ]
    lists = [built[name] for name in ("medications", "allergies", "problems", "immunizations")]
    lines = [line for item in lists for part in ("current", "negated", "past") for line in item[part]]
    listed = {entry["recordId"] for line in lines for entry in line["entries"]}
    for record_id, entry in entries.items():
        if re.fullmatch("AllergyIntolerance|Condition|Immunization|Medication.+", entry["type"]):
            assert record_id in listed or entry["voided"] or entry["title"].startswith("No information")


def test_displayed_values_of_generated_charts_match_their_fhir_resources(run_node):
    counts = check(run_node, [generate_bundle(seed=seed) for seed in (1, 2, 3)])
    assert min(counts[name] for name in ("values", "dosages", "statuses")) > 0


@pytest.mark.extended
def test_displayed_values_of_real_charts_match_their_fhir_resources(run_node, test_data):
    files = [
        path for folder in ("synthea", "fhir-exports") for path in sorted((test_data / folder).glob("*.json"))
    ]
    if not files:
        pytest.skip(f"no charts in {test_data}: set CONSILIUM_TEST_DATA to a folder that has them")
    counts = check(run_node, [path.read_bytes() for path in files])
    print(len(files), counts)
    assert min(counts[name] for name in ("values", "dosages", "statuses")) > 0
