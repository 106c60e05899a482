"""Apply a PlanDefinition to a patient, which gives a draft CarePlan.

The plan contains its goals, its draft orders, and a RequestGroup with the definition's structure. It is therefore one
record, and no medication list or laboratory can mistake a draft for an order. The activity `activity-N` has the draft
`order-N`.

Source: FHIR R4 plandefinition.html#applying.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, tzinfo
from typing import Any, Final

from consilium.formats.care_plans.actions import ACTIVITIES_MAX, Action, read_actions, select
from consilium.formats.care_plans.durations import Due, Duration, day_of, unsupported
from consilium.formats.care_plans.progress import TRACKED
from consilium.formats.care_plans.scheduling import Placement, schedule
from consilium.formats.care_plans.timing import Frame
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import Concept
from consilium.formats.us_core.categories import ASSESSMENT_AND_PLAN
from consilium.ledger.errors import Refused

_KINDS: Final = (
    *("Appointment", "CommunicationRequest", "DeviceRequest", "MedicationRequest"),
    *("NutritionOrder", "ServiceRequest", "Task", "VisionPrescription"),
)
_KINDS_BY_ELEMENT: Final = {"dosage": "MedicationRequest", "bodySite": "ServiceRequest"}
"""The elements of an ActivityDefinition that only one kind of draft can hold."""
_ACTION_ELEMENTS: Final = (
    *("id", "extension", "prefix", "title", "description", "textEquivalent", "priority", "code", "documentation"),
    *("relatedAction", "timingDateTime", "timingPeriod", "timingDuration", "timingTiming", "type", "groupingBehavior"),
    *("selectionBehavior", "requiredBehavior", "precheckBehavior", "cardinalityBehavior"),
)  # fmt: skip
"""The elements that a RequestGroup's action takes from the definition's."""

Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Options:
    """The parameters of `$apply`.

    Attributes:
        subject: The FHIR Reference to the patient.
        horizon: The day on which repetitions without an end stop.
        selected: The ids of the chosen actions.
        omitted: The ids of the actions that the clinician does not want.
        zone: The time zone of the definition's times of day.
        start_time: The time on the first day from which doses count, if the caller has given one.
        is_stored: Whether the definition is in the library. Its doubtful values then become notes in the plan, so that
            it keeps working. Any other definition is refused for them.
    """

    subject: Resource
    author: Resource
    today: date
    start: date
    horizon: date
    selected: Sequence[str] = ()
    omitted: Collection[str] = ()
    zone: tzinfo = UTC
    start_time: time | None = None
    is_stored: bool = False


def apply_definition(definition: Resource, options: Options) -> Json:
    """Return the draft CarePlan of a PlanDefinition that is valid FHIR.

    Raises:
        Refused: `care_plan.needs_cql`, `care_plan.unsupported` or `care_plan.selection`.
    """
    root = read_actions(definition)
    all_actions = [root, *root.descendants]
    select(root, options.selected, options.omitted)
    if not 0 < sum(not action.children for action in root.descendants) <= ACTIVITIES_MAX:
        raise Refused("care_plan.selection", f"a plan needs 1 to {ACTIVITIES_MAX} activities")
    plan = _plan(definition, root, options)
    doubts = _doubts([root, *root.descendants])
    if doubts and not options.is_stored:
        raise unsupported(doubts[0])
    notes = [
        *(f"Source: {source}" for source in _citations(definition.get("relatedArtifact", ()))),
        *(f"Check this plan against its definition. {doubt}." for doubt in doubts),
        *(f"{action.path}: {note}" for action in all_actions for note in sorted(action.remarks.notes)),
    ]
    return plan | _present(note=[{"text": note} for note in notes])


def doubts_of(definition: Resource, today: date) -> list[str]:
    """Return the doubtful values of all of a definition's actions. Raises Refused like `apply_definition`."""
    root = read_actions(definition)
    _plan(definition, root, Options({}, {}, today, today, Duration.of(1, "a").after(today)))
    return _doubts([root, *root.descendants])


