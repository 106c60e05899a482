"""Read the tree of a PlanDefinition's actions, and select those that a plan gets.

Source: FHIR R4 plandefinition.html, and its code systems for selection, required and precheck behaviour.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from consilium.formats.care_plans.durations import has_conflicting_unit, unsupported
from consilium.formats.care_plans.timing import Remarks
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource, located_objects
from consilium.ledger.errors import Refused

ACTIVITIES_MAX: Final = 100
ACTIONS_MAX: Final = 2_000

_REFUSED_ELEMENTS: Final = (
    *("condition", "dynamicValue", "transform", "trigger"),
    *("modifierExtension", "implicitRules", "subjectReference", "doNotPerform"),
)
_UNUSED_ELEMENTS: Final = (
    *("input", "output", "profile"),
    *("specimenRequirement", "observationRequirement", "observationResultRequirement"),
)
_CHOICE_SIZES: Final = {
    "exactly-one": (1, 1),
    "at-most-one": (0, 1),
    "one-or-more": (1, ACTIVITIES_MAX),
    "any": (0, ACTIVITIES_MAX),
}
_EXPECTED: Final = ("must", "must-unless-documented")


@dataclass(eq=False, slots=True)
class Action:
    """An action of the definition. The root of the tree stands for the definition itself.

    Attributes:
        id: Its own id, or else its position, such as `1.2`.
        path: Its place in the file, such as `PlanDefinition.action[0].action[1]`.
        activity: Its ActivityDefinition, if it has one.
    """

    id: str
    path: str
    element: Resource
    activity: Resource
    parent: Action | None = None
    children: list[Action] = field(default_factory=list)
    remarks: Remarks = field(default_factory=Remarks)

    @property
    def title(self) -> str:
        """The action's title, or the best substitute."""
        concepts = values.parts([self.activity.get("productCodeableConcept"), self.activity.get("code")])
        titles = (
            *map(self.element.get, ("title", "textEquivalent", "description")),
            *map(self.activity.get, ("title", "description")),
            *(concept.get("text") for concept in concepts),
            *(coding.get("display") for coding in values.codings(concepts)),
        )
        return next(filter(None, titles), f"Action {self.id}")

    @property
    def lineage(self) -> list[Action]:
        """This action and the groups around it, from the inside out."""
        return [self, *self.parent.lineage] if self.parent else []

    @property
    def descendants(self) -> list[Action]:
        """All actions inside this one, in the order of the file."""
        return [action for child in self.children for action in (child, *child.descendants)]

    @property
    def selection(self) -> str:
        """The group's `selectionBehavior`, or an empty string."""
        return values.text(self.element.get("selectionBehavior"))

    @property
    def defaults(self) -> list[Action]:
        """The children that a plan gets if the clinician chooses nothing."""
        least, most = _CHOICE_SIZES.get(self.selection, (0, 0))
        if self.selection == "all" or (least and len(self.children) == 1):
            return self.children
        accepted_prechecks = ("yes",) if most else ("yes", None)
        defaults = [
            child
            for child in self.children
            if child.element.get("requiredBehavior") in _EXPECTED
            or child.element.get("precheckBehavior") in accepted_prechecks
        ]
        return self.children if defaults and self.selection == "all-or-none" else defaults

    @property
    def options(self) -> list[Action]:
        """The children that a form offers as a choice."""
        if self.selection == "all" or (
            len(self.children) == 1 and _CHOICE_SIZES.get(self.selection, (0,))[0]
        ):
            return []
        if self.selection:
            return self.children
        defaults = self.defaults
        return [
            child
            for child in self.children
            if child.element.get("requiredBehavior") in ("could", "must-unless-documented")
            or child not in defaults
        ]

    def inherited(self, name: str) -> Any:
        """Return an element of this action, or else of the nearest group that has it."""
        return next((action.element[name] for action in self.lineage if name in action.element), None)

    def refusal(self, reason: str) -> Refused:
        """Return the error that names this action's place."""
        return unsupported(f"{self.path}: {reason}")


