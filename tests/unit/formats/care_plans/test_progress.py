"""Records complete a plan's activities. The browser reproduces the same vectors."""

import json
from datetime import date, datetime

import pytest

from consilium.formats.care_plans.progress import Progress, has_run_out, schedule_problem
from consilium.formats.decision_support import ChartRecord
from consilium.formats.terminology import Tables
from consilium.gateway.workflows.care_plans.library import EXAMPLES
from tests.support.suites import PROJECT
from tests.unit.formats.care_plans.examples import applied, read

VECTORS = json.loads((PROJECT / "tests/vectors/clinical/care_plans.json").read_text())


@pytest.mark.parametrize("case", VECTORS["cases"], ids=lambda case: case["name"])
def test_each_occurrence_has_the_status_of_the_vector(case):
    detail = {**case["detail"], "scheduledTiming": {"event": case.get("due", VECTORS["due"])}}
    records = [ChartRecord(resource, is_confirmed=False) for resource in case["unconfirmed"]]
    own_records = list(map(ChartRecord, case["records"]))
    records += [*map(ChartRecord, case.get("elsewhere", ())), *own_records]
    plan = {"period": {"start": VECTORS["start"], "end": case.get("end")}, "activity": [{"detail": detail}]}
    today = date.fromisoformat(case["today"])
    now = datetime.fromisoformat(case["now"]) if "now" in case else None
    activities = Progress(records, Tables(), today, is_complete=case["complete"], now=now).activities(
        plan, own_records
    )
    assert has_run_out(plan, today) == case.get("run_out", False)
    assert [occurrence.status for activity in activities for occurrence in activity.occurrences] == case[
        "statuses"
    ]
    assert all(activity.current == activity.occurrences[case["current"]] for activity in activities)


def test_a_goal_is_compared_with_the_newest_measurement():
    def blood_pressure(time, systolic):
        code = {"coding": [{"system": "http://loinc.org", "code": "8480-6"}]}
        component = {"code": code, "valueQuantity": {"value": systolic, "code": "mm[Hg]"}}
        observation = {"resourceType": "Observation", "status": "final", "effectiveDateTime": time}
        return ChartRecord(observation | {"component": [component]})

    plan = applied(read(EXAMPLES / "hypertension.json"))
    readings = {"2027-02-02T09:10:00Z": 139, "2027-02-02T09:00:00Z": 155, "2027-02-01": 140}
    records = [blood_pressure(time, systolic) for time, systolic in readings.items()]
    for today, expected in ((date(2027, 2, 1), [False, None]), (date(2027, 2, 2), [True, None])):
        goals = Progress(records, Tables(), today, is_complete=True).goals(plan)
        assert [goal.is_met for goal in goals] == expected


@pytest.mark.parametrize(
    ("code", "value", "unit", "is_met"), [("17856-6", 9, "%", False), ("59261-8", 60, "mmol/mol", None)]
)
def test_every_result_that_completes_the_hba1c_test_replaces_the_goals_value(code, value, unit, is_met):
    def result(day, code, value, unit):
        observation = {"resourceType": "Observation", "status": "final", "effectiveDateTime": day}
        observation["code"] = {"coding": [{"system": "http://loinc.org", "code": code}]}
        return ChartRecord(observation | {"valueQuantity": {"value": value, "code": unit}})

    records = [result("2027-02-01", "4548-4", 6.3, "%"), result("2027-05-01", code, value, unit)]
    plan = applied(read(EXAMPLES / "type-2-diabetes.json"))
    (goal,) = Progress(records, Tables(), date(2027, 5, 2), is_complete=True).goals(plan)
    assert (goal.record, goal.is_met) == (records[1], is_met)


@pytest.mark.parametrize(
    "timing", [{}, {"event": ["2027-02"]}, {"event": ["2027-02-01"], "repeat": {"count": 2}}, None]
)
def test_a_schedule_without_a_list_of_days_is_a_problem(timing):
    assert "activity[0]" in schedule_problem({"activity": [{"detail": {"scheduledTiming": timing}}]})