def choices_of(definition: Resource) -> list[Json]:
    """Return the groups in which a clinician chooses actions. Raises Refused like `apply_definition`."""
    root = read_actions(definition)
    return [
        {
            "title": group.title,
            "options": [
                {"id": child.id, "title": child.title, "selected": child in defaults} for child in options
            ],
        }
        for group in (root, *root.descendants)
        for options, defaults in [(group.options, group.defaults)]
        if options
    ]


def _doubts(actions: Sequence[Action]) -> list[str]:
    return [f"{action.path}: {doubt}" for action in actions for doubt in sorted(action.remarks.doubts)]


def _plan(definition: Resource, root: Action, options: Options) -> Json:
    start = Due.on(options.start, options.zone)
    if options.start_time is not None:
        start = Due(datetime.combine(options.start, options.start_time, options.zone), "known")
    try:
        placements = schedule(root, Frame(start, Due.on(options.horizon, options.zone).as_limit))
        goals = [_goal(goal, number, options) for number, goal in enumerate(definition.get("goal", ()), 1)]
    except ValueError, ArithmeticError:
        raise unsupported("a date of the plan is out of range") from None
    validity = definition.get("effectivePeriod", {})
    if (
        not (day_of(validity.get("start")) or date.min)
        <= options.start
        <= (day_of(validity.get("end")) or date.max)
    ):
        root.remarks.doubts.add("the plan begins outside its effectivePeriod")
    leaves = [action for action in root.descendants if not action.children]
    numbers = {action: number for number, action in enumerate(leaves, 1)}
    orders = {action: _order(action, numbers[action], options) for action in leaves}
    request_group = {"resourceType": "RequestGroup", "id": "actions", "status": "draft", "intent": "plan"}
    group_actions = [_group_action(action, orders) for action in root.children]
    dues = [due for action in leaves for due in placements[action].dues]
    if any(due.clock == "stated" and due.moment.tzinfo is options.zone for due in dues):
        root.remarks.notes.add(f"The times of day are in the time zone {options.zone}.")
    end = max([options.horizon, *(due.day for due in dues)])
    return _present(
        resourceType="CarePlan",
        contained=[
            *goals,
            *orders.values(),
            {**request_group, "subject": options.subject, "action": group_actions},
        ],
        instantiatesCanonical=_canonical(definition),
        status="draft",
        intent="plan",
        category=[ASSESSMENT_AND_PLAN, {"coding": [TRACKED]}],
        title=definition.get("title") or definition.get("name"),
        description=definition.get("description"),
        subject=options.subject,
        period={"start": options.start.isoformat(), "end": end.isoformat()},
        created=options.today.isoformat(),
        author=options.author,
        goal=[{"reference": f"#{goal['id']}"} for goal in goals],
        activity=[
            *(_activity(action, numbers[action], placements[action], definition) for action in leaves),
            {"reference": {"reference": "#actions"}},
        ],
    )


def _kind(action: Action) -> str:
    has_product = any(name.startswith("product") for name in action.activity)
    default_kind = "MedicationRequest" if has_product else "ServiceRequest" if action.activity else "Task"
    if (kind := action.activity.get("kind", default_kind)) not in _KINDS:
        raise action.refusal(f"a CarePlan cannot have an activity of the kind {kind}")
    if "productReference" in action.activity:
        raise action.refusal("it must name its product with productCodeableConcept")
    action.remarks.doubts.update(
        f"only a {needed_kind} can have the element {name}"
        for name, needed_kind in _KINDS_BY_ELEMENT.items()
        if name in action.activity and kind != needed_kind
    )
    return str(kind)


