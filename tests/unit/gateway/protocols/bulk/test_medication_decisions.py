"""The summary, decision support and adherence agree about a prescriber's decisions."""

from dataclasses import replace
from datetime import date

import pytest

from consilium.formats import adherence, decision_support as cds
from consilium.formats.clinical.reconcile import group_title
from consilium.gateway.protocols.bulk.summary.narrative_text import content_text, review_text
from consilium.gateway.protocols.bulk.summary.sections import MEDICINES, populate_sections
from tests.support.clinical_vectors import DECISIONS, NOW_MS, REVIEW, decision, decision_records
from tests.unit.formats.decision_support.examples import rules
from tests.unit.gateway.protocols.bulk.some_charts import a_chart, an_entry

TODAY = date(2026, 12, 20)


def dispense(day, **elements):
    return {
        "resourceType": "MedicationDispense",
        "status": "completed",
        "medicationCodeableConcept": {"text": "Ramipril 5 mg"},
        "whenHandedOver": day,
        **elements,
    }


def medicines_of(chart):
    sections, unconfirmed = populate_sections(chart, NOW_MS)
    return next(section for section in sections if section.section is MEDICINES), unconfirmed


@pytest.mark.parametrize("row", DECISIONS, ids=lambda row: row["name"])
def test_the_summary_matches_the_shared_vectors(row):
    entries = [
        replace(
            an_entry(resource, confirmed=is_confirmed),
            recorded_ms=recorded_ms,
            is_patient_supplied=is_reported,
        )
        for resource, recorded_ms, is_confirmed, is_reported in decision_records(row)
    ]
    medicines, unconfirmed = medicines_of(a_chart(*entries))
    assert [record.title for record in medicines.entries] in (
        row["lines"],
        "".join(row["lines"]).split(" / "),
    )
    assert medicines.contradictions == row["contradictions"]
    assert medicines.remarks == row.get("remarks", [])
    assert len(unconfirmed.entries) == row.get("unconfirmed_left", 0)
    assert any(record.has("on-hold") for record in medicines.entries) == ("paused" in row)


@pytest.mark.parametrize("row", DECISIONS, ids=lambda row: row["name"])
def test_decision_support_matches_the_shared_vectors(row):
    records = [
        cds.ChartRecord(
            resource,
            recorded_ms=recorded_ms,
            is_confirmed=is_confirmed and not is_reported,
            is_patient_supplied=is_reported,
        )
        for resource, recorded_ms, is_confirmed, is_reported in decision_records(row)
    ]
    chart = cds.Chart(records, rules(), TODAY)
    lines = [group.shown for group in chart.medication_list.groups if group.shown]
    assert sorted(map(group_title, lines)) == row["lines"]
    checked_names = {
        medication.resource["medicationCodeableConcept"]["text"] for medication in chart.medications
    }
    assert checked_names == {record.title for line in lines for record in line}.union(
        row.get("also_checked", ())
    )


def test_the_summary_labels_a_lone_dispense_and_names_the_reviewer():
    chart = a_chart(dispense("2026-10-21"), REVIEW)
    medicines, _ = medicines_of(chart)
    assert [content_text(record, chart, medicines.now) for record in medicines.entries] == [
        "Ramipril 5 mg. Only a dispense is recorded. Current use is unknown"
    ]
    assert review_text(chart) == "Dr Lee reviewed this list on 11 December 2026."
    assert review_text(a_chart(an_entry(REVIEW, confirmed=False))) == ""


@pytest.mark.parametrize(
    ("kind", "later_days", "status"),
    [
        ("confirm", (), "not-adherent"),
        ("stop", (), "not-measurable"),
        ("pause", (), "not-measurable"),
        ("pause", ("2026-09-01", "2026-10-30"), "adherent"),
    ],
)
def test_the_days_after_a_stop_are_no_gap(kind, later_days, status):
    supply = {"value": 60, "unit": "d"}
    records = [
        cds.ChartRecord(dispense(day, daysSupply=supply), is_confirmed=False)
        for day in ("2026-01-01", "2026-03-01", *later_days)
    ]
    chart = cds.Chart([*records, cds.ChartRecord(decision(kind, "Ramipril", "2026-04-01"))], rules(), TODAY)
    assert [result.status for result in adherence.measure(chart, TODAY)] == [status]
