"""Every element of R4's PlanDefinition.action and Timing is applied or refused. Plans begin on Sunday, 31 January."""

import json
from datetime import date, time
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st

from consilium.appkit.fhir_validation import fhir_problems
from consilium.formats.care_plans.definitions import choices_of
from consilium.formats.care_plans.progress import schedule_problem
from consilium.formats.care_plans.timing import DAYS_OF_CYCLE
from consilium.formats.fhir.definitions import types
from consilium.gateway.workflows.care_plans.library import FOLDER, Library
from consilium.ledger.errors import Refused
from tests.unit.formats.care_plans.examples import START, applied, definition_of, schedule_of


def act(name, *children, **elements):
    return {"id": name, "title": name, **elements, **({"action": list(children)} if children else {})}


def span(value, code):
    return {"value": value, "system": "http://unitsofmeasure.org", "code": code}


def every(period=None, unit=None, **repeat):
    return {"timingTiming": {"repeat": ({"period": period, "periodUnit": unit} if unit else {}) | repeat}}


def related(relationship, target, *offset):
    relation = {"actionId": target, "relationship": relationship}
    return {"relatedAction": [relation | ({"offsetDuration": span(*offset)} if offset else {})]}


def on_days(*days):
    return {
        "extension": [
            {"url": DAYS_OF_CYCLE, "extension": [{"url": "day", "valueInteger": day} for day in days]}
        ]
    }


def dues(*actions, **options):
    """Return each activity's occurrences in a short form, such as `02-01 02-01T08:00`."""
    plan = applied(definition_of(*actions), **options)
    assert (fhir_problems(plan), schedule_problem(plan)) == ([], "")
    return {name: " ".join(event[5:16] for event in events) for name, events in schedule_of(plan).items()}


def coded(code, system="http://terminology.hl7.org/CodeSystem/v3-GTSAbbreviation"):
    return {"coding": [{"system": system, "code": code}]}


class Refusal(str):
    """The text that an error must contain."""


