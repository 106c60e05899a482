"""Applying a PlanDefinition gives a valid draft, or an error that names the reason."""

import pytest

from consilium.appkit.fhir_validation import fhir_problems
from consilium.formats.care_plans.definitions import choices_of
from consilium.formats.care_plans.progress import schedule_problem
from consilium.gateway.workflows.care_plans.library import EXAMPLES, FOLDER, Library
from consilium.ledger.errors import Refused
from tests.unit.formats.care_plans.examples import (
    applied,
    cycles,
    definition_of,
    read,
    repeating,
    schedule_of,
)


def drafts_of(plan):
    return [resource for resource in plan["contained"] if resource["resourceType"].endswith("Request")]


@pytest.mark.parametrize(("name", "guideline"), [("hypertension", "NG136"), ("type-2-diabetes", "NG28")])
def test_an_example_cites_its_guideline_and_only_drafts_orders(name, guideline):
    definition = read(EXAMPLES / f"{name}.json")
    (choice,) = choices_of(definition)
    plan = applied(definition, choice["options"][0]["id"])
    assert (fhir_problems(plan), schedule_problem(plan), plan["status"]) == ([], "", "draft")
    assert "No clinician has reviewed" in plan["description"]
    assert guideline in plan["note"][0]["text"]
    assert plan["goal"]
    assert {(draft["status"], draft["intent"]) for draft in drafts_of(plan)} == {("draft", "proposal")}
    assert len(drafts_of(applied(definition))) == len(drafts_of(plan)) - 1


def test_cycles_repeat_their_actions_and_delay_the_next_action():
    plan = applied(cycles())
    assert schedule_of(plan) == {
        "Drug": ["2027-01-31", "2027-02-07", "2027-02-21", "2027-02-28"],
        "Scan": ["2027-03-21"],
    }
    assert [draft["dosageInstruction"] for draft in drafts_of(plan)] == [[{"text": "100 mg"}]]


def test_a_plan_ends_with_its_horizon_or_with_a_later_date():
    assert applied(cycles())["period"] == {"start": "2027-01-31", "end": "2028-01-30"}
    assert (
        applied(definition_of(repeating(period=2, periodUnit="a", count=2)))["period"]["end"] == "2029-01-31"
    )


@pytest.mark.parametrize(
    ("repeat", "days"),
    [
        ({"period": 1, "periodUnit": "mo", "count": 3}, ["01-31", "02-28", "03-31"]),
        ({"period": 6, "periodUnit": "mo"}, ["01-31", "07-31"]),
        ({"period": 1, "periodUnit": "wk", "frequency": 2, "count": 3}, ["01-31", "02-03", "02-07"]),
        ({"period": 8, "periodUnit": "h", "count": 6}, ["01-31"] * 3 + ["02-01"] * 3),
        ({"period": 1, "periodUnit": "d", "boundsDuration": {"value": 2, "unit": "d"}}, ["01-31", "02-01"]),
        (
            {"period": 1, "periodUnit": "wk", "frequency": 7, "count": 29},
            ["01-31", *(f"02-{day:02}" for day in range(1, 29))],
        ),
    ],
)
def test_a_repetition_gives_its_days(repeat, days):
    assert schedule_of(applied(definition_of(repeating(**repeat))))["Test"] == [f"2027-{day}" for day in days]


def condition(language):
    return {
        "condition": [{"kind": "applicability", "expression": {"language": language, "expression": "true"}}]
    }


DAILY = repeating(period=1, periodUnit="d", count=400)


@pytest.mark.parametrize(
    ("action", "error"),
    [
        (condition("text/cql"), "needs_cql"),
        (condition("text/fhirpath"), "condition"),
        ({"definitionCanonical": "http://example.org/ActivityDefinition/1"}, "contained"),
        ({"relatedAction": [{"actionId": "absent", "relationship": "after"}]}, "not a selected action"),
        ({"goalId": ["absent"]}, "goal"),
        ({"timingDateTime": "2027-03"}, "single day"),
        (repeating(period=1, periodUnit="mo", dayOfWeek=["mon"]), "dayOfWeek"),
        ({"timingTiming": {"code": {"text": "BID"}, "repeat": {"count": 1}}}, "repeat.period"),
        (repeating(frequency=3), "needs a period"),
        (repeating(period=0, periodUnit="d"), "above 0"),
        (repeating(period=1, periodUnit="d", count=2_000_000_000), "400 days"),
        (repeating(period=10**9, periodUnit="a", count=2), "out of range"),
        (DAILY | {"action": [DAILY | {"action": [DAILY]}]}, "400 days"),
    ],
)
def test_a_definition_that_cannot_be_followed_is_refused(action, error):
    with pytest.raises(Refused, match=error):
        applied(definition_of(action))


def test_the_clinician_chooses_between_alternatives():
    options = [{"id": name, "title": name} for name in ("tablets", "injection")]
    definition = definition_of({"selectionBehavior": "exactly-one", "action": options})
    assert list(schedule_of(applied(definition, "injection"))) == ["injection"]
    for selected in ((), ("tablets", "injection"), ("tablets", "surgery")):
        with pytest.raises(Refused, match=r"care_plan\.selection"):
            applied(definition, *selected)


def test_the_clinician_can_omit_the_only_preselected_action():
    option = {"id": "aspirin", "title": "Aspirin", "precheckBehavior": "yes"}
    definition = definition_of({"title": "Scan"}, {"selectionBehavior": "any", "action": [option]})
    assert list(schedule_of(applied(definition))) == ["Scan", "Aspirin"]
    assert list(schedule_of(applied(definition, omitted=["aspirin"]))) == ["Scan"]


def test_the_library_lists_a_broken_file_with_its_problem(tmp_path):
    (tmp_path / FOLDER).mkdir()
    (tmp_path / FOLDER / "broken.json").write_text("{")
    problems = {summary["id"]: "problem" in summary for summary in Library(tmp_path).summaries()}
    assert problems == {"broken": True, "hypertension": False, "type-2-diabetes": False}
