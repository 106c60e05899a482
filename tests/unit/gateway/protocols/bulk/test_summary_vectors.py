"""The patient summary follows the same rules as the portal's clinical layer."""

import json
import random
import xml.etree.ElementTree as ET
from decimal import Decimal

import pytest

from consilium.formats.fhir.dosage import UNSUPPORTED
from consilium.gateway.protocols.bulk.summary.document import summarize
from consilium.gateway.protocols.bulk.summary.sections import populate_sections
from tests.support.clinical_vectors import COURSES, DIRECTIVES, DOSAGES, LISTS, NOW_MS, RESULTS
from tests.support.fhir_generator import RESOURCES, generate
from tests.unit.gateway.protocols.bulk.some_charts import a_chart, an_entry

SECTIONS = {
    "medications": "10160-0",
    "allergies": "48765-2",
    "problems": "11450-4",
    "immunizations": "11369-6",
    "results": "30954-2",
    "alerts": "104605-1",
    "directives": "42348-3",
}
LABORATORY = {
    "resourceType": "Observation",
    "status": "final",
    "category": [{"coding": [{"code": "laboratory"}]}],
}


def narrative(section, *entries, **options):
    summary = summarize(a_chart(*entries), base="https://north.example/fhir", generated_ms=NOW_MS, **options)
    sections = summary["entry"][0]["resource"]["section"]
    return ET.fromstring(
        next(s for s in sections if s["code"]["coding"][0]["code"] == SECTIONS[section])["text"]["div"]
    )


def first_cells(section, *entries, **options):
    return [row[0].text for row in narrative(section, *entries, **options).iterfind(".//{*}tbody/{*}tr")]


@pytest.mark.parametrize("row", DOSAGES)
def test_dosage_text_matches_the_shared_vectors(row):
    order = {
        "resourceType": "MedicationRequest",
        "status": "active",
        "medicationCodeableConcept": {"text": "A"},
    }
    [cell] = first_cells("medications", order | {"dosageInstruction": row["dosage"]})
    expected = row.get("en", UNSUPPORTED)
    assert cell.partition(". This record has")[0].partition(". This course")[0] in (
        f"A: {expected}",
        f"\u2068A\u2069: \u2068{expected}\u2069",
    )


@pytest.mark.parametrize("row", RESULTS)
def test_result_text_matches_the_shared_vectors(row):
    [cell] = first_cells("results", LABORATORY | {"code": {"text": "A"}} | row["observation"])
    details = ", ".join(filter(None, [row.get("flag"), "range" in row and f"reference range {row['range']}"]))
    assert cell == f"A: {row['en']}" + (f" ({details})" if details else "")


@pytest.mark.parametrize("row", LISTS, ids=lambda row: row["name"])
@pytest.mark.parametrize("step", [1, -1])
def test_reconciled_lists_match_the_shared_vectors(row, step):
    entries = [
        *row["resources"][::step],
        *(an_entry(item, confirmed=False) for item in row.get("unconfirmed", ())),
    ]
    sections, unconfirmed = populate_sections(a_chart(*entries), NOW_MS)
    section = next(item for item in sections if item.section.code == SECTIONS[row["list"]])
    # The summary also lists resolved allergies, after the current ones and with their status.
    names = [record.title for record in section.entries if not record.has("resolved")]
    assert list(dict.fromkeys(names)) == row["current"]
    assert len(unconfirmed.entries) == len(row.get("unconfirmed", ()))
    paragraphs = ["".join(item.itertext()) for item in narrative(row["list"], *entries).iterfind("{*}p")]
    assert [text for text in paragraphs if text.startswith("Contradiction")] == [
        f"Contradiction: {sentence}" for sentence in row["contradictions"]
    ]


@pytest.mark.parametrize("row", COURSES)
def test_course_end_warnings_match_the_shared_vectors(row):
    [cell] = first_cells("medications", row["order"])
    assert ("may have ended" in cell) == row["over"]