EXTENSION = [{"url": "http://hl7.org/fhir/StructureDefinition/timing-dayOfMonth", "valuePositiveInt": 5}]
EXPRESSION = {"language": "text/fhirpath", "expression": "true"}
TWICE = {"period": 1, "periodUnit": "d", "count": 2}
REPEATS = {
    "id": (TWICE | {"id": "twice"}, "01-31 02-01"),
    "extension": (TWICE | {"extension": EXTENSION}, Refusal("extension")),
    "boundsDuration": (every(2, "h", boundsDuration=span(6, "h")), "01-31 01-31 01-31"),
    "boundsRange": (TWICE | {"boundsRange": {"low": span(1, "d")}}, Refusal("boundsRange")),
    "boundsPeriod": (
        every(1, "wk", boundsPeriod={"start": "2027-02-03", "end": "2027-02-10"}),
        "02-03 02-10",
    ),
    "count": (TWICE | {"count": 3.0}, "01-31 02-01 02-02"),
    "countMax": (TWICE | {"countMax": 3}, Refusal("countMax")),
    "duration": ({"count": 2, "duration": 21, "durationUnit": "d"}, "01-31 02-21"),
    "durationMax": (
        {"count": 2, "duration": 3, "durationMax": 4, "durationUnit": "wk"},
        Refusal("needs a `period`"),
    ),
    "durationUnit": ({"count": 2, "duration": 1, "durationUnit": "mo"}, "01-31 02-28"),
    "frequency": (TWICE | {"frequency": 3, "count": 4}, "01-31 01-31 01-31 02-01"),
    "frequencyMax": (TWICE | {"frequencyMax": 3}, Refusal("frequencyMax")),
    "period": (TWICE | {"period": 3}, "01-31 02-03"),
    "periodMax": (TWICE | {"periodMax": 3}, Refusal("periodMax")),
    "periodUnit": (TWICE | {"periodUnit": "wk"}, "01-31 02-07"),
    "dayOfWeek": ({"dayOfWeek": ["thu", "mon"], "count": 3}, "02-01 02-04 02-08"),
    "timeOfDay": ({"timeOfDay": ["20:00:00", "08:00:00"], "count": 3}, "01-31T08:00 01-31T20:00 02-01T08:00"),
    "when": ({"when": ["MORN", "HS"], "count": 3}, "01-31T08:00 01-31T22:00 02-01T08:00"),
    "offset": ({"when": ["ACM", "PCV"], "offset": 45, "count": 2}, "01-31T07:15 01-31T18:45"),
}
TIMINGS = {
    "id": ({"id": "once"}, "01-31"),
    "extension": ({"extension": EXTENSION}, Refusal("extension")),
    "modifierExtension": ({"modifierExtension": EXTENSION}, Refusal("modifierExtension")),
    "event": ({"event": ["2027-02-02T09:00:00Z", "2027-02-02T21:00:00Z"]}, "02-02T09:00 02-02T21:00"),
    "repeat": ({"event": ["2027-02-02T09:00:00Z"], "repeat": TWICE}, "02-02T09:00 02-03T09:00"),
    "code": ({"code": coded("BID"), "repeat": {"boundsDuration": span(2, "d")}}, "01-31 01-31 02-01 02-01"),
}
COPIED = {
    "id": "first",
    "prefix": "1.",
    "title": "Test",
    "description": "A test",
    "textEquivalent": "Do a test",
    "priority": "urgent",
    "code": [{"text": "HbA1c"}],
    "documentation": [{"type": "citation", "citation": "A guideline"}],
    "type": coded("create", "http://terminology.hl7.org/CodeSystem/action-type"),
    "groupingBehavior": "logical-group",
    "cardinalityBehavior": "single",
}
REFUSED = {
    "modifierExtension": EXTENSION,
    "subjectCodeableConcept": coded("Practitioner"),
    "subjectReference": {"reference": "Group/1"},
    "trigger": [{"type": "named-event", "name": "admission"}],
    "condition": [{"kind": "applicability", "expression": EXPRESSION}],
    "input": [{"type": "Observation"}],
    "output": [{"type": "Observation"}],
    "timingAge": span(50, "a"),
    "timingRange": {"low": span(1, "d")},
    "transform": "http://example.org/StructureMap/1",
    "dynamicValue": [{"path": "status", "expression": EXPRESSION}],
}
DAILY = act("dose", **every(1, "d"))
SCHEDULED = {
    "extension": (act("dose", **on_days(1, 8)), "01-31 02-07"),
    "timingDateTime": (act("dose", timingDateTime="2027-03-01T09:30:00Z"), "03-01T09:30"),
    "timingPeriod": (
        act("phase", DAILY, timingPeriod={"start": "2027-03-01", "end": "2027-03-02"}),
        "03-01 03-02",
    ),
    "timingDuration": (act("phase", DAILY, timingDuration=span(2, "d")), "01-31 02-01"),
    "timingTiming": (act("dose", **every(1, "mo", count=2)), "01-31 02-28"),
    "action": (act("outer", act("inner", act("dose"))), "01-31"),
}
WITH_OWN_TESTS = {
    *("reason", "goalId", "participant", "relatedAction", "definitionCanonical", "definitionUri"),
    *("selectionBehavior", "requiredBehavior", "precheckBehavior"),
}


def test_the_tables_have_every_element_of_the_specification():
    assert REPEATS.keys() == types()["Timing.repeat"].members.keys()
    assert TIMINGS.keys() == types()["Timing"].members.keys()
    assert {*COPIED, *REFUSED, *SCHEDULED, *WITH_OWN_TESTS} == types()["PlanDefinition.action"].members.keys()


@pytest.mark.parametrize(
    ("timing", "expected"),
    [
        *(
            (repeat.get("timingTiming", {"repeat": repeat}), expected)
            for repeat, expected in REPEATS.values()
        ),
        *TIMINGS.values(),
    ],
    ids=[*(f"repeat.{name}" for name in REPEATS), *TIMINGS],
)
def test_each_element_of_a_timing_is_applied_or_refused(timing, expected):
    if isinstance(expected, Refusal):
        with pytest.raises(Refused, match=rf"action\[0\].*{expected}"):
            dues(act("dose", timingTiming=timing))
    else:
        assert dues(act("dose", timingTiming=timing)) == {"dose": expected}


@pytest.mark.parametrize("name", COPIED)
def test_a_descriptive_element_reaches_the_request_group(name):
    assert applied(definition_of({name: COPIED[name]}))["contained"][-1]["action"][0][name] == COPIED[name]


@pytest.mark.parametrize("name", REFUSED)
def test_an_element_that_cannot_be_applied_is_refused_with_its_place(name):
    with pytest.raises(Refused, match=r"care_plan\.unsupported.*PlanDefinition\.action\[1\]"):
        dues(act("visit"), act("dose", **{name: REFUSED[name]}))