def read_actions(definition: Resource) -> Action:
    """Return the root of a valid definition. Raises Refused `care_plan.needs_cql` or `care_plan.unsupported`."""
    elements = [(path, element) for path, _, element in located_objects(definition, "PlanDefinition")]
    for path, element in elements:
        if "library" in element or "cql" in str(element.get("language")):
            raise Refused("care_plan.needs_cql", path)
    root = Action(
        "", "PlanDefinition", {"title": definition.get("title") or definition.get("name", "Plan")}, {}
    )
    for path, element in elements:
        if name := next(filter(element.get, _REFUSED_ELEMENTS), None):
            raise unsupported(f"{path} has the element {name}")
        if values.code(element.get("subjectCodeableConcept")) - {"Patient"}:
            raise unsupported(f"the subject of {path} is not a patient")
        is_duration = path.endswith(("Duration", ".due", "offsetRange.low", "offsetRange.high"))
        if is_duration and ("comparator" in element or has_conflicting_unit(element)):
            root.remarks.doubts.add(f"{path} has a comparator, or a unit that differs from its code")
    if definition.get("status") == "retired":
        raise unsupported("the definition is retired")
    activities = {
        f"#{resource.get('id')}": resource
        for resource in definition.get("contained", ())
        if resource.get("resourceType") == "ActivityDefinition"
    }
    _add_children(root, definition, "", activities)
    id_counts = Counter(action.id for action in root.descendants)
    if id_counts.total() > ACTIONS_MAX:
        raise unsupported(f"the definition has more than {ACTIONS_MAX} actions")
    for action in root.descendants:
        if id_counts[action.id] > 1:
            action.remarks.doubts.add("another action has the same id")
    return root


def _add_children(group: Action, parent: Resource, prefix: str, activities: dict[str, Resource]) -> None:
    for index, element in enumerate(parent.get("action", ())):
        position = f"{prefix}{index + 1}"
        reference = element.get("definitionCanonical") or element.get("definitionUri") or ""
        path = f"{group.path}.action[{index}]"
        action = Action(element.get("id", position), path, element, activities.get(reference, {}), group)
        if reference and (reference not in activities or "action" in element):
            raise action.refusal(
                f"{reference[:200]} must be a contained ActivityDefinition of a single action"
            )
        if values.code(element.get("type")) - {"create"}:
            raise action.refusal("its type is not `create`, and a plan can only draft orders")
        if "type" in element and not values.code(element["type"]):
            action.remarks.doubts.add("its type has no code")
        action.remarks.doubts.update(
            f"a plan cannot use the element {name}"
            for name in _UNUSED_ELEMENTS
            if name in element or name in action.activity
        )
        _add_children(action, element, f"{position}.", activities)
        group.children.append(action)


def select(root: Action, selected_ids: Sequence[str], omitted_ids: Collection[str]) -> None:
    """Remove the actions that the plan does not get. Choosing an action also chooses the groups around it.

    Raises:
        Refused: `care_plan.selection` if a parameter cannot have its effect.
    """
    actions = root.descendants
    if unknown_ids := {*selected_ids, *omitted_ids} - {action.id for action in actions}:
        raise _bad_selection(f"the definition has no action {min(unknown_ids)[:64]}")
    chosen: set[Action] = set()
    for action in (action for action in actions if action.id in selected_ids):
        if action.element.get("cardinalityBehavior") == "multiple" and selected_ids.count(action.id) > 1:
            raise _bad_selection(f"a plan can have the action {action.id} only once")
        omitted_action = next((outer for outer in action.lineage if outer.id in omitted_ids), None)
        if omitted_action is None:
            chosen.update(action.lineage)
        # A form also sends the preselected actions of a group that the clinician has cleared.
        elif omitted_action is action or (action.parent and action not in action.parent.defaults):
            raise _bad_selection(f"{action.id} is chosen, but {omitted_action.id} is omitted")
    _select_children(root, chosen, {action for action in actions if action.id in omitted_ids})


def _select_children(group: Action, chosen: set[Action], omitted: set[Action]) -> None:
    children = set(group.children)
    required = {child for child in children if child.element.get("requiredBehavior") == "must"}
    least, most = _CHOICE_SIZES.get(group.selection, (0, len(children)))
    kept = (chosen & children) | required
    if not (kept and group.selection in ("exactly-one", "at-most-one")):
        kept |= set(group.defaults) - omitted
    if group.selection == "all" or (group.selection == "all-or-none" and (required or chosen & children)):
        kept = children
    elif group.selection == "all-or-none" and omitted & children:
        kept = set()
    if conflicts := [child.id for child in group.children if child in kept & omitted]:
        raise _bad_selection(f"{conflicts[0]} cannot be omitted, because it or its whole group is required")
    if children and not least <= len(kept) <= most:
        offered = ", ".join(f"{child.id} ({child.title})" for child in group.children)
        raise _bad_selection(f"choose {group.selection.replace('-', ' ')} of {offered}")
    for child in group.children:
        if child in kept:
            _select_children(child, chosen, omitted)
        elif child.element.get("requiredBehavior") == "must-unless-documented":
            group.remarks.notes.add(f"The plan omits {child.path}. Document the reason.")
    group.children = [
        child
        for child in group.children
        if child in kept and (child.children or "action" not in child.element)
    ]


def _bad_selection(reason: str) -> Refused:
    return Refused("care_plan.selection", reason)
