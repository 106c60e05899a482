"""Choose a story's actions from its seed."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from random import Random
from typing import Final

from consilium.testkit.simulation.actions import people
from consilium.testkit.simulation.declarations import Action, Catalogue, Skip, Step
from consilium.testkit.simulation.races import with_rivals
from consilium.testkit.simulation.world import World

CHOICES_MAX: Final = 200
UNUSED_GROUP_SHARE: Final = 0.4
"""How often a round prefers a group that has had no action yet, so that the selected features really meet."""
BASIC_GROUPS: Final = ("charts", "clock", "consents", "disclosures", "people")
"""The groups that join the named ones. The list is fixed, so that a new group changes no test's story."""
BREADTHS: Final = (0.25, 0.25, 0.5, 1.0, 4.0)
"""Each story multiplies the frequencies by one of these. Narrow stories go deep, and in broad ones pairs meet."""


@dataclass(frozen=True)
class Round:
    """Actions that overlap, each with the millisecond at which it begins. The number selects the delays of calls."""

    number: int
    actions: list[tuple[int, Action]]


def rounds_of(catalogue: Catalogue, steps: Sequence[Step]) -> Iterator[Round]:
    """Yield the rounds of a saved story. Neighbouring steps with the same `overlap` begin at their `begins_ms`."""
    for number, neighbours in groupby(steps, lambda step: step.get("overlap")):
        actions = [(step.get("begins_ms", 0), catalogue.action_of(step)) for step in neighbours]
        yield from [Round(0, [action]) for action in actions] if number is None else [Round(number, actions)]


def select_actions(catalogue: Catalogue, seed: int, groups: Collection[str]) -> list[type[Action]]:
    """Return the actions of the named and the basic groups, or else of the groups that the seed selects.

    A story that has only some groups repeats their actions often enough to reach deep states.
    """
    if unknown_groups := set(groups) - catalogue.frequencies.keys():
        raise ValueError(
            f"unknown groups {sorted(unknown_groups)}; the groups are {list(catalogue.frequencies)}"
        )

    breadth = Random(f"breadth {seed}").choice(BREADTHS)

    def is_selected(group: str) -> bool:
        if groups:
            return group in groups or group in BASIC_GROUPS
        frequency = catalogue.frequencies[group]
        return frequency == 1 or Random(f"group {seed} {group}").random() < frequency * breadth

    return [action for name, action in catalogue.actions.items() if is_selected(name.partition(".")[0])]


def generate(
    world: World, seed: int, action_types: Sequence[type[Action]], step_count: int
) -> Iterator[Round]:
    """Yield each round after the previous one has run, because the fields come from the model's state."""
    weights = [action.weight for action in action_types]
    opening = [action for action in action_types for _ in range(action.opening)]
    opening.sort(key=lambda action: (action.founding_protocol is None, action.__module__ != people.__name__))
    unused_types = [action for action in action_types if action.weight and not action.is_preparation]
    index = 0
    while index < step_count:
        # Each step has its own generator, so that one more random choice in an action changes no other step.
        rng = Random(f"step {seed} {index}")
        due_types = [action for action in action_types if action.is_due(world, rng)]
        drawn_types = rng.choices(action_types, weights, k=CHOICES_MAX)
        if rng.random() < UNUSED_GROUP_SHARE:
            drawn_types[:0] = rng.sample(unused_types, len(unused_types))
        actions: list[tuple[int, Action]] = []
        if action := _first_possible([*opening[index : index + 1], *due_types, *drawn_types], world, rng):
            actions = [(0, action)] if index < len(opening) else with_rivals(action, action_types, world, rng)
            yield Round(index, actions)
        used_groups = {type(action).__module__ for _, action in actions if not action.is_preparation}
        unused_types = [action for action in unused_types if action.__module__ not in used_groups]
        index += len(actions) or 1


def _first_possible(action_types: Sequence[type[Action]], world: World, rng: Random) -> Action | None:
    for action_type in action_types:
        with suppress(Skip):
            return action_type.choose(world, rng)
    return None