@pytest.mark.parametrize("name", SCHEDULED)
def test_an_element_of_an_action_sets_its_dates(name):
    action, expected = SCHEDULED[name]
    assert dues(action) == {"dose": expected}


@pytest.mark.parametrize("element", ["definitionCanonical", "definitionUri"])
def test_an_activity_gets_its_definition_and_the_details_of_its_group(element):
    test = {"resourceType": "ActivityDefinition", "id": "test", "status": "active", "code": {"text": "HbA1c"}}
    test |= {"location": {"display": "Laboratory"}, **every(1, "d", count=2)}
    nurse = {"type": "practitioner", "role": {"text": "Nurse"}}
    group = act(
        "care", {element: "#test"}, reason=[{"text": "Diabetes"}], goalId=["goal"], participant=[nurse]
    )
    goal = {"id": "goal", "description": {"text": "Control"}, "addresses": [{"text": "Diabetes"}]}
    plan = applied(definition_of(group | {"priority": "urgent"}, contained=[test], goal=[goal]))
    detail = plan["activity"][0]["detail"]
    assert fhir_problems(plan) == []
    assert (detail["reasonCode"], detail["goal"]) == ([{"text": "Diabetes"}], [{"reference": "#goal-1"}])
    assert (detail["performer"], detail["location"]) == ([{"display": "Nurse"}], {"display": "Laboratory"})
    assert (len(detail["scheduledTiming"]["event"]), plan["contained"][1]["priority"]) == (2, "urgent")
    assert plan["contained"][0]["addresses"] == [{"display": "Diabetes"}]


@pytest.mark.parametrize(
    ("relationship", "expected"),
    [
        *((name, "02-27") for name in ("before-start", "before")),
        ("before-end", "03-09"),
        *((name, "03-03") for name in ("concurrent-with-start", "concurrent", "after-start")),
        *((name, "03-13") for name in ("concurrent-with-end", "after", "after-end")),
    ],
)
def test_every_relationship_places_an_action_whichever_comes_first_in_the_file(relationship, expected):
    stay = act("stay", timingPeriod={"start": "2027-03-01", "end": "2027-03-11"})
    test = act("test", **related(relationship, "stay", 2, "d"))
    assert dues(stay, test) == dues(test, stay) == {"stay": "03-01", "test": expected}


WEEKLY = act("dose", **every(1, "wk"))
FOUR_WEEKS = every(boundsDuration=span(4, "wk"))
REGIMENS = {
    "weekly in a phase, and then a second phase": (
        [
            act("induction", WEEKLY, **FOUR_WEEKS),
            act("next", **every(8, "wk", count=2), **related("after-end", "induction")),
        ],
        {"dose": "01-31 02-07 02-14 02-21", "next": "02-28 04-25"},
    ),
    "weekly in cycles with a duration": (
        [act("cycles", WEEKLY, **every(count=2, duration=21, durationUnit="d"))],
        {"dose": "01-31 02-07 02-14 02-21 02-28 03-07"},
    ),
    "weekly in cycles with a period": (
        [act("cycles", WEEKLY, **every(2, "wk", count=2))],
        {"dose": "01-31 02-07 02-14 02-21"},
    ),
    "two weeks on and two weeks off": (
        [act("cycles", WEEKLY, **every(28, "d", count=2, duration=14, durationUnit="d"))],
        {"dose": "01-31 02-07 02-28 03-07"},
    ),
    "a taper": (
        [
            act("high", **every(timeOfDay=["08:00:00"], count=2)),
            act("low", **every(timeOfDay=["08:00:00"], count=2), **related("after-end", "high")),
        ],
        {"high": "01-31T08:00 02-01T08:00", "low": "02-02T08:00 02-03T08:00"},
    ),
    "twice a day on two days of a cycle": (
        [act("dose", **on_days(1, 8), **every(1, "d", frequency=2))],
        {"dose": "01-31 01-31 02-07 02-07"},
    ),
    "every other Monday at nine": (
        [act("dose", **every(2, "wk", dayOfWeek=["mon"], timeOfDay=["09:00:00"], count=2))],
        {"dose": "02-01T09:00 02-15T09:00"},
    ),
    "three times a week on named days": (
        [
            act(
                "dialysis",
                **every(1, "wk", frequency=3, dayOfWeek=["mon", "wed", "fri"], boundsDuration=span(1, "wk")),
            )
        ],
        {"dialysis": "02-01 02-03 02-05"},
    ),
    "twice a day with meals": (
        [act("dose", **every(1, "d", frequency=2, when=["C"], count=3))],
        {"dose": "01-31 01-31 02-01"},
    ),
    "a test before surgery without a date": (
        [act("test", **related("before-start", "surgery", 7, "d")), act("surgery"), act("advice")],
        {"test": "01-31", "surgery": "02-07", "advice": "01-31"},
    ),
    "a course that ends on the day before surgery": (
        [
            act("wash", **every(timeOfDay=["20:00:00"], count=2), **related("before", "surgery", 1, "d")),
            act("surgery", timingDateTime="2027-03-15"),
        ],
        {"wash": "03-13T20:00 03-14T20:00", "surgery": "03-15"},
    ),
    "a blood count two days before each infusion": (
        [
            act(
                "cycles",
                act("count", **related("before-start", "infusion", 2, "d")),
                act("infusion"),
                **every(21, "d", count=2),
            )
        ],
        {"count": "01-31 02-21", "infusion": "02-02 02-23"},
    ),
    "a level four hours after a dose": (
        [
            act("dose", **every(timeOfDay=["22:00:00"], count=1)),
            act("level", **related("after", "dose", 4, "h")),
        ],
        {"dose": "01-31T22:00", "level": "02-01T02:00"},
    ),
    "visits that count from their group's start": (
        [act("study", act("visit", **related("after-start", "study", 4, "wk")), timingDateTime="2027-03-01")],
        {"visit": "03-29"},
    ),
    "a relation that both actions state": (
        [act("first", **related("before", "second")), act("second", **related("after", "first", 1, "wk"))],
        {"first": "01-31", "second": "02-07"},
    ),
}


