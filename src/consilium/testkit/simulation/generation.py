"""Choose a story's actions from its seed."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from random import Random
from typing import Final

from consilium.testkit.simulation.declarations import Action, Catalogue, Skip
from consilium.testkit.simulation.world import World

CHOICES_MAX: Final = 200
BASIC_GROUPS: Final = ("charts", "clock", "consents", "disclosures", "people")
"""The groups that join the named ones. The list is fixed, so that a new group changes no test's story."""


def select_actions(catalogue: Catalogue, seed: int, groups: Collection[str]) -> list[type[Action]]:
    """Return the actions of the named and the basic groups, or else of the groups that the seed selects.

    A story that has only some groups repeats their actions often enough to reach deep states.
    """
    if unknown_groups := set(groups) - catalogue.frequencies.keys():
        raise ValueError(
            f"unknown groups {sorted(unknown_groups)}; the groups are {list(catalogue.frequencies)}"
        )

    def is_selected(group: str) -> bool:
        if groups:
            return group in groups or group in BASIC_GROUPS
        return Random(f"group {seed} {group}").random() < catalogue.frequencies[group]

    return [action for name, action in catalogue.actions.items() if is_selected(name.partition(".")[0])]


def generate(
    world: World, seed: int, action_types: Sequence[type[Action]], step_count: int
) -> Iterator[Action]:
    """Yield each action after the previous one has run, because its fields come from the model's state."""
    weights = [action.weight for action in action_types]
    opening = [action for action in action_types for _ in range(action.opening)]
    opening.sort(key=lambda action: action.founding_protocol is None)
    for index in range(step_count):
        # Each step has its own generator, so that one more random choice in an action changes no other step.
        rng = Random(f"step {seed} {index}")
        due_types = [action for action in action_types if action.is_due(world, rng)]
        drawn_types = rng.choices(action_types, weights, k=CHOICES_MAX)
        if action := _first_possible([*opening[index : index + 1], *due_types, *drawn_types], world, rng):
            yield action


def _first_possible(action_types: Sequence[type[Action]], world: World, rng: Random) -> Action | None:
    for action_type in action_types:
        with suppress(Skip):
            return action_type.choose(world, rng)
    return None
