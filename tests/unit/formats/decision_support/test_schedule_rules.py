"""Overdue screening and vaccinations."""

import pytest

from consilium.formats import decision_support as cds
from tests.unit.formats.decision_support.examples import SCHEDULE, chart, concept

NOTHING = ["No alerts in the checked records"]


def summaries(born, *records, schedule=(SCHEDULE,), **elements):
    patient = {"resourceType": "Patient", "birthDate": born, "gender": "male", **elements}
    return [one.summary for one in cds.check_schedule(chart([patient, *records], *schedule))]


def procedure(day, code="snomed|73761001", status="completed"):
    return {"resourceType": "Procedure", "status": status, "code": concept(code), "performedDateTime": day}


def dose(day, code="cvx|03", **elements):
    return {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": concept(code),
        "occurrenceDateTime": day,
        **elements,
    }


@pytest.mark.parametrize(
    ("born", "is_due"),
    [
        ("1976-06-16", False),
        ("1976-06-15", True),
        ("1950-06-16", True),
        ("1950-06-15", False),
        ("1960-02-29", True),
    ],
)
def test_an_age_range_includes_both_ends(born, is_due):
    assert summaries(born) == (["Overdue: Colonoscopy"] if is_due else NOTHING)


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (procedure("2016-06-16"), NOTHING),
        (procedure("2016-06-15"), ["Overdue: Colonoscopy"]),
        (procedure("2025", status="not-done"), ["Overdue: Colonoscopy"]),
        (procedure("2025", status="entered-in-error"), ["Overdue: Colonoscopy"]),
        (procedure("2030"), ["Overdue: Colonoscopy"]),
        (procedure(None), ["Possibly overdue: Colonoscopy"]),
        (cds.ChartRecord(procedure("2025"), is_confirmed=False), ["Possibly overdue: Colonoscopy"]),
        (procedure("2000", "snomed|26390003"), NOTHING),
    ],
)
def test_only_a_recent_confirmed_record_or_an_exclusion_prevents_an_overdue_card(record, expected):
    assert summaries("1960", record) == expected


def test_a_schedule_rule_can_depend_on_sex_and_diagnosis():
    diabetes = {"resourceType": "Condition", "code": concept("icd|E11.9")}
    assert summaries("1970", procedure("2025"), diabetes, gender="female") == [
        "Overdue: Mammography",
        "Overdue: HbA1c",
    ]
    assert summaries("1970", procedure("2025"), gender="unknown") == ["Overdue: Mammography"]
    assert summaries("1970", deceasedBoolean=True) == NOTHING


def test_vaccine_doses_on_the_same_day_count_once():
    assert summaries("2020") == ["Overdue: MMR"]
    assert summaries("2020", dose("2021-03-01"), dose("2021-03-01T10:00:00Z")) == ["Overdue: MMR"]
    assert summaries("2020", dose("2021-03-01"), dose("2024-03-01", isSubpotent=True)) == ["Overdue: MMR"]
    assert summaries("2020", dose("2021-03-01"), dose("2024-03-01")) == NOTHING


def test_items_that_cannot_be_evaluated_are_reported():
    gap = "Not fully checked: an alert may be missing"
    assert summaries(None) == summaries("1960", schedule=()) == [gap]
    assert summaries("2020", dose("2021", "atc|J07BD52")) == [gap, "Overdue: MMR"]


def test_a_card_names_the_last_record_and_the_due_date():
    records = [{"resourceType": "Patient", "birthDate": "1960", "gender": "male"}, procedure("2012-03-04")]
    (card,) = cds.check_patient(chart(records, SCHEDULE))
    assert (card.records[0].reference, card.rule.id) == ("Procedure/r1", "table0, row 2")
    assert "due since 2022-03-04" in card.text()