@pytest.mark.parametrize("name", REGIMENS)
def test_a_common_regimen_gets_its_doses(name):
    actions, expected = REGIMENS[name]
    assert dues(*actions) == expected


@given(st.integers(1, 6), st.integers(1, 30), st.integers(1, 4), st.integers(1, 200))
def test_a_phase_has_as_many_doses_as_its_days_and_its_count_allow(frequency, phase_days, cycles, total):
    dose = act("dose", **every(1, "d", frequency=frequency, count=total))
    plan = applied(
        definition_of(act("phase", dose, **every(count=cycles, duration=phase_days, durationUnit="d")))
    )
    assert len(schedule_of(plan)["dose"]) == cycles * min(total, frequency * phase_days)
    assert ("stops its repetition early" in str(plan.get("note"))) == (total > frequency * phase_days)


def test_a_time_of_day_follows_the_local_clock_into_summer():
    bounds = {"start": "2027-03-27", "end": "2027-03-28"}
    definition = definition_of(act("dose", **every(timeOfDay=["22:00:00"], boundsPeriod=bounds)))
    plan = applied(definition, zone=ZoneInfo("Europe/Berlin"))
    assert schedule_of(plan)["dose"] == ["2027-03-27T22:00:00+01:00", "2027-03-28T22:00:00+02:00"]
    assert "Europe/Berlin" in plan["note"][0]["text"]


def test_a_plan_that_starts_at_noon_skips_the_morning_dose():
    dose = act("dose", **every(timeOfDay=["08:00:00", "20:00:00"], boundsDuration=span(1, "d")))
    assert dues(dose, start_time=time(12)) == {"dose": "01-31T20:00 02-01T08:00"}


DOUBTFUL = [
    (act("dose", **every(1, "d", frequency=3, timeOfDay=["08:00:00"], count=3)), "does not fit"),
    (act("dose", **every(frequency=1, periodUnit="d")), "needs `period`"),
    (act("dose", **every(1, "d", offset=30, count=2)), "needs `when`"),
    (act("dose", **every(count=3, duration=30, durationUnit="min")), "needs a `period`"),
    (act("dose", timingTiming={"code": coded("BID"), "repeat": TWICE}), "different frequencies"),
    (act("dose", **every(1, "d", boundsDuration=span(2, "d") | {"unit": "weeks"})), "differs from its code"),
    (act("cycle", act("dose", **on_days(1, 22)), timingDuration=span(21, "d")), "end of its group"),
    (act("pair", act("dose"), act("dose")), "same id"),
    (
        act(
            "pair",
            act("a", timingDateTime="2027-03-02"),
            act("b", timingDateTime="2027-03-01", **related("after", "a")),
        ),
        "contradicts",
    ),
    (act("dose", input=[{"type": "Observation"}]), "input"),
]