def _activity(action: Action, number: int, placement: Placement, definition: Resource) -> Json:
    goal_numbers = {goal.get("id"): number for number, goal in enumerate(definition.get("goal", ()), 1)}
    goal_ids = action.inherited("goalId") or ()
    if not goal_numbers.keys() >= set(goal_ids):
        if "goalId" in action.element:
            raise action.refusal("it refers to a goal that the definition lacks")
        action.remarks.doubts.add("its group refers to a goal that the definition lacks")
        goal_ids = ()
    detail = _present(
        kind=_kind(action),
        code=action.activity.get("code") or next(iter(action.element.get("code", ())), None),
        reasonCode=action.inherited("reason"),
        goal=[{"reference": f"#goal-{goal_numbers[goal_id]}"} for goal_id in goal_ids],
        status="scheduled",
        scheduledTiming={"event": [due.text for due in placement.dues]},
        location=action.activity.get("location"),
        performer=_participants(action),
        productCodeableConcept=action.activity.get("productCodeableConcept"),
        quantity=action.activity.get("quantity"),
        description=action.title,
    )
    return {"id": f"activity-{number}", "detail": detail}


def _order(action: Action, number: int, options: Options) -> Json:
    """Return the draft of a prescription or of a test or procedure. Any other activity gets a draft Task."""
    activity, kind = action.activity, _kind(action)
    priority = activity.get("priority") or action.inherited("priority")
    if kind == "MedicationRequest":
        medication = activity.get("productCodeableConcept") or activity.get("code") or {"text": action.title}
        details = _present(
            medicationCodeableConcept=medication,
            dosageInstruction=activity.get("dosage"),
            dispenseRequest=_present(quantity=activity.get("quantity")),
        )
    elif kind == "ServiceRequest":
        details = _present(
            code=activity.get("code") or {"text": action.title},
            bodySite=activity.get("bodySite"),
            quantityQuantity=activity.get("quantity"),
        )
    else:
        task = {"resourceType": "Task", "id": f"task-{number}", "status": "draft", "intent": "proposal"}
        return task | _present(description=action.title, priority=priority) | {"for": options.subject}
    return _present(
        resourceType=kind,
        id=f"order-{number}",
        status="draft",
        intent="proposal",
        priority=priority,
        subject=options.subject,
        **details,
    )


def _participants(action: Action) -> list[Json]:
    """Return references that name the role of each participant, because a definition names no person."""
    participants = action.inherited("participant") or action.activity.get("participant", ())
    return [
        {"display": next(iter(_labels([participant.get("role")])), participant["type"])}
        for participant in participants
    ]


def _labels(concepts: Sequence[object]) -> list[str]:
    return [
        str(label) for concept in map(Concept.of, concepts) for label in (*concept.names, *concept.codes)[:1]
    ]


def _group_action(action: Action, orders: dict[Action, Json]) -> Json:
    elements = {name: action.element.get(name) for name in _ACTION_ELEMENTS} | {"title": action.title}
    return _present(
        **elements,
        participant=_participants(action),
        resource=action in orders and {"reference": f"#{orders[action]['id']}"},
        action=[_group_action(child, orders) for child in action.children],
    )


def _goal(goal: Resource, number: int, options: Options) -> Json:
    targets = [
        _present(
            **{name: value for name, value in target.items() if name.startswith(("measure", "detail"))},
            dueDate="due" in target and Duration.of_quantity(target["due"]).after(options.start).isoformat(),
        )
        for target in goal.get("target", ())
    ]
    return _present(
        resourceType="Goal",
        id=f"goal-{number}",
        lifecycleStatus="planned",
        category=values.parts(goal.get("category")),
        priority=goal.get("priority"),
        description=goal["description"],
        subject=options.subject,
        startCodeableConcept=goal.get("start"),
        target=list(filter(None, targets)),
        addresses=[{"display": label} for label in _labels(goal.get("addresses", ()))],
        note=[{"text": f"Source: {source}"} for source in _citations(goal.get("documentation", ()))],
    )


def _canonical(definition: Resource) -> list[str]:
    url, version = definition.get("url"), definition.get("version")
    return [f"{url}|{version}" if version else url] if url else []


def _citations(artifacts: Sequence[Resource]) -> list[str]:
    citations = [
        " ".join(filter(None, (artifact.get("citation") or artifact.get("display"), artifact.get("url"))))
        for artifact in artifacts
    ]
    return list(filter(None, citations))


def _present(**elements: Any) -> Json:
    """Leave out the empty elements, which FHIR forbids."""
    return {name: value for name, value in elements.items() if value}