@pytest.mark.parametrize("row", DIRECTIVES)
def test_directive_text_matches_the_shared_vectors(row):
    if row["summary"]:
        assert first_cells("directives", row["resource"]) == [row["summary"]]
    else:
        sections, _ = populate_sections(a_chart(row["resource"]), NOW_MS)
        assert not next(item for item in sections if item.section.code == SECTIONS["directives"]).entries


def test_a_result_is_replaced_only_by_a_newer_value_of_the_same_test():
    def result(name, date, system="http://loinc.org", **elements):
        code = {"coding": [{"system": system, "code": "1"}], "text": name}
        return {"resourceType": "Observation", "code": code, "effectiveDateTime": date} | elements

    unknown = "http://terminology.hl7.org/CodeSystem/v3-NullFlavor"
    assert first_cells(
        "results",
        result("K", "2026", status="registered"),
        result("K", "2025", valueInteger=7, note=[{"text": "Haemolysed"}]),
        result("K", "2024", valueInteger=4),
        result("A", "2023", unknown, valueInteger=1),
        result("B", "2022", unknown, valueInteger=2),
    ) == ["K. No result yet", "K: 7; Note: Haemolysed", "A: 1", "B: 2"]


def test_reactions_and_warnings_are_in_the_narrative():
    reaction = [
        {"manifestation": [{"text": "Rash"}]},
        {"manifestation": [{"text": "Anaphylaxis"}], "severity": "severe"},
    ]
    allergy = {"resourceType": "AllergyIntolerance", "code": {"text": "Penicillin"}, "reaction": reaction}
    order = {"resourceType": "MedicationRequest", "medicationCodeableConcept": {"text": "Codeine"}}
    assert first_cells("allergies", allergy | {"criticality": "high"}) == [
        "Penicillin: Anaphylaxis (severe), Rash. High risk"
    ]
    assert first_cells("medications", order | {"status": "on-hold"}) == ["Codeine. On hold"]
    assert first_cells("alerts", order | {"doNotPerform": True}) == ["Codeine. Do not give or take"]


def test_a_panel_shows_flags_but_hides_erroneous_and_unreadable_values():
    def member(name, **elements):
        return {
            "resourceType": "Observation",
            "id": name,
            "code": {"text": name},
            "valueInteger": 7,
        } | elements

    report = {"resourceType": "DiagnosticReport", "code": {"text": "Panel"}}
    report["result"] = [{"reference": "Observation/K"}, {"reference": "Observation/Na"}]
    entries = report, member("K", interpretation=[{"text": "HH"}]), member("Na", status="entered-in-error")
    assert first_cells("results", *entries) == [
        "Panel: K 7 (critically high); Na (entered in error)",
        "K: 7 (critically high)",
    ]
    assert "7" not in first_cells("results", *entries, may_read=lambda kind: kind != "Observation")[0]


def test_a_partial_date_is_not_completed():
    allergy = {"resourceType": "AllergyIntolerance", "code": {"text": "Latex"}, "onsetDateTime": "2004"}
    assert [cell.text for cell in narrative("allergies", allergy).iterfind(".//{*}td")][1] == "2004"


@pytest.mark.parametrize("is_valid", [True, False])
def test_generated_resources_are_summarized(is_valid):
    rng = random.Random(1)
    resources = [generate(name, rng, 0, is_valid=is_valid) for name in RESOURCES * 5]
    assert first_cells("medications", *resources)


def test_real_charts_are_summarized(test_data):
    files = sorted((test_data / "fhir-exports").glob("*.json"))
    if not files:
        pytest.skip(f"no charts in {test_data}: set CONSILIUM_TEST_DATA to a folder that has them")
    charts = [
        [item["resource"] for item in json.loads(path.read_bytes(), parse_float=Decimal)["entry"]]
        for path in files
    ]
    cells = [cell for resources in charts for cell in first_cells("medications", *resources)]
    assert cells
    assert all(cells)