@pytest.mark.parametrize(("action", "reason"), DOUBTFUL)
def test_a_doubtful_value_refuses_a_new_definition_and_is_named_in_a_stored_one(action, reason, tmp_path):
    definition = definition_of(action)
    with pytest.raises(Refused, match=reason):
        applied(definition)
    assert reason in applied(definition, is_stored=True)["note"][0]["text"]
    (tmp_path / FOLDER).mkdir()
    (tmp_path / FOLDER / "old.json").write_text(json.dumps(definition))
    message = next(Library(tmp_path).doubtful_values(START))
    assert ("care-plans/old.json" in message, "action[0]" in message, reason in message) == (True, True, True)


@pytest.mark.parametrize(
    ("actions", "reason"),
    [
        (
            [
                act("a", **related("after", "b")),
                act("b", **related("after", "c")),
                act("c", **related("after", "a")),
            ],
            "circle",
        ),
        (
            [act("a", timingDateTime="2027-02-02"), act("b", **related("before", "a", 7, "d"))],
            "before the plan's start",
        ),
        ([act("a"), DAILY | related("before", "a")], "count or bounds"),
        ([act("dose", **every(1, "s"))], "10000 times"),
    ],
)
def test_an_impossible_schedule_is_refused(actions, reason):
    with pytest.raises(Refused, match=reason):
        dues(*actions)


def test_a_definition_outside_its_effective_period_is_refused():
    with pytest.raises(Refused, match="effectivePeriod"):
        applied(definition_of(act("dose"), effectivePeriod={"end": date(2026, 12, 31).isoformat()}))


PRESELECTED, CLEARED = {"precheckBehavior": "yes"}, {"precheckBehavior": "no"}
MUST, EXPECTED = {"requiredBehavior": "must"}, {"requiredBehavior": "must-unless-documented"}


@pytest.mark.parametrize(
    ("behaviour", "first", "selected", "omitted", "expected"),
    [
        ("any", PRESELECTED, "b", "", "ab"),
        ("any", PRESELECTED, "b", "a", "b"),
        ("any", EXPECTED, "", "", "a"),
        ("any", EXPECTED, "", "a", ""),
        ("any", MUST, "", "a", None),
        ("any", {}, "a", "a", None),
        ("one-or-more", PRESELECTED, "b", "", "ab"),
        ("one-or-more", PRESELECTED, "", "a", None),
        ("exactly-one", PRESELECTED, "b", "", "b"),
        ("at-most-one", PRESELECTED, "b", "", "b"),
        ("at-most-one", MUST, "b", "", None),
        ("all", CLEARED, "", "", "ab"),
        ("all", {}, "", "a", None),
        ("all-or-none", PRESELECTED, "", "", "ab"),
        ("all-or-none", PRESELECTED, "", "ab", ""),
        ("all-or-none", PRESELECTED, "", "a", ""),
        ("all-or-none", PRESELECTED, "b", "a", None),
        (None, CLEARED, "", "", "b"),
        (None, CLEARED, "a", "", "ab"),
        (None, {}, "", "a", "b"),
        (None, MUST, "", "a", None),
    ],
)
def test_a_choice_has_its_effect_or_is_refused(behaviour, first, selected, omitted, expected):
    group = act(
        "group", act("a", **first), act("b"), **({"selectionBehavior": behaviour} if behaviour else {})
    )
    definition = definition_of(group, act("visit"))
    if expected is None:
        with pytest.raises(Refused, match=r"care_plan\.selection"):
            applied(definition, *selected, omitted=list(omitted))
    else:
        assert list(schedule_of(applied(definition, *selected, omitted=list(omitted)))) == [
            *expected,
            "visit",
        ]


def test_choosing_an_action_chooses_its_group_and_a_form_offers_optional_actions():
    inner = act("pain", act("ibuprofen"), selectionBehavior="any", requiredBehavior="could", **CLEARED)
    definition = definition_of(inner, act("visit"))
    assert list(schedule_of(applied(definition, "ibuprofen"))) == ["ibuprofen", "visit"]
    offered = [
        (option["id"], option["selected"]) for group in choices_of(definition) for option in group["options"]
    ]
    assert offered == [("pain", False), ("ibuprofen", False)]
